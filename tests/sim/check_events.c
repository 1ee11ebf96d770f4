/*
 * Checks what applications observe: loss notification (I3), accurate results (I7), and the order of
 * events.
 */
#include "check_store.h"

#include <stdlib.h>
#include <stdio.h>
#include <string.h>

#include "engine/handle.h"
#include "platform/libc.h"
#include "quorum.h"

struct sim_check *sim_check_new(struct sim_world *w)
{
    struct sim_check *check = calloc(1, sizeof *check);

    if (check == NULL)
        abort();
    check->w = w;
    pawli_list_init(&check->handles);
    for (int i = 0; i < SIM_LOCKS_MAX; i++) {
        check->lock[i].key = fr_text(sim_lock_name(i));
        pawli_list_init(&check->lock[i].observers);
        sim_queue_init(&check->lock[i]);
    }
    for (int i = 0; i < w->plan.n_faults; i++)
        if (w->plan.fault[i].kind == SIM_REPLAY || w->plan.fault[i].kind == SIM_DUPLICATE)
            check->keeps_frames = true;
    w->server.watch = sim_watch;
    w->server.before = sim_before;
    w->server.watch_arg = check;
    return check;
}

void sim_check_free(struct sim_check *check)
{
    for (int i = 0; i < SIM_LOCKS_MAX; i++) {
        free(check->lock[i].grant);
        free(check->lock[i].record.holder);
        free(check->lock[i].previous.holder);
        free(check->lock[i].queue.data);
        free(check->lock[i].heartbeats.data);
    }
    for (int i = 0; i < FRAMES_MAX; i++)
        free(check->frame[i].data);
    free(check->observed.holder);
    free(check);
}

uint64_t sim_check_n_scripts(const struct sim_world *w)
{
    return w->check->n_scripts;
}

/* ---- faults ---- */

void sim_check_void(struct sim_world *w, int lock)
{
    w->check->tombs_void = true;
    for (int i = 0; i < w->plan.n_locks; i++) {
        struct sim_lock_state *state = &w->check->lock[i];

        for (size_t k = 0; (lock < 0 || lock == i) && k < state->record.n_holders; k++) {
            const struct sim_snap *snap = &state->record.holder[k];
            struct sim_grant *grant = sim_grant_find(state, snap->token, snap->owner);

            if (grant != NULL)
                sim_grant_void(w, snap, grant);
        }
    }
}

void sim_check_persisted(struct sim_world *w, int lock)
{
    w->check->lock[lock].persisted = true;
}

void sim_check_foreign(struct sim_world *w, int lock)
{
    w->check->lock[lock].foreign = true;
}

void sim_check_replay(struct sim_world *w, int64_t which)
{
    struct sim_check *check = w->check;
    struct fr_conn conn;
    size_t n = check->n_frames < FRAMES_MAX ? (size_t)check->n_frames : FRAMES_MAX;
    const struct fr_out *frame;

    if (n == 0 || w->server_down)
        return;
    frame = &check->frame[(size_t)which % n];
    w->server.db.now_us = sim_server_us(w);
    check->replaying = true;
    fr_connect(&w->server, &conn);
    fr_append(&conn.in, frame->data, frame->len);
    (void)fr_execute_one(&w->server, &conn);
    fr_disconnect(&w->server, &conn);
    sim_conns_send(w);
    check->replaying = false;
}

/* ---- queries ---- */

bool sim_check_is_foreign(const struct sim_world *w, int lock)
{
    return w->check->lock[lock].foreign;
}

bool sim_check_was_busy(struct sim_world *w, int lock, const char *owner, int64_t from_ns)
{
    const struct sim_lock_state *state = &w->check->lock[lock];

    if (state->foreign || w->plan.failover)
        return true;
    /* A released lock is kept for a polling waiter until its next heartbeat. */
    if (state->reserved_ns != 0 && state->reserved_ns >= from_ns)
        return true;
    for (size_t i = state->n_grants; i > 0; i--) {
        const struct sim_grant *grant = &state->grant[i - 1];

        if (grant->end_ns >= from_ns &&
            (grant->revoked || grant->min_hold_ms > 0 || strcmp(grant->owner, owner) != 0))
            return true;
    }
    return false;
}

