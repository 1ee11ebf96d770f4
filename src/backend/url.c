/* The parser for store addresses. It splits one private copy of the text in place. It is strict
 * because a misplaced password must never be mistaken for a host or a path, which appear in
 * logs. */
#include "backend/url.h"

#include <ctype.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/scheme.h"
#include "core/result.h"
#include "net/endpoint.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/duration.h"
#include "util/text.h"

#define COUNT(array) (sizeof(array) / sizeof((array)[0]))
#define CLIENT_NAME_MAX 32
#define TIMEOUT_MIN_MS 100
#define TIMEOUT_MAX_MS 60000
#define FULL_WIDTH_EQUALS "\xef\xbc\x9d" /* U+FF1D, from a Chinese input method */
#define FULL_WIDTH_COLON "\xef\xbc\x9a"  /* U+FF1A, likewise */

static const struct pawli_dialect *dialect_of(const struct pawli_url *url)
{
    static const struct pawli_dialect none;

    return url->scheme->dialect != NULL ? url->scheme->dialect : &none;
}

/* ---- Parameters ---- */

struct pawli_url_param *pawli_url_find_param(struct pawli_url *url, const char *name)
{
    for (size_t i = url->n_params; i-- > 0;)
        if (pawli_text_is_word(url->params[i].name, name))
            return url->params[i].value != NULL ? &url->params[i] : NULL;
    return NULL;
}

static const char *example_of_options(const struct pawli_url *url)
{
    return url->separator == '&' ? "?prefix=shop:&name=web" : url->form;
}

int pawli_url_check_no_password(const struct pawli_url *url, const char *value)
{
    static const char *const names[] = { "password", "pwd", "psw" };

    for (size_t i = 0; i < COUNT(names); i++) {
        for (const char *at = value; (at = strcasestr(at, names[i])) != NULL;) {
            at += strlen(names[i]);
            at += strspn(at, PAWLI_SPACES);
            if (at[0] == '=' || strncmp(at, FULL_WIDTH_EQUALS, strlen(FULL_WIDTH_EQUALS)) == 0)
                return pawli_url_error("a password is inside another option's value; separate "
                                       "options with '%c' (ASCII), as in %s",
                                       url->separator, example_of_options(url));
        }
    }
    return 0;
}

int pawli_url_add_param(struct pawli_url *url, const char *name, const char *value)
{
    const struct pawli_dialect *dialect = dialect_of(url);
    struct pawli_url_param param = { .name = name, .given_name = name, .value = value };
    bool is_url = url->separator == '&';

    if (value == NULL || !pawli_text_consists_of(name, PAWLI_UNRESERVED))
        return pawli_url_error("a parameter must have the form name=value; separate options with "
                               "'%c' (ASCII), as in %s",
                               url->separator, example_of_options(url));
    for (const struct pawli_alias *alias = dialect->aliases; alias != NULL && alias->name != NULL;
         alias++) {
        if (pawli_text_is_one_of(name, alias->aliases)) {
            param.name = alias->name;
            param.unit_ms = alias->unit_ms;
            param.value = value[0] != '\0' || is_url ? value : NULL;
        }
    }
    if (!pawli_text_is_one_of(param.name, "password sentinel_password sslpassword") &&
        pawli_url_check_no_password(url, value) < 0)
        return PAWL_EURL;
    param.taken = pawli_text_is_one_of(name, dialect->ignored) || param.value == NULL;
    if (is_url && pawli_url_find_param(url, param.name) != NULL)
        return pawli_url_error("parameter \"%.40s\" is given twice", param.name);
    if (url->n_params == PAWLI_URL_PARAMS_MAX)
        return pawli_url_error("more than %d parameters", PAWLI_URL_PARAMS_MAX);
    url->params[url->n_params++] = param;
    return 0;
}

