/* The life cycle of a client: opening the store, waiting until it is usable, and closing it. */
#include "engine/client.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

#include <pawl.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/credentials.h"
#include "backend/url.h"
#include "core/lease_fsm.h"
#include "core/result.h"
#include "engine/acquire.h"
#include "engine/context.h"
#include "engine/drain.h"
#include "engine/handle.h"
#include "engine/invariants.h"
#include "engine/lease.h"
#include "engine/operation.h"
#include "net/guard.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "runtime/callback_thread.h"
#include "runtime/loop_runner.h"
#include "util/invariant.h"
#include "util/list.h"
#include "util/timers.h"

/* The most round trips that a login takes. The worst case is PostgreSQL with TLS and a password. */
#define LOGIN_ROUND_TRIPS_MAX 10

/* ---- Waiting until the store is usable ---- */

struct ready_call {
    struct pawli_operation op;
    struct pawli_list link;
    struct pawli_timer timer;
    bool is_for_start; /* wait only for the outcome of the first connection, even a failure */
};

static bool ends_ready_wait(int result)
{
    return result == 0 || result == PAWL_EVERSION || pawl_result_class(result) == PAWL_CLASS_DENIED;
}

static void end_ready_call(struct ready_call *ready, int result, const char *detail)
{
    pawli_list_remove(&ready->link);
    pawli_loop_timer_clear(ready->op.client->loop, &ready->timer);
    pawli_operation_end(&ready->op, result, detail);
}

static void end_ready_calls(struct pawl_client *client, int result, const char *detail)
{
    struct ready_call *ready;

    while ((ready = PAWLI_LIST_POP(&client->ready_calls, struct ready_call, link)) != NULL)
        end_ready_call(ready, result, detail);
}

static void check_ready(struct pawli_timer *timer)
{
    struct ready_call *ready = PAWLI_CONTAINER(timer, struct ready_call, timer);
    struct pawl_client *client = ready->op.client;
    const char *detail;
    int result = client->backend->status(client->store, &detail);

    if (!ends_ready_wait(result) && pawli_boot_ns() < ready->op.deadline_ns &&
        (!ready->is_for_start || result == PAWLI_CONNECTING || client->may_be_slow))
        pawli_loop_timer_set(client->loop, timer, ready->op.deadline_ns);
    else if (result == PAWLI_CONNECTING)
        end_ready_call(ready, PAWL_ECONNECT, "the first connection attempt is still in progress");
    else
        end_ready_call(ready, result, detail);
}

static int start_ready_call(struct pawli_operation *op)
{
    struct ready_call *ready = PAWLI_CONTAINER(op, struct ready_call, op);

    pawli_list_append(&op->client->ready_calls, &ready->link);
    check_ready(&ready->timer);
    return 0;
}

static int run_ready_call(struct pawl_client *client, int64_t wait_ms, bool is_for_start)
{
    struct ready_call *ready = pawli_operation_new(client, sizeof *ready, start_ready_call, NULL);

    if (ready == NULL)
        return PAWL_ENOMEM;
    ready->timer.fire = check_ready;
    ready->is_for_start = is_for_start;
    ready->op.timeout_result = PAWL_ECONNECT;
    return pawli_operation_run(&ready->op, pawli_after_ns(wait_ms));
}

int pawli_client_wait_ready(struct pawl_client *client, int64_t wait_ms)
{
    return run_ready_call(client, wait_ms, false);
}

void pawli_client_await_start(struct pawl_client *client)
{
    const struct pawl_client_options *opts = &client->opts;
    int64_t wait_ms = opts->connect_timeout_ms + LOGIN_ROUND_TRIPS_MAX * opts->command_timeout_ms;

    if (client->stats.connects == 0)
        (void)run_ready_call(client, wait_ms, true);
}

/* Records a connection error of a client that has never connected, and decides whether the store
 * may be slow rather than down. A refused connection fails at once, so a first error that came late
 * was a timeout. The store then counts as possibly slow until the next attempt, which has more
 * time, has also failed. */
static void record_start_error(struct pawl_client *client)
{
    const struct pawl_client_options *opts = &client->opts;
    int64_t half_connect_ns = opts->connect_timeout_ms / 2 * PAWLI_NS_PER_MS;
    int64_t half_command_ns = opts->command_timeout_ms / 2 * PAWLI_NS_PER_MS;
    bool first_was_timeout;

    if (client->first_error_ns == 0)
        client->first_error_ns = pawli_boot_ns();
    first_was_timeout = client->first_error_ns - client->opened_ns >= half_connect_ns;
    client->may_be_slow =
        first_was_timeout && pawli_boot_ns() - client->first_error_ns < half_command_ns;
}

/* ---- Events of the store and the loop ---- */

static void copy_store_stats(struct pawl_client *client)
{
    struct pawli_store_stats stats = client->backend->stats(client->store);

    atomic_store_explicit(&client->stats.connects, stats.connects, memory_order_relaxed);
    atomic_store_explicit(&client->stats.commands, stats.commands, memory_order_relaxed);
    atomic_store_explicit(
        &client->round_trip_ms,
        MIN(stats.round_trip_ns / PAWLI_NS_PER_MS, client->opts.command_timeout_ms),
        memory_order_relaxed);
}

