/* Parses the command line, the environment and the configuration file, and opens the client. See
 * options.h. */
#include "common/options.h"

#include <errno.h>
#include <fcntl.h>
#include <getopt.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "output/format.h"
#include "output/i18n.h"
#include "output/message.h"
#include "src/util/duration.h"
#include "support/config.h"

struct common_options common_options = { .client = { PAWL_SIZE } };

/* The common options. Most can also be set in the configuration file. */
static const struct option_spec settings[] = {
    { "url", OPTION_STRING, &common_options.url, .letter = 'u' },
    { "config", OPTION_STRING, .variable = &common_options.config },
    { "prefix", OPTION_STRING, .variable = &common_options.client.prefix },
    { "username", OPTION_STRING, .variable = &common_options.client.username },
    { "password-file", OPTION_STRING, .variable = &common_options.client.password_file },
    { "password-env", OPTION_STRING, .variable = &common_options.client.password_env },
    { "ca-file", OPTION_STRING, .variable = &common_options.client.ca_file },
    { "cert-file", OPTION_STRING, .variable = &common_options.client.cert_file },
    { "key-file", OPTION_STRING, .variable = &common_options.client.key_file },
    { "server-name", OPTION_STRING, .variable = &common_options.client.server_name },
    { "insecure", OPTION_FLAG, .variable = &common_options.insecure },
    { "json", OPTION_FLAG, &common_options.json, .letter = 'j' },
    { "quiet", OPTION_FLAG, &common_options.quiet, .letter = 'q' },
    { "verbose", OPTION_FLAG, &common_options.verbose, .letter = 'v' },
    { "help", OPTION_FLAG, &common_options.help, .letter = 'h' },
    { "version", OPTION_FLAG, .variable = &common_options.version },
    { "connect-timeout", OPTION_DURATION, .variable = &common_options.client.connect_timeout_ms },
    { "command-timeout", OPTION_DURATION, .variable = &common_options.client.command_timeout_ms },
    /* "audit" must stay last, where N_COMMON excludes it. The configuration file can always set it,
     * but only pawl break accepts it on the command line. */
    { "audit", OPTION_STRING, .variable = &common_options.audit },
};

#define N_SETTINGS (sizeof settings / sizeof settings[0])
#define N_COMMON (N_SETTINGS - 1)
#define COMMON_LETTERS "hqvu:j"
#define MAX_OPTIONS 48  /* the most options that one command can have, including the common ones */
#define FIRST_CODE 1000 /* getopt_long() returns this plus the index of a long option */
#define FD_PATH "/proc/self/fd/"

static bool was_given(const struct option_spec *setting)
{
    return (common_options.given & 1u << (setting - settings)) != 0;
}

static int64_t parse_duration(const char *name, const char *text)
{
    int64_t ms = 0;
    int rc = pawli_duration_parse(text, &ms);

    if (rc == PAWLI_DURATION_NO_UNIT)
        exit_usage(_("%s: '%s' has no unit: write %ss or %sms"), name, text, text, text);
    if (rc < 0)
        exit_usage(_("%s: '%s' is not a duration such as 500ms, 30s or 1h30m"), name, text);
    return ms;
}

static int64_t parse_number(const char *name, const char *text, long long min, long long max)
{
    char *end = NULL;
    long long value = strtoll(text, &end, 10);

    if (text[0] == '\0' || *end != '\0' || value < min || value > max)
        exit_usage(_("%s: '%s' is not an integer from %lld to %lld"), name, text, min, max);
    return value;
}

static void store_option(const struct option_spec *spec, const char *text)
{
    char name[32];

    (void)snprintf(name, sizeof name, "--%s", spec->name != NULL ? spec->name : "");
    if (spec->apply != NULL)
        spec->apply(text);
    else if (spec->type == OPTION_FLAG)
        *(bool *)spec->variable = true;
    else if (spec->type == OPTION_STRING)
        *(const char **)spec->variable = text;
    else if (spec->type == OPTION_NUMBER)
        *(int64_t *)spec->variable = parse_number(name, text, spec->min, spec->max);
    else if (spec->endless != NULL && strcmp(text, spec->endless) == 0)
        *(int64_t *)spec->variable = -1;
    else
        *(int64_t *)spec->variable = parse_duration(name, text);
}