int pawli_url_add_variable(struct pawli_url *url, const char *name, const char *variable)
{
    struct pawli_url_param *param = pawli_url_find_param(url, name);
    char *value;
    int rc = 0;

    if (param != NULL)
        return 0;
    if (pawli_getenv(variable, &value) < 0)
        return pawli_status(PAWL_ENOMEM);
    if (value != NULL && value[0] != '\0')
        rc = pawli_url_add_param(url, name, value);
    param = pawli_url_find_param(url, name);
    if (param == NULL) {
        free(value);
        return rc;
    }
    param->given_name = variable;
    param->copy = value;
    return 0;
}

const char *pawli_url_take(struct pawli_url *url, const char *name)
{
    const struct pawli_url_param *param = pawli_url_find_param(url, name);

    for (size_t i = 0; i < url->n_params; i++)
        url->params[i].taken |= pawli_text_is_word(url->params[i].name, name);
    return param != NULL ? param->value : NULL;
}

int pawli_url_take_bool(struct pawli_url *url, const char *name, bool *value)
{
    const char *text = pawli_url_take(url, name);

    if (text == NULL)
        return 0;
    *value = pawli_text_is_word(text, "true") || pawli_text_is_word(text, "yes") ||
             pawli_text_is_word(text, "1");
    if (*value || pawli_text_is_word(text, "false") || pawli_text_is_word(text, "no") ||
        pawli_text_is_word(text, "0"))
        return 0;
    return pawli_url_error("%s must be true or false", name);
}

int pawli_url_take_int(struct pawli_url *url, const char *name, int64_t max, int64_t *value)
{
    const char *text = pawli_url_take(url, name);

    if (text == NULL)
        return 0;
    *value = pawli_text_parse_number(text, max);
    return *value < 0 ? pawli_url_error("%s must be a number from 0 to %lld", name, (long long)max)
                      : 0;
}

/* Parses a timeout in another client library's syntax: a number without a unit, which may be
 * negative or have a fraction. Returns milliseconds, clamped to pawl's range. Returns 0, which
 * selects the default, for zero or a negative number, and -1 if the value is not such a number. */
static int64_t parse_foreign_timeout_ms(const struct pawli_url_param *param)
{
    const char *at = param->value + (param->value[0] == '-');
    size_t n_digits = strspn(at, PAWLI_DIGITS);
    int64_t ms = MIN(strtoll(at, NULL, 10), TIMEOUT_MAX_MS) * param->unit_ms;

    if (param->unit_ms == 0 || !pawli_text_consists_of(at, PAWLI_DIGITS "."))
        return -1;
    at += n_digits + (at[n_digits] == '.');
    for (int unit_ms = param->unit_ms / 10; isdigit((unsigned char)*at); unit_ms /= 10)
        ms += (*at++ - '0') * (int64_t)unit_ms;
    return param->value[0] == '-' || ms == 0 ? 0 : MIN(MAX(ms, TIMEOUT_MIN_MS), TIMEOUT_MAX_MS);
}

static int parse_duration(const struct pawli_url_param *param, int64_t *value_ms)
{
    int64_t ms = parse_foreign_timeout_ms(param);

    if (ms < 0 && pawli_duration_parse(param->value, &ms) < 0)
        return pawli_url_error("%s must be a duration with a unit, such as 500ms, 1.5s or 1h30m",
                               param->given_name);
    *value_ms = ms;
    return 0;
}

int pawli_url_take_duration(struct pawli_url *url, const char *name, int64_t *value_ms)
{
    return pawli_url_take(url, name) != NULL
               ? parse_duration(pawli_url_find_param(url, name), value_ms)
               : 0;
}

