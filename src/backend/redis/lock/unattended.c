/* The copies of holds that outlast their handles. See unattended.h. */
#include "backend/redis/lock/unattended.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/redis/lock/store.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/request.h"
#include "core/lock_name.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"

/* Bounds the memory of a client that leaves very many locks behind, to about 20 MB. */
#define UNATTENDED_MAX 10000
/* Another process can release a detached lock. Until this client has noticed that, it would restore
 * the lock after a data loss. Only an operator can end a minimum hold, so that is checked less. */
#define DETACHED_CHECK_MS 2000
#define RELEASED_CHECK_MS 10000
/* A minimum hold of this length stores state, such as the checkpoint of a scheduled job. Its
 * readers take its presence as a sign that the server has lost nothing, so it must not return. */
#define CHECKPOINT_MS (INT64_C(7) * 24 * 3600 * 1000)

struct fix_request {
    struct pawli_request req;
    struct pawli_redis_hold *hold;
    char holds[PAWLI_HOLD_TEXT_SIZE];
};

static struct pawli_unattended_hold *unattended_of(struct pawli_hold *hold)
{
    return PAWLI_CONTAINER(hold, struct pawli_unattended_hold, hold.base);
}

static int64_t remaining_ns(struct pawli_hold *hold, uint64_t token)
{
    (void)token;
    return unattended_of(hold)->end_ns - pawli_boot_ns();
}

static void on_lost(struct pawli_hold *hold, int reason)
{
    (void)reason;
    pawli_unattended_drop(unattended_of(hold));
}

static void on_finished(struct pawli_hold *hold)
{
    pawli_name_unref(hold->name);
    free(unattended_of(hold));
}

struct pawli_unattended_hold *pawli_unattended_new(const struct pawli_redis_hold *hold,
                                                   int64_t lease_end_ns)
{
    static const struct pawli_hold_events events = { .remaining_ns = remaining_ns,
                                                     .lost = on_lost,
                                                     .finished = on_finished };
    struct pawli_redis_store *store = hold->store;
    int64_t end_ns = MAX(lease_end_ns, hold->granted_ns + hold->base.min_hold_ms * PAWLI_NS_PER_MS);
    size_t owner_size = strlen(hold->base.owner) + 1;
    struct pawli_unattended_hold *unattended;

    /* The short wait after a data loss outlasts a lock that is about to end. */
    if (end_ns <= pawli_after_ns(PAWLI_SHORT_WAIT_MS) || hold->base.min_hold_ms >= CHECKPOINT_MS ||
        (unattended = malloc(sizeof *unattended + owner_size)) == NULL)
        return NULL;
    unattended->hold = (struct pawli_redis_hold){ .base = hold->base,
                                                  .token = hold->token,
                                                  .granted_ns = hold->granted_ns,
                                                  .lifetime_ms = hold->lifetime_ms };
    unattended->hold.base.events = &events;
    unattended->hold.base.owner = memcpy(unattended->owner, hold->base.owner, owner_size);
    unattended->lease_end_ns = lease_end_ns;
    unattended->end_ns = end_ns;
    if (pawli_redis_hold_init(store, &unattended->hold) < 0) {
        free(unattended);
        return NULL;
    }
    (void)pawli_name_ref(hold->base.name);
    if (store->n_unattended == UNATTENDED_MAX)
        pawli_unattended_drop(
            PAWLI_CONTAINER(store->unattended.next, struct pawli_unattended_hold, link));
    pawli_list_append(&store->unattended, &unattended->link);
    store->n_unattended++;
    return unattended;
}

void pawli_unattended_drop(struct pawli_unattended_hold *unattended)
{
    if (pawli_list_empty(&unattended->link))
        return;
    pawli_list_remove(&unattended->link);
    pawli_list_remove(&unattended->hold.claim.link);
    unattended->hold.store->n_unattended--;
    pawli_redis_hold_unref(&unattended->hold);
}

void pawli_unattended_drop_id(struct pawli_redis_store *store, const char *id)
{
    FOR_EACH_SAFE (struct pawli_unattended_hold, unattended, &store->unattended, link)
        if (strcmp(unattended->hold.base.id, id) == 0)
            pawli_unattended_drop(unattended);
}

bool pawli_unattended_is_due(const struct pawli_unattended_hold *unattended)
{
    int64_t period_ms = unattended->hold.store->recovery.period_ms;
    int64_t interval_ms = unattended->lease_end_ns != 0 ? DETACHED_CHECK_MS : RELEASED_CHECK_MS;

    /* With a fixed recovery period, the server asks for no claims. This check then restores the
     * hold, and must fall into the period as a renewal does. */
    if (period_ms > 0)
        interval_ms = MIN(interval_ms, period_ms / 3);
    return unattended->hold.claim.proven_ns + interval_ms * PAWLI_NS_PER_MS <= pawli_boot_ns();
}

struct pawli_request pawli_unattended_request(struct pawli_unattended_hold *unattended,
                                              char holds[PAWLI_HOLD_TEXT_SIZE],
                                              void (*done)(struct pawli_request *req))
{
    int64_t now_ns = pawli_boot_ns();
    bool has_lease = unattended->lease_end_ns > now_ns;
    int64_t left_ns = (has_lease ? unattended->lease_end_ns : unattended->end_ns) - now_ns;
    struct pawli_request req;

    holds[0] = '\0';
    if (has_lease)
        (void)pawli_redis_format_hold(&unattended->hold, holds);
    req = pawli_redis_reclaim_request(&unattended->hold, holds, MAX(left_ns / PAWLI_NS_PER_MS, 1),
                                      done);
    req.op = PAWLI_OP_CHECK_UNATTENDED;
    req.reclaim.min_hold_ms = unattended->hold.base.min_hold_ms;
    return req;
}

static void on_lease_fixed(struct pawli_request *req)
{
    struct fix_request *fix = PAWLI_CONTAINER(req, struct fix_request, req);

    pawli_redis_request_done(fix->hold->store, req);
    pawli_redis_hold_unref(fix->hold);
    free(fix);
}

void pawli_redis_fix_lease(struct pawli_redis_hold *hold)
{
    int64_t left_ms = (hold->base.detached_until_ns - pawli_boot_ns()) / PAWLI_NS_PER_MS;
    struct fix_request *fix;

    /* A hold without a claim has no marker. The short wait outlasts a lease that is about to end.
     */
    if (!hold->base.outlives_client || (hold->base.flags & PAWL_NO_RENEW) != 0 ||
        hold->claim.hold == NULL || left_ms <= PAWLI_SHORT_WAIT_MS ||
        (fix = malloc(sizeof *fix)) == NULL)
        return;
    hold->base.flags |= PAWL_NO_RENEW;
    hold->refs++;
    fix->hold = hold;
    (void)pawli_redis_format_hold(hold, fix->holds);
    fix->req = pawli_redis_reclaim_request(hold, fix->holds, left_ms, on_lease_fixed);
    fix->req.op = PAWLI_OP_CHECK_UNATTENDED;
    fix->req.deadline_ns = hold->base.detached_until_ns;
    pawli_redis_send(hold->store, &fix->req);
}