/* Hides the password of a URL argument from ps: overwrites @argument with the redacted URL,
 * truncated to fit. Returns a copy of the original URL. */
static const char *hide_password(char *argument)
{
    const char *url = format_text("%s", argument), *redacted = format_url(url);

    memset(argument, 0, strlen(url));
    memcpy(argument, redacted, strnlen(redacted, strlen(url)));
    return url;
}

/* Returns the option for which getopt_long() has returned @code, or the terminating entry of @specs
 * if there is none. */
static const struct option_spec *find_option(const struct option_spec *specs, int code)
{
    if (code >= FIRST_CODE)
        return &specs[code - FIRST_CODE];
    while (specs->type != OPTION_END && specs->letter != code)
        specs++;
    return specs;
}

/* Reports the error for which getopt_long() returned @code. @word is the last argument it read. */
static _Noreturn void exit_bad_option(const struct option_spec *specs, int code, const char *word)
{
    const char *name = optopt >= FIRST_CODE ? format_text("--%s", find_option(specs, optopt)->name)
                                            : format_text("-%c", optopt);

    if (optopt == 0) /* print only the unknown option's name: its value could be a password */
        exit_usage(_("unknown or ambiguous option '%s'"),
                   format_text("%.*s", (int)strcspn(word, "=: "), word));
    if (code == ':')
        exit_usage(_("%s needs a value"), name);
    exit_usage(optopt >= FIRST_CODE ? _("%s takes no value") : _("unknown option %s"), name);
}

/* Exits with a usage error for two mistakes that getopt_long() accepts. It completes an
 * abbreviation such as "--key" to "--key-file". And in "--prefix $EMPTY --json", it takes the next
 * option as the missing value. */
static void check_spelling(const struct option_spec *spec, bool is_long, char **argv)
{
    bool has_separate_value = optarg != NULL && optarg == argv[optind - 1];
    const char *word = argv[optind - 1 - has_separate_value];
    int len = (int)strcspn(word, "=");

    if (is_long && (size_t)len != strlen("--") + strlen(spec->name))
        exit_usage(_("unknown option '%.*s'; did you mean --%s?"), len, word, spec->name);
    if (has_separate_value && spec->type == OPTION_STRING && optarg[0] == '-' && optarg[1] != '\0')
        exit_usage(_("--%s needs a value; if it begins with '-', write --%s=VALUE"), spec->name,
                   spec->name);
}

/* Exits with a usage error if @word is a long option with only one dash. getopt_long() would read
 * "-url" as -u with the value "rl". */
static void check_single_dash(const struct option_spec *specs, const char *word)
{
    for (; word[0] == '-' && specs->type != OPTION_END; specs++)
        if (specs->name != NULL && strlen(specs->name) == strcspn(word + 1, "=") &&
            strncmp(word + 1, specs->name, strlen(specs->name)) == 0)
            exit_usage(_("unknown option '%.*s'; did you mean --%s?"), (int)strcspn(word, "="),
                       word, specs->name);
}

static _Noreturn void exit_with_version(void)
{
    (void)printf(common_options.json ? "{\"pawl\":\"%s\",\"commit\":\"%s\",\"library\":\"%s\"}\n"
                                     : "pawl %s (commit %s), libpawl %s\n",
                 PAWL_VERSION, cli_commit, pawl_version());
    exit_program(EXIT_OK);
}