bool sim_check_reentered_too_late(struct sim_world *w, int lock, const char *owner, int64_t from_ns)
{
    const struct sim_lock_state *state = &w->check->lock[lock];

    for (size_t i = 0; i < state->n_grants; i++)
        if (state->grant[i].late_reentry_ns >= from_ns && strcmp(state->grant[i].owner, owner) == 0)
            return true;
    return false;
}

/* Returns true if the store has @hold_id under @token. */
static bool sim_check_hold_exists(struct sim_world *w, int lock, const char *hold_id,
                                  uint64_t token)
{
    const struct sim_snap *snap = sim_holder(&w->check->lock[lock].record, token);
    const struct fr_entry *entry;

    w->server.db.now_us = sim_server_us(w);
    entry = fr_peek(&w->server.db, &w->check->lock[lock].key);
    if (entry == NULL || !snap->live || snap->expire_ms < fr_now_ms(&w->server.db))
        return false;
    for (int i = 0; i < snap->n_ids; i++)
        if (strcmp(snap->id[i], hold_id) == 0)
            return true;
    return false;
}

uint64_t sim_check_token(const struct sim_world *w, int lock)
{
    const struct sim_record *record = &w->check->lock[lock].record;

    if (w->plan.failover)
        return w->check->lock[lock].max_token_by_mode[PAWL_MODE_EXCLUSIVE];
    return record->n_holders == 0 ? 0 : record->holder[record->n_holders / 2].token;
}

/* ---- handles ---- */

const char *sim_hold_id(const struct sim_handle *handle)
{
    return handle->lock->parts[0]->stored->hold.id;
}

struct sim_hold sim_hold_of(const struct sim_handle *handle)
{
    struct sim_hold hold = { .lock = handle->lock_number,
                             .token = handle->token,
                             .min_hold_ms = handle->min_hold_ms };
    int64_t held_ns = sim_boot_ns(handle->client) - handle->lock->parts[0]->lease->granted_ns;
    int64_t drift_ns = hold.min_hold_ms * SIM_US;

    hold.min_hold_end_ns =
        handle->client->w->now_ns - held_ns + hold.min_hold_ms * SIM_MS - drift_ns;
    memcpy(hold.id, sim_hold_id(handle), sizeof hold.id);
    (void)snprintf(hold.owner, sizeof hold.owner, "%s", pawl_lock_owner(handle->lock));
    return hold;
}

int64_t sim_remaining_ms(const struct sim_handle *handle)
{
    struct sim_world *w = handle->client->w;
    struct sim_client *before = w->current;
    bool was_checking = w->checking;
    int64_t ms;

    w->current = handle->client;
    w->checking = true;
    ms = pawl_lock_remaining_ms(handle->lock);
    w->checking = was_checking;
    w->current = before;
    return ms;
}

bool sim_is_nested(const struct sim_handle *handle)
{
    return handle->lock->parts[0]->stored != handle->lock->parts[0];
}

/* Nothing but its own release by text may end a lock before a detached handle's deadline. */
static void check_detached(struct sim_world *w, struct sim_lock_state *lock)
{
    const struct sim_promise *promise = &lock->detached;
    const struct sim_grant *grant =
        sim_grant_of(lock, promise->token, promise->owner, promise->hold_id);

    if (!w->plan.failover && grant != NULL && grant->void_ns == 0 &&
        grant->end_ns < promise->until_ns)
        sim_fail(w, "I3: the lock ended before the deadline of a detached handle");
}

/* The minimum hold of a new handle must outlast a crash of its client at this moment. */
static void check_min_hold_is_stored(struct sim_world *w, const struct sim_handle *handle,
                                     const struct sim_grant *grant)
{
    const struct sim_snap *snap =
        sim_holder(&w->check->lock[handle->lock_number].record, handle->token);

    if (handle->min_hold_ms > 0 && grant->void_ns == 0 && snap->live && !snap->revoked &&
        snap->end_ms < MIN(snap->granted_ms, sim_server_us(w) / 1000) + handle->min_hold_ms)
        sim_fail(w, "a lock was delivered before its minimum hold time was stored");
}

