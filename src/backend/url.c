/* See url.h. The parser splits one private copy of the text in place. It is strict because a
 * misplaced password must never be taken for a host or a path, which appear in logs. */
#include "backend/url.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "core/result.h"
#include "net/endpoint.h"
#include "platform/libc.h"
#include "platform/platform.h"

#define COUNT(array) (sizeof(array) / sizeof((array)[0]))
#define DIGITS "0123456789"
#define SPACES " \t\r\n"
#define UNRESERVED "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz" DIGITS "-._~"
#define URL_FORM "redis[s]://[user:password@]host[:port][/db]"
#define STRING_FORM "host[:port],password=...,defaultDatabase=0"
#define CLIENT_NAME_MAX 32
#define TIMEOUT_MIN_MS 100
#define TIMEOUT_MAX_MS 60000
#define REDIS_TLS_PORT 6380 /* StackExchange.Redis' default with ssl=true */

/* What the path of a URL means. A database becomes the parameter db, so a backend that has no
 * databases refuses it like any other parameter that it does not know. */
enum path_kind { PATH_DB, PATH_SERVICE_AND_DB, PATH_ROOT, PATH_SOCKET, PATH_NONE };

static const struct scheme {
    const char *name;
    const char *tls_name;
    const char *canonical;
    uint16_t port;
    enum path_kind path;
} schemes[] = {
    { "redis", "rediss", "redis", 6379, PATH_DB },
    { "valkey", "valkeys", "redis", 6379, PATH_DB },
    { "redis+unix", NULL, "redis", 0, PATH_SOCKET },
    { "valkey+unix", NULL, "redis", 0, PATH_SOCKET },
    { "unix", NULL, "redis", 0, PATH_SOCKET },
    { "redis+sentinel", "rediss+sentinel", "redis+sentinel", 26379, PATH_SERVICE_AND_DB },
    { "redis+cluster", "rediss+cluster", "redis+cluster", 6379, PATH_DB },
    { "redlock", "redlocks", "redlock", 6379, PATH_DB },
    { "etcd", "etcds", "etcd", 2379, PATH_ROOT },
    { "zookeeper", NULL, "zookeeper", 2181, PATH_ROOT },
    { "memory", NULL, "memory", 0, PATH_NONE },
};

/* Parameter names of StackExchange.Redis, CSRedis, FreeRedis, redis-py and go-redis. */
static const struct {
    const char *name;
    const char *aliases;
    int unit_ms;
} aliases[] = {
    { "username", "user userId", 0 },
    { "sentinel_username", "sentinelUser", 0 },
    { "sentinel_password", "sentinelPassword", 0 },
    { "service_name", "serviceName", 0 },
    { "name", "name clientName client_name", 0 },
    { "db", "defaultDatabase database", 0 },
    { "tls", "ssl", 0 },
    { "server_name", "sslHost", 0 },
    { "ca_file", "ssl_ca_certs", 0 },
    { "cert_file", "ssl_certfile", 0 },
    { "key_file", "ssl_keyfile", 0 },
    { "insecure", "skip_verify", 0 },
    { "connect_timeout", "connectTimeout", 1 },
    { "connect_timeout", "socket_connect_timeout dial_timeout", 1000 },
    { "reply_timeout", "syncTimeout asyncTimeout responseTimeout receiveTimeout", 1 },
    { "reply_timeout", "socket_timeout read_timeout", 1000 },
};

/* These only tune those libraries. Accepting them lets an application share its address. */
static const char ignored[] =
    /* StackExchange.Redis */
    "abortConnect allowAdmin channelPrefix configChannel configCheckSeconds connectRetry "
    "highIntegrity highPriorityThreads keepAlive maintMovingEndpointType maintNotifications "
    "maintPostEventRelaxed maintRelaxedTimeout maintRelaxedWindowMax preserveAsyncOrder protocol "
    "proxy resolveDns setLib sharedSubscriptionConnection tcpKeepAlive tieBreaker "
    "topologyRefreshSeconds version writeBuffer "
    /* CSRedis and FreeRedis */
    "asyncPipeline autoDispose encoding exitAutoDisposePool ftDialect ftLanguage idleTimeout "
    "maxPoolSize minPoolSize poolSize preheat retry sendTimeout subscribeReadBytes "
    "subscribleReadBytes testCluster tryIt "
    /* redis-py and go-redis */
    "decode_responses encoding_errors health_check_interval lib_name lib_version max_connections "
    "max_retries min_idle_conns pool_size pool_timeout retry_on_error retry_on_timeout "
    "socket_keepalive socket_read_size timeout write_timeout";