static bool parse_command_line(int argc, char **argv, const char *shorts,
                               const struct option_spec *own)
{
    struct option_spec specs[MAX_OPTIONS + 1] = { 0 };
    struct option longs[MAX_OPTIONS + 1] = { 0 };
    int n = N_COMMON, next = 1, code;

    memcpy(specs, settings, N_COMMON * sizeof *specs);
    while (own != NULL && own->type != OPTION_END && n < MAX_OPTIONS)
        specs[n++] = *own++;
    for (int i = 0, n_longs = 0; i < n; i++) {
        bool has_value = specs[i].type != OPTION_FLAG && specs[i].implied == NULL;

        if (specs[i].name != NULL)
            longs[n_longs++] = (struct option){ specs[i].name, has_value, NULL, FIRST_CODE + i };
    }
    message_init(common_options.command, common_options.json, common_options.quiet);
    optind = 0;
    while ((code = getopt_long(argc, argv, shorts, longs, NULL)) != -1) {
        const struct option_spec *spec = find_option(specs, code);

        /* A short option may be a mistyped long one, such as "-url". getopt_long() does not say
         * which argument it came from, so check all arguments since the previous option. */
        for (int i = next; code < FIRST_CODE && i < MAX(optind, next + 1); i++)
            check_single_dash(specs, argv[i]);
        if (spec->type == OPTION_END)
            exit_bad_option(specs, code, argv[optind - 1]);
        check_spelling(spec, code >= FIRST_CODE, argv);
        next = optind;
        if (spec->variable == &common_options.url)
            common_options.url = hide_password(optarg);
        else
            store_option(spec, spec->implied != NULL ? spec->implied : optarg);
        if (spec < &specs[N_COMMON])
            common_options.given |= 1u << (spec - specs);
        message_init(common_options.command, common_options.json, common_options.quiet);
    }
    /* Act on --help only after all options have been accepted. A mistyped option such as "-shard"
     * contains -h, and must cause an error instead of a successful exit. */
    if (common_options.help) {
        (void)fputs(i18n_translate(common_options.help_text), stdout);
        exit_program(EXIT_OK);
    }
    if (common_options.version)
        exit_with_version();
    return optind > next;
}

static bool may_be_address(const char *word)
{
    return strstr(word, "://") != NULL || strcasestr(word, "password=") != NULL;
}

/* Returns true if @word is clearly a store's URL or connection string. A plain "host:6379" does not
 * count, because it could also be a lock name. */
static bool is_address(const char *word)
{
    char redacted[1];

    return may_be_address(word) && pawl_url_redact(word, 0, redacted, sizeof redacted) == PAWL_OK;
}

const char *name_separator(const char *name)
{
    return name[0] == '-' || may_be_address(name) ? " -- " : " ";
}

void options_parse(int argc, char **argv, const struct option_spec *own)
{
    int literal = 1; /* the first word after "--"; getopt_long() does not move those words */

    while (literal < argc && strcmp(argv[literal - 1], "--") != 0)
        literal++;
    (void)parse_command_line(argc, argv, ":" COMMON_LETTERS, own);
    /* Reject a store address that is given without --url. "pawl doctor URL" would otherwise check
     * the default store, and print the URL, including its password, as a lock name. */
    for (int i = optind; i < literal; i++)
        if (is_address(argv[i]))
            exit_usage(_("'%s' is the address of a store: write --url before it"),
                       format_url(argv[i]));
}

bool options_parse_leading(int argc, char **argv, const char *letters,
                           const struct option_spec *own)
{
    return parse_command_line(argc, argv, format_text("+:" COMMON_LETTERS "%s", letters), own);
}

static const struct option_spec *find_setting(const char *name)
{
    for (const struct option_spec *s = settings; s < settings + N_SETTINGS; s++)
        if (strcmp(s->name, name) == 0)
            return s;
    for (const struct option_spec *s = common_options.own_settings; s != NULL && s->name != NULL;
         s++)
        if (strcmp(s->name, name) == 0)
            return s;
    return NULL;
}

/* Validates one entry of the configuration file, and applies it unless that option has already been
 * set. */