int pawli_url_check_unused(struct pawli_url *url)
{
    for (size_t i = 0; i < url->n_params; i++) {
        const struct pawli_url_param *param = &url->params[i];
        const char *key;

        if (param->taken)
            continue;
        /* Do not quote an unknown name that may be a secret. After a password, it may be the rest
         * of a password that contains the separator. Without a value, it may be a Base64 key that
         * ends in '='. */
        if (i > 0 && strcasestr(param[-1].name, "password") != NULL)
            return pawli_url_error(
                "unknown parameter after \"%s\"; if it belongs to the password, use %s",
                param[-1].name, url->scheme->form);
        if (param->value[strspn(param->value, "=")] == '\0')
            return pawli_url_error("unknown parameter without a value");
        /* In "password secret=1", a missing '=' has joined the start of the password to the name.
         */
        key = strcasestr(param->given_name, "password");
        if (key != NULL && key[strlen("password")] != '\0')
            return pawli_url_error("unknown parameter that may hold a password; write password=, "
                                   "password_file= or password_env=");
        return pawli_url_error("unknown parameter \"%.40s\"; docs/urls.md lists the supported ones",
                               param->given_name);
    }
    return 0;
}

/* ---- Secrets ---- */

/* Returns whether a parameter's value may be a password. It matches other libraries' names such as
 * "Pwd" and "auth", but not password_file or password_env, which only say where the password is. */
bool pawli_url_may_hold_password(const char *name)
{
    return strcasestr(name, "password_") == NULL &&
           (strcasestr(name, "pass") != NULL || strcasestr(name, "pwd") != NULL ||
            strcasestr(name, "auth") != NULL);
}

void pawli_url_mark_secret(struct pawli_url *url, const char *start, size_t len)
{
    memset(url->without_secrets + (start - url->storage), '\0', len);
}

void pawli_url_remove_passwords(const struct pawli_url *url, char *buf, size_t size)
{
    bool ends_with_secret = url->text_len > 0 && url->without_secrets[url->text_len - 1] == '\0';
    size_t len = 0;

    for (size_t i = 0; i < url->text_len && len + 1 < size; i++)
        if (url->without_secrets[i] != '\0')
            buf[len++] = url->without_secrets[i];
    /* If the removed password was the last parameter, also remove the separator before it. */
    while (ends_with_secret && len > 0 && buf[len - 1] == ' ')
        len--;
    if (ends_with_secret && len > 0 && (buf[len - 1] == url->separator || buf[len - 1] == '?'))
        len--;
    buf[len] = '\0';
}

/* ---- Parsing ---- */

const char *pawli_endpoint_parse(char *host, uint16_t default_port, struct pawli_endpoint *endpoint)
{
    unsigned char ip[16];
    bool is_bare_ipv6 = pawli_parse_ip(host, ip) == 16;
    char *after_ipv6 = host[0] == '[' ? pawli_text_split(host, ']') : NULL;
    const char *port_text =
        is_bare_ipv6 ? NULL : pawli_text_split(after_ipv6 != NULL ? after_ipv6 : host, ':');
    int64_t port =
        port_text != NULL ? pawli_text_parse_number(port_text, UINT16_MAX) : default_port;
    bool valid = is_bare_ipv6 || (pawli_text_consists_of(host, PAWLI_UNRESERVED) &&
                                  strlen(host) < sizeof endpoint->host);

    if (after_ipv6 != NULL) {
        host++;
        valid = after_ipv6[0] == '\0' && pawli_parse_ip(host, ip) == 16;
    }
    if (!valid)
        return "the host must be a host name or an IP address";
    /* Reject a bare number such as "6379", which getaddrinfo() would read as an IPv4 address. */
    if (pawli_text_consists_of(host, PAWLI_DIGITS))
        return "a port needs a host before it";
    if (port_text != NULL && port < 1)
        return "the port must be from 1 to 65535";
    *endpoint = (struct pawli_endpoint){ .port = (uint16_t)port };
    memcpy(endpoint->host, host, strlen(host) + 1);
    return NULL;
}

int pawli_url_add_endpoint(struct pawli_url *url, char *host, uint16_t default_port)
{
    const char *rule;

    if (url->n_endpoints == PAWLI_URL_ENDPOINTS_MAX)
        return pawli_url_error("more than %d hosts", PAWLI_URL_ENDPOINTS_MAX);
    rule = pawli_endpoint_parse(host, default_port, &url->endpoints[url->n_endpoints]);
    if (rule != NULL)
        return pawli_url_error("%s; use %s", rule, url->form);
    url->n_endpoints++;
    return 0;
}