/* StackExchange.Redis uses TLS by default for Azure Managed Redis, and with its TLS port for Azure
 * Cache for Redis. */
static const char azure_managed_domains[] =
    ".redis.azure.net .redis.chinacloudapi.cn .redis.usgovcloudapi.net .redis.sovcloud-api.de "
    ".redis.sovcloud-api.fr .redisenterprise.cache.azure.net";
static const char azure_cache_domains[] =
    ".redis.cache.windows.net .redis.cache.chinacloudapi.cn .redis.cache.usgovcloudapi.net "
    ".redis.cache.sovcloud-api.de .redis.cache.sovcloud-api.fr";

/* ---- Text ---- */

static bool consists_of(const char *text, const char *allowed)
{
    return text[0] != '\0' && text[strspn(text, allowed)] == '\0';
}

static bool is_word(const char *text, const char *word)
{
    return word != NULL && strcasecmp(text, word) == 0;
}

/* Tests whether @list, separated by spaces, has @word. Ignores case. */
static bool is_one_of(const char *word, const char *list)
{
    size_t len = strlen(word);

    for (const char *at = list; len > 0 && (at = strcasestr(at, word)) != NULL; at++)
        if ((at == list || at[-1] == ' ') && (at[len] == ' ' || at[len] == '\0'))
            return true;
    return false;
}

/* Returns -1 unless @text is a decimal number from 0 to @max. */
static int64_t parse_number(const char *text, int64_t max)
{
    int64_t number = consists_of(text, DIGITS) && strlen(text) <= 18 ? strtoll(text, NULL, 10) : -1;

    return number <= max ? number : -1;
}

/* Ends @text at the first @separator and returns the rest, or NULL if there is no separator. */
static char *split(char *text, char separator)
{
    char *rest = strchr(text, separator);

    if (rest != NULL)
        *rest++ = '\0';
    return rest;
}

static char *trim(char *text)
{
    for (size_t len = strlen(text); len > 0 && strchr(SPACES, text[len - 1]) != NULL; len--)
        text[len - 1] = '\0';
    return text + strspn(text, SPACES);
}

/* Replaces each of @characters by @replacement, or removes it if that is 0. */
static char *replace(char *text, const char *characters, char replacement)
{
    char *to = text;

    for (const char *from = text; *from != '\0'; from++)
        if (strchr(characters, *from) == NULL)
            *to++ = *from;
        else if (replacement != '\0')
            *to++ = replacement;
    *to = '\0';
    return text;
}

/* Decodes in place; passes NULL through. Like redis-py, it keeps a '%' that starts no escape. */
static char *percent_decode(char *text)
{
    char *to = text;

    if (text == NULL)
        return NULL;
    for (const char *from = text; *from != '\0'; to++) {
        *to = *from++;
        if (*to == '%' && isxdigit((unsigned char)from[0]) && isxdigit((unsigned char)from[1])) {
            *to = (char)strtol((char[]){ from[0], from[1], '\0' }, NULL, 16);
            from += 2;
        }
    }
    *to = '\0';
    return text;
}

/* ---- Parameters ---- */

/* The last one applies. A connection string may repeat a name, or leave an alias empty. */
static struct pawli_url_param *find_param(struct pawli_url *url, const char *name)
{
    for (size_t i = url->n_params; i-- > 0;)
        if (is_word(url->params[i].name, name))
            return url->params[i].value != NULL ? &url->params[i] : NULL;
    return NULL;
}

static bool is_password(const char *name)
{
    return strcasestr(name, "password") != NULL;
}

static int add_param(struct pawli_url *url, const char *name, char *value)
{
    struct pawli_url_param param = { .name = name, .given_name = name, .value = value };
    bool is_url = url->separator == '&';
    bool is_command_map = name[0] == '$'; /* a command that pawl needs is checked at connect */

    if (value == NULL || !consists_of(name + is_command_map, UNRESERVED))
        return pawli_url_error("a parameter must have the form name=value, as in %s",
                               is_url ? "redis://host?db=1&prefix=shop:" : STRING_FORM);
    for (size_t i = 0; i < COUNT(aliases); i++) {
        if (is_one_of(name, aliases[i].aliases)) {
            param.name = aliases[i].name;
            param.unit_ms = aliases[i].unit_ms;
            param.value = value[0] != '\0' || is_url ? value : NULL;
        }
    }
    param.taken = is_command_map || is_one_of(name, ignored) || param.value == NULL;
    if (is_url && find_param(url, param.name) != NULL)
        return pawli_url_error("parameter \"%.40s\" is given twice", param.name);
    if (url->n_params == PAWLI_URL_PARAMS_MAX)
        return pawli_url_error("more than %d parameters", PAWLI_URL_PARAMS_MAX);
    url->params[url->n_params++] = param;
    return 0;
}

