/* Reads settings from the arguments, the environment and a file, in that order of precedence. */
#include "settings.h"

#include <ctype.h>
#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <pawl.h>

#include "src/util/utf8.h"
#include "support/config.h"

static struct settings values;

#define TEXT(member) .text = &values.member
#define NUMBER(member, low, high) .number = &values.member, .min = (low), .max = (high)
#define FLAG(member) NUMBER(member, 0, 1), .is_flag = true

static struct setting {
    const char *name, *fallback, *help;
    char **text;
    int *number, min, max;
    bool is_flag;
    const char *source; /* NULL until it is set */
} table[] = {
    { "config", "", "file of NAME = VALUE lines", TEXT(config) },
    { "bind", "localhost", "IP address to listen on", TEXT(bind) },
    { "port", "5000", "port shared by this host's instances; 0: any", NUMBER(port, 0, 65535) },
    { "own-port", "-1", "port of this instance; 0: any, -1: none", NUMBER(own_port, -1, 65535) },
    { "instance", "", "name in logs and replies [HOST-PID]", TEXT(instance) },
    { "url", "redis://127.0.0.1:6379", "lock store", TEXT(url) },
    { "password-file", "", "file with the lock store's password", TEXT(password_file) },
    { "db", "orders.db", "SQLite file or postgresql:// URL", TEXT(db) },
    { "db-pool", "8", "connections to PostgreSQL", NUMBER(db_pool, 1, 256) },
    { "db-busy-ms", "2000", "database timeout", NUMBER(db_busy_ms, 10, 60000) },
    { "db-sync", "full", "SQLite durability: full or normal", TEXT(db_sync) },
    { "stock", "", "SKU=N[,...]: reset this stock at every start", .text = NULL },
    { "work-ms", "0", "simulated work in the critical section", NUMBER(work_ms, 0, 3600000) },
    { "lease-ms", "30000", "lease of the lock", NUMBER(lease_ms, 100, 3600000) },
    { "wait-ms", "5000", "wait timeout", NUMBER(wait_ms, 0, 600000) },
    { "max-hold-ms", "180000", "maximum hold time", NUMBER(max_hold_ms, 100, 86400000) },
    { "grace-ms", "5000", "grace period after the maximum hold", NUMBER(grace_ms, 0, 60000) },
    { "expected-hold-ms", "1000", "count longer holds", NUMBER(expected_hold_ms, 1, 3600000) },
    { "max-requests", "2048", "concurrent API requests", NUMBER(max_requests, 2, 100000) },
    { "max-connections", "10000", "connections per port", NUMBER(max_connections, 1, 100000) },
    { "idle-ms", "75000", "idle connection timeout", NUMBER(idle_ms, 1000, 3600000) },
    { "log-level", "info", "error, warn, info or debug", TEXT(log_level) },
    { "demo", "0", "demo: serve /demo/, where the lock is optional", FLAG(demo) },
    { "no-lock", "0", "benchmark: rely on the database alone", FLAG(no_lock) },
    { "unsafe", "0", "demo: no lock and no database guards", FLAG(unsafe) },
    { "ignore-loss", "0", "demo: keep working after losing the lock", FLAG(ignore_loss) },
    { 0 },
};

bool parse_int(const char *text, int min, int max, int *ret_number)
{
    char *end;
    long number = strtol(text, &end, 10);

    *ret_number = (int)number;
    return end != text && *end == '\0' && number >= min && number <= max;
}

static void add_stock(char *list)
{
    for (char *item, *rest; (item = strtok_r(list, ", ", &rest)) != NULL; list = NULL) {
        struct stock_setting *stock = &values.stock[values.n_stock];
        const char *equals = strrchr(item, '=');

        if (values.n_stock++ == STOCK_MAX || equals == NULL ||
            !id_copy(stock->sku, item, (size_t)(equals - item)) ||
            !parse_int(equals + 1, 0, 1000000000, &stock->quantity))
            errx(EXIT_USAGE, "stock is '%s'; expected up to 64 of SKU=N, with N from 0 to 10^9",
                 item);
    }
}

/* Does nothing if a source of higher precedence has set the value. */
static void set(struct setting *s, const char *value, const char *source)
{
    if (s->source != NULL && strcmp(s->source, source) != 0)
        return;
    s->source = source;
    if (s->number != NULL) {
        if (!parse_int(value, s->min, s->max, s->number))
            errx(EXIT_USAGE, "%s (%s) is '%.*s'; expected an integer from %d to %d", s->name,
                 source, (int)strcspn(value, ":="), value, s->min, s->max);
        return;
    }
    char *copy = strdup(value);
    if (copy == NULL)
        err(EXIT_FAILURE, "%s", s->name);
    if (s->text != NULL) {
        free(*s->text);
        *s->text = copy;
    } else {
        add_stock(copy);
        free(copy);
    }
}

static struct setting *find(const char *name, const char *source)
{
    size_t len = strcspn(name, "=");

    for (struct setting *s = table; s->name != NULL; s++)
        if (strlen(s->name) == len && strncmp(s->name, name, len) == 0)
            return s;
    errx(EXIT_USAGE, "unknown setting '%.*s' (%s); see --help", (int)strcspn(name, "=: "), name,
         source);
}

