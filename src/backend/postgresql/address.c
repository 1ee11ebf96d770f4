/* PostgreSQL addresses: the URLs of libpq and the connection strings of Npgsql. Both are read into
 * parameters with libpq's names. libpq's own parser is not used: its errors quote passwords, it
 * rejects pawl's parameters, and a build without libpq must still be able to redact an address. */
#include "backend/postgresql/address.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/scheme.h"
#include "backend/url.h"
#include "core/result.h"
#include "net/endpoint.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/invariant.h"
#include "util/text.h"

#define COUNT(array) (sizeof(array) / sizeof((array)[0]))
#define URL_FORM "postgresql://[user[:password]@]host[:port],...[/database]"
#define STRING_FORM "Host=...;Database=...;Username=...;Password=..."
#define OTHER_DATABASES_KEYS                                                                       \
    "dataSource initialCatalog trusted_connection multipleActiveResultSets encrypt charset"
#define DEFAULT_PORT 5432
#define MYSQL_PORT 3306
/* The default of libpq as Linux distributions build it. */
#define DEFAULT_SOCKET_FOLDER "/var/run/postgresql"
/* What people type in place of the ':' before a password, or of the separator between options. */
#define WRONG_SEPARATORS ":;,&?|/\\" PAWLI_SPACES
#define ITEM_SIZE 300 /* buffer size for one item of a list, such as host:port */

/* Maps the parameter names of Npgsql, the .NET driver, to those of libpq and pawl. The names are
 * written without their spaces. A name that differs from libpq's only in case needs no entry. */
static const struct pawli_alias aliases[] = {
    { "host", "host server", 0 },
    { "dbname", "database db", 0 },
    { "username", "username user userId uid", 0 },
    { "password", "password psw pwd", 0 },
    { "application_name", "applicationName", 0 },
    { "sslcert", "sslCertificate clientCertificate", 0 },
    { "sslkey", "clientCertificateKey", 0 },
    { "sslrootcert", "rootCertificate", 0 },
    { "channel_binding", "channelBinding", 0 },
    { "require_auth", "requireAuth", 0 },
    { "gssencmode", "gssEncryptionMode", 0 },
    { "target_session_attrs", "targetSessionAttributes", 0 },
    { "connect_timeout", "connect_timeout timeout", 1000 },
    { "reply_timeout", "commandTimeout", 1000 },
    { 0 },
};

/* Parameters that pawl accepts and ignores, so that an application can reuse its connection string.
 * They only tune another driver, or the sessions in which it runs the application's SQL. */
static const char ignored[] =
    /* libpq's parameters. load_balance_hosts has no effect, because pawl needs the one primary. */
    "client_encoding fallback_application_name gssdelegation gsslib krbsrvname load_balance_hosts "
    "sslcompression "
    /* The parameters of Npgsql 4 to 11. Npgsql itself ignores TrustServerCertificate since version
     * 8. */
    "arrayNullabilityMode autoPrepareMinUsages cancellationTimeout clientEncoding "
    "connectionIdleLifetime connectionLifetime connectionPruningInterval convertInfinityDateTime "
    "encoding enlist entityAdminDatabase entityTemplateDatabase hostRecheckSeconds "
    "includeErrorDetail includeErrorDetails includeFailedBatchedCommand includeRealm "
    "internalCommandTimeout keepAlive kerberosServiceName loadBalanceHosts loadBalanceTimeout "
    "loadTableComposites logParameters maxAutoPrepare maximumPoolSize maxPoolSize minimumPoolSize "
    "minPoolSize multiplexing noResetOnClose persistSecurityInfo pooling readBufferSize searchPath "
    "serverCompatibilityMode socketReceiveBufferSize socketSendBufferSize tcpKeepAlive "
    "tcpKeepAliveInterval tcpKeepAliveTime timezone trustServerCertificate usePerfCounters "
    "useSslStream writeBufferSize writeCoalescingBufferThresholdBytes "
    /* The parameters of the drivers Prisma and pgx. */
    "connection_limit pgbouncer pool_max_conns pool_min_conns pool_timeout schema search_path";

/* Parameters of libpq that pawl reads or checks before it passes them on. For the others, see
 * pawli_pg_address_pass_on(). */
static const char *const passed_to_libpq[] = {
    "sslcertmode", "sslcrl", "sslcrldir", "ssl_max_protocol_version", "ssl_min_protocol_version",
};
static const char *const numbers_for_libpq[] = {
    "keepalives",          "keepalives_count", "keepalives_idle",
    "keepalives_interval", "tcp_user_timeout", "sslsni",
};

/* Environment variables that pawl reads into parameters. libpq would read them itself, but pawl has
 * to override or check these settings, and an older libpq would silently ignore some of them. */
