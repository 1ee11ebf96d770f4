/* Polls the store for the waiters of a held lock. See contention.h. */
#include "engine/contention.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/backend.h"
#include "core/lock_name.h"
#include "engine/context.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/timers.h"

/* A waiter is in the store only while it waits, so this must be well below the usual wait
 * timeouts. Renewals are too far apart for that. */
#define POLL_INTERVAL_MS 500
/* A transaction can keep thousands of locks. The interval grows by this much for each lock, which
 * limits a client to 500 polls per second. */
#define POLL_SPACING_MS 2
/* Polls that are not urgent can go on for hours. They are this many times further apart, which
 * still finds a waiter with the default timeout. */
#define SLOW_FACTOR 8

/* One request. It is allocated separately, because the lock can end before the reply. */
struct pawli_contention_poll {
    struct pawli_query query;
    struct pawli_contention *contention; /* NULL after pawli_contention_stop() */
};

static void report_contended(struct pawli_contention *contention)
{
    pawli_contention_stop(contention);
    contention->report(contention, true);
}

static void finish_poll(struct pawli_contention *contention, int result, bool has_waiters)
{
    struct pawl_client *client = contention->client;
    int64_t now_ns = pawli_boot_ns();
    int64_t interval_ms = MAX(POLL_INTERVAL_MS, client->n_contentions * POLL_SPACING_MS);

    if (!contention->is_urgent)
        interval_ms *= SLOW_FACTOR;
    contention->poll = NULL;
    if (result == 0)
        contention->failing_since_ns = 0;
    else if (contention->failing_since_ns == 0)
        contention->failing_since_ns = now_ns;
    if (has_waiters || contention->is_contended ||
        (result != 0 &&
         now_ns - contention->failing_since_ns >= contention->timeout_ms * PAWLI_NS_PER_MS)) {
        report_contended(contention);
        return;
    }
    pawli_loop_timer_set(client->loop, &contention->timer, pawli_after_ns(interval_ms));
    if (result == 0)
        contention->report(contention, false);
}

/* A try joins no queue, but changes the lifetime of the only holder: see backend/lifetime.h. */
static bool is_wanted(const struct pawl_lock_info *info)
{
    const struct pawl_owner_info *holder = info->holders[0];

    return info->n_waiters > 0 || holder->long_hold ||
           (info->n_holders == 1 && holder->hard_deadline_ms != 0 &&
            holder->hard_deadline_ms < holder->since_ms + holder->held_ms);
}

static void on_reply(struct pawli_query *query, int result, const char *detail)
{
    struct pawli_contention_poll *poll =
        PAWLI_CONTAINER(query, struct pawli_contention_poll, query);

    (void)detail;
    if (poll->contention != NULL)
        finish_poll(poll->contention, result, result == 0 && is_wanted(query->info));
    pawl_lock_info_free(query->info);
    pawli_name_unref(query->name);
    free(poll);
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_contention *contention = PAWLI_CONTAINER(timer, struct pawli_contention, timer);
    struct pawl_client *client = contention->client;
    struct pawli_contention_poll *poll;
    int rc;

    if (contention->is_contended) {
        report_contended(contention);
        return;
    }
    if (pawli_list_empty(&contention->link)) {
        pawli_list_append(&client->contentions, &contention->link);
        client->n_contentions++;
    }
    poll = malloc(sizeof *poll);
    if (poll == NULL) {
        finish_poll(contention, PAWL_ENOMEM, false);
        return;
    }
    *poll = (struct pawli_contention_poll){ .query = { .kind = PAWLI_QUERY_INSPECT,
                                                       .name = pawli_name_ref(contention->name),
                                                       .done = on_reply },
                                            .contention = contention };
    contention->poll = poll;
    rc = client->backend->query(client->store, &poll->query);
    if (rc < 0)
        on_reply(&poll->query, rc, NULL);
}

void pawli_contention_start(struct pawli_contention *contention, struct pawli_name *name,
                            int64_t from_ns)
{
    contention->name = pawli_name_ref(name);
    contention->timer.fire = on_timer;
    pawli_list_init(&contention->link);
    pawli_loop_timer_set(contention->client->loop, &contention->timer, from_ns);
}

void pawli_contention_stop(struct pawli_contention *contention)
{
    if (contention->name == NULL)
        return;
    pawli_loop_timer_clear(contention->client->loop, &contention->timer);
    contention->client->n_contentions -= !pawli_list_empty(&contention->link);
    pawli_list_remove(&contention->link);
    if (contention->poll != NULL)
        contention->poll->contention = NULL;
    pawli_name_unref(contention->name);
    contention->name = NULL;
}

void pawli_contention_record_busy(struct pawl_client *client, const struct pawli_name *name)
{
    FOR_EACH (struct pawli_contention, contention, &client->contentions, link) {
        if (pawli_name_equal(contention->name, name)) {
            contention->is_contended = true;
            pawli_loop_timer_set(client->loop, &contention->timer, pawli_boot_ns());
        }
    }
}
