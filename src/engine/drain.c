/* Cancels the acquires of a closing client, and releases or detaches its handles. */
#include "engine/drain.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>

#include <pawl.h>

#include "core/lock_name.h"
#include "engine/acquire.h"
#include "engine/context.h"
#include "engine/handle.h"
#include "engine/lease.h"
#include "engine/operation.h"
#include "engine/release.h"
#include "net/loop.h"
#include "platform/platform.h"
#include "runtime/callback_thread.h"
#include "util/list.h"
#include "util/printable.h"
#include "util/timers.h"

/* How long closing the client waits for a store that is known to be down. Together with the wait
 * of a release, it covers a quick restart or a planned failover, but delays a shutdown by less than
 * 3 s. */
#define OUTAGE_CLOSE_WAIT_MS 1800

/* Calls @visit for each part in client->active_parts. A visit can remove any part from the list,
 * not only the visited one, so an ordinary loop with a pointer to the next element would be
 * unsafe. */
static void for_each_active(struct pawl_client *client, void (*visit)(struct pawli_part *part))
{
    struct pawli_list unvisited;
    struct pawli_list *link;

    pawli_list_init(&unvisited);
    pawli_list_splice(&unvisited, &client->active_parts);
    while ((link = pawli_list_pop(&unvisited)) != NULL) {
        pawli_list_append(&client->active_parts, link);
        visit(PAWLI_CONTAINER(link, struct pawli_part, active_link));
    }
}

static void cancel_for_close(struct pawli_part *part)
{
    pawli_part_cancel(part, PAWL_ECLOSED);
}

static void detach_for_close(struct pawl_lock *lock)
{
    char name[PAWLI_PRINTABLE_LEN];

    if (atomic_load(&lock->released))
        return;
    for (size_t i = 0; i < lock->n_parts; i++) {
        const struct pawli_name *held = lock->parts[i]->hold.name;

        if (pawli_part_is_held(lock->parts[i]))
            pawli_log(&lock->client->logger, PAWL_LOG_WARN, PAWL_LOG_KIND_LEFT_TO_EXPIRE,
                      "lock %s is still held at shutdown and is left to expire",
                      pawli_printable(held->text, held->len, name));
    }
    (void)pawli_handle_release_now(lock, true);
}

/* While the client closes, releases or detaches every handle that holds the same name with the same
 * owner as @part. */
static void end_for_close(struct pawli_part *part)
{
    /* Restart the timeout of the close. With thousands of locks, merely starting their releases
     * would use up much of it. */
    pawli_release_postpone_close(part->client);
    if (part->state != PAWLI_HOLD_GRANTED)
        return;
    pawli_part_ref(part);
    FOR_EACH_SAFE (struct pawli_part, member, &part->lease->parts, lease_link) {
        if (part->client->detach_at_close)
            detach_for_close(member->handle);
        else
            (void)pawli_handle_release_now(member->handle, false);
    }
    pawli_part_unref(part);
}

static void on_close_timer(struct pawli_timer *timer)
{
    struct pawl_client *client = PAWLI_CONTAINER(timer, struct pawl_client, close_timer);

    FOR_EACH (struct pawli_part, part, &client->active_parts, active_link) {
        if (!pawli_release_may_stop_waiting(part)) {
            pawli_loop_timer_set(client->loop, timer, pawli_after_ns(PAWLI_OUTAGE_CHECK_MS));
            return;
        }
    }
    (void)pawli_operation_finish(&client->close_op, 0, NULL);
}

void pawli_handles_drain(struct pawl_client *client)
{
    /* Cancel the waiters before releasing, so that the store does not pass a released lock to a
     * waiter of this closing client. */
    for_each_active(client, cancel_for_close);
    for_each_active(client, end_for_close);
    client->draining = true;
    /* Wait for the releases even if the store has been down for a long time. It may just have come
     * back, and after the close nobody will retry them. */
    client->close_timer.fire = on_close_timer;
    pawli_loop_timer_set(client->loop, &client->close_timer, pawli_after_ns(OUTAGE_CLOSE_WAIT_MS));
    pawli_release_finish_close(client);
}

static void detach_hold(struct pawli_part *part)
{
    part->detached = true;
    pawli_part_release_hold(part, 0);
}

void pawli_handles_detach_remaining(struct pawl_client *client)
{
    pawli_loop_timer_clear(client->loop, &client->close_timer);
    for_each_active(client, detach_hold);
}
