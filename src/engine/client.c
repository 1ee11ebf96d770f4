/* What the parts of a client share, and what the store tells them; see client.h. */
#include "engine/client.h"

#include <stdlib.h>

#include "engine/acquire.h"
#include "api/dispatch.h"
#include "runtime/fork.h"
#include "engine/lease_table.h"
#include "backend/redis/lock/wait_queue.h"
#include "engine/options.h"
#include "engine/ready.h"
#include "engine/release.h"
#include "engine/renew.h"
#include "util/random.h"

struct pawl_client *pawli_client_ref(struct pawl_client *client)
{
    atomic_fetch_add_explicit(&client->refs, 1, memory_order_relaxed);
    return client;
}

void pawli_client_unref(struct pawl_client *client)
{
    if (atomic_fetch_sub_explicit(&client->refs, 1, memory_order_acq_rel) != 1)
        return;
    if (client->has_parts) {
        pawli_notifier_destroy(&client->notifier);
        pawli_completions_destroy(&client->calls);
        pawli_runner_destroy(&client->runner);
    }
    pawli_loop_free(client->loop);
    pawli_map_destroy(&client->holds);
    pawli_map_destroy(&client->by_id);
    pawli_map_destroy(&client->lines_by_key);
    pawli_tokens_destroy(&client->fence);
    pawli_options_destroy(&client->opts);
    pthread_mutex_destroy(&client->end_mu);
    free(client->close_call);
    free(client);
}

int pawli_client_check(const struct pawl_client *client)
{
    if (client == NULL)
        return pawli_fail(PAWL_EINVAL, "client is NULL");
    if (pawli_forked(client->generation))
        return pawli_fail(PAWL_EFORKED, "the client was opened before fork(); open one here");
    if (atomic_load_explicit(&client->closed, memory_order_acquire))
        return pawli_fail(PAWL_ECLOSED, "the client is closed");
    return 0;
}

/* ---- requests ---- */

void pawli_client_submit(struct pawl_client *client, struct pawli_request *req)
{
    pawli_freeze_sample(&client->freeze, pawli_loop_clock(client->loop));
    client->n_outstanding++;
    client->backend->submit(client->node, req);
}

void pawli_client_answered(struct pawl_client *client)
{
    struct pawli_node_stats node;

    client->n_outstanding--;
    if (client->stopped)
        return;
    client->backend->stats(client->node, &node);
    atomic_store_explicit(&client->stats.connects, node.connects, memory_order_relaxed);
    atomic_store_explicit(&client->stats.commands, node.commands, memory_order_relaxed);
}

const char *pawli_client_detail(const struct pawl_client *client)
{
    const char *detail;

    if (client->stopped)
        return "the client is closed";
    detail = client->backend->detail(client->node);
    return detail[0] == '\0' ? NULL : detail;
}

void pawli_client_backoff(struct pawl_client *client, struct pawli_backoff *ret_backoff)
{
    pawli_backoff_init(ret_backoff, client->opts.retry_min_ms, client->opts.retry_max_ms,
                       pawli_client_jitter(client, UINT64_MAX - 1) + 1);
}

uint64_t pawli_client_jitter(struct pawl_client *client, uint64_t bound)
{
    return pawli_jitter(&client->seed, bound);
}

int64_t pawli_client_request_timeout_ns(const struct pawl_client *client)
{
    return (client->opts.connect_timeout_ms + client->opts.command_timeout_ms) * PAWLI_NS_PER_MS;
}

int64_t pawli_client_frozen_ns(const struct pawl_client *client, int64_t sent_ns, int64_t lease_ms)
{
    return pawli_freeze_since_ns(&client->freeze, pawli_loop_clock(client->loop), sent_ns,
                                 lease_ms);
}

/* ---- what the node tells ---- */

static void node_state(void *arg, int code, const char *detail)
{
    struct pawl_client *client = arg;

    client->node_up = code == 0;
    if (code == 0)
        pawli_log(&client->notifier, PAWL_LOG_INFO, "store connected");
    else
        pawli_log(&client->notifier, PAWL_LOG_DEBUG, "store not usable: %s (%s)",
                  pawl_strerror(code), detail == NULL ? "" : detail);
    pawli_ready_notify(client, code, detail);
    if (code != 0)
        return;
    pawli_leases_up(client);
    pawli_releases_up(client);
    pawli_acquires_up(client);
    pawli_wait_queues_check(client);
}

/* Messages may have been missed while there was no subscriber, so all are asked for; and who could
 * not queue can now. */
static void node_subscriber(void *arg, bool up)
{
    struct pawl_client *client = arg;

    client->subscriber_up = up;
    if (!up)
        return;
    client->subscriber = client->backend->subscriber(client->node);
    pawli_wait_queues_listen(client);
    pawli_wait_queues_check(client);
    pawli_acquires_subscriber(client);
}

static void node_granted(void *arg, const char *hold_id, uint64_t token)
{
    pawli_wait_queue_granted(arg, hold_id, token, 0);
}

static void node_freed(void *arg, const char *name, size_t name_len)
{
    pawli_wait_queue_freed(arg, name, name_len);
}

static void node_clock_jump(void *arg, int64_t by_ms)
{
    struct pawl_client *client = arg;

    pawli_log(&client->notifier, PAWL_LOG_WARN,
              "the server's clock moved by %lld ms against ours; all locks are confirmed now",
              (long long)by_ms);
    pawli_leases_revalidate(client, by_ms);
}

static void node_log(void *arg, enum pawl_log_level level, const char *line)
{
    struct pawl_client *client = arg;

    pawli_log(&client->notifier, level, "%s", line);
}

const struct pawli_node_events *pawli_client_events(void)
{
    static const struct pawli_node_events events = {
        .state = node_state,
        .clock_jump = node_clock_jump,
        .subscriber = node_subscriber,
        .granted = node_granted,
        .freed = node_freed,
        .log = node_log,
    };

    return &events;
}

void pawli_client_flush(void *arg)
{
    struct pawl_client *client = arg;

    pawli_renewals_flush(client);
    client->backend->flush(client->node);
    /* What a dispatch has read and does not come to, because a completion takes long, is for the
     * other threads that watch the descriptor. */
    if (!pawli_dispatching(client))
        pawli_completions_signal(&client->calls);
}

void pawli_client_posted(void *arg)
{
    struct pawl_client *client = arg;

    /* A dispatch that is under way on this thread sees to what its completions ask for. */
    if (!pawli_dispatching(client))
        pawli_runner_wake(&client->runner);
}

bool pawli_client_is_idle(void *arg)
{
    const struct pawl_client *client = arg;

    return client->node_up && client->n_outstanding == 0 && pawli_list_empty(&client->waits) &&
           pawli_list_empty(&client->readies);
}
