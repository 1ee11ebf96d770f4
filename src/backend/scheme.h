/* How a backend declares the syntax of its addresses. url.c has no code for any particular store:
 * it splits a URL, and uses these declarations for whatever depends on the scheme.
 *
 * A backend lists its schemes in its address.c, which is compiled even if the backend is not. So
 * every build can redact every address, and can name the backend that it lacks. The backend takes
 * its own parameters when it opens a store (url.h).
 *
 * All text is part of url->storage, and may be modified in place. A function that returns int
 * returns 0, or the result of pawli_url_error(). Its message must not quote the text: after a
 * typing error, any part of an address may be a password. */
#ifndef PAWLI_BACKEND_SCHEME_H
#define PAWLI_BACKEND_SCHEME_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "backend/url.h"

/* Maps the names that other client libraries use for a URL parameter to pawl's name. */
struct pawli_alias {
    const char *name;    /* pawl's own name for the parameter */
    const char *aliases; /* the other libraries' names, separated by spaces */
    int unit_ms;         /* unit of a timeout without a suffix (1000: seconds), otherwise 0 */
};

/* The address syntax of a store's other client libraries, which pawl accepts so that users can
 * reuse their connection strings. Every member is optional. */
struct pawli_dialect {
    const struct pawli_alias *aliases; /* ends with an entry without a name */
    /* Parameters of other client libraries that pawl accepts and ignores, separated by spaces. */
    const char *ignored;
    bool password_is_optional; /* a user name is valid without a password */
    bool negotiates_tls;       /* TLS is negotiated on the normal port, and has no URL scheme */

    /* Replaces the general URL grammar. @rest is the text after "://". */
    int (*parse_url)(struct pawli_url *url, char *rest);
    /* Returns whether @text, which has no scheme, is a connection string for this store. The first
     * backend in registry.c that returns true parses the text. */
    bool (*is_connection_string)(const char *text);
    /* Parses a connection string, and must set url->separator and url->form. url->scheme starts as
     * the backend's first scheme, and the function may change it. */
    int (*parse_connection_string)(struct pawli_url *url, char *text);
    /* Does the backend's final checks and adjustments after a URL or connection string has been
     * parsed. The parameters username, password and tls are already applied. */
    int (*complete)(struct pawli_url *url);
    /* Applies the backend's own parameters to the client options. pawli_url_apply_options() calls
     * it after the timeouts and TLS settings, and before the credentials. */
    int (*apply_options)(struct pawli_url *url, struct pawl_client_options *opts);
    /* Appends the address without secrets to @buf, for pawli_url_format(). That function then adds
     * the parameters that all stores share, such as prefix. */
    void (*format)(struct pawli_url *url, char *buf, size_t size);
};

struct pawli_scheme {
    const char *name;
    const char *tls_name; /* the same scheme with TLS, or NULL */
    const char *form;     /* the syntax, for error messages */
    uint16_t port;        /* the default port, or 0 if the store has no server */
    /* Sets url->endpoints and url->path from the "hosts/path" part of a URL. Neither argument is
     * percent-decoded yet. @path is NULL if the URL has no slash there. Not needed if the dialect
     * has its own parse_url. */
    int (*parse_location)(struct pawli_url *url, char *hosts, char *path);
    const struct pawli_dialect *dialect; /* NULL if only pawl's own parameters are accepted */
    const struct pawli_scheme *same_as;  /* if this scheme is an alias: the scheme it stands for */
};

/* The URL schemes of each backend. Each array ends with an entry whose name is NULL. */
extern const struct pawli_scheme pawli_redis_schemes[], pawli_redlock_schemes[],
    pawli_postgresql_schemes[], pawli_etcd_schemes[], pawli_zookeeper_schemes[],
    pawli_file_schemes[], pawli_memory_schemes[];

/* ---- Parsers that registry.c calls. They return 0, PAWL_EURL or PAWL_ENOMEM. ---- */

/* Parses a URL. @text must start with the plain or TLS name of @scheme, followed by "://". */
int pawli_url_parse_with_scheme(struct pawli_url *url, const struct pawli_scheme *scheme,
                                const char *text);
int pawli_url_parse_connection_string(struct pawli_url *url, const struct pawli_scheme *scheme,
                                      const char *text);

/* ---- Helpers for the backends' address parsers ---- */

/* Parses "host:port,host:port" and a path. Most schemes use it as their parse_location. */
int pawli_url_parse_hosts_and_path(struct pawli_url *url, char *hosts, char *path);
/* Sets the user name and the password from "user[:password]", which was followed by '@'. */
void pawli_url_parse_login(struct pawli_url *url, char *login);
/* Parses "host[:port]" or "[IPv6][:port]", and appends it to url->endpoints. */
int pawli_url_add_endpoint(struct pawli_url *url, char *host, uint16_t default_port);
/* Adds a parameter to @url. Another library's name for it is translated to pawl's name, and a
 * parameter that pawl ignores is marked as known. Pass NULL as @value if the '=' is missing, which
 * is an error. */
int pawli_url_add_param(struct pawli_url *url, const char *name, const char *value);
/* Adds the parameter @name with the value of an environment variable, unless the URL already has
 * that parameter. May return PAWL_ENOMEM. */
int pawli_url_add_variable(struct pawli_url *url, const char *name, const char *variable);
/* Returns the parameter, or NULL. Unlike pawli_url_take(), it does not mark the parameter as known.
 * If the name is repeated, the last value applies. */
struct pawli_url_param *pawli_url_find_param(struct pawli_url *url, const char *name);

/* Refuses a @value that contains a password option, as after the wrong separator in
 * "prefix=shop: password=...". Logs and error messages would show that password as part of the
 * value. pawli_url_add_param() makes this check for every parameter that is not a password. */
int pawli_url_check_no_password(const struct pawli_url *url, const char *value);
/* Tests whether a parameter, even an unknown one, may have a password as its value. */
bool pawli_url_may_hold_password(const char *name);
/* Makes pawli_url_remove_passwords() omit @len characters of the original text. @start is their
 * place in url->storage, the copy of that text with the same offsets. For a parameter, include the
 * separator after it. */
void pawli_url_mark_secret(struct pawli_url *url, const char *start, size_t len);

/* Building blocks of pawl's redacted URL. They append the login with its password masked, and the
 * hosts and path, to @buf. */
void pawli_url_format_login(const struct pawli_url *url, char *buf, size_t size);
void pawli_url_format_location(const struct pawli_url *url, char *buf, size_t size);
/* Appends "?name=value" or "&name=value" to @buf, or nothing if the URL lacks the parameter. */
void pawli_url_format_param(struct pawli_url *url, const char *name, char *buf, size_t size);

#endif