static const struct {
    const char *variable, *name;
    bool is_only_for_urls; /* not applied to an Npgsql string, because Npgsql ignores it */
} variables[] = {
    { "PGHOSTADDR", "hostaddr", true },
    { "PGCONNECT_TIMEOUT", "connect_timeout", true },
    { "PGCHANNELBINDING", "channel_binding", false },
    { "PGGSSENCMODE", "gssencmode", false },
    { "PGREQUIREAUTH", "require_auth", false },
    { "PGSERVICE", "service", false },
    { "PGSSLCERT", "sslcert", false },
    { "PGSSLCERTMODE", "sslcertmode", false },
    { "PGSSLCRL", "sslcrl", false },
    { "PGSSLCRLDIR", "sslcrldir", false },
    { "PGSSLKEY", "sslkey", false },
    { "PGSSLMAXPROTOCOLVERSION", "ssl_max_protocol_version", false },
    { "PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version", false },
    { "PGSSLNEGOTIATION", "sslnegotiation", false },
    { "PGSSLROOTCERT", "sslrootcert", false },
    { "PGTARGETSESSIONATTRS", "target_session_attrs", false },
};

/* ---- Values ---- */

static bool is_npgsql(const struct pawli_url *url)
{
    return url->separator == ';';
}

/* Returns a parameter's value and marks it as used. Returns NULL if the value is missing or empty,
 * because for libpq and Npgsql an empty value selects the default. */
static const char *take_param(struct pawli_url *url, const char *name)
{
    const char *value = pawli_url_take(url, name);

    return value != NULL && value[0] != '\0' ? value : NULL;
}

/* Copies the first item of a comma-separated list, and advances *@list, to NULL after the last
 * item. Returns the item without the spaces around it, or "?" if it is too long. */
static char *next_item(const char **list, char item[ITEM_SIZE])
{
    size_t len = strcspn(*list, ",");

    (void)snprintf(item, ITEM_SIZE, "%.*s", len < ITEM_SIZE ? (int)len : 1,
                   len < ITEM_SIZE ? *list : "?");
    *list = (*list)[len] == ',' ? *list + len + 1 : NULL;
    return pawli_text_trim(item);
}

/* Returns the choice that matches @text, or NULL. Case is ignored and hyphens are optional, because
 * Npgsql writes verify-full as VerifyFull. */
static const char *find_choice(const char *text, const char *const *choices)
{
    for (; *choices != NULL; choices++) {
        char joined[32];

        (void)snprintf(joined, sizeof joined, "%s", *choices);
        if (pawli_text_is_word(text, *choices) ||
            pawli_text_is_word(text, pawli_text_replace(joined, "-", '\0')))
            return *choices;
    }
    return NULL;
}

static int fail_choice(const char *name, const char *const *choices)
{
    char list[128] = "";

    for (size_t i = 0; choices[i] != NULL; i++)
        pawli_text_append(list, sizeof list, "%s%s", i > 0 ? ", " : "", choices[i]);
    return pawli_url_error("%s must be one of: %s", name, list);
}

/* Checks that the parameter, if it is set, is one of @choices, and replaces its value by libpq's
 * spelling. @choices ends with NULL. */
static int normalize_choice(struct pawli_url *url, const char *name, const char *const *choices)
{
    struct pawli_url_param *param = pawli_url_find_param(url, name);

    if (take_param(url, name) == NULL)
        return 0;
    param->value = find_choice(param->value, choices);
    return param->value != NULL ? 0 : fail_choice(param->given_name, choices);
}

/* ---- Hosts ---- */

/* Adds "host[:port]", where the host may also be empty or a socket's folder. */
static int add_host(struct pawli_url *url, char *text, uint16_t default_port)
{
    /* Only digits after the last colon are a port, because a socket's folder may contain colons, as
     * /cloudsql/project:region:instance does. */
    char *colon = strrchr(text, ':');
    bool has_port = colon != NULL && pawli_text_consists_of(colon + 1, PAWLI_DIGITS);
    int64_t port = has_port ? pawli_text_parse_number(colon + 1, UINT16_MAX) : default_port;
    bool is_empty = text[0] == '\0' || (has_port && colon == text);
    struct pawli_endpoint *endpoint = &url->endpoints[url->n_endpoints];

    if ((text[0] != '/' && !is_empty) || url->n_endpoints == PAWLI_URL_ENDPOINTS_MAX)
        return pawli_url_add_endpoint(url, text, default_port);
    if (has_port && port < 1)
        return pawli_url_error("the port must be from 1 to 65535; use %s", url->form);
    if (has_port)
        *colon = '\0';
    /* Reject '=' in a folder. After a wrong separator, as in "Host=/tmp Password=...", the password
     * would become part of the folder's name, which appears in logs. */
    if (strlen(text) > PAWLI_UNIX_PATH_MAX || strchr(text, '=') != NULL)
        return pawli_url_error("a socket's folder has at most %d bytes and no '='; use %s",
                               (int)PAWLI_UNIX_PATH_MAX, url->form);
    *endpoint = (struct pawli_endpoint){ .port = (uint16_t)port };
    memcpy(endpoint->host, text, strlen(text) + 1);
    url->n_endpoints++;
    return 0;
}