void sim_check_granted(struct sim_world *w, struct sim_handle *handle, int64_t started_ns)
{
    /* After data loss and a backward clock step, two grants can have the same token. */
    struct sim_grant *grant = sim_grant_of(&w->check->lock[handle->lock_number], handle->token,
                                           pawl_lock_owner(handle->lock), sim_hold_id(handle));
    bool known = false;

    handle->started_ns = started_ns;
    if (w->plan.failover) {
        sim_failover_check_granted(w, handle);
        return;
    }
    for (int i = 0; grant != NULL && i < grant->n_ids; i++)
        known = known || strcmp(grant->id[i], sim_hold_id(handle)) == 0;
    if (!known)
        sim_fail(w, "I7: acquire reported a grant that the store never made (token %llu, id %.4s)",
                 (unsigned long long)handle->token, sim_hold_id(handle));
    else if (grant->end_ns < started_ns && !(sim_is_nested(handle) && grant->void_ns != 0))
        sim_fail(w, "I7: acquire reported a grant that ended before the call");
    else
        check_min_hold_is_stored(w, handle, grant);
    check_detached(w, &w->check->lock[handle->lock_number]);
    pawli_list_append(&w->check->handles, &handle->link);
}

void sim_check_forget(struct sim_handle *handle)
{
    pawli_list_remove(&handle->link);
}

/* The store must keep the lock until the handle's deadline. This finds a shortened lease at once,
 * even if a renewal would repair it or no other owner tries to acquire in time. */
static void check_deadline(struct sim_world *w, const struct sim_handle *handle)
{
    const struct sim_record *record = &w->check->lock[handle->lock_number].record;
    const struct sim_snap *snap = sim_holder(record, handle->token);
    const struct pawli_hold *hold = &handle->lock->parts[0]->hold;
    int64_t remaining_ms = pawl_lock_remaining_ms(handle->lock);
    int64_t ttl_ms = snap->live ? snap->expire_ms - sim_server_us(w) / 1000 : 0;

    /* A shared hold can also be part of its owner's exclusive grant. */
    if (snap->live && (hold->limit != record->limit ||
                       (hold->mode == PAWL_MODE_EXCLUSIVE && record->mode != hold->mode)))
        sim_fail(w, "I1: a handle has mode %d and limit %d, the store has %d and %d",
                 (int)hold->mode, hold->limit, (int)record->mode, record->limit);
    if (remaining_ms > ttl_ms)
        sim_fail(w, "I3: deadline after expiry: client %d reports %lld ms left, the store %lld ms",
                 handle->client->number, (long long)remaining_ms, (long long)ttl_ms);
}

/* Verifies a handle that reports held. */
static void check_held(struct sim_world *w, const struct sim_handle *handle)
{
    struct sim_lock_state *lock = &w->check->lock[handle->lock_number];
    const struct sim_grant *mine =
        sim_grant_of(lock, handle->token, pawl_lock_owner(handle->lock), sim_hold_id(handle));
    const struct sim_grant *newest = lock->n_grants == 0 ? NULL : &lock->grant[lock->n_grants - 1];
    bool late = false;

    if (mine == NULL) {
        sim_fail(w, "I7: held, but the store never granted it");
        return;
    }
    if (handle->released)
        sim_fail(w, "I7: held after its release");
    /*
     * After a fault removes the lock, the handle may report held until its last confirmed lease
     * ends.
     */
    if (mine->void_ns != 0)
        late = w->now_ns > mine->void_ns + mine->lease_ms * SIM_MS + mine->lease_ms * SIM_US;
    if (late)
        sim_fail(w, "I3: client %d says held %lld ms after the store had lost it",
                 handle->client->number, (long long)((w->now_ns - mine->void_ns) / SIM_MS));
    else if (newest != mine && mine->void_ns == 0 &&
             handle->lock->parts[0]->hold.mode == PAWL_MODE_EXCLUSIVE)
        sim_fail(w, "I3: client %d says held, but token %llu was granted after its %llu",
                 handle->client->number, (unsigned long long)newest->token,
                 (unsigned long long)mine->token);
    else if (mine->void_ns == 0)
        check_deadline(w, handle);
}

/* Steps of the client's clock are no reason to fail a check while the lease would have outlasted
 * them all, even as freezes. */
static void check_unconfirmed(struct sim_world *w, const struct sim_handle *handle)
{
    const struct sim_client *client = handle->client;
    int64_t left_ns =
        handle->lock->parts[0]->lease->valid_until_ns - sim_boot_ns(client) - client->stepped_ns;

    if (left_ns > SIM_MS && strstr(pawl_error_detail(), "this machine was frozen") != NULL)
        sim_fail(w, "I7: client %d says unconfirmed, but its clock steps leave it %lld ms",
                 client->number, (long long)(left_ns / SIM_MS));
}

