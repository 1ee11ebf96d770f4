#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backend/etcd/store.h"
#include "backend/ordered/recipe.h"

#define PATH_MAX_LEN 256

static const struct pawli_ordered_transport transport = {
    .foreign_layout = "etcd",
    .entries_expire = true,
    .watches_queue = true,
    .submit = pawli_etcd_submit,
    .watch = pawli_etcd_watch,
    .unwatch = pawli_etcd_unwatch,
    .effective_lease_ms = pawli_etcd_lease_ms,
};

static void etcd_close(struct pawli_store *store)
{
    struct pawli_etcd *etcd = pawli_etcd_of(store);

    pawli_ordered_close(&etcd->ordered);
    pawli_channel_close(&etcd->channel);
    free(etcd);
}

static int etcd_open(struct pawli_url *url, const struct pawli_store_env *env, char *detail,
                     size_t detail_len, struct pawli_store **ret_store)
{
    size_t path_len = strlen(url->path);
    struct pawli_etcd *etcd;
    int rc;

    while (path_len > 0 && url->path[path_len - 1] == '/')
        path_len--;
    if (path_len > PATH_MAX_LEN) {
        (void)snprintf(detail, detail_len, "url: the path has %zu bytes; the limit is %d", path_len,
                       PATH_MAX_LEN);
        return PAWL_EURL;
    }
    etcd = calloc(1, sizeof *etcd);
    if (etcd == NULL)
        return PAWL_ENOMEM;
    pawli_ordered_init(&etcd->ordered, &pawli_etcd_backend, &transport, env);
    pawli_list_init(&etcd->watches);
    if (path_len > 0)
        (void)snprintf(etcd->root, sizeof etcd->root, "/%.*s/", (int)path_len, url->path);
    (void)snprintf(etcd->offset_key, sizeof etcd->offset_key, "%s" PAWLI_ETCD_OFFSET_KEY,
                   etcd->root);
    etcd->channel.store = &etcd->ordered;
    etcd->channel.probe_key = etcd->offset_key;
    rc = pawli_channel_open(&etcd->channel, url, detail, detail_len);
    if (rc < 0)
        etcd_close(&etcd->ordered.base);
    else
        *ret_store = &etcd->ordered.base;
    return rc;
}

static void etcd_start(struct pawli_store *store)
{
    pawli_channel_start(&pawli_etcd_of(store)->channel);
}

static void etcd_flush(struct pawli_store *store)
{
    pawli_channel_flush(&pawli_etcd_of(store)->channel);
}

static bool etcd_is_idle(const struct pawli_store *store)
{
    const struct pawli_etcd *etcd = pawli_etcd_of(store);

    return pawli_channel_is_idle(&etcd->channel) && pawli_list_empty(&etcd->watches);
}

static int etcd_status(const struct pawli_store *store, char *detail, size_t detail_len)
{
    const struct pawli_channel *channel = &pawli_etcd_of(store)->channel;

    (void)snprintf(detail, detail_len, "%s", pawli_channel_detail(channel));
    return channel->status;
}

static struct pawli_store_stats etcd_stats(const struct pawli_store *store)
{
    return pawli_etcd_of(store)->channel.stats;
}

const struct pawli_backend pawli_etcd_backend = {
    .name = "etcd",
    .open = etcd_open,
    .start = etcd_start,
    .flush = etcd_flush,
    .is_idle = etcd_is_idle,
    .status = etcd_status,
    .stats = etcd_stats,
    .close = etcd_close,
    .list = pawli_etcd_list,
    .diagnose = pawli_etcd_diagnose,
    .init = pawli_etcd_init,
    PAWLI_ORDERED_FUNCTIONS,
};
