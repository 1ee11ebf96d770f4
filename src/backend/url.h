/* Parses store URLs and connection strings (docs/urls.md) for all backends. Each backend declares
 * its own schemes, and the syntax that it accepts from other client libraries: see scheme.h.
 *
 * Each layer reads the parameters that it knows with pawli_url_take(), and pawli_url_check_unused()
 * rejects the rest. A function that returns PAWL_EURL explains it in the error detail. The detail
 * never quotes a value, which could be a password. */
#ifndef PAWLI_BACKEND_URL_H
#define PAWLI_BACKEND_URL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "core/result.h"
#include "net/endpoint.h"
#include "net/hosts.h"

#define PAWLI_URL_ENDPOINTS_MAX PAWLI_HOSTS_MAX
#define PAWLI_URL_PARAMS_MAX 48

struct pawli_url_param {
    const char *name; /* pawl's name for the parameter, even if the user wrote an alias */
    const char *given_name;
    /* NULL if a connection string gave an alias an empty value; counts as absent. */
    const char *value;
    int unit_ms; /* unit of a duration without a suffix; 0: a suffix is required */
    bool taken;
    char *copy; /* the allocation behind `value`, if that came from an environment variable */
};

/* A parsed store address. Its strings are percent-decoded, and valid until pawli_url_destroy(). */
struct pawli_url {
    /* The main scheme, even if the URL has an alias or the TLS name. */
    const struct pawli_scheme *scheme;
    /* TLS is used. With a store that negotiates TLS, it is at least tried. */
    bool tls;
    /* The scheme or one of pawl's own settings asks for TLS. Then clear text is never used, and the
     * server's certificate and name are verified unless PAWL_TLS_INSECURE is set. */
    bool requires_tls;
    bool discovery_tls;   /* TLS is used for the servers that report the primary (sentinels) */
    const char *username; /* NULL if absent */
    const char *password; /* NULL if absent */
    struct pawli_endpoint endpoints[PAWLI_URL_ENDPOINTS_MAX];
    size_t n_endpoints; /* at least 1 if the scheme has a port */
    const char *path;   /* without the leading '/', or "". */
    struct pawli_url_param params[PAWLI_URL_PARAMS_MAX];
    size_t n_params;
    /* The character between parameters; '&' means that the text is a URL. */
    char separator;
    const char *form; /* the syntax that the text should have, for error messages */
    /* The reply_timeout parameter, after pawli_url_apply_options(); or 0. */
    int64_t reply_timeout_ms;
    /* A copy of the address that the parser splits in place. Each piece stays at its original
     * offset, so that a password can be located in without_secrets. */
    char *storage;
    char *without_secrets; /* a copy of the address in which passwords are replaced by NULs */
    size_t text_len;
};

/* Parses a URL or a connection string. Returns 0, PAWL_EURL or PAWL_ENOMEM. Call
 * pawli_url_destroy() even after an error. It is defined in registry.c, which knows the schemes. */
int pawli_url_parse(struct pawli_url *url, const char *text);
/* Frees the URL's strings, and wipes its text, which may contain a password. */
void pawli_url_destroy(struct pawli_url *url);

/* Parses "host[:port]" or "[IPv6][:port]" and modifies the text. Returns NULL, or the rule that the
 * text violates; @endpoint is then unchanged. */
const char *pawli_endpoint_parse(char *host, uint16_t default_port,
                                 struct pawli_endpoint *endpoint);

#define PAWLI_URL_ERROR "url: "
/* Sets the error detail like printf(), and returns PAWL_EURL. */
#define pawli_url_error(...) pawli_fail(PAWL_EURL, PAWLI_URL_ERROR __VA_ARGS__)

/* Marks a parameter as known and returns its value, or NULL if it is absent. */
const char *pawli_url_take(struct pawli_url *url, const char *name);
/* These three mark a parameter as known and parse its value. They leave the output unchanged if the
 * parameter is absent, and return 0 or PAWL_EURL. */
int pawli_url_take_bool(struct pawli_url *url, const char *name, bool *value);
int pawli_url_take_int(struct pawli_url *url, const char *name, int64_t max, int64_t *value);
int pawli_url_take_duration(struct pawli_url *url, const char *name, int64_t *value_ms);

/* Merges the credentials and the parameters common to all stores into @opts, which then borrows
 * strings from @url. The caller validates ranges. Returns 0, PAWL_EURL or PAWL_EINVAL. */
int pawli_url_apply_options(struct pawli_url *url, struct pawl_client_options *opts);

/* True if @opts has a password that is not empty, or a source of one. */
bool pawli_login_has_secret(const struct pawl_client_options *opts);
/* An empty user name or password counts as not set, because applications ship settings such as
 * REDIS_PASSWORD="". So this function removes an empty password from @opts, unless it is the only
 * password of a named user. Returns false if a named user has no password at all. */
bool pawli_login_resolve_empty(struct pawl_client_options *opts);

/* True for a Unix socket or a loopback address. */
bool pawli_endpoint_is_local(const struct pawli_endpoint *endpoint);
/* True if every endpoint is local. */
bool pawli_url_is_local(const struct pawli_url *url);

/* Returns PAWL_EURL if the URL has an unknown parameter: one that no code has read with
 * pawli_url_take(). */
int pawli_url_check_unused(struct pawli_url *url);

/* Writes the address without the password, truncated to fit. Of the parameters, only those that
 * name the database, prefix, files or TLS server are included. @size is at least 1. */
void pawli_url_format(struct pawli_url *url, char *buf, size_t size);
/* Copies the text that @url was parsed from, without its passwords. Truncates it to fit. */
void pawli_url_remove_passwords(const struct pawli_url *url, char *buf, size_t size);

#endif