const char *pawli_url_take(struct pawli_url *url, const char *name)
{
    const struct pawli_url_param *param = find_param(url, name);

    for (size_t i = 0; i < url->n_params; i++)
        url->params[i].taken |= is_word(url->params[i].name, name);
    return param != NULL ? param->value : NULL;
}

int pawli_url_take_bool(struct pawli_url *url, const char *name, bool *value)
{
    const char *text = pawli_url_take(url, name);

    if (text == NULL)
        return 0;
    *value = is_word(text, "true") || is_word(text, "yes") || is_word(text, "1");
    if (*value || is_word(text, "false") || is_word(text, "no") || is_word(text, "0"))
        return 0;
    return pawli_url_error("%s must be true or false", name);
}

int pawli_url_take_int(struct pawli_url *url, const char *name, int64_t max, int64_t *value)
{
    const char *text = pawli_url_take(url, name);

    if (text == NULL)
        return 0;
    *value = parse_number(text, max);
    return *value < 0 ? pawli_url_error("%s must be a number from 0 to %lld", name, (long long)max)
                      : 0;
}

/* Another client's timeout may be negative or have a fraction. It is adjusted to pawl's range, and
 * 0 means the default. Returns -1 if the value is not such a number. */
static int64_t parse_foreign_timeout_ms(const struct pawli_url_param *param)
{
    const char *at = param->value + (param->value[0] == '-');
    size_t n_digits = strspn(at, DIGITS);
    int64_t ms = MIN(strtoll(at, NULL, 10), TIMEOUT_MAX_MS) * param->unit_ms;

    if (param->unit_ms == 0 || !consists_of(at, DIGITS "."))
        return -1;
    at += n_digits + (at[n_digits] == '.');
    for (int unit_ms = param->unit_ms / 10; isdigit((unsigned char)*at); unit_ms /= 10)
        ms += (*at++ - '0') * (int64_t)unit_ms;
    return param->value[0] == '-' || ms == 0 ? 0 : MIN(MAX(ms, TIMEOUT_MIN_MS), TIMEOUT_MAX_MS);
}

static int parse_duration(const struct pawli_url_param *param, int64_t *value_ms)
{
    static const struct {
        const char *suffix;
        int ms;
    } units[] = { { "ms", 1 }, { "s", 1000 }, { "m", 60000 }, { "h", 3600000 } };
    size_t n_digits = strspn(param->value, DIGITS);
    int64_t ms = is_word(param->value, "0") ? 0 : parse_foreign_timeout_ms(param);

    for (size_t i = 0; i < COUNT(units) && n_digits > 0 && n_digits <= 10; i++)
        if (is_word(param->value + n_digits, units[i].suffix))
            ms = strtoll(param->value, NULL, 10) * units[i].ms;
    if (ms < 0)
        return pawli_url_error(
            "%s must be a whole number with a unit (ms, s, m or h), such as 500ms",
            param->given_name);
    *value_ms = ms;
    return 0;
}

int pawli_url_take_duration(struct pawli_url *url, const char *name, int64_t *value_ms)
{
    return pawli_url_take(url, name) != NULL ? parse_duration(find_param(url, name), value_ms) : 0;
}

int pawli_url_check_unused(struct pawli_url *url)
{
    for (size_t i = 0; i < url->n_params; i++) {
        const struct pawli_url_param *param = &url->params[i];

        if (param->taken)
            continue;
        /* It may be the rest of a password that contains the separator, or a key in Base64. */
        if (i > 0 && is_password(param[-1].name))
            return pawli_url_error(
                "unknown parameter after \"%s\"; if it belongs to the password, use " URL_FORM,
                param[-1].name);
        if (param->value[strspn(param->value, "=")] == '\0')
            return pawli_url_error("unknown parameter without a value");
        return pawli_url_error("unknown parameter \"%.40s\"; docs/urls.md lists the supported ones",
                               param->given_name);
    }
    return 0;
}

/* ---- Parsing ---- */

static const struct scheme *find_scheme(const char *name)
{
    for (size_t i = 0; i < COUNT(schemes); i++)
        if (is_word(name, schemes[i].name) || is_word(name, schemes[i].tls_name))
            return &schemes[i];
    return NULL;
}

