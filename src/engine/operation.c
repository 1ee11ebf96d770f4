/* Delivers the results of public calls, to blocked threads and to completion callbacks. */
#include "engine/operation.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>

#include <pawl.h>

#include "core/result.h"
#include "engine/context.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "runtime/loop_runner.h"
#include "util/list.h"
#include "util/map.h"

/* How long a blocked caller waits past its deadline before it gives up by itself. It prefers the
 * event loop's result, because only the loop can distinguish a busy lock from an unreachable store,
 * and the loop's thread may be scheduled late. */
#define SLACK_NS (200 * PAWLI_NS_PER_MS)
/* How long pawl_client_close() waits past its deadline. This is short, because closing needs no
 * result from the loop, only enough time to send its releases. */
#define CLOSE_SLACK_NS (20 * PAWLI_NS_PER_MS)

/* The most callbacks that one pawl_client_dispatch() runs. Callbacks can keep starting new calls,
 * so without a limit it might never return to the application's event loop. */
#define DISPATCH_MAX 10000
/* After this many callbacks, a dispatch sends the requests that they have started, so that the
 * store works on them while the remaining callbacks run. */
#define DISPATCH_SEND_INTERVAL 16

/* ---- The completion queue ---- */

/* The stack of pawl_client_dispatch() calls that this thread is inside. There can be several,
 * because a callback may dispatch another client. */
static _Thread_local const struct dispatch {
    const struct pawl_client *client;
    const struct dispatch *outer;
} * innermost;

bool pawli_dispatching(const struct pawl_client *client)
{
    const struct dispatch *dispatch = innermost;

    while (dispatch != NULL && dispatch->client != client)
        dispatch = dispatch->outer;
    return dispatch != NULL;
}

/* Wakes the threads that wait in pawl_client_dispatch(). Each sleeps either on the condition
 * variable or in the event loop's poll, so both are signaled. */
static void notify_waiters_locked(struct pawl_client *client)
{
    if (client->completions.n_waiting == 0)
        return;
    pawli_cond_broadcast(&client->completions.wakeup);
    pawli_loop_wake(client->loop);
}

/* Announces queued completion callbacks through pawl_client_fd() and to waiting threads. A thread
 * inside pawl_client_dispatch() skips this, because it runs the callbacks itself. It announces any
 * that are left when it returns. */
static void signal_locked(struct pawl_client *client)
{
    struct pawli_completions *queue = &client->completions;

    if (queue->signaled || pawli_list_empty(&queue->ready) || pawli_dispatching(client))
        return;
    queue->signaled = true;
    pawli_wakeup_signal(queue->pending);
    notify_waiters_locked(client);
}

void pawli_completions_signal(struct pawl_client *client)
{
    pawli_mutex_lock(&client->completions.mutex);
    signal_locked(client);
    pawli_mutex_unlock(&client->completions.mutex);
}

void pawli_completions_wake(struct pawl_client *client)
{
    pawli_mutex_lock(&client->completions.mutex);
    client->completions.woken = true;
    notify_waiters_locked(client);
    pawli_mutex_unlock(&client->completions.mutex);
}

bool pawli_completions_run_one(struct pawli_completions *queue)
{
    struct pawli_operation *op;

    pawli_mutex_lock(&queue->mutex);
    op = PAWLI_LIST_POP(&queue->ready, struct pawli_operation, link);
    if (queue->signaled && pawli_list_empty(&queue->ready)) {
        queue->signaled = false;
        pawli_wakeup_clear(queue->pending);
    }
    pawli_mutex_unlock(&queue->mutex);
    if (op == NULL)
        return false;
    op->deliver(op);
    pawli_operation_unref(op);
    return true;
}

static bool must_wait_locked(const struct pawl_client *client, int64_t until_ns)
{
    return pawli_list_empty(&client->completions.ready) && !client->completions.woken &&
           !client->closed && pawli_boot_ns() < until_ns;
}

static bool must_wait(struct pawl_client *client, int64_t until_ns)
{
    bool wait;

    pawli_mutex_lock(&client->completions.mutex);
    wait = must_wait_locked(client, until_ns);
    pawli_mutex_unlock(&client->completions.mutex);
    return wait;
}

/* Blocks until a completion callback is ready, the wait is interrupted or @deadline_ns passes. It
 * first runs the event loop on this thread for a short time, which saves two thread switches per
 * request. After that it sleeps and leaves the loop to the engine thread. */
static void wait_for_completion(struct pawl_client *client, int64_t deadline_ns)
{
    struct pawli_completions *queue = &client->completions;
    struct pawli_runner *runner = &client->runner;
    int64_t leave_ns = pawli_boot_ns() + PAWLI_PARK_NS;
    bool blocked;

    leave_ns = MIN(leave_ns, deadline_ns);
    queue->n_waiting++;
    if (must_wait(client, deadline_ns) && pawli_runner_try_enter_wait(runner)) {
        while (must_wait(client, leave_ns) && pawli_runner_keeps_waiting(runner))
            pawli_loop_run(client->loop, leave_ns);
        pawli_runner_leave(runner);
    }
    blocked = must_wait(client, deadline_ns);
    if (blocked)
        pawli_runner_set_blocked(runner, true);
    pawli_mutex_lock(&queue->mutex);
    while (blocked && must_wait_locked(client, deadline_ns))
        pawli_cond_wait(&queue->wakeup, &queue->mutex, deadline_ns);
    queue->n_waiting--;
    queue->woken = false;
    pawli_mutex_unlock(&queue->mutex);
    if (blocked)
        pawli_runner_set_blocked(runner, false);
}

