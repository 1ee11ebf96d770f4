/* How a backend declares its addresses. url.c knows no store: it splits a URL, and calls these
 * declarations for whatever depends on the scheme.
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

struct pawli_alias {
    const char *name;    /* the name by which the parameter is taken */
    const char *aliases; /* separated by spaces */
    int unit_ms;         /* for a timeout that is given as a plain number, otherwise 0 */
};

/* The conventions of a store's other client libraries. Every member is optional. */
struct pawli_dialect {
    const struct pawli_alias *aliases; /* ends with an entry without a name */
    const char *ignored;       /* parameters that only tune those libraries, separated by spaces */
    bool password_is_optional; /* a user name is valid without a password */
    bool negotiates_tls;       /* on the same port, so there is no TLS scheme */

    /* Replaces the general URL grammar. @rest is the text after "://". */
    int (*parse_url)(struct pawli_url *url, char *rest);
    /* For text without a scheme. The first dialect in registry.c that recognizes it parses it. */
    bool (*is_connection_string)(const char *text);
    /* Sets url->separator and url->form. May change url->scheme, which is the backend's first. */
    int (*parse_connection_string)(struct pawli_url *url, char *text);
    /* Runs after either grammar, once the parameters username, password and tls are applied. */
    int (*complete)(struct pawli_url *url);
    /* Runs at the end of pawli_url_apply_options(). */
    int (*apply_options)(struct pawli_url *url, struct pawl_client_options *opts);
    /* Appends the address for pawli_url_format(), except for the parameters of all stores. */
    void (*format)(struct pawli_url *url, char *buf, size_t size);
};

struct pawli_scheme {
    const char *name;
    const char *tls_name; /* the same scheme with TLS, or NULL */
    const char *form;     /* the syntax, for error messages */
    uint16_t port;        /* the default, or 0 if the address names no server */
    /* Sets url->endpoints and url->path from "@hosts/@path". Neither is decoded yet. @path is NULL
     * without the slash. Not needed with a dialect's parse_url. */
    int (*parse_location)(struct pawli_url *url, char *hosts, char *path);
    const struct pawli_dialect *dialect; /* NULL if only pawl's own parameters are accepted */
    const struct pawli_scheme *same_as;  /* becomes url->scheme, if this one is another spelling */
};

/* Each list ends with an entry without a name. */
extern const struct pawli_scheme pawli_redis_schemes[], pawli_redlock_schemes[],
    pawli_postgresql_schemes[], pawli_etcd_schemes[], pawli_zookeeper_schemes[],
    pawli_file_schemes[], pawli_memory_schemes[];

/* ---- For the registry. Both return like pawli_url_parse(). ---- */

/* @text starts with a name of @scheme and "://". */
int pawli_url_parse_with_scheme(struct pawli_url *url, const struct pawli_scheme *scheme,
                                const char *text);
int pawli_url_parse_connection_string(struct pawli_url *url, const struct pawli_scheme *scheme,
                                      const char *text);

/* ---- For schemes and dialects ---- */

/* The usual parse_location: "host:port,host:port/path". */
int pawli_url_parse_hosts_and_path(struct pawli_url *url, char *hosts, char *path);
/* Sets the user name and the password from "user[:password]", which was followed by '@'. */
void pawli_url_parse_login(struct pawli_url *url, char *login);
/* Adds "host[:port]" or "[IPv6][:port]". */
int pawli_url_add_endpoint(struct pawli_url *url, char *host, uint16_t default_port);
/* Applies the dialect's aliases and ignored names. @value is NULL if the '=' is missing. */
int pawli_url_add_param(struct pawli_url *url, const char *name, const char *value);
/* Adds the parameter from an environment variable, unless it is there. May return PAWL_ENOMEM. */
int pawli_url_add_variable(struct pawli_url *url, const char *name, const char *variable);
/* Returns the parameter without taking it, or NULL. If it is repeated, the last one applies. */
struct pawli_url_param *pawli_url_find_param(struct pawli_url *url, const char *name);

/* Tests whether a parameter, even an unknown one, may have a password as its value. */
bool pawli_url_may_hold_password(const char *name);
/* Makes pawli_url_remove_passwords() omit @len characters of the original text. @start is their
 * place in url->storage. For a parameter, include the separator after it. */
void pawli_url_mark_secret(struct pawli_url *url, const char *start, size_t len);

/* The parts of pawli_url_format(). They append to @buf. */
void pawli_url_format_login(const struct pawli_url *url, char *buf, size_t size);
void pawli_url_format_location(const struct pawli_url *url, char *buf, size_t size);
/* Appends nothing if the parameter is absent. */
void pawli_url_format_param(struct pawli_url *url, const char *name, char *buf, size_t size);

#endif