int sim_check_handle(struct sim_world *w, struct sim_handle *handle)
{
    struct sim_client *before = w->current;
    int rc;

    /* A process that was killed during a call only unwinds its stack, and its clock has stopped. */
    if (handle->client->killed)
        return PAWL_ECLOSED;
    w->current = handle->client;
    w->checking = true;
    rc = pawl_lock_check(handle->lock);
    w->n_checks++;
    if (rc == PAWL_EUNCONFIRMED)
        check_unconfirmed(w, handle);
    if (rc == 0 || rc == PAWL_EXPIRING)
        (w->plan.failover ? sim_failover_check_held : check_held)(w, handle);
    if ((rc == 0 || rc == PAWL_EXPIRING) && w->plan.store == SIM_REDLOCK && w->plan.recovery_ms > 0)
        sim_quorum_check_held(w, handle);
    w->checking = false;
    w->current = before;
    if ((rc == 0 || rc == PAWL_EXPIRING || rc == PAWL_EUNCONFIRMED) && handle->loss_notified)
        sim_fail(w, "I7: %s after the LOST event", pawl_result_name(rc));
    if (pawli_is_error(rc) && rc != PAWL_ECLOSED)
        sim_fail(w, "I7: check returned %s", pawl_result_name(rc));
    return rc;
}

void sim_check_claim(struct sim_world *w, const struct sim_handle *handle)
{
    struct sim_resource *resource = &w->check->lock[handle->lock_number].resource;
    const struct sim_grant *grant =
        sim_grant_find(&w->check->lock[handle->lock_number], handle->token, NULL);
    /* A re-entry inside the client cannot know that the store has lost the lock. */
    bool is_stale = sim_is_nested(handle) && grant != NULL && grant->void_ns != 0;

    if (handle->lock->parts[0]->hold.mode != PAWL_MODE_EXCLUSIVE)
        return;
    w->coverage.workloads[SIM_DID_CLAIM]++;
    sim_log(w, "claim", handle->lock_number, handle->token >= resource->token);
    if (handle->token > resource->token)
        *resource = (struct sim_resource){ .token = handle->token, .claimed_ns = w->now_ns };
    else if (handle->token < resource->token && handle->started_ns > resource->claimed_ns &&
             !w->data_lost && !is_stale)
        sim_fail(w, "fencing: the resource rejected a holder that acquired after the last claim");
}

void sim_check_client(struct sim_world *w, struct sim_client *client)
{
    struct pawli_list *node = w->check->handles.next;

    while (node != &w->check->handles) {
        struct sim_handle *handle = PAWLI_CONTAINER(node, struct sim_handle, link);

        node = node->next;
        if (handle->client == client)
            (void)sim_check_handle(w, handle);
    }
}

static void check_lost(struct sim_world *w, struct sim_handle *handle, int result)
{
    const struct sim_grant *mine = sim_grant_find(&w->check->lock[handle->lock_number],
                                                  handle->token, pawl_lock_owner(handle->lock));

    w->n_lost++;
    if (w->plan.failover)
        return;
    if (result == PAWL_ELOST_TAKEN &&
        sim_check_hold_exists(w, handle->lock_number, sim_hold_id(handle), handle->token))
        sim_fail(w, "I7: LOST_TAKEN, but the store still has the hold");
    if (result == PAWL_ELOST_REVOKED && (mine == NULL || !mine->revoked))
        sim_fail(w, "I7: LOST_REVOKED without a revocation");
    /* Allow for the safety margin, which grows when the lease is extended. */
    if (result == PAWL_ELOST_MAX_HOLD &&
        sim_boot_ns(handle->client) < handle->max_hold_end_ns - 60 * SIM_MS)
        sim_fail(w, "I7: LOST_MAX_HOLD %lld ms too early",
                 (long long)((handle->max_hold_end_ns - sim_boot_ns(handle->client)) / SIM_MS));
    if (w->fault_free && result != PAWL_ELOST_MAX_HOLD && result != PAWL_ELOST_REVOKED &&
        !handle->no_renew && !handle->shared)
        sim_fail(w, "I7: %s without a fault", pawl_result_name(result));
}