/* Replaces the URL's hosts by the comma-separated @list. A host without a port keeps the port that
 * the URL had, as in "postgresql://:5433/db?host=/tmp". */
static int replace_hosts(struct pawli_url *url, const char *list)
{
    size_t n_old = url->n_endpoints;
    uint16_t first_port = url->endpoints[0].port;
    char item[ITEM_SIZE];
    int rc = 0;

    for (url->n_endpoints = 0; rc == 0 && list != NULL;) {
        uint16_t port =
            url->n_endpoints < n_old ? url->endpoints[url->n_endpoints].port : first_port;

        rc = add_host(url, next_item(&list, item), port);
    }
    return rc;
}

/* Sets the hosts' ports from @list, which has one port for all hosts or one for each. A host that
 * already has a port keeps it, unless @overrides is set. */
static int apply_ports(struct pawli_url *url, const char *list, bool overrides)
{
    bool is_one_port = strchr(list, ',') == NULL;
    const char *rest = list;
    char item[ITEM_SIZE];
    size_t i = 0;

    for (; i < url->n_endpoints && rest != NULL; i++) {
        const char *text = next_item(&rest, item);
        int64_t port = text[0] != '\0' ? pawli_text_parse_number(text, UINT16_MAX) : DEFAULT_PORT;

        if (port < 1)
            return pawli_url_error("the port must be from 1 to 65535; use %s", url->form);
        if (overrides || url->endpoints[i].port == 0)
            url->endpoints[i].port = (uint16_t)port;
        if (is_one_port && i + 1 < url->n_endpoints)
            rest = list;
    }
    return i == url->n_endpoints && rest == NULL
               ? 0
               : pawli_url_error("give one port for all hosts, or one for each host");
}

/* Takes a missing host or port from PGHOST and PGPORT. libpq would normally do that, but pawl
 * resolves the hosts itself. Only for URLs, because Npgsql does not read these variables. */
static int apply_environment(struct pawli_url *url)
{
    bool lacks_host = url->n_endpoints == 1 && url->endpoints[0].host[0] == '\0';
    bool lacks_port =
        url->n_endpoints == 1 && url->endpoints[0].port == 0 && take_param(url, "port") == NULL;
    char *hosts = NULL, *ports = NULL;
    int rc = 0;

    if (pawli_getenv("PGHOST", &hosts) < 0 || pawli_getenv("PGPORT", &ports) < 0)
        rc = pawli_status(PAWL_ENOMEM);
    else if (hosts != NULL && lacks_host)
        rc = replace_hosts(url, hosts);
    if (rc == 0 && ports != NULL && lacks_port)
        rc = apply_ports(url, ports, false);
    free(hosts);
    free(ports);
    return rc;
}

static int complete_hosts(struct pawli_url *url)
{
    const char *hosts = take_param(url, "host"), *ports = take_param(url, "port");
    int rc = 0;

    if (hosts == NULL && is_npgsql(url))
        return pawli_url_error("the host is missing; use " STRING_FORM);
    if (hosts != NULL)
        rc = replace_hosts(url, hosts);
    if (rc == 0 && !is_npgsql(url))
        rc = apply_environment(url);
    if (rc == 0 && url->n_endpoints == 1 && url->endpoints[0].host[0] == '\0' &&
        take_param(url, "hostaddr") != NULL)
        rc = replace_hosts(url, take_param(url, "hostaddr"));
    if (rc == 0)
        rc = apply_ports(url, ports != NULL ? ports : "", ports != NULL && !is_npgsql(url));
    for (size_t i = 0; i < url->n_endpoints; i++)
        if (url->endpoints[i].host[0] == '\0')
            memcpy(url->endpoints[i].host, DEFAULT_SOCKET_FOLDER, sizeof DEFAULT_SOCKET_FOLDER);
    return rc;
}

/* ---- libpq's URLs ---- */

static bool is_password(const char *name)
{
    return pawli_text_is_one_of(name, "psw scram_client_key scram_server_key") ||
           (pawli_url_may_hold_password(name) &&
            !pawli_text_is_one_of(name, "passfile require_auth requireAuth oauth_issuer "
                                        "oauth_client_id oauth_scope"));
}

/* Adds a parameter. In "Password secret=1", a missing '=' has joined the start of the password to
 * the name, so that name must not reach the error about unknown parameters, which quotes it. */
static int add_param(struct pawli_url *url, const char *name, const char *value)
{
    static const char *const keys[] = { "password", "pwd", "psw" };

    for (size_t i = 0; i < COUNT(keys); i++) {
        const char *key = strcasestr(name, keys[i]);

        if (key != NULL && key[strlen(keys[i])] != '\0' &&
            !pawli_text_is_one_of(name, "password_file password_env"))
            return pawli_url_error("unknown parameter that may hold a password; the known ones are "
                                   "password=, sslpassword=, password_file= and password_env=");
    }
    return pawli_url_add_param(url, name, value);
}

