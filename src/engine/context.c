/* Creates and frees the shared state of a client, and computes the time limits of its requests. */
#include "engine/context.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/backend.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "runtime/callback_thread.h"
#include "runtime/loop_runner.h"
#include "util/list.h"
#include "util/map.h"

/* Time to find another server after a connection attempt has timed out. */
#define NEXT_ATTEMPT_MS 2000
/* Extra round trips that a try is allowed while replies take SLOW_ROUND_TRIP_MS or longer. On
 * PostgreSQL, etcd and ZooKeeper a try needs several requests. It has no wait timeout that the
 * caller could raise, so without the extra time it would never succeed on a slow store. */
#define FURTHER_ROUND_TRIPS 3
#define SLOW_ROUND_TRIP_MS 1000
#define LATE_TIMER_MS 1000 /* a timer that is later than this means that the process was paused */

/* Replaces a string by a copy. Returns false, and leaves NULL, if there is no memory. */
static bool copy_option(const char **text, bool is_path)
{
    if (*text == NULL)
        return true;
    /* Make paths absolute. The files are read again for each connection, and the application may
     * have changed its working directory by then. */
    *text = is_path ? pawli_absolute_path(*text) : strdup(*text);
    return *text != NULL;
}

/* Calls X(member, is_path) for every string in the client options, to copy or free them all. */
/* clang-format off */
#define STRING_OPTIONS(X)                                                                          \
    X(name, false) X(prefix, false) X(username, false) X(password, false) X(password_env, false)   \
    X(server_name, false) X(password_file, true) X(ca_file, true) X(cert_file, true)               \
    X(key_file, true)
/* clang-format on */

static bool is_idle(void *arg)
{
    const struct pawl_client *client = arg;

    /* A renewal that is due but not yet sent counts as work. Releasing a re-entry can queue one and
     * return without running the loop. If the client looked idle then, the engine thread would keep
     * sleeping and the renewal would be late. */
    return pawli_list_empty(&client->renewals_due) && pawli_list_empty(&client->ready_calls) &&
           client->backend->is_idle(client->store);
}

int pawli_client_new(const struct pawl_client_options *opts, struct pawl_client **ret_client)
{
    struct pawl_client *client = malloc(sizeof *client);
    char text[PAWLI_ERROR_TEXT_LEN];
    bool copied = true;
    int rc;

    if (client == NULL)
        return pawli_fail(PAWL_ENOMEM, "out of memory");
    *client = (struct pawl_client){ .refs = 1,
                                    .opts = *opts,
                                    .completions = { .mutex = PAWLI_MUTEX_INIT,
                                                     .pending = PAWLI_NO_WAKEUP },
                                    .logger.opts = &client->opts,
                                    .ended_mutex = PAWLI_MUTEX_INIT };
    pawli_list_init(&client->completions.ready);
    pawli_cond_init(&client->completions.wakeup);
    pawli_callback_thread_init(&client->event_thread, "pawl-events");
    pawli_callback_thread_init(&client->logger.thread, "pawl-log");
    pawli_list_init(&client->active_parts);
    pawli_list_init(&client->leases);
    pawli_list_init(&client->transaction_waits);
    pawli_list_init(&client->renewals_due);
    pawli_list_init(&client->contentions);
    pawli_list_init(&client->ready_calls);
#define COPY(member, is_path) copied &= copy_option(&client->opts.member, is_path);
    STRING_OPTIONS(COPY)
    rc = copied ? pawli_fork_watch(&client->generation) : PAWL_ENOMEM;
    if (rc == 0)
        rc = pawli_loop_new(&client->loop);
    if (rc == 0)
        rc = pawli_random_bytes(&client->jitter_seed, sizeof client->jitter_seed);
    if (rc == 0)
        rc = pawli_wakeup_open(&client->completions.pending);
    client->jitter_seed |= 1;
    pawli_runner_init(&client->runner, client->loop, is_idle, client);
    if (rc == 0) {
        *ret_client = client;
        return 0;
    }
    pawli_set_detail("the client could not be set up: %s",
                     rc == PAWL_ESYSTEM ? pawli_error_text(pawli_last_error(), text)
                                        : pawl_strerror(rc));
    pawli_client_unref(client);
    return rc;
}