int pawli_url_parse_hosts_and_path(struct pawli_url *url, char *hosts, char *path)
{
    int rc = 0;

    if (path != NULL && strpbrk(path, "@=") != NULL)
        return pawli_url_error("the path contains '@' or '='; in a password, write '/' as %%2F");
    while (rc == 0 && hosts != NULL)
        rc = pawli_url_add_endpoint(url, strsep(&hosts, ","), url->scheme->port);
    if (path != NULL)
        url->path = pawli_text_percent_decode(path);
    return rc;
}

static int check_characters(const struct pawli_url *url, const char *text)
{
    const char *query = strchr(text, '?');

    if (strpbrk(text, "\t\r\n") != NULL)
        return pawli_url_error("it contains a line break or a tab");
    if (strpbrk(text, " #") != NULL)
        return pawli_url_error("write a space as %%20 and '#' as %%23; separate options with '&'");
    if (strstr(text, "://") != NULL)
        return pawli_url_error("list all hosts in one URL, as in %s://a,b", url->scheme->name);
    /* Reject connection string syntax inside a URL. In "host,password=a@b", the end of the password
     * would be parsed as the host, and appear in logs. */
    if (strcasestr(text, ",password=") != NULL || strcasestr(text, ";password=") != NULL)
        return pawli_url_error("%suse %s and separate options with '&'",
                               dialect_of(url)->parse_connection_string != NULL
                                   ? "write a connection string without a scheme, or "
                                   : "",
                               url->form);
    if (strstr(text, "%00") != NULL)
        return pawli_url_error("write '%%' as %%25; %%00 is not allowed");
    if (query != NULL && strchr(query, '@') != NULL)
        return pawli_url_error(
            "percent-encode passwords and parameters: '@' is %%40 and '?' is %%3F");
    return 0;
}

void pawli_url_parse_login(struct pawli_url *url, char *login)
{
    char *password = pawli_text_split(login, ':');
    bool has_user = login[0] != '\0';

    /* Mark ":password" for removal when the URL is redacted. If there is no user name, include the
     * '@' that follows. */
    if (password != NULL)
        pawli_url_mark_secret(url, password - 1, 1 + strlen(password) + !has_user);
    url->username = has_user ? pawli_text_percent_decode(login) : NULL;
    url->password = pawli_text_percent_decode(password);
}

static int parse_query(struct pawli_url *url, char *query)
{
    int rc = 0;

    while (rc == 0 && query != NULL && query[0] != '\0') {
        char *name = pawli_text_replace(strsep(&query, "&"), "+", ' ');
        size_t item_len = strlen(name);
        char *value = pawli_text_split(name, '=');

        if (pawli_url_may_hold_password(name))
            pawli_url_mark_secret(url, name, item_len + 1);
        rc = pawli_url_add_param(url, name, pawli_text_percent_decode(value));
    }
    return rc;
}

/* Parses a URL with the standard syntax. @rest is the text after "://", of the form
 * "[user[:password]@]hosts[/path][?query]". */
static int parse_url(struct pawli_url *url, const struct pawli_scheme *scheme, char *rest)
{
    int rc = check_characters(url, rest);
    char *query = pawli_text_split(rest, '?');
    char *path = pawli_text_split(rest, '/');
    char *at = strrchr(rest, '@');

    if (rc < 0)
        return rc;
    if (at != NULL) {
        *at = '\0';
        pawli_url_parse_login(url, rest);
    }
    rc = scheme->parse_location(url, at != NULL ? at + 1 : rest, path);
    return rc < 0 ? rc : parse_query(url, query);
}

static bool supports_tls(const struct pawli_url *url)
{
    for (size_t i = 0; i < url->n_endpoints; i++)
        if (pawli_endpoint_is_unix(&url->endpoints[i]))
            return false;
    return url->scheme->tls_name != NULL || dialect_of(url)->negotiates_tls;
}

