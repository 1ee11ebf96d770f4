/* Handles that join, change and leave their holds; see join.h. */
#include "engine/lease_handles.h"

#include "engine/client.h"
#include "engine/lease_table.h"
#include "engine/handle.h"

/* The largest lease and any wish to renew among the live handles but @leaving. */
static void sum_up(const struct pawli_lease *held, const struct pawl_lock *leaving,
                   struct pawli_lease_fsm_event *ev)
{
    const struct pawli_list *node;

    ev->lease_ms = 0;
    ev->renew = false;
    for (node = held->handles.next; node != &held->handles; node = node->next) {
        const struct pawl_lock *lock = PAWLI_CONTAINER(node, struct pawl_lock, link);

        if (leaving != NULL && lock == leaving)
            continue;
        if (lock->settings.lease_ms > ev->lease_ms)
            ev->lease_ms = lock->settings.lease_ms;
        if ((lock->settings.flags & PAWL_NO_RENEW) == 0)
            ev->renew = true;
    }
}

static void changed(struct pawli_lease *held, int64_t sent_ns, int64_t ttl_ms, bool exact)
{
    struct pawli_lease_fsm_event ev = {
        .kind = PAWLI_LEASE_CHANGED, .sent_ns = sent_ns, .ttl_ms = ttl_ms, .exact = exact
    };

    sum_up(held, NULL, &ev);
    pawli_lease_step(held, &ev);
}

/* How often the owner holds the lock if the grant did not say: it may have been told late, after a
 * re-entry whose answer has counted it already. */
static int least_count(const struct pawli_lease *held)
{
    const struct pawli_list *node;
    int told = atomic_load(&held->count);
    int n = 0;

    for (node = held->handles.next; node != &held->handles; node = node->next)
        n++;
    return n > told ? n : told;
}

/* Takes the reference on @held. */
static void join(struct pawl_lock *lock, struct pawli_lease *held, const struct pawli_grant *grant)
{
    lock->held = held;
    lock->outermost = grant->count <= 1; /* what the queue hands over was free */
    pawli_list_append(&held->handles, &pawli_lock_ref(lock)->link);
    atomic_store(&lock->state, PAWLI_LOCK_HELD);
    atomic_store(&held->count, grant->count > 0 ? grant->count : least_count(held));
}

/* Judged by our own wall clock: the server's is the one that minted it. */
static void see_token(struct pawl_client *client, uint16_t slot, uint64_t token)
{
    const struct pawli_clock *clock = pawli_loop_clock(client->loop);
    int64_t now_us = clock->real_ns(clock) / PAWLI_NS_PER_US;
    enum pawl_log_level level = client->told_ahead ? PAWL_LOG_DEBUG : PAWL_LOG_WARN;

    if (pawli_tokens_observe(&client->fence, slot, token, now_us) == 0)
        return;
    /* Once: the store's counter stays ahead for as long as a clock was, which may be years, and
     * each grant brings such a token. */
    client->told_ahead = true;
    pawli_log(&client->notifier, level,
              "the store gave token %llu, more than a day ahead of this machine's clock; it is "
              "not remembered",
              (unsigned long long)token);
}

int pawli_lock_granted(struct pawl_lock *lock, const struct pawli_grant *grant)
{
    struct pawl_client *client = lock->client;
    struct pawli_lease *held = pawli_leases_find(lock);
    struct pawli_lease_fsm_event taken = { .kind = PAWLI_LEASE_REFUSED, .code = PAWL_LOST_TAKEN };
    struct pawli_moment now;
    bool frozen;
    int rc;

    see_token(client, lock->key->slot, grant->token);
    if (held != NULL && held->token != grant->token) {
        pawli_lease_step(held, &taken); /* a new grant under the same owner: the old one is gone */
        held = NULL;
    }
    if (held == NULL) {
        rc = pawli_lease_new(lock, grant, &held);
        if (rc < 0)
            return rc;
        join(lock, held, grant);
        now = pawli_moment(client);
        pawli_lease_evaluate(held, &now);
    } else {
        frozen = pawli_lease_confirmed(held, grant->base_ns);
        join(lock, pawli_lease_ref(held), grant);
        if (held->sm.state == PAWLI_LEASE_EXPIRING) /* the others were told before */
            pawli_lock_notify(lock, PAWL_EVENT_EXPIRING, PAWL_EXPIRING);
        changed(held, grant->base_ns, grant->ttl_ms, frozen);
    }
    return 0;
}

static void look_without(struct pawli_lease *held, const struct pawl_lock *leaving)
{
    struct pawli_lease_fsm_event ev = { .kind = PAWLI_LEASE_CHANGED };

    sum_up(held, leaving, &ev);
    if (ev.lease_ms == 0) /* it is the last */
        ev.kind = PAWLI_LEASE_TICK;
    if (ev.lease_ms > 0 || atomic_load(&held->lost) != 0)
        pawli_lease_step(held, &ev);
}

void pawli_lock_leave(struct pawl_lock *lock)
{
    struct pawli_lease *held = lock->held;
    struct pawl_client *client = lock->client;
    struct pawli_lease_fsm_event ev = { .kind = PAWLI_LEASE_RELEASE };

    /* A loss that is due, or that what remains makes due, comes while this handle is still among
     * those whose ids are given back then. */
    if (!pawli_list_empty(&held->link))
        look_without(held, lock);
    pawli_list_remove(&lock->link);
    pawli_lock_unref(lock); /* the list's; the release has its own */
    if (!pawli_list_empty(&held->handles))
        return;
    if (pawli_list_empty(&held->link)) {
        pawli_leases_forget(held);
        return;
    }
    pawli_hist_add(&client->stats.hold_ms, pawli_loop_now_ns(client->loop) - held->granted_ns);
    pawli_lease_step(held, &ev);
    pawli_leases_remove(held);
}

/* ---- an extend ---- */

void pawli_lock_extend_done(struct pawl_lock *lock, int64_t sent_ns, int64_t lease_ms,
                            int64_t ttl_ms)
{
    lock->settings.lease_ms = lease_ms;
    if (!pawli_list_empty(&lock->held->link))
        changed(lock->held, sent_ns, ttl_ms, pawli_lease_confirmed(lock->held, sent_ns));
}

void pawli_lock_extend_refused(struct pawl_lock *lock, int code)
{
    struct pawli_lease_fsm_event ev = { .kind = PAWLI_LEASE_REFUSED, .code = code };

    if (!pawli_list_empty(&lock->link))
        pawli_lease_step(lock->held, &ev);
}