const char *pawli_endpoint_parse(char *host, uint16_t default_port, struct pawli_endpoint *endpoint)
{
    unsigned char ip[16];
    bool is_bare_ipv6 = pawli_parse_ip(host, ip) == 16;
    char *after_ipv6 = host[0] == '[' ? split(host, ']') : NULL;
    const char *port_text =
        is_bare_ipv6 ? NULL : split(after_ipv6 != NULL ? after_ipv6 : host, ':');
    int64_t port = port_text != NULL ? parse_number(port_text, UINT16_MAX) : default_port;
    bool valid =
        is_bare_ipv6 || (consists_of(host, UNRESERVED) && strlen(host) < sizeof endpoint->host);

    if (after_ipv6 != NULL) {
        host++;
        valid = after_ipv6[0] == '\0' && pawli_parse_ip(host, ip) == 16;
    }
    if (!valid)
        return "the host must be a host name or an IP address";
    if (consists_of(host, DIGITS)) /* getaddrinfo() would take it for an IPv4 address */
        return "a port needs a host before it";
    if (port_text != NULL && port < 1)
        return "the port must be from 1 to 65535";
    *endpoint = (struct pawli_endpoint){ .port = (uint16_t)port };
    memcpy(endpoint->host, host, strlen(host) + 1);
    return NULL;
}

static int add_endpoint(struct pawli_url *url, char *host, uint16_t default_port)
{
    const char *rule;

    if (url->n_endpoints == PAWLI_URL_ENDPOINTS_MAX)
        return pawli_url_error("more than %d hosts", PAWLI_URL_ENDPOINTS_MAX);
    rule = pawli_endpoint_parse(host, default_port, &url->endpoints[url->n_endpoints]);
    if (rule != NULL)
        return pawli_url_error("%s; use %s" URL_FORM, rule,
                               url->separator == ',' ? STRING_FORM " or " : "");
    url->n_endpoints++;
    return 0;
}

static int add_socket(struct pawli_url *url, const char *hosts, char *path)
{
    const size_t max_len = PAWLI_UNIX_PATH_MAX;

    if (url->n_endpoints > 0 || hosts[0] != '\0' || path == NULL || path[0] == '\0')
        return pawli_url_error("a socket needs three slashes and a path: redis+unix:///path");
    /* With a password, an '@' suggests that the path is the rest of that password. */
    if (strpbrk(path, url->password != NULL ? "=:@" : "=:") != NULL || strstr(path, "@/") != NULL)
        return pawli_url_error("percent-encode '=', ':' and '@' in a socket path; use "
                               "redis+unix://[user:password@]/path");
    if (1 + strlen(percent_decode(path)) > max_len)
        return pawli_url_error("the socket path is longer than %zu bytes", max_len);
    (void)snprintf(url->endpoints[0].host, sizeof url->endpoints[0].host, "/%s", path);
    url->n_endpoints = 1;
    return 0;
}

/* The name of an in-memory store takes the place of the host, and may be empty. */
static int add_store_name(struct pawli_url *url, const char *name, bool has_path)
{
    size_t len = strlen(name);

    if (has_path || strspn(name, UNRESERVED) != len || len >= sizeof url->endpoints[0].host)
        return pawli_url_error(
            "use memory:// or memory://NAME, with up to 255 letters, digits and -._~ in NAME");
    memcpy(url->endpoints[0].host, name, len + 1);
    url->n_endpoints = 1;
    return 0;
}

static int parse_location(struct pawli_url *url, const struct scheme *scheme, char *hosts,
                          char *path)
{
    bool is_redis = is_word(url->scheme, "redis");
    bool has_path = path != NULL && path[0] != '\0';
    char local[sizeof "localhost:65535"];
    int rc = 0;

    if (scheme->path == PATH_SOCKET ||
        (is_redis && hosts[0] == '\0' && has_path && !consists_of(path, DIGITS)))
        return add_socket(url, hosts, path);
    if (scheme->path == PATH_NONE)
        return add_store_name(url, hosts, has_path);
    if (has_path && strpbrk(path, "@=") != NULL)
        return pawli_url_error("the path contains '@' or '='; in a password, write '/' as %%2F");
    if (is_redis &&
        (hosts[0] == '\0' || (hosts[0] == ':' && parse_number(hosts + 1, UINT16_MAX) > 0))) {
        (void)snprintf(local, sizeof local, "localhost%.6s", hosts); /* as in redis-py */
        hosts = local;
    }
    while (rc == 0 && hosts != NULL)
        rc = add_endpoint(url, strsep(&hosts, ","), scheme->port);
    if (rc < 0 || !has_path)
        return rc;
    if (path[strlen(path) - 1] == '/' && scheme->path == PATH_DB)
        path[strlen(path) - 1] = '\0';
    if (scheme->path == PATH_DB)
        return add_param(url, "db", path);
    if (scheme->path == PATH_SERVICE_AND_DB) {
        char *db = split(path, '/');

        if (db != NULL && db[0] != '\0')
            rc = add_param(url, "db", db);
    }
    url->path = percent_decode(path);
    return rc;
}

