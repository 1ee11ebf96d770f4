/* The options that every subcommand has, and the client that they open. */
#include "common/options.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "common/config.h"
#include "support/duration.h"
#include "output/exit_codes.h"
#include "output/help.h"
#include "common/string_pool.h"
#include "output/message.h"
#include "common/secret.h"
#include "common/store.h"
#include "output/i18n.h"

void options_init(struct options *o)
{
    memset(o, 0, sizeof *o);
    o->command = "";
    o->connect_timeout_ms = -1;
    o->command_timeout_ms = -1;
}

void options_hide_password(char *url)
{
    char redacted[URL_TEXT];
    size_t size = strlen(url) + 1;

    (void)pawl_url_redact(url, redacted, sizeof redacted);
    memset(url, 0, size);
    memcpy(url, redacted, strnlen(redacted, size - 1));
}

static int take_url(struct options *o, char *arg)
{
    char *copy = string_pool_copy(arg);

    if (copy == NULL)
        return EXIT_REFUSED;
    options_hide_password(arg);
    o->url = copy;
    o->url_given = true;
    return 0;
}

static const struct {
    int code;
    size_t offset;
} texts[] = {
    { OPT_CONFIG, offsetof(struct options, config) },
    { OPT_PREFIX, offsetof(struct options, prefix) },
    { OPT_USERNAME, offsetof(struct options, username) },
    { OPT_PASSWORD_FILE, offsetof(struct options, password_file) },
    { OPT_PASSWORD_ENV, offsetof(struct options, password_env) },
    { OPT_CA, offsetof(struct options, ca_file) },
    { OPT_CERT, offsetof(struct options, cert_file) },
    { OPT_KEY, offsetof(struct options, key_file) },
    { OPT_SERVER_NAME, offsetof(struct options, server_name) },
};

#define N_TEXTS (sizeof texts / sizeof texts[0])

/* N_TEXTS: the option is no text. */
static size_t place_of(int code)
{
    size_t i = 0;

    while (i < N_TEXTS && texts[i].code != code)
        i++;
    return i;
}

static const char **text_at(struct options *o, size_t i)
{
    return i == N_TEXTS ? NULL : (const char **)(void *)((char *)o + texts[i].offset);
}

static const struct option commons[] = { COMMON_LONG, { NULL, 0, NULL, 0 } };

static const char *name_of(int code)
{
    size_t i = 0;

    while (commons[i].val != code)
        i++;
    return commons[i].name;
}

const char *options_given(const struct options *o, size_t *at, const char **ret_name)
{
    struct options copy = *o;

    while (*at < N_TEXTS) {
        size_t i = (*at)++;

        if ((o->given & 1u << i) == 0 || *text_at(&copy, i) == NULL || texts[i].code == OPT_PREFIX)
            continue;
        *ret_name = name_of(texts[i].code);
        return *text_at(&copy, i);
    }
    return NULL;
}

/* optopt names the option: 0 for a long one that is not known, else its code. */
int options_next(int argc, char **argv, const char *shorts, const struct option *longs)
{
    int code;
    char name[64];

    opterr = 0;
    code = getopt_long(argc, argv, shorts, longs, NULL);
    if (code != '?' && code != ':')
        return code;
    /* Without its value: there is no --password=WORD, but whoever tries it has a secret there. */
    if (optopt == 0)
        argv[optind - 1][strcspn(argv[optind - 1], "=: ")] = '\0';
    (void)snprintf(name, sizeof name, "-%c", optopt);
    for (; optopt != 0 && longs->name != NULL; longs++)
        if (longs->val == optopt)
            (void)snprintf(name, sizeof name, "--%s", longs->name);
    if (code == ':')
        print_error(_("%s needs a value"), name);
    else if (optopt == 0)
        print_error(_("'%s' is no option, or short for several"), argv[optind - 1]);
    else if (name[1] == '-')
        print_error(_("%s takes no value"), name);
    else
        print_error(_("there is no option %s"), name);
    return code;
}