static void apply_config_entry(const char *path, const struct config_entry *entry)
{
    const struct option_spec *setting = find_setting(entry->name);
    const char *value = entry->value;
    char where[1024];
    void *field = setting != NULL ? setting->variable : NULL;

    (void)snprintf(where, sizeof where, "%.900s:%d: %s", path, entry->line, entry->name);
    if (field == NULL || field == &common_options.config || field == &common_options.help ||
        field == &common_options.version)
        exit_usage(_("%s: unknown setting"), where);
    if (value[0] == '\0')
        return;
    /* In "prefix = shop: // production", the comment would silently become part of the prefix. */
    if (field == &common_options.client.prefix && !entry->is_quoted && strchr(value, ' ') != NULL)
        exit_usage(_("%s: start a comment with '#', and put a prefix with spaces in quotes"),
                   where);
    if (setting->type == OPTION_DURATION) {
        int64_t ms = parse_duration(where, value);

        if (!was_given(setting))
            *(int64_t *)field = ms;
    } else if (setting->type == OPTION_FLAG) {
        if (strcmp(value, "yes") == 0)
            *(bool *)field = true;
        else if (strcmp(value, "no") != 0)
            exit_usage(_("%s: expected 'yes' or 'no', not '%s'"), where, value);
    } else if (*(const char **)field == NULL) {
        *(const char **)field = value;
        if (field == &common_options.url)
            common_options.sources.url = format_text("%s:%d", path, entry->line);
        if (field == &common_options.client.prefix)
            common_options.sources.prefix = format_text("%s:%d", path, entry->line);
    } else if ((field == &common_options.url || field == &common_options.client.prefix) &&
               common_options.config != NULL && !was_given(setting) &&
               strcmp(*(const char **)field, value) != 0) {
        /* Tell the user that an environment variable overrides the file given with --config. If
         * such a variable was left set on one host, that host uses another store or prefix, and its
         * locks do not exclude the other hosts. */
        print_notice(_("%s overrides the config file"),
                     field == &common_options.url ? "PAWL_URL" : "PAWL_PREFIX");
    }
}

/* Sets *@value from the environment @variable, unless the command line or an earlier call has set
 * it. Sets *@source to whichever did. */
static void use_variable(const char **value, const char **source, const char *option,
                         const char *variable)
{
    if (*value == NULL && (*value = getenv_nonempty(variable)) != NULL)
        *source = variable;
    else if (*value != NULL && *source == NULL)
        *source = option;
}

/* Returns the user's or the system's configuration file, or NULL if neither exists. */
static const char *default_config_path(void)
{
    static const char system_path[] = "/etc/pawl.conf";
    const char *xdg = getenv("XDG_CONFIG_HOME");
    bool use_xdg = xdg != NULL && xdg[0] == '/';
    const char *base = use_xdg ? xdg : getenv("HOME");

    if (base != NULL && base[0] == '/') {
        const char *path = format_text("%s%s/pawl/config", base, use_xdg ? "" : "/.config");
        /* Skip the user's file if it is missing or access is denied. EACCES is normal under sudo,
         * where HOME may belong to another user. */
        if (access(path, R_OK) == 0 || (errno != ENOENT && errno != ENOTDIR && errno != EACCES))
            return path;
    }
    return access(system_path, F_OK) < 0 && errno == ENOENT ? NULL : system_path;
}

/* Reads the configuration file, if there is one, and applies its entries. Exits if it cannot be
 * read: without the file's URL or prefix, pawl could take different locks than the other hosts. */
static void load_config(void)
{
    const char *path = common_options.config;
    struct config_file *file = &common_options.config_file;
    int rc;

    use_variable(&path, &common_options.sources.config, "--config", "PAWL_CONFIG");
    if (path == NULL)
        path = default_config_path();
    common_options.config_path = path;
    if (path == NULL)
        return;
    rc = config_file_read(path, file);
    if (file->syntax_error != NULL)
        print_error("%s:%d: %s", path, file->line, i18n_translate(file->syntax_error));
    else if (rc < 0)
        print_error(_("cannot read the config file %s: %s"), path, strerror(-rc));
    if (rc == -EMFILE || rc == -ENFILE || rc == -ENOMEM || rc == -EIO)
        exit_program(EXIT_REFUSED); /* not a usage error: the system's failure may be temporary */
    if (rc < 0)
        exit_program(EXIT_USAGE);
    for (size_t i = 0; i < file->count; i++)
        apply_config_entry(path, &file->entries[i]);
}

/* Returns the position of a non-empty password in the redacted form of the URL, or NULL. */
static const char *find_url_password(void)
{
    return common_options.url == NULL ? NULL : strstr(format_url(common_options.url), ":***@");
}