static int check_url_characters(const char *text)
{
    if (strpbrk(text, "\t\r\n") != NULL)
        return pawli_url_error("it contains a line break or a tab");
    if (strpbrk(text, " #") != NULL)
        return pawli_url_error("write a space as %%20 and '#' as %%23");
    if (strstr(text, "://") != NULL)
        return pawli_url_error("list all hosts in one URL, as in redis://a:6379,b:6379/1");
    /* In "host,password=a@b", the end of the password would parse as the host. */
    if (strcasestr(text, ",password=") != NULL || strcasestr(text, ";password=") != NULL)
        return pawli_url_error("write a connection string without a scheme, or use " URL_FORM);
    return strstr(text, "%00") != NULL ? pawli_url_error("write '%%' as %%25; %%00 is not allowed")
                                       : 0;
}

/* @rest is the text after "://". */
static int parse_url(struct pawli_url *url, const char *scheme_name, char *rest)
{
    const struct scheme *scheme = find_scheme(scheme_name);
    int rc = check_url_characters(rest);
    char *query = split(rest, '?');
    char *path = split(rest, '/');
    char *hosts = strrchr(rest, '@');

    if (scheme == NULL)
        return pawli_url_error(
            "unknown scheme; use for example redis://, rediss://, redis+unix:///PATH?db=1, "
            "redis+sentinel://HOST,HOST/SERVICE, redis+cluster://, redlock://, etcd://, zookeeper:// or memory://");
    if (rc < 0)
        return rc;
    if (query != NULL && strchr(query, '@') != NULL)
        return pawli_url_error(
            "percent-encode passwords and parameters: '@' is %%40 and '?' is %%3F");
    url->scheme = scheme->canonical;
    url->separator = '&';
    url->tls = is_word(scheme_name, scheme->tls_name);
    if (hosts != NULL) {
        *hosts++ = '\0';
        url->password = url->userinfo_password = percent_decode(split(rest, ':'));
        url->username = rest[0] != '\0' ? percent_decode(rest) : NULL;
    }
    rc = parse_location(url, scheme, hosts != NULL ? hosts : rest, path);
    while (rc == 0 && query != NULL && query[0] != '\0') {
        char *name = replace(strsep(&query, "&"), "+", ' ');

        rc = add_param(url, name, percent_decode(split(name, '=')));
    }
    return rc;
}

static bool is_local(const struct pawli_endpoint *endpoint)
{
    unsigned char ip[16];

    return (pawli_parse_ip(endpoint->host, ip) == 4 && ip[0] == 127) ||
           is_one_of(endpoint->host, "::1 localhost") || pawli_endpoint_is_unix(endpoint);
}

static int add_host_item(struct pawli_url *url, char *item)
{
    bool follows_password = url->n_params > 0 && is_password(url->params[url->n_params - 1].name);
    const char *colon = strrchr(item, ':');

    /* CSRedis and FreeRedis allow a comma in a password, where StackExchange.Redis sees a host. */
    if (follows_password && (colon == NULL || !consists_of(colon + 1, DIGITS)))
        return pawli_url_error(
            "a host after the password needs a port; if the password has a comma, use " URL_FORM);
    if (item[0] == '!' && item[1] == '/')
        return add_socket(url, "", item + 2);
    return add_endpoint(url, item, 0);
}

static bool has_tls_by_default(const struct pawli_url *url)
{
    bool is_managed = false, is_cache = false, has_tls_port = false;

    for (size_t i = 0; i < url->n_endpoints; i++) {
        has_tls_port |= url->endpoints[i].port == REDIS_TLS_PORT;
        for (const char *dot = url->endpoints[i].host; (dot = strchr(dot, '.')) != NULL; dot++) {
            is_managed |= is_one_of(dot, azure_managed_domains);
            is_cache |= is_one_of(dot, azure_cache_domains);
        }
    }
    return is_cache ? has_tls_port : is_managed;
}