int options_apply(struct options *o, int code, char *arg)
{
    size_t i = place_of(code);
    int rc = 0;

    if (i < N_TEXTS) {
        *text_at(o, i) = arg;
        o->given |= 1u << i;
        return OPTION_HANDLED;
    }
    switch (code) {
    case 'u':
    case OPT_URL:
        rc = take_url(o, arg);
        break;
    case OPT_INSECURE:
        o->insecure = true;
        break;
    case OPT_REDISSON:
        o->redisson = true;
        break;
    case 'j':
    case OPT_JSON:
        o->json = true;
        message_init(o->json, o->quiet);
        break;
    case 'q':
        o->quiet = true;
        message_init(o->json, o->quiet);
        break;
    case 'v':
        o->verbose = true;
        break;
    case OPT_CONNECT:
        rc = options_duration(o, "--connect-timeout", arg, &o->connect_timeout_ms);
        break;
    case OPT_COMMAND:
        rc = options_duration(o, "--command-timeout", arg, &o->command_timeout_ms);
        break;
    case 'h':
    case OPT_HELP:
        return help_print(o->command);
    case OPT_VERSION:
        o->version = true;
        break;
    case '?':
    case ':':
        print_help_hint(o->command);
        return EXIT_USAGE;
    default:
        return OPTION_OTHER;
    }
    return rc == 0 ? OPTION_HANDLED : rc;
}

int options_parse(struct options *o, int argc, char **argv, const struct option *longs,
                  option_cb own, void *arg)
{
    int c;

    optind = 0;
    while ((c = options_next(argc, argv, ":" COMMON_SHORT, longs)) != -1) {
        int rc = options_apply(o, c, optarg);

        if (rc >= 0)
            return rc;
        rc = rc == OPTION_OTHER && own != NULL ? own(arg, c, optarg) : 0;
        if (rc != 0)
            return rc;
    }
    return o->version ? help_version(o->json) : OPTIONS_DONE;
}

static int parse_duration(const char *text, int64_t *ret_ms, char *why, size_t why_len)
{
    int rc = duration_parse(text, ret_ms);

    if (rc == DURATION_NO_UNIT)
        (void)snprintf(why, why_len, _("'%s' has no unit: write %ss or %sms"), text, text, text);
    else if (rc < 0)
        (void)snprintf(why, why_len, _("'%s' is no duration: write 500ms, 30s, 1h30m"), text);
    return rc;
}

int options_duration(const struct options *o, const char *name, const char *text, int64_t *ret_ms)
{
    char why[256];

    if (parse_duration(text, ret_ms, why, sizeof why) == 0)
        return 0;
    return usage_error(o->command, "%s: %s", name, why);
}

int options_number(const struct options *o, const char *name, const char *text, int64_t least,
                   int64_t most, int64_t *ret_value)
{
    char *end = NULL;
    long long value = strtoll(text, &end, 10);

    if (text[0] == '\0' || *end != '\0' || value < least || value > most)
        return usage_error(o->command, _("%s: '%s' is no number from %lld to %lld"), name, text,
                           (long long)least, (long long)most);
    *ret_value = value;
    return 0;
}

static int take_flag(bool *flag, const char *value, char *why, size_t why_len)
{
    if (value[0] == '\0')
        return 0;
    if (strcmp(value, "yes") != 0 && strcmp(value, "no") != 0) {
        (void)snprintf(why, why_len, _("'%s' is neither yes nor no"), value);
        return -1;
    }
    *flag = *flag || value[0] == 'y';
    return 0;
}

static int take_duration(int64_t *ms, const char *value, char *why, size_t why_len)
{
    int64_t read_ms = 0;

    if (value[0] == '\0')
        return 0;
    if (parse_duration(value, &read_ms, why, why_len) < 0)
        return -1;
    if (*ms < 0)
        *ms = read_ms;
    return 0;
}

