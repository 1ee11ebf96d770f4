/* The public functions for clients. */
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/backend.h"
#include "backend/scheme.h"
#include "backend/url.h"
#include "core/lock_name.h"
#include "core/options.h"
#include "core/result.h"
#include "engine/client.h"
#include "engine/context.h"
#include "engine/eager.h"
#include "engine/operation.h"
#include "net/loop.h"
#include "platform/platform.h"
#include "runtime/stats.h"

/* The longest time for which pawl_client_cork() holds a request back. */
#define CORK_MS 2

int pawl_url_redact(const char *url, unsigned flags, char *buf, size_t size)
{
    struct pawli_url parsed;
    int rc;

    if (buf == NULL || size == 0 || (flags & ~PAWL_REDACT_REMOVE) != 0)
        return PAWL_EINVAL;
    rc = pawli_url_parse(&parsed, url != NULL ? url : "");
    if (rc == 0 && flags == PAWL_REDACT_REMOVE)
        pawli_url_remove_passwords(&parsed, buf, size);
    else if (rc == 0)
        pawli_url_format(&parsed, buf, size);
    else
        (void)snprintf(buf, size, "(invalid URL)");
    pawli_url_destroy(&parsed);
    return rc;
}

static int open_client(struct pawli_url *url, const struct pawl_client_options *opts,
                       struct pawl_client **ret_client)
{
    const struct pawli_backend *backend = pawli_backend_for(url);
    struct pawl_client_options all;
    struct pawli_default_timeouts is_default;
    int rc = pawli_client_options_copy(opts, &all);

    if (rc < 0)
        return rc;
    if (backend == NULL)
        return pawli_fail(
            PAWL_EURL,
            "url: this libpawl was built without %s://. For .NET, run ./dev pack "
            "postgresql etcd, and delete pawl from NuGet's cache. Otherwise build pawl "
            "with that store's client library. ZooKeeper is not available on Windows",
            url->scheme->name);
    rc = pawli_url_apply_options(url, &all);
    is_default.command_timeout = all.command_timeout_ms == 0;
    is_default.release_timeout = all.release_timeout_ms == 0;
    if (rc == 0)
        rc = pawli_client_options_resolve(&all);
    if (rc == 0 && all.prefix != NULL)
        rc = pawli_prefix_check(all.prefix);
    if (rc < 0)
        return rc;
    if (all.name == NULL)
        all.name = pawli_program_name();
    return pawli_client_start(backend, url, &all, is_default, ret_client);
}

int pawl_client_open(const char *url, const struct pawl_client_options *opts,
                     struct pawl_client **ret_client)
{
    struct pawli_url parsed;
    int rc;

    if (url == NULL || ret_client == NULL)
        return pawli_fail(PAWL_EINVAL, "url or ret_client is NULL");
    rc = pawli_url_parse(&parsed, url);
    if (rc == 0)
        rc = open_client(&parsed, opts, ret_client);
    pawli_url_destroy(&parsed);
    return rc;
}

static void close_client(struct pawl_client *client, bool detach)
{
    if (client != NULL && !pawli_forked(client->generation) &&
        !atomic_exchange(&client->closed, true))
        pawli_client_stop(client, detach);
}

void pawl_client_close(struct pawl_client *client)
{
    close_client(client, false);
}

void pawl_client_detach(struct pawl_client *client)
{
    close_client(client, true);
}

int pawl_client_ready(struct pawl_client *client, int64_t wait_ms)
{
    int rc = pawli_client_check(client);

    if (rc < 0)
        return rc;
    if (wait_ms < 0 || wait_ms > PAWL_WAIT_MAX_MS)
        return pawli_fail(PAWL_ERANGE, "timeout of %lld ms: must be 0 to %lld ms",
                          (long long)wait_ms, (long long)PAWL_WAIT_MAX_MS);
    return pawli_client_wait_ready(client, wait_ms);
}

unsigned pawl_client_capabilities(const struct pawl_client *client)
{
    return client == NULL ? 0 : client->capabilities;
}

int pawl_client_stats(struct pawl_client *client, struct pawl_stats *ret_stats)
{
    int rc = pawli_client_check(client);

    if (rc < 0)
        return rc;
    if (ret_stats == NULL || ret_stats->size < sizeof ret_stats->size)
        return pawli_fail(PAWL_EINVAL, "ret_stats is NULL or its size is not set");
    pawli_stats_read(&client->stats, ret_stats);
    return 0;
}

pawl_fd pawl_client_fd(const struct pawl_client *client)
{
    int rc = pawli_client_check(client);

    return rc < 0 ? rc : client->completions.pending.fd;
}

int pawl_client_dispatch(struct pawl_client *client, int64_t wait_ms)
{
    int rc = pawli_client_check(client);

    if (rc < 0 || pawli_dispatching(client))
        return rc;
    if (wait_ms != PAWL_FOREVER && (wait_ms < 0 || wait_ms > PAWL_WAIT_MAX_MS))
        return pawli_fail(PAWL_ERANGE, "timeout of %lld ms: must be 0 to %lld ms, or unlimited",
                          (long long)wait_ms, (long long)PAWL_WAIT_MAX_MS);
    return pawli_completions_dispatch(client, wait_ms);
}

int pawl_client_cork(struct pawl_client *client, int corked)
{
    int rc = pawli_client_check(client);

    if (rc == 0)
        pawli_client_cork(client, corked ? pawli_after_ns(CORK_MS) : 0);
    return rc;
}

int pawl_client_wake(struct pawl_client *client)
{
    int rc = pawli_client_check(client);

    if (rc == 0)
        pawli_completions_wake(client);
    return rc;
}