static void print_help(void)
{
    puts("usage: pawl-orders [--NAME VALUE]... [--print-config | --help | --version]\n\n"
         "Runs one instance of the example order service. Arguments override the\n"
         "environment (PAWL_ORDERS_NAME), which overrides the config file.\n");
    for (const struct setting *s = table; s->name != NULL; s++) {
        printf("  --%-17s %s", s->name, s->help);
        if (!s->is_flag && s->fallback[0] != '\0')
            printf(" [%s]", s->fallback);
        putchar('\n');
    }
}

static void print_version(void)
{
    printf("pawl-orders %s\n", pawl_version());
}

/* A malformed URL can have a password anywhere, so only a plain file name is safe to show. */
static bool may_hold_password(const struct setting *s)
{
    return (s->text == &values.url || s->text == &values.db) && strpbrk(*s->text, ":@=%") != NULL;
}

static void print_config(void)
{
    char url[1024];

    (void)pawl_url_redact(values.url, 0, url, sizeof url);
    for (const struct setting *s = table; s->name != NULL; s++) {
        printf("%s = ", s->name);
        if (s->number != NULL)
            printf("%d", *s->number);
        else if (s->text != NULL)
            fputs(s->text == &values.url ? url
                  : may_hold_password(s) ? "(hidden)"
                                         : *s->text,
                  stdout);
        else
            for (size_t i = 0; i < values.n_stock; i++)
                printf("%s%s=%d", i > 0 ? "," : "", values.stock[i].sku, values.stock[i].quantity);
        printf(" # %s\n", s->source);
    }
}

/* Reads the option at argv[i]. Returns the index of the last argument that it used. */
static int read_argument(char **argv, int i)
{
    if (strncmp(argv[i], "--", 2) != 0) /* not quoted: it could be a URL with a password */
        errx(EXIT_USAGE, "argument %d is not an option; see --help", i);
    struct setting *s = find(argv[i] + 2, "argument");
    char *equals = strchr(argv[i], '=');

    if (s->is_flag && equals == NULL) {
        set(s, "1", "argument");
        return i;
    }
    char *value = equals != NULL ? equals + 1 : argv[++i];
    if (value == NULL || strncmp(value, "--", 2) == 0)
        errx(EXIT_USAGE, "--%s needs a value", s->name);
    set(s, value, "argument");
    if (may_hold_password(s))
        memset(value, '*', strlen(value));
    return i;
}

static void read_environment(void)
{
    for (struct setting *s = table; s->name != NULL; s++) {
        char name[64];

        (void)snprintf(name, sizeof name, "PAWL_ORDERS_%s", s->name);
        for (char *p = name; *p != '\0'; p++)
            *p = (char)(*p == '-' ? '_' : toupper((unsigned char)*p));
        const char *value = getenv_nonempty(name);
        /* Kubernetes sets PAWL_ORDERS_PORT=tcp://... for a Service named pawl-orders. */
        if (value != NULL && !(s->number == &values.port && strncmp(value, "tcp://", 6) == 0))
            set(s, value, "environment");
    }
}

static void read_file(const char *path)
{
    struct config_file file = config_file_read_or_exit(path, EXIT_USAGE);

    for (size_t i = 0; i < file.count; i++)
        set(find(file.entries[i].name, path), file.entries[i].value, "file");
    config_file_free(&file);
}

static void apply_defaults(void)
{
    char host[65] = "", instance[ID_SIZE];

    (void)gethostname(host, sizeof host - 1);
    (void)snprintf(instance, sizeof instance, "%.*s-%d", (int)strspn(host, NAME_CHARACTERS), host,
                   getpid());
    for (struct setting *s = table; s->name != NULL; s++)
        set(s, s->text == &values.instance ? instance : s->fallback, "default");
    values.no_lock |= values.unsafe;
}

struct settings settings_load(int argc, char **argv)
{
    void (*print)(void) = NULL;

    for (int i = 1; i < argc; i++)
        if (strcmp(argv[i], "--help") == 0)
            print = print_help;
        else if (strcmp(argv[i], "--version") == 0)
            print = print_version;
        else if (strcmp(argv[i], "--print-config") == 0)
            print = print_config;
        else
            i = read_argument(argv, i);
    read_environment();
    if (values.config != NULL && values.config[0] != '\0')
        read_file(values.config);
    apply_defaults();
    if (print != NULL) {
        print();
        exit(EXIT_SUCCESS);
    }

    size_t len = strspn(values.instance, NAME_CHARACTERS);
    if (len == 0 || len >= ID_SIZE || values.instance[len] != '\0')
        errx(EXIT_USAGE, "instance is '%s'; expected 1 to 128 of A-Z a-z 0-9 . _ : -",
             values.instance);
    if (strcmp(values.db_sync, "full") != 0 && strcmp(values.db_sync, "normal") != 0)
        errx(EXIT_USAGE, "db-sync is '%s'; expected full or normal", values.db_sync);
    /* SQLite would create another database, and the instances would not see each other's orders. */
    const char *flaw = pawli_utf8_describe_flaw(values.db);
    if (flaw != NULL)
        errx(EXIT_USAGE, "the setting db %s", flaw);
    return values;
}