/* The code of the option of that name; 0: there is none. */
static int code_of(const char *name)
{
    for (size_t i = 0; commons[i].name != NULL; i++)
        if (strcmp(commons[i].name, name) == 0)
            return commons[i].val;
    return 0;
}

/* Whoever names a file means what it says. With a variable on one host only, that one takes other
 * locks than the rest. */
static void tell_passed_over(const struct options *o, int code, const char *now, const char *value)
{
    bool given = code == OPT_URL ? o->url_given : (o->given & 1u << place_of(code)) != 0;

    if (o->config != NULL && !given && now != NULL && value[0] != '\0' && strcmp(now, value) != 0)
        print_notice(_("%s counts, not what the config file says"),
                     code == OPT_URL ? "PAWL_URL" : "PAWL_PREFIX");
}

/* A setting of the config file counts if no option said it before. */
static int take_setting(void *arg, const char *name, char *value, char *why, size_t why_len)
{
    struct options *o = arg;
    int code = code_of(name);
    const char **text;

    switch (code) {
    case OPT_CONNECT:
        return take_duration(&o->connect_timeout_ms, value, why, why_len);
    case OPT_COMMAND:
        return take_duration(&o->command_timeout_ms, value, why, why_len);
    case OPT_INSECURE:
        return take_flag(&o->insecure, value, why, why_len);
    case OPT_REDISSON:
        return take_flag(&o->redisson, value, why, why_len);
    case OPT_JSON:
        return take_flag(&o->json, value, why, why_len);
    case 'q':
        return take_flag(&o->quiet, value, why, why_len);
    case 'v':
        return take_flag(&o->verbose, value, why, why_len);
    default:
        text = code == OPT_URL              ? &o->url
               : strcmp(name, "audit") == 0 ? &o->audit
                                            : text_at(o, place_of(code));
    }
    if (text == NULL || code == OPT_CONFIG) {
        (void)snprintf(why, why_len, "%s", _("there is no such setting"));
        return -1;
    }
    if (code == OPT_URL || code == OPT_PREFIX)
        tell_passed_over(o, code, *text, value);
    /* As with variables, empty is as good as not set: a template may have nothing to fill in. */
    if (*text == NULL && value[0] != '\0')
        *text = value;
    return 0;
}

/* Library and store.c log in each for itself, and again after an outage. */
static int read_pipe(struct options *o)
{
    char why[256];
    char *line;

    if (o->password_file == NULL || !secret_flows(o->password_file))
        return 0;
    line = secret_read(o->password_file, why, sizeof why);
    if (line == NULL && exit_code_for_errno(errno) != EXIT_USAGE) {
        print_error("%s: %s", result_text(PAWL_ESECRET), why);
        return EXIT_REFUSED;
    }
    if (line == NULL)
        return usage_error(o->command, "%s: %s", result_text(PAWL_ESECRET), why);
    o->password = string_pool_copy(line);
    o->password_file = NULL;
    explicit_bzero(line, strlen(line));
    free(line);
    return o->password == NULL ? EXIT_REFUSED : 0;
}

/* Does the URL, as far as it is known, name a password, and for which user? An empty one is none: a
 * template may have had nothing to fill in, and a user without a password may come with any. */
static bool has_password(const struct options *o, bool *ret_user)
{
    struct store_address a = { 0 };
    bool has = o->url != NULL && store_address_parse(o->url, &a) == 0 && a.password != NULL &&
               a.password[0] != '\0';

    *ret_user = has && a.user != NULL && a.user[0] != '\0';
    store_address_done(&a);
    return has;
}

/* The files for TLS are read at each connect, and a pipe, as of <(...), has nothing more to say
 * then: what it says now is put where it can be read again. If it cannot be, @file stays. */
