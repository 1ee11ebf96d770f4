/* URLs by libevent's parser, then our own rules; see url.h. Error messages state the rule and
 * never quote the input: any part of text that fails to parse may be a password. */
#include "backend/url.h"

#include <assert.h>
#include <ctype.h>
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/un.h>

#include <event2/http.h>

#include <pawl.h>

#include "backend/credentials.h"

#define BLANKS " \t\r\n"
#define UNRESERVED "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~"
#define TCP_FORM "redis[s]://[user:password@]host[:port][/db]"
#define DEFAULT_PORT 6379
#define DB_MAX 1000000 /* the server has the last word */

struct out {
    char *text;
    size_t len;
};

__attribute__((format(printf, 2, 3))) static int refuse(const struct out *out, const char *format,
                                                        ...)
{
    va_list args;

    va_start(args, format);
    (void)vsnprintf(out->text, out->len, format, args);
    va_end(args);
    return PAWL_EURL;
}

/* Percent-decode; an encoded NUL cannot be passed on in C text and is refused. Not by libevent: its
 * text may be memory of the program's event_set_mem_functions(), which free() does not take. */
static int decode(const char *text, const char *what, const struct out *out, char **ret_text)
{
    char *decoded = malloc(strlen(text) + 1);
    size_t len = 0;

    if (decoded == NULL)
        return PAWL_ENOMEM;
    for (; *text != '\0'; text++) {
        char hex[3] = "";

        decoded[len] = *text;
        if (text[0] == '%' && isxdigit((unsigned char)text[1]) &&
            isxdigit((unsigned char)text[2])) {
            memcpy(hex, text + 1, 2);
            decoded[len] = (char)strtol(hex, NULL, 16);
            text += 2;
        }
        if (decoded[len++] == '\0') {
            pawli_secret_free(decoded);
            return refuse(out, "url: %s: %%00 is not allowed", what);
        }
    }
    decoded[len] = '\0';
    *ret_text = decoded;
    return 0;
}

/* Where user and password stand in the URL, which has them before an '@' in its authority; *ret_len
 * is 0 if it has none. */
static const char *find_user(const char *text, size_t *ret_len)
{
    const char *slashes = strstr(text, "://");
    const char *info = slashes == NULL ? text : slashes + 3;
    const char *at = memchr(info, '@', strcspn(info, "/?#"));

    *ret_len = slashes == NULL || at == NULL ? 0 : (size_t)(at - info);
    return info;
}

/* libevent's parser leaves copies of what it is given in freed memory. So it gets the URL with 0
 * for each hex digit of user and password, and z for each other letter: what is allowed there and
 * what not, "%zz" for one, is seen all the same. Free with free(); NULL: out of memory. */
static char *without_secrets(const char *text)
{
    size_t len;
    size_t begin = (size_t)(find_user(text, &len) - text);
    size_t text_len = strlen(text);
    char *copy = malloc(text_len + 1);

    if (copy == NULL)
        return NULL;
    memcpy(copy, text, text_len + 1);
    for (size_t i = begin; i < begin + len; i++)
        if (isalnum((unsigned char)text[i]))
            copy[i] = isxdigit((unsigned char)text[i]) ? '0' : 'z';
    return copy;
}

static int parse_user(const char *info, const struct out *out, struct pawli_redis_url *url)
{
    const char *colon;
    char *user;
    int rc = 0;

    colon = strchr(info, ':');
    user = colon == NULL ? strdup(info) : strndup(info, (size_t)(colon - info));
    if (user == NULL)
        return PAWL_ENOMEM;
    if (user[0] != '\0')
        rc = decode(user, "user name", out, &url->username);
    free(user);
    if (rc == 0 && colon != NULL)
        rc = decode(colon + 1, "password", out, &url->password);
    return rc;
}

static int read_user(const char *text, const struct out *out, struct pawli_redis_url *url)
{
    size_t len;
    const char *begin = find_user(text, &len);
    char *info = strndup(begin, len);
    int rc = info == NULL ? PAWL_ENOMEM : parse_user(info, out, url);

    pawli_secret_free(info);
    return rc;
}

