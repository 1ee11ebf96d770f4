/* Handing calls to the engine and waiting for their answers; see client.h. */
#include <errno.h>
#include <pthread.h>
#include <time.h>

#include "engine/client.h"
#include "engine/handle.h"
#include "net/stream.h"
#include "util/thread.h"

/* For an engine that gets no processor at its limit. It alone can say whether the lock was busy or
 * the store away; without it the caller could only be told that nothing is known. */
#define SLACK_NS (200 * PAWLI_NS_PER_MS)
/* A close learns nothing by waiting longer; this is for sending what it gives back. */
#define CLOSE_SLACK_NS (20 * PAWLI_NS_PER_MS)
#define CROWDED_NS (100 * PAWLI_NS_PER_MS)

void pawli_client_post(struct pawl_client *client, struct pawli_task *task)
{
    PAWLI_NO_THREAD_CANCEL;

    /* Once the task is answered another thread may close the client, before we are through. */
    pawli_client_ref(client);
    pawli_loop_post(client->loop, task);
    /* After the end of the engine nobody else runs the loop: a task that came too late for the
     * last run by pawl_client_close() is run here, and answers ECLOSED. */
    if (atomic_load(&client->ended)) {
        pthread_mutex_lock(&client->end_mu);
        pawli_loop_run(client->loop, 0);
        pthread_mutex_unlock(&client->end_mu);
    }
    pawli_client_unref(client);
}

/* Wait for the answer until @limit_ns on BOOTTIME. */
static bool wait_answer(struct pawli_operation *call, int64_t limit_ns)
{
    const struct pawli_clock *clock = pawli_loop_clock(call->client->loop);

    for (;;) {
        struct timespec when;
        int64_t left_ns = limit_ns - clock->boot_ns(clock);
        int rc;

        if (limit_ns == PAWLI_NEVER) {
            rc = sem_wait(&call->answered);
        } else {
            when = pawli_monotonic_after(left_ns > 0 ? left_ns : 0);
            rc = sem_clockwait(&call->answered, CLOCK_MONOTONIC, &when);
        }
        if (rc == 0)
            return atomic_load_explicit(&call->state, memory_order_acquire) == PAWLI_OPERATION_DONE;
        if (errno == ETIMEDOUT && clock->boot_ns(clock) >= limit_ns)
            return false;
    }
}

/* The shortest way to the answer of the one request that is under way, if nothing else can come up
 * meanwhile: a read that sleeps, in place of a turn of the loop. What another thread posts waits
 * until it returns; as soon as one does, this way is closed for a while. */
static void read_answer(struct pawl_client *client, int64_t limit_ns)
{
    int64_t now_ns = pawli_loop_now_ns(client->loop);
    int64_t soon_ns = now_ns + 2 * PAWLI_PATIENCE_MS * PAWLI_NS_PER_MS;

    if (!client->node_up || client->n_outstanding != 1 || !pawli_list_empty(&client->lines) ||
        now_ns < client->crowded_until_ns || limit_ns < soon_ns ||
        pawli_loop_next_timer_ns(client->loop) < soon_ns)
        return;
    pawli_client_flush(client);
    client->backend->await(client->node);
    pawli_client_flush(client);
    if (pawli_loop_has_tasks(client->loop))
        client->crowded_until_ns = now_ns + CROWDED_NS;
}

/* Run the loop on this thread until the call is answered, but not for long. True if it was; else
 * this thread is a sleeper of the runner now, and somebody else will answer. */
static bool stand_in(struct pawli_operation *call, int64_t limit_ns)
{
    struct pawli_loop *loop = call->client->loop;
    struct pawli_runner *runner = &call->client->runner;
    int64_t until_ns = pawli_runner_until_ns(runner, limit_ns);
    bool answered;

    call->start.run(&call->start);
    read_answer(call->client, limit_ns);
    while (atomic_load(&call->state) == PAWLI_OPERATION_PENDING && !pawli_runner_stopping(runner) &&
           pawli_loop_now_ns(loop) < until_ns)
        pawli_loop_run(loop, until_ns);
    answered = atomic_load(&call->state) == PAWLI_OPERATION_DONE;
    if (!answered)
        pawli_runner_set_blocked(runner, true);
    pawli_runner_leave(runner);
    return answered;
}

static bool sleep_on(struct pawli_operation *call, int64_t limit_ns)
{
    bool answered = wait_answer(call, limit_ns);

    pawli_runner_set_blocked(&call->client->runner, false);
    return answered;
}

static int take_answer(struct pawli_operation *call, struct pawl_lock **ret_lock,
                       struct pawl_lock_info **ret_info)
{
    int result = call->result;

    pawli_operation_set_detail(call);
    if (result == 0 && ret_lock != NULL)
        result = pawli_lock_deliver(call->lock, ret_lock);
    if (result == 0 && ret_info != NULL)
        *ret_info = call->info;
    return result;
}

int pawli_client_run(struct pawli_operation *call, int64_t limit_ns, int late,
                     struct pawl_lock **ret_lock, struct pawl_lock_info **ret_info)
{
    PAWLI_NO_THREAD_CANCEL;
    struct pawl_client *client = call->client;
    int64_t slack_ns = atomic_load(&client->closed) ? CLOSE_SLACK_NS : SLACK_NS;
    int64_t until_ns = pawli_add_ns(limit_ns, slack_ns);
    bool answered;
    int result;

    pawli_operation_ref(call); /* the engine's reference may go before we have read the answer */
    if (pawli_runner_try_enter(&client->runner)) {
        answered = stand_in(call, until_ns) || sleep_on(call, until_ns);
    } else {
        pawli_runner_set_blocked(&client->runner, true);
        pawli_client_post(client, &call->start);
        /* Inside a completion posting alone wakes nobody: the dispatch would see to it, but it is
         * this thread's, which now sleeps. */
        pawli_runner_wake(&client->runner);
        answered = sleep_on(call, until_ns);
    }
    if (!answered && pawli_operation_abandon(call, late)) {
        if (call->cancel.run != NULL) {
            pawli_operation_ref(call);
            pawli_client_post(client, &call->cancel);
        }
        result = pawli_fail(late, "the engine did not answer in time");
    } else {
        if (!answered)
            (void)wait_answer(call, PAWLI_NEVER); /* it lost the race: the answer is there */
        result = take_answer(call, ret_lock, ret_info);
    }
    pawli_operation_unref(call);
    return result;
}