void sim_check_event(struct sim_world *w, struct sim_handle *handle, enum pawl_event event,
                     int result)
{
    if (handle->loss_notified)
        sim_fail(w, "an event followed LOST");
    switch (event) {
    case PAWL_EVENT_AT_RISK:
        if (handle->at_risk++ != 0)
            sim_fail(w, "duplicate AT_RISK event");
        break;
    case PAWL_EVENT_RECOVERED:
        if (handle->at_risk-- != 1)
            sim_fail(w, "RECOVERED without AT_RISK");
        break;
    case PAWL_EVENT_EXPIRING:
        if (handle->expiring_notified)
            sim_fail(w, "duplicate EXPIRING event");
        handle->expiring_notified = true;
        break;
    case PAWL_EVENT_LOST:
        handle->loss_notified = true;
        check_lost(w, handle, result);
        break;
    case PAWL_EVENT_LONG_HOLD:
        sim_fail(w, "LONG_HOLD although no actor holds a lock for 180 s");
        break;
    }
}

void sim_check_detached(struct sim_world *w, const struct sim_handle *handle, int64_t until_ns)
{
    struct sim_promise *promise = &w->check->lock[handle->lock_number].detached;

    promise->until_ns = until_ns;
    promise->mode = handle->lock->parts[0]->hold.mode;
    promise->token = handle->token;
    memcpy(promise->hold_id, sim_hold_id(handle), sizeof promise->hold_id);
    (void)snprintf(promise->owner, sizeof promise->owner, "%s", pawl_lock_owner(handle->lock));
}

void sim_check_releasing_by_text(struct sim_world *w, const struct sim_hold *hold)
{
    struct sim_promise *promise = &w->check->lock[hold->lock].detached;

    if (strcmp(promise->hold_id, hold->id) == 0)
        promise->until_ns = 0;
}

void sim_check_releasing(struct sim_world *w, const struct sim_handle *handle)
{
    FOR_EACH (struct sim_handle, other, &w->check->handles, link)
        if (other->lock->parts[0]->lease == handle->lock->parts[0]->lease)
            other->min_hold_ms = MAX(other->min_hold_ms, handle->min_hold_ms);
}

void sim_check_released(struct sim_world *w, int lock, const char *hold_id, const char *owner,
                        uint64_t token, bool hold_may_stay, int result)
{
    /* A replayed acquire can restore a hold ID for one lease. */
    bool lives = !w->check->keeps_frames && sim_check_hold_exists(w, lock, hold_id, token);
    const struct sim_snap *snap = sim_holder(&w->check->lock[lock].record, token);

    check_detached(w, &w->check->lock[lock]);
    if (lives && (result == 0 || result == PAWL_ELOST_TAKEN ||
                  (result == PAWL_STILL_HELD && !hold_may_stay)))
        sim_fail(w, "I7: release returned %s, but the store still has the id",
                 pawl_result_name(result));
    /* After a loss of data another owner may have been given the same token. */
    if (result == 0 && !w->check->keeps_frames && snap->n_ids > 0 &&
        strcmp(snap->owner, owner) == 0 &&
        fr_peek(&w->server.db, &w->check->lock[lock].key) != NULL)
        sim_fail(w, "I7: release returned OK, but the owner still holds the lock");
    if (w->fault_free && pawli_is_error(result))
        sim_fail(w, "I7: release returned %s without a fault", pawl_result_name(result));
}

/* ---- final checks ---- */

/* A key made permanent by PERSIST stays if no later request restores its TTL. */
static bool was_persisted(const struct sim_world *w, const struct fr_bytes *key)
{
    for (int i = 0; i < SIM_LOCKS_MAX; i++)
        if (w->check->lock[i].persisted && fr_same(&w->check->lock[i].key, key))
            return true;
    return false;
}

void sim_check_empty(struct sim_world *w)
{
    w->server.db.now_us = sim_server_us(w);
    for (int i = 0; i < FR_BUCKETS; i++)
        for (const struct fr_entry *e = w->server.db.bucket[i]; e != NULL; e = e->next)
            if (fr_peek(&w->server.db, &e->key) != NULL &&
                !(e->expire_ms == FR_NO_EXPIRE && was_persisted(w, &e->key)) &&
                /* The recovery markers have no expiry. */
                !fr_is(&e->key, "pawl:r:{0}") && !fr_is(&e->key, "pawl:r:{0}:default"))
                sim_fail(w, "I6: key %.*s is left", (int)e->key.len, e->key.data);
}
