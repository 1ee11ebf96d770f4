#include <string.h>

#include "backend/ordered/recipe.h"
#include "backend/zookeeper/admin.h"
#include "backend/zookeeper/transport.h"

#define DEFAULT_TICK_MS 2000 /* as in ZooKeeper's sample configuration */

static int configure(struct pawli_zk_ensemble *ensemble, struct pawli_url *url, char *detail,
                     size_t detail_len)
{
    const struct pawli_credentials *credentials = ensemble->env->credentials;
    bool unsupported = url->tls || credentials->opts->credentials != NULL;
    const char *problem = NULL;
    int rc;

    ensemble->tick_ms = DEFAULT_TICK_MS;
    if (unsupported)
        problem =
            url->tls
                ? "the ZooKeeper backend does not support TLS; use a TLS tunnel"
                : "ZooKeeper ties each node to one password, so it cannot use a credentials callback";
    else if (pawli_url_take_duration(url, "tick_time", &ensemble->tick_ms) < 0 ||
             pawli_url_take_bool(url, "persistent_parents", &ensemble->persistent_parents) < 0)
        problem = url->error;
    else if (ensemble->tick_ms < 100 || ensemble->tick_ms > 60000)
        problem = "tick_time must be from 100ms to 60s";
    else if (!pawli_zk_parse_root(url->path, ensemble->root))
        problem = "the chroot must be a valid ZooKeeper path of at most 255 bytes, without '%'";
    else if ((credentials->username == NULL) != (credentials->password == NULL))
        problem = "ZooKeeper digest authentication needs both a user name and a password";
    if (problem != NULL) {
        (void)snprintf(detail, detail_len, "%s", problem);
        return unsupported ? PAWL_ENOTSUP : PAWL_EURL;
    }
    memcpy(ensemble->endpoints, url->endpoints, sizeof ensemble->endpoints);
    ensemble->n_endpoints = url->n_endpoints;
    rc = pawli_random_bytes(&ensemble->preferred, sizeof ensemble->preferred);
    ensemble->preferred %= ensemble->n_endpoints;
    return rc;
}

static int zk_open(struct pawli_url *url, const struct pawli_store_env *env, char *detail,
                   size_t detail_len, struct pawli_store **ret_store)
{
    struct pawli_zk_store *store = calloc(1, sizeof *store);
    int rc;

    if (store == NULL)
        return PAWL_ENOMEM;
    store->ensemble.env = env;
    rc = configure(&store->ensemble, url, detail, detail_len);
    if (rc == 0)
        rc = pawli_zk_transport_init(store);
    if (rc < 0) {
        free(store);
        return rc;
    }
    pawli_ordered_init(&store->ordered, &pawli_zookeeper_backend, &pawli_zk_transport, env);
    *ret_store = &store->ordered.base;
    return 0;
}

/* Sessions connect and send from their own timers. */
static void do_nothing(struct pawli_store *base)
{
    (void)base;
}

static bool zk_is_idle(const struct pawli_store *base)
{
    const struct pawli_zk_store *store = (const struct pawli_zk_store *)base;

    for (const struct pawli_zk_session *s = store->sessions; s != NULL; s = s->next)
        if (!pawli_zk_session_is_idle(s))
            return false;
    return pawli_list_empty(&store->watches);
}

static int zk_status(const struct pawli_store *base, char *detail, size_t detail_len)
{
    const struct pawli_zk_session *session = ((const struct pawli_zk_store *)base)->sessions;

    (void)snprintf(detail, detail_len, "%s", session->detail);
    return session->status;
}

static struct pawli_store_stats zk_stats(const struct pawli_store *base)
{
    return ((const struct pawli_zk_store *)base)->ensemble.stats;
}

static void zk_close(struct pawli_store *base)
{
    struct pawli_zk_store *store = (struct pawli_zk_store *)base;

    pawli_ordered_close(&store->ordered);
    pawli_zk_transport_destroy(store);
    free(store);
}

const struct pawli_backend pawli_zookeeper_backend = {
    .name = "zookeeper",
    .open = zk_open,
    .start = do_nothing,
    .flush = do_nothing,
    .is_idle = zk_is_idle,
    .status = zk_status,
    .stats = zk_stats,
    .close = zk_close,
    PAWLI_ORDERED_FUNCTIONS,
    .list = pawli_zk_list,
    .diagnose = pawli_zk_diagnose,
    .init = pawli_zk_init,
};