/* Finishes parsing: applies the parameters username, password and tls, which every store accepts,
 * runs the backend's own checks, and then checks the user name that results. */
static int complete_address(struct pawli_url *url)
{
    const char *username = pawli_url_take(url, "username");
    const char *password = pawli_url_take(url, "password");
    bool tls_scheme = url->tls;
    int rc;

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
    if (url->tls && !supports_tls(url))
        return pawli_url_error("TLS is not supported for this kind of address");
    url->requires_tls = url->tls;
    rc = dialect_of(url)->complete != NULL ? dialect_of(url)->complete(url) : 0;
    /* In "user:password" with a full-width colon, the password is part of the user name, which logs
     * and the server's errors show. */
    if (rc == 0 && url->username != NULL && strstr(url->username, FULL_WIDTH_COLON) != NULL)
        return pawli_url_error("the user name contains a full-width colon; separate the user name "
                               "and the password with ':' (ASCII)");
    return rc;
}

static int copy_text(struct pawli_url *url, const struct pawli_scheme *scheme, const char *text)
{
    size_t len = strlen(text);

    *url = (struct pawli_url){ .scheme = scheme->same_as != NULL ? scheme->same_as : scheme,
                               .path = "",
                               .storage = malloc(2 * (len + 1)),
                               .text_len = len };
    if (url->storage == NULL)
        return pawli_status(PAWL_ENOMEM);
    url->without_secrets = mempcpy(url->storage, text, len + 1);
    memcpy(url->without_secrets, text, len + 1);
    return 0;
}

int pawli_url_parse_with_scheme(struct pawli_url *url, const struct pawli_scheme *scheme,
                                const char *text)
{
    int rc = copy_text(url, scheme, text);
    char *rest;

    if (rc < 0)
        return rc;
    rest = pawli_text_split(url->storage, ':') + strlen("//");
    url->tls = pawli_text_is_word(url->storage, scheme->tls_name);
    url->separator = '&';
    url->form = url->scheme->form;
    if (dialect_of(url)->parse_url != NULL)
        rc = dialect_of(url)->parse_url(url, rest);
    else
        rc = parse_url(url, scheme, rest);
    return rc < 0 ? rc : complete_address(url);
}

int pawli_url_parse_connection_string(struct pawli_url *url, const struct pawli_scheme *scheme,
                                      const char *text)
{
    int rc = copy_text(url, scheme, text);

    if (rc == 0)
        rc = scheme->dialect->parse_connection_string(url, url->storage);
    return rc < 0 ? rc : complete_address(url);
}

void pawli_url_destroy(struct pawli_url *url)
{
    while (url->n_params > 0)
        free(url->params[--url->n_params].copy);
    if (url->storage != NULL)
        explicit_bzero(url->storage, 2 * (url->text_len + 1));
    free(url->storage);
    url->storage = NULL;
}

bool pawli_endpoint_is_local(const struct pawli_endpoint *endpoint)
{
    unsigned char ip[16];

    return (pawli_parse_ip(endpoint->host, ip) == 4 && ip[0] == 127) ||
           pawli_text_is_one_of(endpoint->host, "::1 localhost") ||
           pawli_endpoint_is_unix(endpoint);
}

bool pawli_url_is_local(const struct pawli_url *url)
{
    for (size_t i = 0; i < url->n_endpoints; i++)
        if (!pawli_endpoint_is_local(&url->endpoints[i]))
            return false;
    return true;
}

/* ---- Client options ---- */

/* Sets *option from the URL parameter @name, unless the application has already set that option.
 * Returns whether the URL has the parameter. */
static bool take_default(struct pawli_url *url, const char *name, const char **option)
{
    const char *value = pawli_url_take(url, name);

    if (*option == NULL)
        *option = value;
    return value != NULL;
}

