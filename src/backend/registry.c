/* Lists the backends, and finds the one that an address belongs to. */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/scheme.h"
#include "backend/url.h"
#include "backends.h"
#include "core/result.h"
#include "platform/libc.h"
#include "util/text.h"
#include "util/utf8.h"

#ifdef PAWL_WITH_ETCD
#define ETCD_BACKEND (&pawli_etcd_backend)
#else
#define ETCD_BACKEND NULL
#endif
#ifdef PAWL_WITH_POSTGRESQL
#define POSTGRESQL_BACKEND (&pawli_postgresql_backend)
#else
#define POSTGRESQL_BACKEND NULL
#endif
#ifdef PAWL_WITH_ZOOKEEPER
#define ZOOKEEPER_BACKEND (&pawli_zookeeper_backend)
#else
#define ZOOKEEPER_BACKEND NULL
#endif

/* All backends, in the order in which they are tried on an address. Redis accepts any text as a
 * connection string, so other stores with connection strings must come before it. */
static const struct store {
    const struct pawli_scheme *schemes;
    const struct pawli_backend *backend; /* NULL if this build lacks it */
} stores[] = {
    { pawli_postgresql_schemes, POSTGRESQL_BACKEND },
    { pawli_redis_schemes, &pawli_redis_backend },
    { pawli_redlock_schemes, &pawli_redlock_backend },
    { pawli_etcd_schemes, ETCD_BACKEND },
    { pawli_zookeeper_schemes, ZOOKEEPER_BACKEND },
    { pawli_file_schemes, &pawli_file_backend },
    { pawli_memory_schemes, &pawli_memory_backend },
};

#define N_STORES (sizeof stores / sizeof stores[0])

static bool has_scheme(const char *text, const char *name)
{
    return name != NULL && strncasecmp(text, name, strlen(name)) == 0 &&
           strncmp(text + strlen(name), "://", 3) == 0;
}

/* Returns the scheme with the longest name that @text begins with, or NULL. */
static const struct pawli_scheme *find_similar_scheme(const char *text)
{
    const struct pawli_scheme *found = NULL;

    for (size_t i = 0; i < N_STORES; i++)
        for (const struct pawli_scheme *scheme = stores[i].schemes; scheme->name != NULL; scheme++)
            if (strncasecmp(text, scheme->name, strlen(scheme->name)) == 0 &&
                (found == NULL || strlen(scheme->name) > strlen(found->name)))
                found = scheme;
    return found != NULL && found->same_as != NULL ? found->same_as : found;
}

/* Returns whether @text was probably meant as a URL rather than a connection string. That includes
 * mistakes such as "etcd:/host", "file:locks" or a bare path, which should get an error about the
 * scheme. */
static bool is_meant_as_url(const char *text)
{
    const char *rest = text + strspn(text, PAWLI_UNRESERVED "+" PAWLI_SPACES);
    bool is_name = strncasecmp(text, "file:", 5) == 0 || strncasecmp(text, "jdbc:", 5) == 0;

    if (rest[0] != ':')
        return rest[0] == '/' && (strchr("/.", text[0]) != NULL || rest[1] == '/');
    return rest[1] == '/' || rest[1] == '\\' || (is_name && strspn(rest + 1, PAWLI_DIGITS) == 0);
}

static int fail_unknown_scheme(const char *text)
{
    const struct pawli_scheme *similar =
        find_similar_scheme(strncasecmp(text, "jdbc:", 5) == 0 ? text + 5 : text);
    char names[200] = "";

    if (similar != NULL)
        return pawli_url_error("unknown scheme; use %s (docs/urls.md lists more)", similar->form);
    if (text[0] == '/' || text[0] == '.' || text[1] == ':')
        return pawli_url_error(
            "a path needs a scheme: file:///path for a folder, or redis+unix:///path for a socket");
    for (size_t i = 0; i < N_STORES; i++)
        for (const struct pawli_scheme *scheme = stores[i].schemes; scheme->name != NULL; scheme++)
            if (scheme->same_as == NULL)
                pawli_text_append(names, sizeof names, " %s://", scheme->name);
    return pawli_url_error("unknown scheme; use one of%s (docs/urls.md lists more)", names);
}

static int parse_for_store(struct pawli_url *url, const char *text)
{
    bool is_url = is_meant_as_url(text);

    for (size_t i = 0; i < N_STORES; i++) {
        const struct pawli_dialect *dialect = stores[i].schemes->dialect;

        if (!is_url && dialect != NULL && dialect->is_connection_string != NULL &&
            dialect->is_connection_string(text))
            return pawli_url_parse_connection_string(url, stores[i].schemes, text);
        for (const struct pawli_scheme *scheme = stores[i].schemes; scheme->name != NULL; scheme++)
            if (has_scheme(text, scheme->name) || has_scheme(text, scheme->tls_name))
                return pawli_url_parse_with_scheme(url, scheme, text);
    }
    *url = (struct pawli_url){ 0 };
    return fail_unknown_scheme(text);
}

int pawli_url_parse(struct pawli_url *url, const char *text)
{
    int rc = parse_for_store(url, text);
    const char *flaw = rc == PAWL_EURL ? pawli_utf8_describe_flaw(text) : NULL;
    uint32_t invisible =
        rc == 0 ? pawli_utf8_find_invisible(url->without_secrets, url->text_len) : 0;
    char rule[PAWLI_DETAIL_LEN];

    /* In a folder, a path or a database name, the character would silently select other locks. */
    if (invisible != 0)
        return pawli_url_error("it contains the invisible character U+%04X; remove it, or "
                               "percent-encode it in a URL",
                               (unsigned)invisible);
    if (flaw == NULL)
        return rc;
    /* The broken rule alone would mislead, because the address seems to follow it. */
    (void)snprintf(rule, sizeof rule, "%s", pawl_error_detail() + strlen(PAWLI_URL_ERROR));
    return pawli_url_error("it %s; %s", flaw, rule);
}

const struct pawli_backend *pawli_backend_for(const struct pawli_url *url)
{
    for (size_t i = 0; i < N_STORES; i++)
        for (const struct pawli_scheme *scheme = stores[i].schemes; scheme->name != NULL; scheme++)
            if (scheme == url->scheme)
                return stores[i].backend;
    return NULL;
}