static int parse_query(struct pawli_url *url, char *query)
{
    int rc = 0;

    while (rc == 0 && query != NULL && query[0] != '\0') {
        char *name = strsep(&query, "&");
        size_t item_len = strlen(name);
        bool has_at = strchr(name, '@') != NULL;
        char *value = pawli_text_split(name, '=');

        /* An '@' here suggests a password with an unescaped '/'. In "user:12/a?b=c@host", the end
         * of the password would be mistaken for a parameter, and could appear in logs. */
        if (has_at && !pawli_text_is_one_of(name, "user password"))
            return pawli_url_error(
                "write '@' in a parameter as %%40, and '/' in a password as %%2F");
        if (is_password(name))
            pawli_url_mark_secret(url, name, item_len + 1);
        rc = add_param(url, name, pawli_text_percent_decode(value));
    }
    return rc;
}

/* Returns whether the text before an '@' is really "user[:password]". In "host?password=a@b" and
 * "host;Password=a@b" it is not, and the end of the password must not be used as the host. */
static bool is_login(const char *text)
{
    const char *separator = strpbrk(text, "?;");

    return strcspn(text, "=") >= strcspn(text, ":") &&
           (separator == NULL || strcasestr(separator, "password=") == NULL);
}

/* Parses a URL by libpq's rules. Unlike pawl's other URLs, it may have '?', '#' and spaces in a
 * password, '@' in the parameter `user`, and an empty or percent-encoded host. A '+' is not a
 * space. */
static int parse_url(struct pawli_url *url, char *rest)
{
    char *hosts = rest, *query, *path;
    int rc = 0;

    if (strpbrk(rest, "\t\r\n") != NULL || strstr(rest, "%00") != NULL)
        return pawli_url_error("it contains a line break, a tab or %%00");
    for (char *c = rest; *c != '\0' && *c != '/'; c++)
        if (*c == '@')
            hosts = c + 1;
    if (hosts != rest) {
        hosts[-1] = '\0';
        if (!is_login(rest))
            return pawli_url_error("write '@' in a parameter as %%40; use " URL_FORM);
        pawli_url_parse_login(url, rest);
    }
    query = pawli_text_split(hosts, '?');
    path = pawli_text_split(hosts, '/');
    if (path != NULL && strpbrk(path, "@=") != NULL)
        return pawli_url_error(
            "the database contains '@' or '='; in a password, write '/' as %%2F");
    if (path != NULL)
        url->path = pawli_text_percent_decode(path);
    while (rc == 0 && hosts != NULL)
        rc = add_host(url, pawli_text_percent_decode(strsep(&hosts, ",")), 0);
    return rc < 0 ? rc : parse_query(url, query);
}

/* ---- Npgsql's connection strings ---- */

/* Returns whether a string "name=value;name=value" has one of the @names. Spaces in its names are
 * ignored. */
static bool has_key(const char *text, const char *names)
{
    for (const char *item = text; item != NULL; item = strchr(item + 1, ';')) {
        /* Skip the first character, because every item but the first starts at its semicolon. */
        size_t len = 1 + strcspn(item + 1, "=;");
        char name[32];

        if (item[len] != '=' || len >= sizeof name)
            continue;
        (void)snprintf(name, sizeof name, "%.*s", (int)len, item);
        if (pawli_text_is_one_of(pawli_text_replace(name, ";" PAWLI_SPACES, '\0'), names))
            return true;
    }
    return false;
}

/* Returns whether @text is a database connection string, and not one for Redis. The strings of most
 * Redis clients start with a host instead of "name=". One Redis client writes
 * "server=host;password=...;db=0", so the name Server alone does not mean PostgreSQL. */
static bool is_connection_string(const char *text)
{
    if (text[strcspn(text, "=,:")] != '=')
        return false;
    if (strchr(text, ',') == NULL &&
        has_key(text, "database dbname hostaddr user username " OTHER_DATABASES_KEYS))
        return true;
    return has_key(text, "host initialCatalog") ||
           (has_key(text, "server") && has_key(text, "database username userId uid port"));
}

static bool is_for_another_database(const char *text)
{
    const char *port = strcasestr(text, ";port=");
    bool has_mysql_port = port != NULL && strtol(port + strlen(";port="), NULL, 10) == MYSQL_PORT;

    return !has_key(text, "host") && (has_mysql_port || has_key(text, OTHER_DATABASES_KEYS));
}

/* Removes the quotes around a value in place. A doubled quote inside it stands for one quote.
 * Returns the text after the closing quote, or NULL if that quote is missing. */
static char *unquote(char *value)
{
    char quote = value[0], *to = value, *from = value + 1;

    for (; *from != quote || *++from == quote; from++) {
        if (*from == '\0')
            return NULL;
        *to++ = *from;
    }
    *to = '\0';
    return from;
}