/* Sets the duration *option_ms from the URL parameter @name, unless the application has already set
 * that option. A 0 in the URL is stored as @zero, because 0 in an option selects the default. */
static int take_default_ms(struct pawli_url *url, const char *name, int64_t zero,
                           int64_t *option_ms)
{
    int64_t value_ms = -1;
    int rc = pawli_url_take_duration(url, name, &value_ms);

    if (*option_ms == 0 && value_ms >= 0)
        *option_ms = value_ms == 0 ? zero : value_ms;
    return rc;
}

bool pawli_login_has_secret(const struct pawl_client_options *opts)
{
    return (opts->password != NULL && !pawli_text_is_empty(opts->password)) ||
           opts->password_env != NULL || opts->password_file != NULL || opts->credentials != NULL;
}

bool pawli_login_resolve_empty(struct pawl_client_options *opts)
{
    bool has_user = opts->username != NULL && !pawli_text_is_empty(opts->username);
    bool needs_empty_password = has_user && !pawli_login_has_secret(opts);

    if (needs_empty_password)
        return opts->password != NULL;
    if (pawli_text_is_empty(opts->password))
        opts->password = NULL;
    return true;
}

/* Completes the login in @opts from the URL. */
static int apply_credentials(struct pawli_url *url, struct pawl_client_options *opts)
{
    const char *env = pawli_url_take(url, "password_env");
    const char *file = pawli_url_take(url, "password_file");
    bool user_from_url = opts->username == NULL || pawli_text_is_empty(opts->username);

    if (user_from_url)
        opts->username = url->username;
    if (!pawli_login_has_secret(opts)) {
        if (url->password != NULL)
            opts->password = url->password;
        opts->password_env = env;
        opts->password_file = file;
    }
    if (pawli_login_resolve_empty(opts) || dialect_of(url)->password_is_optional)
        return 0;
    /* Reject a user name without a password. The client would skip authentication, and silently
     * connect as the default user. */
    return pawli_fail(user_from_url ? PAWL_EURL : PAWL_EINVAL,
                      "a user name needs a password: write 'user:password@', ':password@' for a "
                      "password alone, or 'user:@' for an empty one");
}

/* Merges the URL's TLS parameters into @opts. A certificate setting on an address without TLS is an
 * error. Ignoring it would leave the connection in clear text when the user expects encryption. */
static int apply_tls(struct pawli_url *url, struct pawl_client_options *opts)
{
    bool has_option = opts->ca_file != NULL || opts->cert_file != NULL || opts->key_file != NULL ||
                      opts->server_name != NULL;
    bool insecure = false;

    url->requires_tls |= has_option && url->n_endpoints > 0 && !url->discovery_tls;
    url->requires_tls |= take_default(url, "ca_file", &opts->ca_file);
    url->requires_tls |= take_default(url, "cert_file", &opts->cert_file);
    url->requires_tls |= take_default(url, "key_file", &opts->key_file);
    url->requires_tls |= take_default(url, "server_name", &opts->server_name);
    if (url->requires_tls && !supports_tls(url))
        return pawli_url_error(
            "TLS is not supported for this kind of address, so it has no certificate parameters");
    if (url->requires_tls && !url->tls && dialect_of(url)->negotiates_tls)
        return pawli_url_error(
            "tls=true and certificate parameters need TLS, but another setting disables it");
    if (url->requires_tls && !url->tls)
        return pawli_url_error("certificate parameters need the TLS scheme, %s://",
                               url->scheme->tls_name);
    if (pawli_url_take_bool(url, "insecure", &insecure) < 0)
        return PAWL_EURL;
    if (insecure)
        opts->flags |= PAWL_TLS_INSECURE;
    return 0;
}

/* Sets url->reply_timeout_ms. Several parameters of other libraries map to it, such as syncTimeout
 * and asyncTimeout, so the longest value applies. */