/* The syntax of the .NET clients: "host:port,name=value,...", without any escaping. */
static int parse_connection_string(struct pawli_url *url, char *rest)
{
    bool is_one_word = strpbrk(rest, ":,") == NULL;

    const char *service;
    int rc = 0;

    url->separator = ',';
    if (strcasestr(rest, ";password=") != NULL || strcasestr(rest, ";pwd=") != NULL)
        return pawli_url_error("separate options with commas, as in " STRING_FORM);
    while (rc == 0 && rest != NULL) {
        char *item = trim(strsep(&rest, ","));
        char *value = split(item, '=');

        if (value != NULL)
            rc = add_param(url, replace(item, SPACES, '\0'), trim(value));
        else if (item[0] != '\0')
            rc = add_host_item(url, item);
    }
    if (rc == 0 && url->n_endpoints == 0)
        return pawli_url_error("the host is missing; use " STRING_FORM " or " URL_FORM);
    /* Without "password=", a password looks like a host without a port. */
    for (size_t i = is_one_word ? 0 : 1; i < url->n_endpoints; i++)
        url->endpoints[i].may_be_secret =
            find_param(url, "password") == NULL && url->endpoints[i].port == 0 &&
            !is_local(&url->endpoints[i]) && !pawli_endpoint_is_ip(&url->endpoints[i]);
    url->tls = find_param(url, "tls") == NULL && has_tls_by_default(url);
    service = pawli_url_take(url, "service_name");
    url->scheme = service != NULL ? "redis+sentinel" : "redis";
    url->path = service != NULL ? service : "";
    return rc;
}

/* Applies the parameters that are part of the address, and the rules common to both syntaxes. */
static int complete_address(struct pawli_url *url)
{
    const char *username = pawli_url_take(url, "username");
    const char *password = pawli_url_take(url, "password");
    const struct pawli_url_param *db = find_param(url, "db");
    const struct scheme *scheme = find_scheme(url->scheme);
    bool is_redis = is_word(url->scheme, "redis");
    bool tls_scheme = url->tls;

    if (username != NULL && (url->username == NULL || username[0] == '\0'))
        url->username = username[0] != '\0' ? username : NULL;
    if (password != NULL && (url->password == NULL || url->password[0] == '\0'))
        url->password = password;
    if (url->username == NULL && url->password != NULL && url->password[0] == '\0')
        url->password = NULL;
    if (pawli_url_take_bool(url, "tls", &url->tls) < 0)
        return PAWL_EURL;
    if (tls_scheme && !url->tls)
        return pawli_url_error("the scheme requires TLS, but a parameter disables it");
    if (url->tls && (scheme->tls_name == NULL || pawli_endpoint_is_unix(&url->endpoints[0])))
        return pawli_url_error("TLS is not supported for this kind of address");
    if (db != NULL && parse_number(db->value, INT32_MAX) < 0)
        return pawli_url_error("the database must be a number from 0 to %d", INT32_MAX);
    for (size_t i = 0; i < url->n_endpoints; i++)
        if (url->endpoints[i].port == 0)
            url->endpoints[i].port = is_redis && url->tls ? REDIS_TLS_PORT : scheme->port;
    return 0;
}

int pawli_url_parse(struct pawli_url *url, const char *text)
{
    size_t scheme_len = strspn(text, UNRESERVED "+" SPACES);
    int rc;

    *url = (struct pawli_url){ .path = "", .storage = strdup(text), .storage_len = strlen(text) };
    if (url->storage == NULL)
        return pawli_status(PAWL_ENOMEM);
    if (strncmp(text + scheme_len, "://", 3) == 0) {
        url->storage[scheme_len] = '\0';
        rc = parse_url(url, url->storage, url->storage + scheme_len + 3);
    } else {
        rc = parse_connection_string(url, url->storage);
    }
    return rc < 0 ? rc : complete_address(url);
}

void pawli_url_destroy(struct pawli_url *url)
{
    if (url->storage != NULL)
        explicit_bzero(url->storage, url->storage_len);
    free(url->storage);
    url->storage = NULL;
}

/* ---- Client options ---- */

/* Uses the parameter unless the option is already set. Returns whether the URL has it. */
static bool take_default(struct pawli_url *url, const char *name, const char **option)
{
    const char *value = pawli_url_take(url, name);

    if (*option == NULL)
        *option = value;
    return value != NULL;
}

/* The same for a duration. `zero` is the option's value if the URL has 0. */
static int take_default_ms(struct pawli_url *url, const char *name, int64_t zero,
                           int64_t *option_ms)
{
    int64_t value_ms = -1;
    int rc = pawli_url_take_duration(url, name, &value_ms);

    if (*option_ms == 0 && value_ms >= 0)
        *option_ms = value_ms == 0 ? zero : value_ms;
    return rc;
}

static bool has_password(const struct pawl_client_options *opts)
{
    return opts->password != NULL || opts->password_env != NULL || opts->password_file != NULL ||
           opts->credentials != NULL;
}

