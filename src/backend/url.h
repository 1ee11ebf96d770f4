/* Parses store URLs and connection strings (docs/urls.md) for all backends. Each backend declares
 * its own schemes and the dialects of other clients: see scheme.h.
 *
 * Each layer takes the parameters it knows, and pawli_url_check_unused() rejects the rest. A
 * function that returns PAWL_EURL explains it in the error detail, which never quotes a value. */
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
    const char *name; /* aliases are replaced by pawl's name */
    const char *given_name;
    const char *value; /* NULL: an empty alias, which counts as absent */
    int unit_ms;       /* of a duration without a suffix; 0: the suffix is required */
    bool taken;
    char *copy; /* owns a value from the environment */
};

/* Strings are percent-decoded and valid until pawli_url_destroy(). */
struct pawli_url {
    const struct pawli_scheme *scheme; /* the same one for all spellings, and with TLS */
    bool tls;                          /* is used, or at least tried if the store negotiates it */
    /* The scheme or one of pawl's own settings asks for TLS. Then clear text is never used, and the
     * server's certificate and name are verified unless PAWL_TLS_INSECURE is set. */
    bool requires_tls;
    bool discovery_tls;   /* TLS is turned on for the servers that name the primary */
    const char *username; /* NULL if absent */
    const char *password; /* NULL if absent */
    struct pawli_endpoint endpoints[PAWLI_URL_ENDPOINTS_MAX];
    size_t n_endpoints; /* at least 1 if the scheme has a port */
    const char *path;   /* without the leading '/', or "". */
    struct pawli_url_param params[PAWLI_URL_PARAMS_MAX];
    size_t n_params;
    char separator;           /* of the parameters: '&' only in a URL */
    const char *form;         /* the syntax that the text should have, for error messages */
    int64_t reply_timeout_ms; /* set by pawli_url_apply_options(); 0 if there is none */
    char *storage; /* a copy of the text, in which each part starts at its original offset */
    char *without_secrets; /* another copy, in which the passwords are overwritten with zeros */
    size_t text_len;
};

/* Returns 0, PAWL_EURL or PAWL_ENOMEM. Call pawli_url_destroy() in every case. It is defined in
 * registry.c, which knows the schemes. */
int pawli_url_parse(struct pawli_url *url, const char *text);
/* Wipes and frees the strings. */
void pawli_url_destroy(struct pawli_url *url);

/* Parses "host[:port]" or "[IPv6][:port]" and modifies the text. Returns NULL, or the rule that the
 * text violates; @endpoint is then unchanged. */
const char *pawli_endpoint_parse(char *host, uint16_t default_port,
                                 struct pawli_endpoint *endpoint);

/* Sets the error detail like printf(), and returns PAWL_EURL. */
#define pawli_url_error(...) pawli_fail(PAWL_EURL, "url: " __VA_ARGS__)

/* Marks a parameter as known and returns its value, or NULL if it is absent. */
const char *pawli_url_take(struct pawli_url *url, const char *name);
/* These leave the value unchanged if the parameter is absent. They return 0 or PAWL_EURL. */
int pawli_url_take_bool(struct pawli_url *url, const char *name, bool *value);
int pawli_url_take_int(struct pawli_url *url, const char *name, int64_t max, int64_t *value);
int pawli_url_take_duration(struct pawli_url *url, const char *name, int64_t *value_ms);

/* Merges the credentials and the parameters common to all stores into @opts, which then borrows
 * strings from @url. The caller validates ranges. Returns 0, PAWL_EURL or PAWL_EINVAL. */
int pawli_url_apply_options(struct pawli_url *url, struct pawl_client_options *opts);

/* True for a Unix socket or a loopback address. */
bool pawli_endpoint_is_local(const struct pawli_endpoint *endpoint);
/* True if every endpoint is local. */
bool pawli_url_is_local(const struct pawli_url *url);

/* Returns PAWL_EURL if a parameter has not been taken. */
int pawli_url_check_unused(struct pawli_url *url);

/* Writes the address without the password, truncated to fit. Of the parameters, only those that
 * name the database, prefix, files or TLS server are included. @size is at least 1. */
void pawli_url_format(struct pawli_url *url, char *buf, size_t size);
/* Copies the text that @url was parsed from, without its passwords. Truncates it to fit. */
void pawli_url_remove_passwords(const struct pawli_url *url, char *buf, size_t size);

#endif
