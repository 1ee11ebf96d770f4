/* Starts asynchronous calls.
 *
 * Waking a thread costs more than a request to a nearby store. An ordinary call wakes one to write
 * and one to read, and its callback then wakes the application. An eager call writes on the calling
 * thread. A lone caller of a fast store also reads there, which leaves no thread switch at all.
 *
 * Every call is timed, whether it waits or not. So a slow store needs no probe, and a store that
 * becomes slow blocks one call for the budget. */
#include "engine/eager.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "engine/context.h"
#include "engine/operation.h"
#include "net/loop.h"
#include "platform/platform.h"
#include "runtime/loop_runner.h"

/* How long a call may block its thread. */
#define BUDGET_NS INT64_C(300000)
/* A caller that pauses for longer between its calls has little to gain. */
#define PAUSE_MAX_NS PAWLI_NS_PER_MS
/* A call waits only after this many quick ones, so that a gap between two batches of calls does not
 * turn their callers into a sequence. */
#define QUICK_CALLS 4
/* A caller that always gets its result at once never returns to its scheduler. One result in this
 * period is therefore queued. Other tasks then run, and their calls end the waiting. */
#define TURN_NS (2 * PAWLI_NS_PER_MS)

/* A thread inside pawl_client_dispatch() sends the requests of all its callbacks together. */
static bool sends_on_this_thread(const struct pawl_client *client)
{
    return client->eager.is_on && !pawli_dispatching(client);
}

/* Runs the tasks that were posted quietly, unless the loop is busy and will find them. */
static void send_requests(struct pawl_client *client)
{
    if (!pawli_loop_borrow(client->loop))
        pawli_runner_run_tasks(&client->runner, false);
}

static void deliver_and_record(struct pawli_operation *op)
{
    struct pawli_eager *eager = &op->client->eager;
    bool is_quick = op->eager.is_lone && op->eager.finished_ns - op->eager.began_ns < BUDGET_NS;
    int64_t now_ns = pawli_boot_ns();

    eager->n_quick = is_quick ? MIN(eager->n_quick + 1, QUICK_CALLS) : 0;
    eager->last_ended_ns = now_ns;
    if (!op->eager.is_awaited)
        eager->turn_ends_ns = now_ns + TURN_NS;
    op->eager.deliver(op);
    eager->n_pending--;
}

/* Runs the loop until @op has finished or the budget is used. Returns false if it could not. */
static bool run_briefly(struct pawli_operation *op)
{
    struct pawl_client *client = op->client;
    int64_t leave_ns = op->eager.began_ns + BUDGET_NS;

    if (!pawli_loop_has_due_tasks(client->loop) || !pawli_runner_try_enter(&client->runner))
        return false;
    while (!op->done && !client->runner.stop && pawli_boot_ns() < leave_ns)
        pawli_loop_run(client->loop, leave_ns);
    pawli_runner_leave(&client->runner);
    return true;
}

/* Runs the callback now, or leaves it to the completion queue. */
static void end_wait(struct pawli_operation *op)
{
    struct pawl_client *client = op->client;
    bool delivers;

    pawli_mutex_lock(&client->completions.mutex);
    delivers = op->done && op->eager.finished_ns < client->eager.turn_ends_ns;
    op->eager.is_awaited = delivers;
    if (op->done && !delivers)
        pawli_operation_queue_locked(op);
    pawli_mutex_unlock(&client->completions.mutex);
    if (delivers)
        op->deliver(op);
}

static void start_eagerly(struct pawli_operation *op)
{
    struct pawl_client *client = op->client;
    struct pawli_eager *eager = &client->eager;
    bool sends = sends_on_this_thread(client), waits;

    op->eager.deliver = op->deliver;
    op->deliver = deliver_and_record;
    op->eager.began_ns = pawli_boot_ns();
    op->eager.is_lone =
        eager->n_pending++ == 0 && op->eager.began_ns - eager->last_ended_ns < PAUSE_MAX_NS;
    op->eager.is_awaited = waits = sends && op->eager.is_lone && eager->n_quick == QUICK_CALLS;
    op->start.is_quiet = sends;
    pawli_client_post(client, &op->start);
    if (sends && !(waits && run_briefly(op)))
        send_requests(client);
    if (waits)
        end_wait(op);
}

void pawli_operation_start(struct pawli_operation *op)
{
    if (!op->client->eager.is_on || op->deliver == NULL) {
        pawli_client_post(op->client, &op->start);
        return;
    }
    start_eagerly(pawli_operation_ref(op));
    pawli_operation_unref(op);
}

void pawli_operation_post(struct pawli_operation *op, void (*deliver)(struct pawli_operation *op),
                          pawl_done_cb cb, void *arg)
{
    op->deliver = cb != NULL ? deliver : NULL;
    op->cb.done = cb;
    op->arg = arg;
    pawli_operation_start(op);
}

void pawli_client_cork(struct pawl_client *client, int64_t until_ns)
{
    bool sends = until_ns == 0 && sends_on_this_thread(client);

    pawli_loop_cork(client->loop, until_ns, sends);
    if (sends)
        send_requests(client);
}