static int apply_credentials(struct pawli_url *url, struct pawl_client_options *opts)
{
    const char *env = pawli_url_take(url, "password_env");
    const char *file = pawli_url_take(url, "password_file");
    bool user_from_url = opts->username == NULL;

    if (user_from_url)
        opts->username = url->username;
    if (!has_password(opts)) {
        opts->password = url->password;
        opts->password_env = env;
        opts->password_file = file;
    }
    if (opts->username == NULL || has_password(opts))
        return 0;
    /* Without this check the client would silently connect as the default user. */
    return pawli_fail(user_from_url ? PAWL_EURL : PAWL_EINVAL,
                      "a user name needs a password: write 'user:password@', ':password@' for a "
                      "password alone, or 'user:@' for an empty one");
}

/* pawl checks the host name, does not check revocation, and accepts TLS 1.2 and 1.3. It refuses
 * another client's setting that asks for something else. */
static int check_foreign_tls(struct pawli_url *url, bool insecure)
{
    const char *protocols = pawli_url_take(url, "sslProtocols");
    bool revocation = false, host_name = true;

    if (pawli_url_take_bool(url, "checkCertificateRevocation", &revocation) < 0 ||
        pawli_url_take_bool(url, "ssl_check_hostname", &host_name) < 0)
        return PAWL_EURL;
    if (url->tls && revocation)
        return pawli_url_error(
            "pawl does not check revocation; use checkCertificateRevocation=false");
    if (url->tls && !host_name && !insecure)
        return pawli_url_error("ssl_check_hostname=false is not supported; use server_name=NAME");
    if (url->tls && protocols != NULL && is_one_of(protocols, "Tls13 12288"))
        return pawli_url_error("pawl cannot require TLS 1.3; use sslProtocols=Tls12|Tls13");
    return 0;
}

static int apply_tls(struct pawli_url *url, struct pawl_client_options *opts)
{
    const char *verify = pawli_url_take(url, "ssl_cert_reqs");
    bool needs_tls = take_default(url, "ca_file", &opts->ca_file);
    bool insecure = false;

    needs_tls |= take_default(url, "cert_file", &opts->cert_file);
    needs_tls |= take_default(url, "key_file", &opts->key_file);
    needs_tls |= take_default(url, "server_name", &opts->server_name);
    if (verify != NULL) {
        if (strncasecmp(verify, "CERT_", 5) == 0)
            verify += 5;
        insecure = is_word(verify, "none");
        if (!insecure && !is_word(verify, "required") && !is_word(verify, "optional"))
            return pawli_url_error("ssl_cert_reqs must be none, optional or required");
        needs_tls |= !insecure;
    }
    if (needs_tls && !url->tls)
        return pawli_url_error("certificate parameters need a TLS scheme, such as rediss://");
    if (pawli_url_take_bool(url, "insecure", &insecure) < 0)
        return PAWL_EURL;
    if (insecure)
        opts->flags |= PAWL_TLS_INSECURE;
    return check_foreign_tls(url, (opts->flags & PAWL_TLS_INSECURE) != 0);
}

/* The longest one applies, because the other client has several. */
static int take_reply_timeout(struct pawli_url *url)
{
    for (size_t i = 0; i < url->n_params; i++) {
        struct pawli_url_param *param = &url->params[i];
        int64_t ms = 0;

        if (param->taken || !is_word(param->name, "reply_timeout"))
            continue;
        param->taken = true;
        if (parse_duration(param, &ms) < 0)
            return PAWL_EURL;
        url->reply_timeout_ms = MIN(MAX(ms, url->reply_timeout_ms), TIMEOUT_MAX_MS);
    }
    return 0;
}

/* The other clients accept names that pawl's own option does not. */
static void take_name(struct pawli_url *url, struct pawl_client_options *opts)
{
    char *name = (char *)pawli_url_take(url, "name");

    if (name == NULL || opts->name != NULL)
        return;
    name[strnlen(name, CLIENT_NAME_MAX)] = '\0';
    for (char *c = name; *c != '\0'; c++)
        if (*c <= ' ' || *c > '~')
            *c = '_';
    opts->name = name;
}

int pawli_url_apply_options(struct pawli_url *url, struct pawl_client_options *opts)
{
    const char *prefix = pawli_url_take(url, "prefix");

    if (prefix != NULL) {
        /* Preferring either one would let clients that should exclude each other run together. */
        if (opts->prefix != NULL && opts->prefix[0] != '\0' && strcmp(opts->prefix, prefix) != 0)
            return pawli_url_error("the prefix parameter differs from the prefix option");
        opts->prefix = prefix;
    }
    take_name(url, opts);
    if (take_default_ms(url, "connect_timeout", 0, &opts->connect_timeout_ms) < 0 ||
        take_default_ms(url, "command_timeout", 0, &opts->command_timeout_ms) < 0 ||
        take_default_ms(url, "release_timeout", PAWL_NO_WAIT, &opts->release_timeout_ms) < 0 ||
        take_reply_timeout(url) < 0 || apply_tls(url, opts) < 0)
        return PAWL_EURL;
    return apply_credentials(url, opts);
}