static int take_reply_timeout(struct pawli_url *url)
{
    for (size_t i = 0; i < url->n_params; i++) {
        struct pawli_url_param *param = &url->params[i];
        int64_t ms = 0;

        if (param->taken || !pawli_text_is_word(param->name, "reply_timeout"))
            continue;
        param->taken = true;
        if (parse_duration(param, &ms) < 0)
            return PAWL_EURL;
        url->reply_timeout_ms = MIN(MAX(ms, url->reply_timeout_ms), TIMEOUT_MAX_MS);
    }
    return 0;
}

/* Sets the client's name from the URL, unless the options have one. A connection string written for
 * another library may have a name that pawl would reject, so the name is truncated and its invalid
 * characters become '_'. */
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
        /* Reject two different prefixes in the URL and the options. If one silently won, clients
         * that should exclude each other could use different lock names and run at the same
         * time. */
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
    if (dialect_of(url)->apply_options != NULL && dialect_of(url)->apply_options(url, opts) < 0)
        return PAWL_EURL;
    return apply_credentials(url, opts);
}

/* ---- Formatting ---- */

void pawli_url_format_login(const struct pawli_url *url, char *buf, size_t size)
{
    if (url->password != NULL) {
        const char *user = url->username != NULL ? url->username : "";

        /* In "user;pass:word", the user name has the first part of the password. */
        if (strpbrk(user, ";,/ ") != NULL)
            pawli_text_append(buf, size, "***");
        else
            pawli_text_append_encoded(buf, size, user, PAWLI_UNRESERVED);
        pawli_text_append(buf, size, ":%s@", url->password[0] == '\0' ? "" : "***");
    } else if (url->username != NULL) {
        /* Mask a user name that has no password, unless the store allows that. The word in
         * "word@host" may have been meant as the password. */
        pawli_text_append_encoded(buf, size,
                                  dialect_of(url)->password_is_optional ? url->username : "***",
                                  PAWLI_UNRESERVED "*");
        pawli_text_append(buf, size, "@");
    }
}

void pawli_url_format_location(const struct pawli_url *url, char *buf, size_t size)
{
    for (size_t i = 0; i < url->n_endpoints; i++) {
        const char *host = url->endpoints[i].may_be_secret ? "***" : url->endpoints[i].host;
        bool is_ipv6 = strchr(host, ':') != NULL && pawli_endpoint_is_ip(&url->endpoints[i]);

        if (i > 0)
            pawli_text_append(buf, size, ",");
        if (is_ipv6)
            pawli_text_append(buf, size, "[%s]", host);
        else
            pawli_text_append_encoded(buf, size, host, PAWLI_UNRESERVED "*");
        if (url->endpoints[i].port != url->scheme->port)
            pawli_text_append(buf, size, ":%u", (unsigned)url->endpoints[i].port);
    }
    if (url->path[0] != '\0')
        pawli_text_append(buf, size, "/");
    pawli_text_append_encoded(buf, size, url->path, PAWLI_UNRESERVED ":/");
}

void pawli_url_format_param(struct pawli_url *url, const char *name, char *buf, size_t size)
{
    const struct pawli_url_param *param = pawli_url_find_param(url, name);

    if (param == NULL)
        return;
    pawli_text_append(buf, size, "%c%s=", strchr(buf, '?') != NULL ? '&' : '?', name);
    pawli_text_append_encoded(buf, size, param->value, PAWLI_UNRESERVED ":/");
}

void pawli_url_format(struct pawli_url *url, char *buf, size_t size)
{
    static const char *const shown[] = { "prefix",    "password_file", "ca_file",
                                         "cert_file", "key_file",      "server_name" };

    buf[0] = '\0';
    if (dialect_of(url)->format != NULL) {
        dialect_of(url)->format(url, buf, size);
    } else {
        pawli_text_append(buf, size, "%s://", url->tls ? url->scheme->tls_name : url->scheme->name);
        pawli_url_format_login(url, buf, size);
        pawli_url_format_location(url, buf, size);
    }
    for (size_t i = 0; i < COUNT(shown); i++)
        pawli_url_format_param(url, shown[i], buf, size);
}