/* Adds the "name=value" item at *@rest to the URL's parameters, and advances past its semicolon. */
static int parse_item(struct pawli_url *url, char **rest)
{
    char *name = *rest, *value = name + strcspn(name, "=;"), *end;
    bool is_quoted, is_last;

    if (*value != '=')
        return pawli_url_error(
            "an option must have the form name=value; put a value with ';' in quotes");
    *value++ = '\0';
    value += strspn(value, PAWLI_SPACES);
    is_quoted = *value == '"' || *value == '\'';
    end = is_quoted ? unquote(value) : value + strcspn(value, ";");
    if (end != NULL)
        end += strspn(end, PAWLI_SPACES);
    if (end == NULL || (*end != ';' && *end != '\0'))
        return pawli_url_error(
            "a value in quotes must end with its quote; double a quote inside it");
    is_last = *end == '\0';
    *end = '\0';
    *rest = end + !is_last;
    pawli_text_replace(name, PAWLI_SPACES, '\0');
    if (is_password(name))
        pawli_url_mark_secret(url, name, (size_t)(*rest - name));
    return add_param(url, name, is_quoted ? value : pawli_text_trim(value));
}

/* Parses an Npgsql connection string, which has the syntax of ADO.NET's
 * DbConnectionStringBuilder. */
static int parse_connection_string(struct pawli_url *url, char *rest)
{
    int rc = 0;

    url->separator = ';';
    url->form = STRING_FORM;
    if (is_for_another_database(rest))
        return pawli_url_error(
            "this looks like a string for SQL Server, MySQL or SQLite, which cannot store pawl's locks; for PostgreSQL use " STRING_FORM);
    while (rc == 0 && *(rest += strspn(rest, ";" PAWLI_SPACES)) != '\0')
        rc = parse_item(url, &rest);
    return rc;
}

/* ---- Steps for both URLs and connection strings ---- */

static bool is_verifying(const char *sslmode)
{
    return sslmode != NULL && pawli_text_is_one_of(sslmode, "verify-ca verify-full");
}

/* Returns the sslmode that tls=false, JDBC's ssl=true or asyncpg's ssl=MODE stands for, or NULL. */
static const char *take_ssl(struct pawli_url *url)
{
    const char *ssl = take_param(url, "ssl");

    if (ssl == NULL && take_param(url, "tls") != NULL && !url->requires_tls)
        return "disable";
    if (pawli_text_is_word("true", ssl))
        return "require";
    return pawli_text_is_word("false", ssl) ? "disable" : ssl;
}

/* Combines the TLS parameters and PGSSLMODE into the parameter sslmode, and rejects contradictions.
 * Leaves sslmode unset if libpq's default applies. */
static int complete_sslmode(struct pawli_url *url)
{
    static const char *const modes[] = { "disable",   "allow",       "prefer", "require",
                                         "verify-ca", "verify-full", NULL };
    const char *ssl = take_ssl(url), *roots = take_param(url, "sslrootcert"), *mode;
    bool wants_system_roots = roots != NULL && strcmp(roots, "system") == 0;
    int rc = 0;

    if (pawli_url_find_param(url, "sslmode") == NULL && (ssl != NULL || wants_system_roots))
        rc = pawli_url_add_param(url, "sslmode", ssl != NULL ? ssl : "verify-full");
    if (rc == 0 && !url->requires_tls)
        rc = pawli_url_add_variable(url, "sslmode", "PGSSLMODE");
    if (rc < 0)
        return rc;
    if (normalize_choice(url, "sslmode", modes) < 0)
        return PAWL_EURL;
    mode = take_param(url, "sslmode") != NULL ? take_param(url, "sslmode") : "";
    if (ssl != NULL && !pawli_text_is_word(ssl, mode) &&
        !(pawli_text_is_word(ssl, "require") && is_verifying(mode)))
        return pawli_url_error("ssl or tls contradicts sslmode; give only sslmode");
    /* The system's roots are safe only if the host name is verified, because anybody can get a
     * certificate for some other name from a public authority. */
    if (wants_system_roots && strcmp(mode, "verify-full") != 0)
        return pawli_url_error("sslrootcert=system needs sslmode=verify-full");
    url->tls = strcmp(mode, "disable") != 0;
    return 0;
}

/* Completes a parsed address with the environment and the defaults, and validates it. As in libpq,
 * a parameter such as dbname overrides the same part of the URL. */
static int complete(struct pawli_url *url)
{
    const char *username = take_param(url, "username"), *password = take_param(url, "password");
    const char *database = take_param(url, "dbname");
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < COUNT(variables); i++)
        if (!variables[i].is_only_for_urls || !is_npgsql(url))
            rc = pawli_url_add_variable(url, variables[i].name, variables[i].variable);
    if (rc == 0)
        rc = complete_hosts(url);
    if (username != NULL)
        url->username = username;
    if (password != NULL)
        url->password = password;
    if (database != NULL)
        url->path = database;
    /* The database and the user name appear in logs. An '=' in either suggests a wrong separator,
     * after which the value could include the password. */
    if (rc == 0 && is_npgsql(url) &&
        (strchr(url->path, '=') != NULL || (username != NULL && strchr(username, '=') != NULL)))
        return pawli_url_error("separate options with semicolons, as in " STRING_FORM);
    return rc < 0 ? rc : complete_sslmode(url);
}