static int parse_db(const char *text, const struct out *out, struct pawli_redis_url *url)
{
    char *end;
    long db;

    errno = 0;
    db = strtol(text, &end, 10);
    if (!isdigit((unsigned char)text[0]) || *end != '\0' || errno != 0 || db > DB_MAX)
        return refuse(out,
                      "url: the database must be a number from 0 to %d; in a password "
                      "percent-encode '/'",
                      DB_MAX);
    url->db = db;
    return 0;
}

static int parse_query(const char *query, bool is_unix, const struct out *out,
                       struct pawli_redis_url *url)
{
    if (query == NULL || query[0] == '\0')
        return 0;
    if (!is_unix)
        return refuse(out, "url: no options are supported after '?'; use " TCP_FORM);
    if (strncmp(query, "db=", 3) != 0 || strchr(query, '&') != NULL)
        return refuse(out, "url: only ?db=N is supported after the socket path");
    return parse_db(query + 3, out, url);
}

static int parse_tcp(const struct evhttp_uri *uri, const struct out *out,
                     struct pawli_redis_url *url)
{
    const char *host = evhttp_uri_get_host(uri);
    const char *path = evhttp_uri_get_path(uri);
    int port = evhttp_uri_get_port(uri);
    size_t len = host == NULL ? 0 : strlen(host);
    int rc;

    if (len == 0)
        return refuse(out, "url: a host is missing");
    if (port == 0 || port > 65535)
        return refuse(out, "url: the port must be from 1 to 65535");
    url->port = (uint16_t)(port < 0 ? DEFAULT_PORT : port);
    if (host[0] == '[' && host[len - 1] == ']') {
        url->host = strndup(host + 1, len - 2);
        rc = url->host == NULL ? PAWL_ENOMEM : 0;
    } else {
        rc = decode(host, "host", out, &url->host);
    }
    /* RFC 3986 allows "host,password=x" as a host. It must not reach DNS or a log. */
    if (rc == 0 &&
        url->host[strspn(url->host, host[0] == '[' ? UNRESERVED ":" : UNRESERVED)] != '\0')
        return refuse(out, "url: the host must be a host name or an IP address; use " TCP_FORM);
    if (rc < 0 || path == NULL || path[0] == '\0' || strcmp(path, "/") == 0)
        return rc;
    return parse_db(path + 1, out, url);
}

static int parse_unix(const struct evhttp_uri *uri, const struct out *out,
                      struct pawli_redis_url *url)
{
    const struct sockaddr_un *addr = NULL;
    const char *host = evhttp_uri_get_host(uri);
    const char *path = evhttp_uri_get_path(uri);
    int rc;

    if (host != NULL && host[0] != '\0')
        return refuse(out, "url: redis+unix needs three slashes: redis+unix:///path");
    if (path == NULL || path[0] != '/' || path[1] == '\0')
        return refuse(out, "url: redis+unix:///path: the path is missing");
    /* These indicate misplaced options or credentials, and the path appears in messages. */
    if (strpbrk(path, "=:") != NULL || strstr(path, "@/") != NULL)
        return refuse(out, "url: percent-encode '=', ':' and '@' in a socket path; use "
                           "redis+unix://[user:password@]/path");
    rc = decode(path, "path", out, &url->path);
    if (rc < 0)
        return rc;
    assert(url->path != NULL);
    if (strlen(url->path) >= sizeof addr->sun_path)
        return refuse(out, "url: the socket's path is longer than %zu bytes",
                      sizeof addr->sun_path - 1);
    return 0;
}

static int parse_parts(const char *text, const struct evhttp_uri *uri, const struct out *out,
                       struct pawli_redis_url *url)
{
    const char *scheme = evhttp_uri_get_scheme(uri);
    const char *fragment = evhttp_uri_get_fragment(uri);
    bool is_unix;
    int rc = 0;

    if (scheme == NULL)
        return refuse(out, "url: a scheme is missing: redis://, rediss:// or redis+unix://");
    is_unix = strcasecmp(scheme, "redis+unix") == 0;
    url->tls = strcasecmp(scheme, "rediss") == 0;
    if (!is_unix && !url->tls && strcasecmp(scheme, "redis") != 0)
        return refuse(out, "url: the scheme must be redis, rediss or redis+unix");
    if (fragment != NULL)
        return refuse(out, "url: a '#' must be written as %%23");
    if (evhttp_uri_get_userinfo(uri) != NULL)
        rc = read_user(text, out, url);
    if (rc == 0)
        rc = is_unix ? parse_unix(uri, out, url) : parse_tcp(uri, out, url);
    if (rc == 0)
        rc = parse_query(evhttp_uri_get_query(uri), is_unix, out, url);
    return rc;
}