void options_load_defaults(void)
{
    const char *in_url = find_url_password();
    struct pawl_client_options *client = &common_options.client, before;

    use_variable(&common_options.url, &common_options.sources.url, "--url", "PAWL_URL");
    use_variable(&client->prefix, &common_options.sources.prefix, "--prefix", "PAWL_PREFIX");
    if (client->password_file == NULL && client->password_env == NULL && in_url == NULL)
        client->password_file = getenv_nonempty("PAWL_PASSWORD_FILE");
    if (common_options.audit == NULL)
        common_options.audit = getenv_nonempty("PAWL_AUDIT");
    if (client->username != NULL && client->username[0] == '\0')
        client->username = NULL; /* --username '' does not override the configuration file */
    before = *client;
    in_url = find_url_password();
    load_config();
    /* A password from the command line or the environment replaces the one in the configuration
     * file, even if one is a password file and the other a variable or part of a URL. The file's
     * user name is dropped too if the URL has its own user, or if the URL's password has replaced
     * the file's. */
    if (before.password_file != NULL || before.password_env != NULL || in_url != NULL) {
        bool from_file = client->password_file != before.password_file ||
                         client->password_env != before.password_env;
        bool url_has_user = in_url != NULL && in_url[-1] != '/';

        if (url_has_user || (in_url != NULL && from_file))
            client->username = before.username;
        client->password_file = before.password_file;
        client->password_env = before.password_env;
    }
    use_variable(&common_options.url, &common_options.sources.url, "--url", "REDIS_URL");
    message_init(common_options.command, common_options.json, common_options.quiet);
    message_set_store(store_is_redis());
}

/* Looks at the redacted address, which begins with a scheme even if the original is a connection
 * string such as "host:6379,ssl=true". */
bool store_is_redis(void)
{
    const char *url = common_options.url != NULL ? format_url(common_options.url) : "";

    return strncmp(url, "redis", strlen("redis")) == 0 ||
           strncmp(url, "redlock", strlen("redlock")) == 0;
}

/* Looks at the redacted address too, which has the prefix as a percent-encoded parameter. */
const char *prefix_in_effect(void)
{
    const char *option = common_options.client.prefix;
    char *url = format_url(common_options.url), *out = url;
    const char *in = strstr(url, "prefix=");

    if (option != NULL && (option[0] != '\0' || in == NULL))
        return option;
    for (in = in != NULL ? strchr(in, '=') + 1 : ""; *in != '\0' && *in != '&'; out++) {
        *out = *in++;
        if (*out == '%' && strlen(in) >= 2) {
            *out = (char)strtol((const char[]){ in[0], in[1], '\0' }, NULL, 16);
            in += 2;
        }
    }
    *out = '\0';
    return url;
}

/* If @path is a pipe, such as <(command), copies its contents to an in-memory file and returns that
 * file's path. Otherwise returns @path. A pipe can be read only once, but the library reads
 * credential files again when it reconnects. */
static const char *buffer_pipe(const char *path)
{
    char data[4096];
    struct stat st;
    ssize_t n;
    int copy, source;

    if (path == NULL || stat(path, &st) < 0 || !S_ISFIFO(st.st_mode))
        return path;
    copy = memfd_create("pawl", MFD_CLOEXEC);
    source = copy < 0 ? -1 : open(path, O_RDONLY | O_CLOEXEC);
    if (source < 0)
        exit_program(print_system_error(path));
    while ((n = read(source, data, sizeof data)) > 0 && write(copy, data, (size_t)n) == n)
        ;
    close(source);
    explicit_bzero(data, sizeof data);
    if (n != 0)
        exit_program(print_system_error(path));
    return format_text(FD_PATH "%d", copy);
}