/* Returns whether a typing error may have put the password into the user name, as in "app;secret@"
 * or "appsecret@". Such a name cannot be refused, because PostgreSQL allows any character in a
 * name, and logins without a password. So it is used, but never shown. */
static bool hides_user(const struct pawli_url *url)
{
    return url->username != NULL &&
           (url->password == NULL || strpbrk(url->username, WRONG_SEPARATORS) != NULL);
}

/* The same for the database, as in "Database=shop,Password:secret". */
static bool hides_database(const struct pawli_url *url)
{
    return strpbrk(url->path, WRONG_SEPARATORS) != NULL;
}

static void format(struct pawli_url *url, char *buf, size_t size)
{
    struct pawli_url shown = *url;

    if (hides_user(url))
        shown.username = NULL;
    if (hides_database(url))
        shown.path = "";
    pawli_text_append(buf, size, "%s://", url->scheme->name);
    pawli_url_format_login(&shown, buf, size);
    pawli_url_format_location(&shown, buf, size);
    if (hides_database(url))
        pawli_text_append(buf, size, "/***");
    pawli_url_format_param(url, "sslmode", buf, size);
    pawli_url_format_param(url, "tls", buf, size);
}

static const struct pawli_dialect dialect = {
    .aliases = aliases,
    .ignored = ignored,
    /* A login can also use trust, peer or certificate authentication, PGPASSWORD or ~/.pgpass. */
    .password_is_optional = true,
    .negotiates_tls = true,
    .parse_url = parse_url,
    .is_connection_string = is_connection_string,
    .parse_connection_string = parse_connection_string,
    .complete = complete,
    .format = format,
};

const struct pawli_scheme pawli_postgresql_schemes[] = {
    { .name = "postgresql", .form = URL_FORM, .port = DEFAULT_PORT, .dialect = &dialect },
    { .name = "postgres", .same_as = pawli_postgresql_schemes },
    /* SQLAlchemy's URLs name the Python driver in the scheme. */
    { .name = "postgresql+psycopg", .same_as = pawli_postgresql_schemes },
    { .name = "postgresql+psycopg2", .same_as = pawli_postgresql_schemes },
    { .name = "postgresql+asyncpg", .same_as = pawli_postgresql_schemes },
    { 0 },
};

/* ---- libpq's keywords ---- */

/* Adds a setting for libpq, unless @value is NULL. If out of memory, it stores NULL, which
 * check_allocations() detects. */
static void add_keyword(struct pawli_pg_address *address, const char *keyword, const char *value)
{
    if (value == NULL)
        return;
    PAWL_ASSERT(address->n_keywords < PAWLI_PG_KEYWORDS_MAX);
    address->keywords[address->n_keywords] = strdup(keyword);
    address->values[address->n_keywords++] = strdup(value);
}

static int check_allocations(const struct pawli_pg_address *address)
{
    for (size_t i = 0; i < address->n_keywords; i++)
        if (address->keywords[i] == NULL || address->values[i] == NULL)
            return PAWL_ENOMEM;
    return 0;
}

/* Returns the client option @option if it is set, and otherwise the URL's parameter @name. The
 * parameter is marked as used in both cases. */
static const char *take_unless_set(struct pawli_url *url, const char *name, const char *option)
{
    const char *value = take_param(url, name);

    return option != NULL ? option : value;
}

/* Fills in the endpoints and their names. If the parameter hostaddr is set, connections go to its
 * IP addresses, and the host names serve only for TLS and the password file. */
static int add_endpoints(struct pawli_pg_address *address, struct pawli_url *url,
                         const struct pawl_client_options *opts)
{
    const char *ips = take_param(url, "hostaddr");
    bool has_ips = ips != NULL;
    char item[ITEM_SIZE];

    for (size_t i = 0; i < url->n_endpoints; i++) {
        struct pawli_endpoint *endpoint = &address->endpoints[address->n_endpoints++];
        bool has_name = opts->server_name != NULL && !pawli_endpoint_is_unix(&url->endpoints[i]);

        *endpoint = url->endpoints[i];
        address->names[i] = strdup(has_name ? opts->server_name : endpoint->host);
        if (address->names[i] == NULL)
            return PAWL_ENOMEM;
        if (has_ips &&
            (ips == NULL ||
             pawli_endpoint_parse(next_item(&ips, item), endpoint->port, endpoint) != NULL ||
             !pawli_endpoint_is_ip(endpoint)))
            return pawli_url_error("hostaddr must have one IP address for each host");
    }
    return ips == NULL ? 0 : pawli_url_error("hostaddr must have one IP address for each host");
}

static const char *choose_roots(struct pawli_url *url, const struct pawl_client_options *opts)
{
    const char *roots = take_unless_set(url, "sslrootcert", opts->ca_file);
    /* If a certificate revocation list is given, do not default to the system's roots: with them,
     * libpq would ignore the list. */
    bool has_crl = take_param(url, "sslcrl") != NULL || take_param(url, "sslcrldir") != NULL;

    if ((opts->flags & PAWL_TLS_INSECURE) != 0)
        /* Hide the default root file. If libpq finds one, it verifies the server in every
         * sslmode. */
        return PAWLI_PG_NO_FILE;
    return roots == NULL && url->requires_tls && !has_crl ? "system" : roots;
}