/* ---- Formatting ---- */

__attribute__((format(printf, 3, 4))) static void append(char *buf, size_t size, const char *format,
                                                         ...)
{
    size_t used = strlen(buf);
    va_list args;

    va_start(args, format);
    (void)vsnprintf(buf + used, size - used, format, args);
    va_end(args);
}

static void append_encoded(char *buf, size_t size, const char *text, const char *allowed)
{
    for (; *text != '\0'; text++)
        append(buf, size, strchr(allowed, *text) != NULL ? "%c" : "%%%02X", (unsigned char)*text);
}

void pawli_url_format(struct pawli_url *url, char *buf, size_t size)
{
    static const char *const shown[] = { "prefix",    "password_file", "ca_file",
                                         "cert_file", "key_file",      "server_name" };
    const struct scheme *scheme = find_scheme(url->scheme);
    const struct pawli_url_param *db = find_param(url, "db");

    bool is_unix = pawli_endpoint_is_unix(&url->endpoints[0]);

    (void)snprintf(buf, size, "%s%s://", url->tls ? scheme->tls_name : scheme->name,
                   is_unix ? "+unix" : "");
    if (url->password != NULL) {
        append_encoded(buf, size, url->username != NULL ? url->username : "", UNRESERVED);
        append(buf, size, ":%s@", url->password[0] == '\0' ? "" : "***");
    } else if (url->username != NULL) {
        append(buf, size, "***@"); /* redis-cli reads "redis://word@host" as a password. */
    }
    for (size_t i = 0; !is_unix && i < url->n_endpoints; i++) {
        const char *host = url->endpoints[i].may_be_secret ? "***" : url->endpoints[i].host;

        append(buf, size, strchr(host, ':') != NULL ? "%s[%s]" : "%s%s", i > 0 ? "," : "", host);
        if (url->endpoints[i].port != scheme->port)
            append(buf, size, ":%u", (unsigned)url->endpoints[i].port);
    }
    if (url->path[0] != '\0')
        append(buf, size, "/");
    append_encoded(buf, size, is_unix ? url->endpoints[0].host : url->path, UNRESERVED "/");
    if (db != NULL && !consists_of(db->value, "0"))
        append(buf, size, is_unix ? "?db=%s" : "/%s", db->value);
    for (size_t i = 0; i < COUNT(shown); i++) {
        const struct pawli_url_param *param = find_param(url, shown[i]);

        if (param == NULL)
            continue;
        append(buf, size, "%c%s=", strchr(buf, '?') != NULL ? '&' : '?', shown[i]);
        append_encoded(buf, size, param->value, UNRESERVED ":/");
    }
}

/* Also matches other clients' "Pwd" and "auth", but not password_file or password_env. */
static bool may_hold_password(const char *name)
{
    return strcasestr(name, "password_") == NULL &&
           (strcasestr(name, "pass") != NULL || strcasestr(name, "pwd") != NULL ||
            strcasestr(name, "auth") != NULL);
}

void pawli_url_remove_passwords(const struct pawli_url *url, const char *text, char *buf,
                                size_t size)
{
    const char *rest = text;

    buf[0] = '\0';
    if (url->userinfo_password != NULL) {
        const char *colon = text + (url->userinfo_password - url->storage) - 1;
        bool has_user = colon[-1] != '/';

        append(buf, size, "%.*s", (int)(colon - text), text);
        rest = colon + strcspn(colon, "/?");
        while (*rest != '@')
            rest--;
        rest += !has_user;
    }
    for (size_t i = 0; i < url->n_params; i++) {
        const char *item;

        if (!may_hold_password(url->params[i].name))
            continue;
        item = text + (url->params[i].given_name - url->storage);
        while (item > rest && strchr(SPACES, item[-1]) != NULL)
            item--;
        append(buf, size, "%.*s", (int)(item - rest), rest);
        rest = item + strcspn(item, (char[]){ url->separator, '\0' });
        rest += *rest != '\0';
    }
    append(buf, size, "%s", rest);
    /* If the last parameter was removed, so is its separator. */
    for (size_t len = strlen(buf); *rest == '\0' && len > 0; len--) {
        if (strchr(url->separator == '&' ? "?&" : ", ", buf[len - 1]) == NULL)
            break;
        buf[len - 1] = '\0';
    }
}

bool pawli_url_is_local(const struct pawli_url *url)
{
    for (size_t i = 0; i < url->n_endpoints; i++)
        if (!is_local(&url->endpoints[i]))
            return false;
    return true;
}
