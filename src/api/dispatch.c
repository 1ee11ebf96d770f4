/* Completions, run on a thread of the user's; see dispatch.h. */
#include "api/dispatch.h"

#include "engine/client.h"
#include "runtime/fork.h"
#include "engine/handle.h"
#include "util/thread.h"

/* Completions after which a dispatch sends what they asked for, though there are more: the store
 * works on that meanwhile, where one write for all would leave it idle. */
#define SEND_EVERY 16

/* A dispatch on its way on this thread; a completion may dispatch another client. */
struct dispatching {
    const struct pawl_client *client;
    const struct dispatching *outer;
};

static _Thread_local const struct dispatching *dispatching_here;

bool pawli_dispatching(const struct pawl_client *client)
{
    const struct dispatching *d = dispatching_here;

    while (d != NULL && d->client != client)
        d = d->outer;
    return d != NULL;
}

/* Events are told from here on, not from its return on: the work may be done inside. */
static void complete_acquire(const struct pawli_operation *call, struct pawl_lock *lock)
{
    struct pawl_lock *given = NULL;
    int result = lock != NULL ? pawli_lock_deliver(lock, &given) : call->result;

    call->cb.acquire(call->arg, result, given);
}

static void complete(struct pawli_operation *call)
{
    bool abandoned = atomic_load(&call->state) == PAWLI_OPERATION_ABANDONED;

    pawli_operation_set_detail(call);
    switch (call->kind) {
    case PAWLI_OPERATION_ACQUIRE:
        complete_acquire(call, abandoned ? NULL : call->lock);
        break;
    case PAWLI_OPERATION_INSPECT:
        call->cb.inspect(call->arg, call->result, abandoned ? NULL : call->info);
        break;
    case PAWLI_OPERATION_DONE_CB:
        call->cb.done(call->arg, call->result);
        break;
    case PAWLI_OPERATION_SYNC:
        break;
    }
}

bool pawli_dispatch_one(struct pawl_client *client)
{
    struct pawli_operation *call = pawli_completions_pop(&client->calls);

    if (call == NULL)
        return false;
    complete(call);
    pawli_operation_unref(call);
    return true;
}

/* Run the loop for a moment if nobody else does: @work is one of its functions. */
static bool stand_in(struct pawl_client *client, void (*work)(struct pawli_loop *loop))
{
    if (!pawli_runner_try_enter_dispatch(&client->runner))
        return false;
    work(client->loop);
    pawli_runner_leave(&client->runner);
    return true;
}

static void read_and_work(struct pawli_loop *loop)
{
    pawli_loop_run(loop, 0);
}

/* Run completions, and send what they ask for. Returns how many; PAWL_EFORKED in the child that one
 * of them has made, which must touch nothing any more. */
static int dispatch(struct pawl_client *client)
{
    int n = 0;

    /* Completions may ask for more; stop after a bound so that the caller's loop gets its turn. */
    while (n < 10000 && pawli_dispatch_one(client)) {
        if (pawli_forked(client->generation))
            return pawli_client_check(client);
        n++;
        if (n % SEND_EVERY == 0 && pawli_loop_has_tasks(client->loop))
            (void)stand_in(client, pawli_loop_work);
    }
    /* What they asked for goes out in one write. If somebody else has the runner, he sees it before
     * he leaves. */
    if (pawli_loop_has_tasks(client->loop))
        (void)stand_in(client, pawli_loop_work);
    return n;
}

int pawl_client_dispatch(struct pawl_client *client)
{
    PAWLI_NO_THREAD_CANCEL;
    struct dispatching here = { .outer = dispatching_here };
    bool stood_in;
    int n;
    int rc = pawli_client_check(client);

    if (rc < 0)
        return rc;
    if (pawli_dispatching(client))
        return 0;
    pawli_client_ref(client); /* another thread may close it while a completion runs */
    here.client = client;
    dispatching_here = &here;
    stood_in = stand_in(client, read_and_work);
    n = dispatch(client);
    dispatching_here = here.outer;
    if (n < 0)
        return n;
    pawli_completions_signal(&client->calls);
    if (n == 0 && !stood_in && pawli_loop_is_ready(client->loop))
        pawli_runner_yield(&client->runner);
    pawli_client_unref(client);
    return n;
}

int pawl_client_fd(const struct pawl_client *client)
{
    int rc = pawli_client_check(client);

    return rc < 0 ? rc : pawli_loop_fd(client->loop);
}