/* Returns the sslmode for libpq. If pawl's own settings require TLS, they override a weaker sslmode
 * and mean the same as on other stores: verify the server, unless PAWL_TLS_INSECURE is set. */
static const char *choose_sslmode(struct pawli_url *url, const struct pawl_client_options *opts)
{
    const char *mode = take_param(url, "sslmode");

    if (!url->requires_tls)
        return mode;
    return (opts->flags & PAWL_TLS_INSECURE) != 0 ? "require" : "verify-full";
}

static int add_certificates(struct pawli_pg_address *address, struct pawli_url *url,
                            const struct pawl_client_options *opts)
{
    const char *certificate = take_unless_set(url, "sslcert", opts->cert_file);
    const char *key = take_unless_set(url, "sslkey", opts->key_file);
    const char *extension = certificate != NULL ? strrchr(certificate, '.') : NULL;
    const char *key_password = take_param(url, "sslpassword");

    if (extension != NULL && pawli_text_is_one_of(extension, ".pfx .p12"))
        return pawli_url_error(
            "libpq cannot read a PFX file; convert the client certificate to PEM");
    add_keyword(address, "sslrootcert", choose_roots(url, opts));
    add_keyword(address, "sslcert", certificate);
    add_keyword(address, "sslkey", key == NULL && is_npgsql(url) ? certificate : key);
    /* If a key is encrypted and has no password, OpenSSL prompts on the terminal, which would block
     * the event loop. With a dummy password it fails instead. */
    add_keyword(address, "sslpassword", key_password != NULL ? key_password : "none");
    return 0;
}

static int add_tls(struct pawli_pg_address *address, struct pawli_url *url,
                   const struct pawl_client_options *opts)
{
    static const char *const bindings[] = { "disable", "prefer", "require", NULL };
    static const char *const negotiations[] = { "postgres", "direct", NULL };
    const char *mode = take_param(url, "sslmode");
    bool checks_revocation = false;

    if (normalize_choice(url, "channel_binding", bindings) < 0 ||
        normalize_choice(url, "sslnegotiation", negotiations) < 0 ||
        pawli_url_take_bool(url, "checkCertificateRevocation", &checks_revocation) < 0)
        return PAWL_EURL;
    if (is_verifying(choose_sslmode(url, opts)) && checks_revocation)
        return pawli_url_error(
            "pawl checks revocation only with a list in sslcrl; use Check Certificate Revocation=false");
    if (is_verifying(mode) && (opts->flags & PAWL_TLS_INSECURE) != 0)
        return pawli_url_error("insecure contradicts sslmode=%s; use sslmode=require", mode);
    add_keyword(address, "sslmode", choose_sslmode(url, opts));
    add_keyword(address, "channel_binding", take_param(url, "channel_binding"));
    /* Pass sslnegotiation only if it is not the default, because libpq before 17 rejects the
     * keyword. */
    if (pawli_text_is_word("direct", take_param(url, "sslnegotiation")))
        add_keyword(address, "sslnegotiation", "direct");
    return add_certificates(address, url, opts);
}

/* Converts require_auth to libpq's spelling. It is a list of allowed or forbidden authentication
 * methods, such as Npgsql's "!Password, !MD5". */
static int add_required_methods(struct pawli_pg_address *address, struct pawli_url *url)
{
    static const char *const methods[] = { "password",      "md5",   "gss",  "sspi",
                                           "scram-sha-256", "oauth", "none", NULL };
    char item[ITEM_SIZE], list[ITEM_SIZE] = "";

    for (const char *rest = take_param(url, "require_auth"); rest != NULL;) {
        const char *text = next_item(&rest, item);
        bool is_negated = text[0] == '!';
        const char *method = find_choice(text + is_negated, methods);

        if (method == NULL)
            return fail_choice("each method in require_auth", methods);
        pawli_text_append(list, sizeof list, "%s%s%s", is_negated ? "!" : "", method,
                          rest != NULL ? "," : "");
    }
    add_keyword(address, "require_auth", list[0] != '\0' ? list : NULL);
    return 0;
}

/* Rejects the settings that pawl cannot honour: connecting to a standby, service files, GSSAPI and
 * SSPI. The last two would block the event loop while they get a ticket. */
