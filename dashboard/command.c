/* Builds the shell command that breaks a lock. The operator's shell has neither the dashboard's
 * folder nor its environment, so the command spells out every setting that is not a secret.
 * BreakCommand.cs does the same for the dashboard in ASP.NET Core. */
#include "command.h"

#include <libgen.h>
#include <limits.h>
#include <regex.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/stat.h>
#include <unistd.h>

#include <jansson.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "common/lock_info.h"
#include "common/options.h"
#include "output/format.h"
#include "output/printable.h"

#define OWN_FDS "/proc/self/fd/"
/* A parameter of an address, such as ca_file or sslkey, whose value is not an absolute path. */
#define RELATIVE_PATH "(file|cert|certificate|key|crl) *= *['\"]?[^/'\" ]"
/* The variables by which libpq chooses the server and logs in. */
#define LIBPQ_VARIABLE "^PG(HOST|PORT|DATABASE|USER|PASS|SERVICE|SSL)"

/* A command consists of before, the subcommand, options, the lock's name and after. */
static struct {
    const char *before, *options, *after;
    json_t *variables;
} parts;

static bool matches(const char *text, const char *pattern)
{
    regex_t regex;
    bool is_match;

    if (regcomp(&regex, pattern, REG_EXTENDED | REG_ICASE | REG_NOSUB) != 0)
        return false;
    is_match = regexec(&regex, text, 0, NULL, 0) == 0;
    regfree(&regex);
    return is_match;
}

/* Returns the pawl command beside this program, whose folder may not be in the shell's PATH. */
static const char *find_program(void)
{
    char *self = format_text("%s", (const char *)getauxval(AT_EXECFN));
    char path[PATH_MAX];
    const char *sibling;

    if (realpath(dirname(self), path) == NULL)
        return "pawl";
    sibling = format_text("%s/pawl", path);
    if (matches(path, "^/usr(/local)?/bin$") || access(sibling, X_OK) != 0)
        return "pawl";
    return format_shell_word(sibling);
}

static void add_option(const char *name, const char *value)
{
    if (value != NULL)
        parts.options = append_option(parts.options, name, value);
}

static void add_path(const char *name, const char *path, const char *folder)
{
    if (path != NULL && strncmp(path, OWN_FDS, strlen(OWN_FDS)) == 0) /* the copy of a pipe */
        path = format_text("/proc/%d/fd/%s", (int)getpid(), path + strlen(OWN_FDS));
    add_option(name, path == NULL || path[0] == '/' ? path : format_text("%s/%s", folder, path));
}

static void add_timeout(const char *name, int64_t timeout_ms)
{
    add_option(name, timeout_ms > 0 ? format_text("%lldms", (long long)timeout_ms) : NULL);
}

/* The redacted form also masks the parts that may be a misplaced password. */
static bool has_secret(const char *url)
{
    char *without_passwords = format_text("%s", url);

    (void)pawl_url_redact(url, PAWL_REDACT_REMOVE, without_passwords, strlen(url) + 1);
    return strcmp(without_passwords, url) != 0 || strstr(format_url(url), "***") != NULL;
}

/* Returns whether pawl break can read the store's address from the dashboard's configuration file.
 * It refuses a file that has one of the dashboard's own settings, such as the port. */
static bool can_share_config(void)
{
    const struct config_file *file = &common_options.config_file;
    bool has_url = false;
    struct stat st;

    for (size_t i = 0; i < file->count; i++) {
        has_url |= file->entries[i].value == common_options.url;
        for (const struct option_spec *own = common_options.own_settings; own->name != NULL; own++)
            if (strcmp(own->name, file->entries[i].name) == 0)
                return false;
    }
    return has_url && stat(common_options.config_path, &st) == 0 && S_ISREG(st.st_mode);
}

/* Adds the store's address. Returns the assignment that must come before the program, or "". */
static const char *add_address(const char *folder)
{
    if (!has_secret(common_options.url)) {
        add_option("url", common_options.url);
        return "";
    }
    if (can_share_config()) {
        add_path("config", common_options.config_path, folder);
        return "PAWL_URL= "; /* the shell's own value would override the file */
    }
    (void)json_array_append_new(parts.variables, json_string("PAWL_URL"));
    /* Without the variable, pawl would use the store of the shell's own configuration. */
    return "PAWL_URL=${PAWL_URL:?} ";
}

/* Lists the variables of this process from which the client gets a password or another setting. */
static void find_variables(void)
{
    const char *url = common_options.url, *password_env = common_options.client.password_env;
    bool uses_libpq = matches(format_url(url), "^postgres");

    for (char **entry = environ; *entry != NULL; entry++) {
        const char *name = format_text("%.*s", (int)strcspn(*entry, "="), *entry);

        if (matches(name, "^[a-z0-9_]+$") &&
            ((password_env != NULL && strcmp(name, password_env) == 0) ||
             matches(url, format_text("_env *= *%s([^a-z0-9_]|$)", name)) ||
             (uses_libpq && matches(name, LIBPQ_VARIABLE))))
            (void)json_array_append_new(parts.variables, json_string(name));
    }
}

void command_init(void)
{
    const struct pawl_client_options *client = &common_options.client;
    char buffer[PATH_MAX];
    const char *folder = getcwd(buffer, sizeof buffer) != NULL ? buffer : ".";

    parts.options = parts.after = "";
    parts.variables = json_array();
    parts.before = format_text("%s%s", add_address(folder), find_program());
    find_variables();
    add_option("prefix", prefix_in_effect()); /* even if empty: the shell may have another */
    add_option("username", client->username);
    add_option("password-env", client->password_env);
    add_path("password-file", client->password_file, folder);
    add_path("ca-file", client->ca_file, folder);
    add_path("cert-file", client->cert_file, folder);
    add_path("key-file", client->key_file, folder);
    add_option("server-name", client->server_name);
    add_timeout("connect-timeout", client->connect_timeout_ms);
    add_timeout("command-timeout", client->command_timeout_ms);
    add_path("audit", common_options.audit, folder);
    if (common_options.insecure)
        parts.options = format_text("%s --insecure", parts.options);
    if (matches(common_options.url, RELATIVE_PATH)) {
        parts.before = format_text("(cd %s; %s", format_shell_word(folder), parts.before);
        parts.after = ")";
    }
}

static json_t *command_with_flags(const struct pawl_lock_info *lock,
                                  const struct pawl_owner_info *holder, const char *flags)
{
    char words[BREAK_WORDS_SIZE], quoted[SHELL_WORD_SIZE(PAWL_NAME_MAX)];

    /* An argument ends at a NUL, so the command would break the lock with the shorter name. */
    if (strlen(lock->name) != lock->name_len)
        return json_string("");
    return json_sprintf("%s %s%s%s%s%s%s", parts.before, break_words(lock, holder, words), flags,
                        parts.options, name_separator(lock->name), shell_word(lock->name, quoted),
                        parts.after);
}

json_t *command_json(const struct pawl_lock_info *lock, const struct pawl_owner_info *holder)
{
    return command_with_flags(lock, holder, "");
}

json_t *command_now_json(const struct pawl_lock_info *lock, const struct pawl_owner_info *holder)
{
    enum verdict verdict = holder_verdict(lock, holder);
    bool is_unrenewed = holder->revoked || verdict == VERDICT_FIXED || verdict == VERDICT_LATE ||
                        verdict == VERDICT_DEAD;

    return is_unrenewed ? command_with_flags(lock, holder, " --now") : json_string("");
}

json_t *command_variables_json(void)
{
    return json_deep_copy(parts.variables);
}
