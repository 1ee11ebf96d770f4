/* Redis URLs, and the dialects of the other Redis clients: the URLs of redis-py and go-redis, and
 * the connection strings of StackExchange.Redis, CSRedis and FreeRedis. See docs/urls.md. */
#include "backend/redis/address.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <pawl.h>

#include "backend/scheme.h"
#include "backend/url.h"
#include "net/endpoint.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/text.h"

#define URL_FORM "redis[s]://[user:password@]host[:port][/db]"
#define STRING_FORM "host[:port],password=...,defaultDatabase=0"
#define REDIS_TLS_PORT 6380 /* StackExchange.Redis' default with ssl=true */
#define SENTINEL_PORT 26379

/* Indexes of pawli_redis_schemes. */
enum { SCHEME_REDIS, SCHEME_SENTINEL };

/* Parameter names of StackExchange.Redis, CSRedis, FreeRedis, redis-py and go-redis. */
static const struct pawli_alias aliases[] = {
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
    { 0 },
};

/* Parameters that only tune other Redis clients. pawl accepts and ignores them, so that an
 * application can use one connection string for pawl and for its usual client. */
static const char ignored[] =
    /* StackExchange.Redis */
    "abortConnect allowAdmin channelPrefix configChannel configCheckSeconds connectRetry "
    "highIntegrity highPriorityThreads keepAlive maintMovingEndpointType maintNotifications "
    "maintPostEventRelaxed maintRelaxedTimeout maintRelaxedWindowMax maxReplySize "
    "preserveAsyncOrder protocol proxy resolveDns setLib sharedSubscriptionConnection "
    "tcpKeepAlive tieBreaker topologyRefreshSeconds version writeBuffer "
    /* CSRedis and FreeRedis */
    "asyncPipeline autoDispose encoding exitAutoDisposePool ftDialect ftLanguage idleTimeout "
    "maxPoolSize minPoolSize poolSize preheat retry sendTimeout subscribeReadBytes "
    "subscribleReadBytes testCluster tryIt "
    /* redis-py and go-redis */
    "decode_responses encoding_errors health_check_interval lib_name lib_version max_connections "
    "max_retries min_idle_conns pool_size pool_timeout retry_on_error retry_on_timeout "
    "socket_keepalive socket_read_size timeout write_timeout";

/* The Azure domains for which StackExchange.Redis turns TLS on by default, and pawl does the same:
 * always for Azure Managed Redis, and on port 6380 for Azure Cache for Redis. */
static const char azure_managed_domains[] =
    ".redis.azure.net .redis.chinacloudapi.cn .redis.usgovcloudapi.net .redis.sovcloud-api.de "
    ".redis.sovcloud-api.fr .redisenterprise.cache.azure.net";
static const char azure_cache_domains[] =
    ".redis.cache.windows.net .redis.cache.chinacloudapi.cn .redis.cache.usgovcloudapi.net "
    ".redis.cache.sovcloud-api.de .redis.cache.sovcloud-api.fr";

/* ---- URLs ---- */

static int parse_socket(struct pawli_url *url, char *hosts, char *path)
{
    const size_t max_len = PAWLI_UNIX_PATH_MAX;

    if (url->n_endpoints > 0 || hosts[0] != '\0' || path == NULL || path[0] == '\0')
        return pawli_url_error("a socket needs three slashes and a path: redis+unix:///path");
    /* Reject a path that may contain part of a badly escaped password. If the URL has a password,
     * any '@' in the path suggests that the password had an unescaped '/' and continues there. */
    if (strpbrk(path, url->password != NULL ? "=:@" : "=:") != NULL || strstr(path, "@/") != NULL)
        return pawli_url_error("percent-encode '=', ':' and '@' in a socket path; use "
                               "redis+unix://[user:password@]/path");
    if (1 + strlen(pawli_text_percent_decode(path)) > max_len)
        return pawli_url_error("the socket path is longer than %zu bytes", max_len);
    (void)snprintf(url->endpoints[0].host, sizeof url->endpoints[0].host, "/%s", path);
    url->n_endpoints = 1;
    return 0;
}

int pawli_redis_parse_hosts_and_db(struct pawli_url *url, char *hosts, char *path)
{
    int rc = pawli_url_parse_hosts_and_path(url, hosts, path);

    url->path = "";
    if (rc < 0 || path == NULL || path[0] == '\0')
        return rc;
    if (path[strlen(path) - 1] == '/')
        path[strlen(path) - 1] = '\0';
    return pawli_url_add_param(url, "db", path);
}

/* Parses the host and path of a redis:// URL. Without a host, a path that is not a database number
 * names a Unix socket. Otherwise the host defaults to localhost, as in redis-py. */