static int refuse_unsupported(struct pawli_url *url)
{
    static const char *const gss_modes[] = { "disable", "prefer", NULL };
    static const char *const allow_primary[] = {
        "any", "primary", "read-write", "prefer-primary", "prefer-standby", NULL
    };
    bool integrated_security = false;

    if (normalize_choice(url, "target_session_attrs", allow_primary) < 0)
        return pawli_url_error(
            "locks need the primary; use target_session_attrs=primary, or leave it and PGTARGETSESSIONATTRS out");
    if (pawli_url_take_bool(url, "integratedSecurity", &integrated_security) < 0)
        return PAWL_EURL;
    if (integrated_security || normalize_choice(url, "gssencmode", gss_modes) < 0)
        return pawli_url_error(
            "GSSAPI (gssencmode, PGGSSENCMODE) and Windows authentication are not supported; use TLS, and a password or a certificate");
    if (take_param(url, "service") != NULL)
        return pawli_url_error(
            "pawl does not read service files (service, PGSERVICE); use " URL_FORM);
    return 0;
}

/* Validates and adds the settings that only libpq uses. libpq would report a wrong value only as a
 * failed connection, which pawl would keep retrying. */
static int add_passed_settings(struct pawli_pg_address *address, struct pawli_url *url)
{
    static const char *const versions[] = { "TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3", NULL };
    static const char *const certificate_modes[] = { "disable", "allow", "require", NULL };

    if (normalize_choice(url, "ssl_min_protocol_version", versions) < 0 ||
        normalize_choice(url, "ssl_max_protocol_version", versions) < 0 ||
        normalize_choice(url, "sslcertmode", certificate_modes) < 0)
        return PAWL_EURL;
    for (size_t i = 0; i < COUNT(passed_to_libpq); i++)
        add_keyword(address, passed_to_libpq[i], take_param(url, passed_to_libpq[i]));
    for (size_t i = 0; i < COUNT(numbers_for_libpq); i++) {
        const char *name = numbers_for_libpq[i], *value = take_param(url, name);
        int64_t number;

        if (value != NULL && pawli_url_take_int(url, name, INT32_MAX, &number) < 0)
            return PAWL_EURL;
        add_keyword(address, name, value);
    }
    return 0;
}

/* Rejects a Unix socket while PGHOSTADDR is set. Npgsql ignores that variable, but libpq obeys it,
 * so pawl would connect to another server than the application. pawl can override the variable only
 * for a TCP host. */
static int refuse_redirected_socket(const struct pawli_pg_address *address)
{
    char *ips;
    int rc = pawli_getenv("PGHOSTADDR", &ips);

    for (size_t i = 0; i < address->n_endpoints; i++)
        if (ips != NULL && ips[0] != '\0' && pawli_endpoint_is_unix(&address->endpoints[i]))
            rc = pawli_url_error("PGHOSTADDR would replace the Unix socket; unset it");
    free(ips);
    return rc;
}

static int add_hidden_names(struct pawli_pg_address *address, const struct pawli_url *url)
{
    const char **next = address->hidden_names;

    if (hides_user(url) && (*next++ = strdup(url->username)) == NULL)
        return PAWL_ENOMEM;
    return hides_database(url) && (*next = strdup(url->path)) == NULL ? PAWL_ENOMEM : 0;
}

int pawli_pg_address_init(struct pawli_pg_address *address, struct pawli_url *url,
                          const struct pawl_client_options *opts)
{
    /* If an Npgsql string names no database, use the user's name, as Npgsql does. libpq would first
     * try PGDATABASE, and so could choose another database than the application. */
    const char *default_database = is_npgsql(url) ? opts->username : NULL;
    int rc;

    *address = (struct pawli_pg_address){ 0 };
    add_keyword(address, "dbname", url->path[0] != '\0' ? url->path : default_database);
    add_keyword(address, "gssencmode", "disable");
    rc = refuse_unsupported(url);
    if (rc == 0)
        rc = add_passed_settings(address, url);
    if (rc == 0)
        rc = add_endpoints(address, url, opts);
    if (rc == 0)
        rc = refuse_redirected_socket(address);
    if (rc == 0)
        rc = add_tls(address, url, opts);
    if (rc == 0)
        rc = add_required_methods(address, url);
    if (rc == 0)
        rc = add_hidden_names(address, url);
    return rc < 0 ? rc : check_allocations(address);
}

int pawli_pg_address_pass_on(struct pawli_pg_address *address, struct pawli_url *url,
                             const char *keyword)
{
    const struct pawli_url_param *param = pawli_url_find_param(url, keyword);

    /* A replication connection cannot run pawl's statements, so that parameter stays unknown. */
    if (param != NULL && !param->taken && strcmp(keyword, "replication") != 0)
        add_keyword(address, keyword, take_param(url, keyword));
    return check_allocations(address);
}

static void wipe_and_free(const char *text)
{
    if (text != NULL)
        explicit_bzero((char *)text, strlen(text));
    free((char *)text);
}

void pawli_pg_address_destroy(struct pawli_pg_address *address)
{
    for (size_t i = 0; i < address->n_endpoints; i++)
        free((char *)address->names[i]);
    for (size_t i = 0; i < address->n_keywords; i++) {
        free((char *)address->keywords[i]);
        wipe_and_free(address->values[i]);
    }
    for (size_t i = 0; i < COUNT(address->hidden_names); i++)
        wipe_and_free(address->hidden_names[i]);
    *address = (struct pawli_pg_address){ 0 };
}