static void on_store_state(void *arg, int result, const char *detail)
{
    struct pawl_client *client = arg;

    if (result == 0) {
        pawli_log(&client->logger, PAWL_LOG_INFO, PAWL_LOG_KIND_CONNECTED, "store connected (%s)",
                  client->backend->name);
        copy_store_stats(client);
        pawli_leases_step(client, (struct pawli_lease_fsm_event){ .kind = PAWLI_LEASE_UP });
    } else {
        pawli_log(&client->logger, PAWL_LOG_DEBUG, PAWL_LOG_KIND_STORE, "store not usable: %s (%s)",
                  pawl_strerror(result), detail == NULL ? "" : detail);
    }
    if (result != 0 && client->stats.connects == 0)
        record_start_error(client);
    if (ends_ready_wait(result))
        end_ready_calls(client, result, detail);
    /* Let every caller that waits for the connection check the status again. Do so even if a
     * connection is open, because the store can still be unusable, as with two primaries. */
    FOR_EACH (struct ready_call, ready, &client->ready_calls, link)
        pawli_loop_timer_set(client->loop, &ready->timer, 0);
}

static void on_login_progress(void *arg, int64_t began_ns)
{
    struct pawl_client *client = arg;
    int64_t longest_ms = LOGIN_ROUND_TRIPS_MAX * client->opts.command_timeout_ms;

    /* Give pending acquires more time for a slow login, but only up to a limit. A server that keeps
     * replying without ever finishing the login must not keep callers waiting. */
    if (pawli_boot_ns() - began_ns < longest_ms * PAWLI_NS_PER_MS)
        pawli_handles_allow_for_login(client, began_ns);
}

static void on_store_revalidate(void *arg, const char *doubt, int64_t clock_step_ms)
{
    if (doubt != NULL)
        pawli_leases_mark_unconfirmed(arg, doubt);
    pawli_leases_step(arg, (struct pawli_lease_fsm_event){ .kind = PAWLI_LEASE_REVALIDATE,
                                                           .clock_step_ms = clock_step_ms });
}

static void on_store_log(void *arg, enum pawl_log_level level, const char *line)
{
    struct pawl_client *client = arg;

    pawli_log(&client->logger, level, PAWL_LOG_KIND_STORE, "%s", line);
}

static void on_private_folder(void *arg, const char *line)
{
    struct pawl_client *client = arg;

    pawli_log(&client->logger, PAWL_LOG_WARN, PAWL_LOG_KIND_PRIVATE_FOLDER, "%s", line);
}

static void on_credentials_log(void *arg, enum pawl_log_level level, const char *line)
{
    struct pawl_client *client = arg;

    pawli_log(&client->logger, level, PAWL_LOG_KIND_CREDENTIALS, "%s", line);
}

static void on_flush(void *arg)
{
    struct pawl_client *client = arg;

    (void)pawli_client_record_iteration(client);
    pawli_leases_send_renewals(client);
    if (client->backend->flush != NULL)
        client->backend->flush(client->store);
    copy_store_stats(client);
    if (PAWL_CHECK_INVARIANTS)
        pawli_engine_check(client);
    /* Wake other threads for the queued completion callbacks. A thread inside
     * pawl_client_dispatch() skips that wakeup, because it will run the callbacks itself. If it is
     * stuck in a slow callback, the remaining ones would wait, so any other thread that runs the
     * loop sends the wakeup. */
    if (!pawli_dispatching(client))
        pawli_completions_signal(client);
}

static void on_post(void *arg)
{
    struct pawl_client *client = arg;

    /* A thread inside pawl_client_dispatch() runs the tasks that its callbacks post, so it need not
     * wake the engine thread. */
    if (!pawli_dispatching(client))
        pawli_runner_wake(&client->runner);
}

/* ---- Start ---- */

static const char *or_dash(const char *text)
{
    return text[0] != '\0' ? text : "-";
}

/* Describes this process to operators as "HOST PID START BOOT", in at most 113 printable bytes. */
static void format_holder_info(char *ret_text, size_t len)
{
    struct pawli_process process;

    pawli_process_identify(&process);
    for (char *c = process.host; *c != '\0'; c++)
        if (*c <= ' ' || *c > '~')
            *c = '?';
    (void)snprintf(ret_text, len, "%s %lld %s %s", or_dash(process.host), (long long)process.pid,
                   or_dash(process.start), or_dash(process.scope));
}