static int copy_pipe(const char **file)
{
    int copy = *file == NULL || !secret_flows(*file) ? -1 : memfd_create("pawl", MFD_CLOEXEC);
    int from = copy < 0 ? -1 : open(*file, O_RDONLY | O_CLOEXEC);
    char data[4096];
    char path[64];
    ssize_t n;

    if (from < 0) {
        if (copy >= 0)
            close(copy);
        return 0;
    }
    while ((n = read(from, data, sizeof data)) > 0 && write(copy, data, (size_t)n) == n)
        ;
    close(from);
    explicit_bzero(data, sizeof data);
    (void)snprintf(path, sizeof path, "/proc/self/fd/%d", copy);
    *file = string_pool_copy(path);
    return *file == NULL ? EXIT_REFUSED : 0;
}

int options_load_defaults(struct options *o)
{
    const char *file;
    const char *variable;
    const char *user = o->username;
    bool user_in_url;
    bool in_url = has_password(o, &user_in_url);
    int rc;

    if (o->url == NULL)
        o->url = getenv_nonempty("PAWL_URL");
    if (o->prefix == NULL)
        o->prefix = getenv_nonempty("PAWL_PREFIX");
    if (o->password_file == NULL && o->password_env == NULL && !in_url)
        o->password_file = getenv_nonempty("PAWL_PASSWORD_FILE");
    if (o->audit == NULL)
        o->audit = getenv_nonempty("PAWL_AUDIT");
    file = o->password_file;
    variable = o->password_env;
    in_url = has_password(o, &user_in_url);
    rc = config_read(o->config, take_setting, o);
    /* There is one password: a place that was named nearer counts alone, of whichever kind. That of
     * the usual store is not for another one, whose URL has its own. */
    if (file != NULL || variable != NULL || in_url) {
        /* Nor is its user, whom this password would not let in. */
        if (user_in_url || (in_url && (o->password_file != file || o->password_env != variable)))
            o->username = user;
        o->password_file = file;
        o->password_env = variable;
    }
    message_init(o->json, o->quiet);
    return rc;
}

int options_finish(struct options *o)
{
    int rc = options_load_defaults(o);

    if (rc != 0)
        return rc;
    if ((o->cert_file == NULL) != (o->key_file == NULL))
        return usage_error(o->command, _("--cert-file and --key-file go together"));
    if (o->url == NULL)
        return usage_error(o->command,
                           _("no store is named: --url redis://HOST, PAWL_URL, or 'url = ' in "
                             "~/.config/pawl/config"));
    if (copy_pipe(&o->ca_file) != 0 || copy_pipe(&o->cert_file) != 0 ||
        copy_pipe(&o->key_file) != 0)
        return EXIT_REFUSED;
    return read_pipe(o);
}

static void log_line(void *arg, enum pawl_log_level level, const char *line)
{
    (void)arg;
    (void)level;
    print_error("%s", line);
}

int options_open(const struct options *o, struct pawl_client **ret_client)
{
    struct pawl_client_options c = PAWL_CLIENT_OPTIONS_INIT;

    c.name = "pawl";
    c.prefix = o->prefix;
    c.username = o->username;
    c.password_file = o->password_file;
    c.password = o->password;
    c.password_env = o->password_env;
    c.ca_file = o->ca_file;
    c.cert_file = o->cert_file;
    c.key_file = o->key_file;
    c.server_name = o->server_name;
    c.flags = (o->insecure ? PAWL_TLS_INSECURE : 0u) | (o->redisson ? PAWL_INTEROP_REDISSON : 0u);
    if (o->connect_timeout_ms >= 0)
        c.connect_timeout_ms = o->connect_timeout_ms;
    if (o->command_timeout_ms >= 0)
        c.command_timeout_ms = o->command_timeout_ms;
    if (o->verbose) {
        c.log = log_line;
        c.log_level = PAWL_LOG_DEBUG;
    }
    return pawl_client_open(o->url, &c, ret_client);
}

int options_client(const struct options *o, struct pawl_client **ret_client)
{
    int rc = options_open(o, ret_client);

    return rc < 0 ? print_failure(_("cannot open the store"), rc) : 0;
}