/* Runs the queued completion callbacks and returns their number. If a callback calls fork(),
 * returns PAWL_EFORKED in the child. */
static int run_completions(struct pawl_client *client, bool will_wait)
{
    int n = 0;

    while (n < DISPATCH_MAX && pawli_completions_run_one(&client->completions)) {
        if (pawli_forked(client->generation))
            return pawli_client_check(client);
        if (++n % DISPATCH_SEND_INTERVAL == 0)
            pawli_runner_run_tasks(&client->runner, will_wait);
    }
    pawli_runner_run_tasks(&client->runner, will_wait);
    return n;
}

int pawli_completions_dispatch(struct pawl_client *client, int64_t wait_ms)
{
    const struct dispatch dispatch = { client, innermost };
    int rc = 0;

    pawli_client_ref(client); /* another thread may close the client during the dispatch */
    innermost = &dispatch;
    if (wait_ms != 0) {
        wait_for_completion(client,
                            wait_ms == PAWL_FOREVER ? PAWLI_NEVER : pawli_after_ns(wait_ms));
        rc = pawli_client_check(client);
    }
    if (rc == 0)
        rc = run_completions(client, wait_ms != 0);
    innermost = dispatch.outer;
    if (rc == PAWL_EFORKED)
        return rc;
    pawli_completions_signal(client);
    pawli_client_unref(client);
    return rc;
}

/* ---- Creating and finishing an operation ---- */

void pawli_operation_init(struct pawli_operation *op, struct pawl_client *client,
                          void (*start)(struct pawli_task *task),
                          void (*cleanup)(struct pawli_operation *op))
{
    atomic_init(&op->refs, 1);
    op->client = client;
    op->start.run = start;
    op->cleanup = cleanup;
    op->timeout_result = PAWL_EINDETERMINATE;
}

static void start_request(struct pawli_task *task)
{
    struct pawli_operation *op = PAWLI_CONTAINER(task, struct pawli_operation, start);
    int rc = op->client->stopped ? PAWL_ECLOSED : op->request(op);

    if (rc != 0)
        pawli_operation_end(op, rc, NULL);
}

void *pawli_operation_new(struct pawl_client *client, size_t size,
                          int (*request)(struct pawli_operation *op),
                          void (*cleanup)(struct pawli_operation *op))
{
    struct pawli_operation *op = calloc(1, size);

    if (op == NULL) {
        pawli_set_detail("out of memory");
        return NULL;
    }
    pawli_operation_init(op, pawli_client_ref(client), start_request, cleanup);
    op->request = request;
    return op;
}

struct pawli_operation *pawli_operation_ref(struct pawli_operation *op)
{
    atomic_fetch_add_explicit(&op->refs, 1, memory_order_relaxed);
    return op;
}

void pawli_operation_unref(struct pawli_operation *op)
{
    /* Read this first: if op is embedded in another object, cleanup may free both. */
    bool allocated = op->request != NULL;

    if (atomic_fetch_sub_explicit(&op->refs, 1, memory_order_acq_rel) != 1)
        return;
    if (op->blocking)
        pawli_cond_destroy(&op->finished);
    free(op->detail);
    if (op->cleanup != NULL)
        op->cleanup(op);
    if (allocated) {
        pawli_client_unref(op->client);
        free(op);
    }
}

void pawli_operation_queue_locked(struct pawli_operation *op)
{
    pawli_list_append(&op->client->completions.ready, &pawli_operation_ref(op)->link);
    signal_locked(op->client);
}

bool pawli_operation_finish(struct pawli_operation *op, int result, const char *detail)
{
    struct pawli_completions *queue = &op->client->completions;

    pawli_mutex_lock(&queue->mutex);
    if (op->done) {
        pawli_mutex_unlock(&queue->mutex);
        return false;
    }
    op->result = result;
    if ((pawli_is_error(result) || result == PAWL_EBUSY) && detail != NULL && detail[0] != '\0')
        op->detail = strdup(detail);
    atomic_store_explicit(&op->done, true, memory_order_release);
    if (op->id != 0)
        pawli_map_remove(&queue->by_id, &op->by_id);
    if (op->eager.deliver != NULL)
        op->eager.finished_ns = pawli_boot_ns();
    if (op->deliver != NULL && !op->eager.is_awaited)
        pawli_operation_queue_locked(op);
    pawli_mutex_unlock(&queue->mutex);
    if (op->blocking)
        pawli_cond_signal(&op->finished);
    return true;
}

void pawli_operation_end(struct pawli_operation *op, int result, const char *detail)
{
    (void)pawli_operation_finish(op, result, detail);
    pawli_operation_unref(op);
}