void options_finish(void)
{
    options_load_defaults();
    if ((common_options.client.cert_file == NULL) != (common_options.client.key_file == NULL))
        exit_usage(_("--cert-file and --key-file must be used together"));
    if (common_options.url == NULL)
        exit_usage(_("no store is configured: use --url, PAWL_URL, REDIS_URL, or 'url = ' in "
                     "~/.config/pawl/config or /etc/pawl.conf. The URL can be redis://HOST, "
                     "file:///FOLDER on one machine, or another store: see pawl --help"));
    if (strncasecmp(common_options.url, "memory://", strlen("memory://")) == 0)
        exit_usage(_("memory:// does not exclude other processes: use a store such as "
                     "redis://HOST"));
    common_options.client.password_file = buffer_pipe(common_options.client.password_file);
    common_options.client.ca_file = buffer_pipe(common_options.client.ca_file);
    common_options.client.cert_file = buffer_pipe(common_options.client.cert_file);
    common_options.client.key_file = buffer_pipe(common_options.client.key_file);
}

const char *append_option(const char *line, const char *name, const char *value)
{
    return format_text("%s --%s%s%s", line, name, value[0] == '-' ? "=" : " ",
                       format_shell_word(value));
}

/* Returns the store's address for a suggested command. The redacted form leaves out a PostgreSQL
 * user without a password, because a typing error may have put the password there. A successful
 * login rules that out, and the command needs the user. */
static const char *hint_url(void)
{
    const char *url = common_options.url, *redacted = format_url(url);
    char *complete;

    if (strncmp(redacted, "postgres", strlen("postgres")) != 0 || find_url_password() != NULL)
        return redacted;
    complete = format_text("%s", url);
    (void)pawl_url_redact(url, PAWL_REDACT_REMOVE, complete, strlen(complete) + 1);
    return complete;
}

/* Returns the options, such as --url and --prefix, that a suggested pawl command needs to reach the
 * same store. Each is preceded by a space. */
static const char *hint_options(void)
{
    const char *line = "";

    for (const struct option_spec *s = settings; s < settings + N_COMMON; s++) {
        const char *value;

        if (!was_given(s) || s->type != OPTION_STRING ||
            s->variable == &common_options.client.prefix)
            continue;
        value = s->variable == &common_options.url ? hint_url() : *(const char **)s->variable;
        /* Omit a path in /proc/self/fd, which would not work in the suggested command's process. */
        if (strncmp(value, FD_PATH, strlen(FD_PATH)) != 0)
            line = append_option(line, s->name, value);
    }
    if (common_options.insecure)
        line = format_text("%s --insecure", line);
    if (common_options.client.prefix != NULL)
        line = append_option(line, "prefix", common_options.client.prefix);
    return line;
}

const char *hint_command(const char *command, const char *name)
{
    return format_text("pawl %s%s%s%s", command, hint_options(), name_separator(name),
                       format_shell_word(name));
}

static void log_line(void *arg, enum pawl_log_level level, enum pawl_log_kind kind,
                     const char *line)
{
    (void)arg;
    (void)level;
    if (common_options.verbose || kind == PAWL_LOG_KIND_PRIVATE_FOLDER)
        print_error("%s", line);
}

int client_open(struct pawl_client **ret_client)
{
    struct pawl_client_options c = common_options.client;

    c.name = "pawl";
    c.flags = common_options.insecure ? PAWL_TLS_INSECURE : 0u;
    /* A log needs a thread, and only the file store has a warning that is always printed. */
    if (common_options.verbose || (common_options.url != NULL &&
                                   strncasecmp(common_options.url, "file:", strlen("file:")) == 0))
        c.log = log_line;
    c.log_level = common_options.verbose ? PAWL_LOG_DEBUG : PAWL_LOG_WARN;
    return pawl_client_open(common_options.url, &c, ret_client);
}

struct pawl_client *client_open_or_exit(void)
{
    struct pawl_client *client = NULL;
    int rc = client_open(&client);

    if (rc < 0)
        exit_program(print_failure(_("cannot open the store"), rc));
    return client;
}

int client_probe(struct pawl_client *client)
{
    struct pawl_lock_info *info = NULL;
    int rc = pawl_inspect(client, "?", &info);

    pawl_lock_info_free(info);
    return is_failure(rc) && rc != PAWL_EWRONGTYPE ? rc : 0;
}