int pawli_redis_url_parse(const char *text, struct pawli_redis_url *ret_url, char *detail,
                          size_t detail_len)
{
    const struct out out = { detail, detail_len };
    struct pawli_redis_url url = { 0 };
    size_t blank = strcspn(text, BLANKS);
    char *harmless;
    struct evhttp_uri *uri;
    bool starved;
    int rc;

    if (text[blank] != '\0')
        return refuse(&out,
                      text[blank + strspn(text + blank, BLANKS)] == '\0'
                          ? "url: it ends in a blank or a line end, as the text of a file may"
                          : "url: it has a blank or a line end in it; write %%20 for a blank");
    /* In "host:6380,password=a@b", the end of the password would parse as a valid host. */
    if (strcasestr(text, ",password=") != NULL || strcasestr(text, ";password=") != NULL)
        return refuse(&out, "url: connection string options are not supported; use " TCP_FORM);
    harmless = without_secrets(text);
    if (harmless == NULL)
        return PAWL_ENOMEM;
    errno = 0;
    uri = evhttp_uri_parse_with_flags(harmless, 0);
    starved = uri == NULL && errno == ENOMEM;
    free(harmless);
    if (starved)
        return PAWL_ENOMEM;
    if (uri == NULL)
        return refuse(&out, "url: not of the form scheme://[user[:password]@]host[:port][/db]; "
                            "percent-encode special characters; a port is 1 to 65535");
    rc = parse_parts(text, uri, &out, &url);
    evhttp_uri_free(uri);
    if (rc < 0) {
        pawli_redis_url_destroy(&url);
        return rc;
    }
    *ret_url = url;
    return 0;
}

/* Appends to a NUL-terminated buffer, truncating when it is full. */
__attribute__((format(printf, 2, 3))) static void append(const struct out *out, const char *format,
                                                         ...)
{
    size_t used = strlen(out->text);
    va_list args;

    va_start(args, format);
    (void)vsnprintf(out->text + used, out->len - used, format, args);
    va_end(args);
}

static void append_encoded(const struct out *out, const char *text, const char *allowed)
{
    for (; *text != '\0'; text++)
        append(out, strchr(allowed, *text) != NULL ? "%c" : "%%%02X", (unsigned char)*text);
}

int pawli_redis_url_redact(const char *text, char *buf, size_t size)
{
    const struct out out = { buf, size };
    struct pawli_redis_url url = { 0 };
    int rc = pawli_redis_url_parse(text, &url, NULL, 0);

    if (rc < 0)
        return rc;
    (void)snprintf(buf, size, "%s://",
                   url.path != NULL ? "redis+unix"
                   : url.tls        ? "rediss"
                                    : "redis");
    if (url.password != NULL) {
        append_encoded(&out, url.username == NULL ? "" : url.username, UNRESERVED);
        append(&out, ":%s@", url.password[0] == '\0' ? "" : "***");
    } else if (url.username != NULL) {
        append(&out, "***@"); /* redis-cli reads "redis://word@host" as a password */
    }
    if (url.host != NULL) {
        append(&out, strchr(url.host, ':') != NULL ? "[%s]" : "%s", url.host);
        if (url.port != DEFAULT_PORT)
            append(&out, ":%u", (unsigned)url.port);
    } else if (url.path != NULL) {
        append_encoded(&out, url.path, UNRESERVED "/");
    }
    if (url.db != 0)
        append(&out, url.path != NULL ? "?db=%ld" : "/%ld", url.db);
    pawli_redis_url_destroy(&url);
    return 0;
}

void pawli_redis_url_destroy(struct pawli_redis_url *url)
{
    free(url->host);
    free(url->path);
    free(url->username);
    pawli_secret_free(url->password);
    memset(url, 0, sizeof *url);
}