static int open_store(struct pawl_client *client, struct pawli_url *url)
{
    int rc;

    client->reply_timeout_ms = url->reply_timeout_ms;
    client->uses_tls = url->tls;
    if (url->tls)
        pawli_openssl_init();
    client->is_local = pawli_url_is_local(url);
    format_holder_info(client->holder_info, sizeof client->holder_info);
    (void)snprintf(client->fixed_holder_info, sizeof client->fixed_holder_info,
                   "%s " PAWLI_FIXED_LEASE, client->holder_info);
    client->store_opts = client->opts;
    client->opened_ns = pawli_boot_ns();
    client->env = (struct pawli_store_env){ .loop = client->loop,
                                            .options = &client->store_opts,
                                            .silence_limit_ms = &client->silence_limit_ms,
                                            .credentials = &client->credentials,
                                            .holder_info = client->holder_info,
                                            .fixed_holder_info = client->fixed_holder_info,
                                            .freeze = &client->freeze,
                                            .search_ms = pawli_client_search_ms(client),
                                            .state = on_store_state,
                                            .login_progress = on_login_progress,
                                            .revalidate = on_store_revalidate,
                                            .log = on_store_log,
                                            .log_private_folder = on_private_folder,
                                            .arg = client };
    rc = pawli_credentials_init(&client->credentials, &client->opts);
    if (rc == 0)
        rc = client->backend->open(url, &client->env, &client->store);
    if (rc < 0)
        return rc == PAWL_ENOMEM ? pawli_status(rc) : rc;
    if ((url->tls || url->discovery_tls) && (client->opts.flags & PAWL_TLS_INSECURE) != 0)
        on_store_log(client, PAWL_LOG_WARN,
                     "insecure TLS: the server's certificate is not checked");
    client->capabilities = client->store->capabilities;
    client->hold_size = client->store->hold_size;
    client->max_lease_ms = client->store->max_lease_ms;
    client->eager.is_on = (client->opts.flags & PAWL_EAGER) != 0 && !client->store->blocks_loop;
    pawli_loop_on_flush(client->loop, on_flush, client);
    pawli_loop_on_post(client->loop, on_post, client);
    return pawli_url_check_unused(url);
}

static void close_store(struct pawl_client *client)
{
    pawli_handles_detach_remaining(client);
    pawli_leases_drop(client);
    client->stopped = true;
    pawli_loop_on_flush(client->loop, NULL, NULL);
    client->backend->close(client->store);
    client->store = NULL;
    end_ready_calls(client, PAWL_ECLOSED, NULL);
}

static void start_store(void *arg)
{
    struct pawl_client *client = arg;

    if (client->backend->start != NULL)
        client->backend->start(client->store);
}

static int start_engine(struct pawl_client *client)
{
    client->credentials.loop = client->loop;
    client->credentials.ready = start_store;
    client->credentials.log = on_credentials_log;
    client->credentials.arg = client;
    /* This call must own the event loop. It is safe here, because no other thread runs the loop
     * yet. */
    pawli_credentials_start(&client->credentials);
    if (pawli_runner_start(&client->runner) < 0)
        return pawli_fail(PAWL_ESYSTEM, "a thread could not be started");
    return 0;
}

int pawli_client_start(const struct pawli_backend *backend, struct pawli_url *url,
                       const struct pawl_client_options *opts,
                       struct pawli_default_timeouts is_default, struct pawl_client **ret_client)
{
    struct pawl_client *client;
    int rc = pawli_client_new(opts, &client);

    if (rc < 0)
        return rc;
    client->backend = backend;
    client->is_default = is_default;
    if (opts->log != NULL && pawli_callback_thread_start(&client->logger.thread) < 0)
        rc = pawli_fail(PAWL_ESYSTEM, "a thread could not be started");
    if (rc == 0)
        rc = open_store(client, url);
    if (rc == 0)
        rc = start_engine(client);
    if (rc == 0) {
        *ret_client = client;
        return 0;
    }
    if (client->store != NULL)
        close_store(client);
    pawli_credentials_destroy(&client->credentials);
    pawli_callback_thread_stop(&client->logger.thread);
    pawli_client_unref(client);
    return rc;
}

/* ---- Stop ---- */

static void start_drain(struct pawli_task *task)
{
    pawli_handles_drain(PAWLI_CONTAINER(task, struct pawl_client, close_op.start));
}

/* model: watchdog/close */
void pawli_client_stop(struct pawl_client *client, bool detach)
{
    client->detach_at_close = detach;
    pawli_completions_wake(client);
    pawli_operation_init(&client->close_op, client, start_drain, NULL);
    (void)pawli_operation_run(&client->close_op, pawli_after_ns(client->opts.release_timeout_ms));
    pawli_runner_stop(&client->runner);

    pawli_mutex_lock(&client->ended_mutex);
    close_store(client);
    pawli_credentials_destroy(&client->credentials);
    atomic_store(&client->ended, true);
    pawli_loop_run(client->loop, 0); /* tasks that are still queued end with PAWL_ECLOSED */
    pawli_mutex_unlock(&client->ended_mutex);

    while (pawli_completions_run_one(&client->completions))
        if (pawli_forked(client->generation))
            return; /* a callback forked, and this is the child */
    pawli_callback_thread_stop(&client->event_thread);
    pawli_callback_thread_stop(&client->logger.thread);
    pawli_client_unref(client);
}