static int parse_server(struct pawli_url *url, char *hosts, char *path)
{
    char local[sizeof "localhost:65535"];

    if (hosts[0] == '\0' && path != NULL && path[0] != '\0' &&
        !pawli_text_consists_of(path, PAWLI_DIGITS))
        return parse_socket(url, hosts, path);
    if (hosts[0] == '\0' ||
        (hosts[0] == ':' && pawli_text_parse_number(hosts + 1, UINT16_MAX) > 0)) {
        (void)snprintf(local, sizeof local, "localhost%.6s", hosts);
        hosts = local;
    }
    return pawli_redis_parse_hosts_and_db(url, hosts, path);
}

/* Parses the sentinels' addresses and the path of a Sentinel URL, which is "service[/db]". */
static int parse_sentinels(struct pawli_url *url, char *hosts, char *path)
{
    char *db = path != NULL ? pawli_text_split(path, '/') : NULL;
    int rc = pawli_url_parse_hosts_and_path(url, hosts, path);

    return rc < 0 || db == NULL || db[0] == '\0' ? rc : pawli_url_add_param(url, "db", db);
}

/* ---- Connection strings ---- */

static int add_host_item(struct pawli_url *url, char *item)
{
    bool follows_password =
        url->n_params > 0 && strcasestr(url->params[url->n_params - 1].name, "password") != NULL;
    const char *colon = strrchr(item, ':');

    /* In "password=a,b", CSRedis and FreeRedis read "b" as part of the password, but
     * StackExchange.Redis reads it as a host. Refuse to guess, unless a port shows that it is a
     * host. */
    if (follows_password && (colon == NULL || !pawli_text_consists_of(colon + 1, PAWLI_DIGITS)))
        return pawli_url_error(
            "a host after the password needs a port; if the password has a comma, use " URL_FORM);
    if (item[0] == '!' && item[1] == '/')
        return parse_socket(url, (char[]){ "" }, item + 2);
    return pawli_url_add_endpoint(url, item, 0);
}

static bool has_tls_by_default(const struct pawli_url *url)
{
    bool is_managed = false, is_cache = false, has_tls_port = false;

    for (size_t i = 0; i < url->n_endpoints; i++) {
        has_tls_port |= url->endpoints[i].port == REDIS_TLS_PORT;
        for (const char *dot = url->endpoints[i].host; (dot = strchr(dot, '.')) != NULL; dot++) {
            is_managed |= pawli_text_is_one_of(dot, azure_managed_domains);
            is_cache |= pawli_text_is_one_of(dot, azure_cache_domains);
        }
    }
    return is_cache ? has_tls_port : is_managed;
}

/* Accepts any text as a Redis connection string, because even a single word is valid: it names a
 * host. */
static bool is_connection_string(const char *text)
{
    (void)text;
    return true;
}

static int add_item(struct pawli_url *url, char *item)
{
    size_t item_len = strlen(item);
    char *name = pawli_text_trim(item);
    char *value = pawli_text_split(name, '=');

    if (value == NULL)
        return name[0] != '\0' ? add_host_item(url, name) : 0;
    pawli_text_replace(name, PAWLI_SPACES, '\0');
    if (pawli_url_may_hold_password(name))
        pawli_url_mark_secret(url, item, item_len + 1);
    /* Ignore "$COMMAND=...", with which StackExchange.Redis renames or disables a command. pawl
     * checks the commands that it needs when it connects. */
    return name[0] == '$' ? pawli_url_check_no_password(url, value)
                          : pawli_url_add_param(url, name, pawli_text_trim(value));
}

/* The syntax of the .NET clients: "host:port,name=value,...", without any escaping. */
static int parse_connection_string(struct pawli_url *url, char *rest)
{
    bool is_one_word = strpbrk(rest, ":,") == NULL;
    const char *service;
    int rc = 0;

    url->separator = ',';
    url->form = STRING_FORM " or " URL_FORM;
    if (strcasestr(rest, ";password=") != NULL || strcasestr(rest, ";pwd=") != NULL)
        return pawli_url_error("separate options with commas, as in " STRING_FORM);
    while (rc == 0 && rest != NULL)
        rc = add_item(url, strsep(&rest, ","));
    if (rc == 0 && url->n_endpoints == 0)
        return pawli_url_error("the host is missing; use " STRING_FORM " or " URL_FORM);
    /* If the user forgot "password=", the password is parsed as a host without a port. Mark such
     * hosts, so that messages and logs do not print them. */
    for (size_t i = is_one_word ? 0 : 1; i < url->n_endpoints; i++)
        url->endpoints[i].may_be_secret = pawli_url_find_param(url, "password") == NULL &&
                                          url->endpoints[i].port == 0 &&
                                          !pawli_endpoint_is_local(&url->endpoints[i]) &&
                                          !pawli_endpoint_is_ip(&url->endpoints[i]);
    url->tls = pawli_url_find_param(url, "tls") == NULL && has_tls_by_default(url);
    service = pawli_url_take(url, "service_name");
    if (service != NULL) {
        url->scheme = &pawli_redis_schemes[SCHEME_SENTINEL];
        url->path = service;
    }
    return rc;
}