int pawli_operation_result(const struct pawli_operation *op)
{
    const char *detail, *flaw;

    if (op->result >= 0)
        return pawli_status(op->result);
    if (op->result == PAWL_EBUSY && op->detail == NULL)
        return pawli_fail_text(PAWL_EBUSY, PAWL_BUSY_DETAIL);
    detail = op->detail != NULL ? op->detail : pawl_strerror(op->result);
    flaw = op->result == PAWL_EAUTH ? atomic_load(&op->client->credentials.flaw) : NULL;
    return flaw != NULL ? pawli_fail(op->result, "the password %s; %s", flaw, detail)
                        : pawli_fail_text(op->result, detail);
}

/* Ends an operation with @result when its caller cancels it or times out. Also posts its cancel
 * task, which stops the work on the loop and owns a reference. Returns false if the operation had
 * already finished. */
static bool abort_operation(struct pawli_operation *op, int result)
{
    if (!pawli_operation_finish(op, result, "the operation did not complete in time"))
        return false;
    if (op->cancel.run != NULL)
        pawli_client_post(op->client, &pawli_operation_ref(op)->cancel);
    return true;
}

/* ---- Asynchronous calls ---- */

int pawli_operation_assign_id(struct pawli_operation *op, uint64_t *ret_id)
{
    struct pawli_completions *queue = &op->client->completions;
    int rc;

    pawli_mutex_lock(&queue->mutex);
    op->id = ++queue->last_id;
    rc = pawli_map_add(&queue->by_id, &op->by_id, op->id);
    pawli_mutex_unlock(&queue->mutex);
    if (rc == 0 && ret_id != NULL)
        *ret_id = op->id;
    return rc;
}

bool pawli_operation_cancel(struct pawl_client *client, uint64_t id)
{
    struct pawli_operation *op = NULL;
    struct pawli_map_node *node;
    bool canceled;

    pawli_mutex_lock(&client->completions.mutex);
    node = pawli_map_first(&client->completions.by_id, id);
    if (node != NULL)
        op = pawli_operation_ref(PAWLI_CONTAINER(node, struct pawli_operation, by_id));
    pawli_mutex_unlock(&client->completions.mutex);
    if (op == NULL)
        return false;
    canceled = abort_operation(op, PAWL_ECANCELED);
    pawli_operation_unref(op);
    return canceled;
}

/* ---- Blocking calls ---- */

static int64_t abort_time_ns(const struct pawli_operation *op)
{
    return pawli_add_ns(op->deadline_ns, op == &op->client->close_op ? CLOSE_SLACK_NS : SLACK_NS);
}

/* Starts @op and runs the event loop on the calling thread for a short time, which saves two thread
 * switches. Returns true if the operation has finished. Otherwise this thread is registered as
 * blocked, so that the engine thread takes over, and it must call wait_until_done(). */
static bool run_inline(struct pawli_operation *op)
{
    struct pawl_client *client = op->client;
    int64_t leave_ns = pawli_boot_ns() + PAWLI_PARK_NS;
    bool done;

    op->start.run(&op->start);
    while (!(done = op->done) && !client->runner.stop) {
        int64_t until_ns = MIN(abort_time_ns(op), leave_ns);

        if (pawli_boot_ns() >= until_ns)
            break;
        pawli_loop_run(client->loop, until_ns);
    }
    if (!done)
        pawli_runner_set_blocked(&client->runner, true);
    pawli_runner_leave(&client->runner);
    return done;
}

static void wait_until_done(struct pawli_operation *op)
{
    struct pawl_client *client = op->client;

    pawli_mutex_lock(&client->completions.mutex);
    while (!op->done && pawli_boot_ns() < abort_time_ns(op))
        pawli_cond_wait(&op->finished, &client->completions.mutex, abort_time_ns(op));
    pawli_mutex_unlock(&client->completions.mutex);
    if (!op->done)
        (void)abort_operation(op, op->timeout_result);
    pawli_runner_set_blocked(&client->runner, false);
}

int pawli_operation_run(struct pawli_operation *op, int64_t deadline_ns)
{
    struct pawli_runner *runner = &op->client->runner;
    int result;

    op->blocking = true;
    atomic_init(&op->deadline_ns, deadline_ns);
    pawli_cond_init(&op->finished);
    pawli_operation_ref(op);
    if (!pawli_runner_try_enter(runner)) {
        pawli_runner_set_blocked(runner, true);
        /* Each blocking call needs a thread switch of its own. If a cork held such calls back, the
         * store would sit idle during those switches. */
        op->start.is_urgent = true;
        pawli_client_post(op->client, &op->start);
        /* Wake the engine thread explicitly, because posting a task from a completion callback does
         * not. */
        pawli_runner_wake(runner);
        wait_until_done(op);
    } else if (!run_inline(op)) {
        wait_until_done(op);
    }
    result = pawli_operation_result(op);
    pawli_operation_unref(op);
    return result;
}

void pawli_operation_deliver_result(struct pawli_operation *op)
{
    op->cb.done(op->arg, pawli_operation_result(op));
}