struct pawl_client *pawli_client_ref(struct pawl_client *client)
{
    atomic_fetch_add_explicit(&client->refs, 1, memory_order_relaxed);
    return client;
}

void pawli_client_unref(struct pawl_client *client)
{
    if (atomic_fetch_sub_explicit(&client->refs, 1, memory_order_acq_rel) != 1)
        return;
    pawli_callback_thread_destroy(&client->logger.thread);
    pawli_callback_thread_destroy(&client->event_thread);
    pawli_wakeup_close(client->completions.pending);
    pawli_map_destroy(&client->completions.by_id);
    pawli_cond_destroy(&client->completions.wakeup);
    pawli_mutex_destroy(&client->completions.mutex);
    pawli_runner_destroy(&client->runner);
    pawli_loop_free(client->loop);
    pawli_map_destroy(&client->lease_table);
    pawli_map_destroy(&client->local_queues);
    pawli_map_destroy(&client->turns);
    if (client->opts.password != NULL)
        explicit_bzero((char *)client->opts.password, strlen(client->opts.password));
#define FREE(member, is_path) free((char *)client->opts.member);
    STRING_OPTIONS(FREE)
    pawli_mutex_destroy(&client->ended_mutex);
    free(client);
}

int pawli_client_check(const struct pawl_client *client)
{
    if (client == NULL)
        return pawli_fail(PAWL_EINVAL, "client is NULL");
    if (pawli_forked(client->generation))
        return pawli_fail(PAWL_EFORKED, "the client was opened before fork(); open a new one");
    if (atomic_load_explicit(&client->closed, memory_order_acquire))
        return pawli_fail(PAWL_ECLOSED, "the client is closed");
    return 0;
}

int pawli_client_require(const struct pawl_client *client, unsigned capability, const char *feature)
{
    if ((client->capabilities & capability) != 0)
        return 0;
    return pawli_fail(PAWL_ENOTSUP, "the %s backend does not support %s", client->backend->name,
                      feature);
}

int64_t pawli_client_search_ms(const struct pawl_client *client)
{
    return client->opts.connect_timeout_ms + MIN(client->opts.connect_timeout_ms, NEXT_ATTEMPT_MS);
}

int64_t pawli_client_request_ms(const struct pawl_client *client)
{
    int64_t round_trip_ms = atomic_load_explicit(&client->round_trip_ms, memory_order_relaxed);

    return pawli_client_search_ms(client) +
           MAX(client->opts.command_timeout_ms, client->reply_timeout_ms) +
           (round_trip_ms >= SLOW_ROUND_TRIP_MS ? FURTHER_ROUND_TRIPS * round_trip_ms : 0);
}

int64_t pawli_client_request_deadline_ns(const struct pawl_client *client)
{
    return pawli_after_ns(pawli_client_request_ms(client));
}

int64_t pawli_client_record_iteration(struct pawl_client *client)
{
    int64_t now_ns = pawli_boot_ns();

    if (now_ns - client->next_iteration_ns > LATE_TIMER_MS * PAWLI_NS_PER_MS)
        client->awake_since_ns = now_ns;
    client->next_iteration_ns = MAX(now_ns, pawli_loop_next_timer_ns(client->loop));
    return client->awake_since_ns;
}

struct pawli_outage pawli_client_outage(struct pawl_client *client, const struct pawli_name *name)
{
    struct pawli_outage outage = client->backend->outage(client->store, name);

    /* Count the outage only from when this process last resumed, because the store may have come
     * back during the pause. A long outage makes acquires fail at once. A process that is suspended
     * between its requests would otherwise fail each one before it could reconnect. */
    if (outage.error != 0) {
        int64_t resumed_ns = pawli_client_record_iteration(client);

        outage.since_ns = MAX(outage.since_ns, resumed_ns);
    }
    return outage;
}

void pawli_client_post(struct pawl_client *client, struct pawli_task *task)
{
    pawli_client_ref(client); /* the task may drop the last reference before this returns */
    pawli_loop_post(client->loop, task);
    if (atomic_load(&client->ended)) {
        pawli_mutex_lock(&client->ended_mutex);
        pawli_loop_run(client->loop, 0);
        pawli_mutex_unlock(&client->ended_mutex);
    }
    pawli_client_unref(client);
}