/* ---- Steps that URLs and connection strings share ---- */

static int complete(struct pawli_url *url)
{
    const struct pawli_url_param *db = pawli_url_find_param(url, "db");
    bool has_tls_port = url->tls && url->scheme == &pawli_redis_schemes[SCHEME_REDIS];

    if (url->scheme == &pawli_redis_schemes[SCHEME_SENTINEL] &&
        pawli_url_take_bool(url, "sentinel_tls", &url->discovery_tls) < 0)
        return PAWL_EURL;
    if (db != NULL && pawli_text_parse_number(db->value, INT32_MAX) < 0)
        return pawli_url_error("the database must be a number from 0 to %d", INT32_MAX);
    for (size_t i = 0; i < url->n_endpoints; i++)
        if (url->endpoints[i].port == 0)
            url->endpoints[i].port = has_tls_port ? REDIS_TLS_PORT : url->scheme->port;
    return 0;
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
    if (url->tls && protocols != NULL && pawli_text_is_one_of(protocols, "Tls13 12288"))
        return pawli_url_error("pawl cannot require TLS 1.3; use sslProtocols=Tls12|Tls13");
    return 0;
}

/* Applies redis-py's parameter ssl_cert_reqs, where "none" turns certificate verification off.
 * pawl's own parameter `insecure` takes precedence. */
static int apply_cert_reqs(struct pawli_url *url, struct pawl_client_options *opts)
{
    const char *verify = pawli_url_take(url, "ssl_cert_reqs");

    if (verify == NULL)
        return 0;
    if (pawli_text_is_one_of(verify, "none CERT_NONE")) {
        if (pawli_url_find_param(url, "insecure") == NULL)
            opts->flags |= PAWL_TLS_INSECURE;
        return 0;
    }
    if (!pawli_text_is_one_of(verify, "required optional CERT_OPTIONAL CERT_REQUIRED"))
        return pawli_url_error("ssl_cert_reqs must be none, optional or required");
    return url->tls ? 0
                    : pawli_url_error("ssl_cert_reqs needs the TLS scheme, %s://",
                                      url->scheme->tls_name);
}

static int apply_options(struct pawli_url *url, struct pawl_client_options *opts)
{
    int rc = apply_cert_reqs(url, opts);

    return rc < 0 ? rc : check_foreign_tls(url, (opts->flags & PAWL_TLS_INSECURE) != 0);
}

static void format(struct pawli_url *url, char *buf, size_t size)
{
    const struct pawli_url_param *db = pawli_url_find_param(url, "db");
    bool is_unix = pawli_endpoint_is_unix(&url->endpoints[0]);

    pawli_text_append(buf, size, "%s%s://", url->tls ? url->scheme->tls_name : url->scheme->name,
                      is_unix ? "+unix" : "");
    pawli_url_format_login(url, buf, size);
    if (is_unix)
        pawli_text_append_encoded(buf, size, url->endpoints[0].host, PAWLI_UNRESERVED "/");
    else
        pawli_url_format_location(url, buf, size);
    if (db != NULL && !pawli_text_consists_of(db->value, "0"))
        pawli_text_append(buf, size, is_unix ? "?db=%s" : "/%s", db->value);
}

const struct pawli_dialect pawli_redis_dialect = {
    .aliases = aliases,
    .ignored = ignored,
    .is_connection_string = is_connection_string,
    .parse_connection_string = parse_connection_string,
    .complete = complete,
    .apply_options = apply_options,
    .format = format,
};

#define AS_REDIS .same_as = &pawli_redis_schemes[SCHEME_REDIS]

const struct pawli_scheme pawli_redis_schemes[] = {
    [SCHEME_REDIS] = {
        .name = "redis",
        .tls_name = "rediss",
        .form = URL_FORM,
        .port = PAWLI_REDIS_PORT,
        .parse_location = parse_server,
        .dialect = &pawli_redis_dialect,
    },
    [SCHEME_SENTINEL] = {
        .name = "redis+sentinel",
        .tls_name = "rediss+sentinel",
        .form = "redis[s]+sentinel://[user:password@]host[:port],.../service[/db]",
        .port = SENTINEL_PORT,
        .parse_location = parse_sentinels,
        .dialect = &pawli_redis_dialect,
    },
    {
        .name = "redis+cluster",
        .tls_name = "rediss+cluster",
        .form = "redis[s]+cluster://[user:password@]host[:port],...",
        .port = PAWLI_REDIS_PORT,
        .parse_location = pawli_redis_parse_hosts_and_db,
        .dialect = &pawli_redis_dialect,
    },
    { .name = "valkey", .tls_name = "valkeys", .parse_location = parse_server, AS_REDIS },
    { .name = "redis+unix", .parse_location = parse_socket, AS_REDIS },
    { .name = "valkey+unix", .parse_location = parse_socket, AS_REDIS },
    { .name = "unix", .parse_location = parse_socket, AS_REDIS },
    { 0 },
};
