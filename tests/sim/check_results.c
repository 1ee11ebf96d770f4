/* See check_results.h. */
#include "check_results.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "check_store.h"
#include "core/validity.h"
#include "engine/handle.h"
#include "platform/libc.h"

/* What a server's data can show about the lock, owner and hold of a call. */
enum fact {
    FREE = 1 << 0,
    IN_USE = 1 << 1,         /* the lock's key exists, or waiters are queued for it */
    IN_MIN_HOLD = 1 << 2,    /* some holder is released, and stays for its minimum hold time */
    HAS_OWNER = 1 << 3,      /* the owner has some hold */
    LACKS_OWNER = 1 << 4,    /* the owner has no hold with the call's token */
    HAS_HOLD = 1 << 5,       /* the hold id of the call is stored */
    LACKS_HOLD = 1 << 6,     /* it is not */
    HAS_FULL_LEASE = 1 << 7, /* the lock lasts as long as the extend has requested */
    AT_MAX_HOLD = 1 << 8,    /* the lock lasts until the end of its maximum hold time */
    KEEPS_MIN_HOLD = 1 << 9, /* the minimum hold is stored, is over, or is canceled by a revoke */
    HAS_TARGET = 1 << 10,    /* a holder matches the token of the force-release */
    LACKS_TARGET = 1 << 11,  /* none does */
    HAS_ID = 1 << 12,        /* the hold id is stored with any token; a text names no token */
    /* The holder with forced_token is gone, or revoked if that is enough. */
    TARGET_IS_ENDED = 1 << 13
};

/* ---- observing ---- */

/* The part of an extend's lease that is still to come, less the drift of two clocks. */
static int64_t promised_ms(const struct sim_observer *observer)
{
    int64_t elapsed_ms = (observer->client->w->now_ns - observer->started_ns) / SIM_MS;

    return observer->lease_ms - elapsed_ms - observer->lease_ms / 1000 - 2;
}

static unsigned observe_own_holder(const struct sim_observer *observer,
                                   const struct sim_snap *holder, int64_t now_ms)
{
    unsigned facts = HAS_OWNER;

    /* A duplicate of the acquire can get the same id a new grant, which is another hold. */
    if (holder->token == observer->hold.token && sim_has_id(holder, observer->hold.id))
        facts |= HAS_HOLD;
    if (holder->expire_ms - now_ms >= promised_ms(observer))
        facts |= HAS_FULL_LEASE;
    if (holder->lifetime_ms > 0 && holder->expire_ms >= holder->granted_ms + holder->lifetime_ms)
        facts |= AT_MAX_HOLD;
    return holder->revoked ? facts | KEEPS_MIN_HOLD : facts;
}

static unsigned observe_owner(const struct sim_observer *observer, struct sim_observation *seen,
                              const struct sim_record *record, int64_t now_ms)
{
    const struct sim_hold *hold = &observer->hold;
    unsigned facts = 0;
    bool has_token = false;

    for (size_t i = 0; i < record->n_holders; i++) {
        const struct sim_snap *holder = &record->holder[i];

        if (strcmp(holder->owner, hold->owner) != 0)
            continue;
        if (sim_has_id(holder, hold->id)) {
            facts |= HAS_ID;
            seen->granted_ms = holder->granted_ms;
        }
        if (holder->n_ids > 0) {
            facts |= observe_own_holder(observer, holder, now_ms);
            has_token |= holder->token == hold->token;
        } else if (holder->expire_ms >= MIN(holder->granted_ms, now_ms) + hold->min_hold_ms) {
            facts |= KEEPS_MIN_HOLD;
        }
    }
    if (seen->granted_ms != 0 && now_ms >= seen->granted_ms + hold->min_hold_ms)
        facts |= KEEPS_MIN_HOLD;
    if ((facts & HAS_HOLD) == 0)
        facts |= has_token ? LACKS_HOLD : LACKS_HOLD | LACKS_OWNER;
    return facts;
}

/* A force-release without a token applies to all holders, but can hand the lock to new ones. So it
 * is judged by the oldest holder that the server had at first. */
static unsigned observe_target(const struct sim_observer *observer, struct sim_observation *seen,
                               const struct sim_record *record)
{
    uint64_t token = observer->hold.token;
    const struct sim_snap *target;
    unsigned facts;

    if (token == 0 && record->n_holders > 0)
        token = record->holder[0].token;
    if (seen->forced_token == 0)
        seen->forced_token = token;
    facts = sim_holder(record, token)->live ? HAS_TARGET : LACKS_TARGET;
    target = sim_holder(record, seen->forced_token);
    if (!target->live || (target->revoked && !observer->frees_now))
        facts |= TARGET_IS_ENDED;
    return facts;
}

/* Reads @lock into check->observed, and returns the facts that are the same for every call. */
static unsigned read_lock(struct sim_world *w, const struct fr_db *db, int lock)
{
    const struct sim_lock_state *state = &w->check->lock[lock];
    struct sim_record *record = &w->check->observed;
    unsigned facts = 0;

    sim_record_read(w, db, state, record);
    if (record->n_holders == 0)
        facts |= FREE;
    if (fr_peek(db, &state->key) != NULL || fr_peek(db, &state->queue) != NULL)
        facts |= IN_USE;
    for (size_t i = 0; i < record->n_holders; i++)
        if (record->holder[i].n_ids == 0 || record->holder[i].end_ms > record->holder[i].expire_ms)
            facts |= IN_MIN_HOLD;
    return facts;
}

/* An evicted lock is still held if the ledger lists it. Returns the facts that its entry shows. */
static unsigned observe_ledger(const struct sim_observer *observer, const struct fr_db *db)
{
    const struct fr_bytes *lock = &observer->client->w->check->lock[observer->hold.lock].key;
    struct fr_bytes key = fr_text("pawl:r:{0}:default"), field;
    const struct fr_entry *marker = fr_peek(db, &key);
    const struct fr_bytes *entry;
    char text[TEXT_MAX];
    unsigned facts = 0;

    if (marker == NULL || fr_peek(db, lock) != NULL)
        return 0;
    (void)snprintf(text, sizeof text, "=%s", lock->data);
    field = fr_text(text);
    entry = fr_hash_get(marker, &field);
    if (entry == NULL || strtoll(entry->data, NULL, 10) <= fr_now_ms(db))
        return 0;
    (void)snprintf(text, sizeof text, "%llu ", (unsigned long long)observer->hold.token);
    for (const char *at = entry->data; at < entry->data + entry->len; at += strlen(at) + 1) {
        if (observer->hold.token == 0 || strstr(at, text) != NULL)
            facts |= HAS_TARGET;
        if (strstr(at, "@k") != NULL || strstr(at, ":m") != NULL)
            facts |= IN_MIN_HOLD;
    }
    return facts;
}

static void observe(struct sim_observer *observer, int server, unsigned lock_facts, int64_t now_ms)
{
    const struct sim_record *record = &observer->client->w->check->observed;
    struct sim_observation *seen = &observer->server[server];

    seen->facts |= lock_facts;
    if (observer->hold.owner[0] != '\0')
        seen->facts |= observe_owner(observer, seen, record, now_ms);
    else
        seen->facts |= observe_target(observer, seen, record);
}

void sim_observers_update(struct sim_world *w)
{
    const struct fr_db *db = sim_server_db(w, w->serving);

    for (int lock = 0; lock < w->plan.n_locks; lock++) {
        struct pawli_list *observers = &w->check->lock[lock].observers;
        unsigned facts = pawli_list_empty(observers) ? 0 : read_lock(w, db, lock);

        FOR_EACH (struct sim_observer, observer, observers, link)
            observe(observer, w->serving, facts | observe_ledger(observer, db), fr_now_ms(db));
    }
}

/* Returns how many servers have shown at least one of @facts. */
static int count_servers(const struct sim_observer *observer, unsigned facts)
{
    int count = 0;

    for (int i = 0; i < SIM_NODES_MAX; i++)
        count += (observer->server[i].facts & facts) != 0;
    return count;
}

static bool any_showed(const struct sim_observer *observer, unsigned facts)
{
    return count_servers(observer, facts) > 0;
}

/* A client can keep a waiter behind its earlier waiters, without a request. That waiter relies on
 * their replies, which the server may have sent before its own call began. On Redlock they also
 * poll the lock, so it can be free meanwhile, and no queue needs to show them. */
static bool has_earlier_waiter(const struct sim_observer *observer, struct pawli_list *observers)
{
    bool polls = observer->client->w->plan.store == SIM_REDLOCK;

    FOR_EACH (struct sim_observer, other, observers, link)
        if (other->client == observer->client && other->waits &&
            (polls || any_showed(other, IN_USE)))
            return true;
    return false;
}

void sim_observer_start(struct sim_observer *observer)
{
    struct sim_world *w = observer->client->w;
    struct pawli_list *observers = &w->check->lock[observer->hold.lock].observers;

    observer->started_ns = w->now_ns;
    observer->is_behind_waiter = has_earlier_waiter(observer, observers);
    pawli_list_append(observers, &observer->link);
    for (int i = 0; i < MAX(w->plan.n_nodes, 1); i++) {
        const struct fr_db *db = sim_server_db(w, i);
        unsigned facts = read_lock(w, db, observer->hold.lock);

        /* A Redlock node counts even if the call sends it nothing. A replica or a sentinel must
         * not: it lacks the lock, so it would confirm every release. */
        if (w->plan.store == SIM_REDLOCK)
            observe(observer, i, facts, fr_now_ms(db));
        else
            observer->server[i].facts = facts & IN_USE;
    }
}

void sim_observer_stop(struct sim_observer *observer)
{
    pawli_list_remove(&observer->link);
}

/* ---- judging ---- */

static bool store_showed(const struct sim_observer *observer, unsigned facts)
{
    const struct sim_plan *plan = &observer->client->w->plan;

    return count_servers(observer, facts) > (plan->store == SIM_REDLOCK ? plan->n_nodes / 2 : 0);
}

static void reject(const struct sim_client *client, const char *call, int result, const char *truth)
{
    sim_fail(client->w, "I7: %s returned %s in client %d, but %s", call, pawl_result_name(result),
             client->number, truth);
}

/* A client that was preempted just now may have checked its lock before that pause. */
static bool has_just_resumed(const struct sim_client *client)
{
    return client->paused_until_ns >= client->w->now_ns;
}

void sim_judge_acquire(const struct sim_observer *observer, struct sim_handle *handle, int result)
{
    const struct sim_client *client = observer->client;

    if (result == PAWL_EBUSY && !any_showed(observer, IN_USE) &&
        !sim_defaults_may_be_evicted(client->w, observer->hold.lock, observer->started_ns) &&
        !(observer->waits && observer->is_behind_waiter))
        reject(client, "acquire", result, "the lock was free");
    if (handle == NULL)
        return;
    if (!sim_is_nested(handle) && !store_showed(observer, HAS_OWNER))
        reject(client, "acquire", result, "the store never had its owner");
    if (pawl_is_lost(sim_check_handle(client->w, handle)) && !has_just_resumed(client))
        reject(client, "acquire", result, "the lock is lost");
}

/* A client that notices a clock step moves its deadlines earlier. */
static bool steps_clocks(const struct sim_world *w)
{
    const uint64_t *n = w->coverage.faults;

    return n[SIM_FREEZE] + n[SIM_CLIENT_STEP] + n[SIM_SERVER_FORWARD] + n[SIM_SERVER_BACK] > 0;
}

static void judge_extended_lease(const struct sim_observer *observer,
                                 const struct sim_handle *handle)
{
    const struct sim_client *client = observer->client;
    int64_t margin_ms = pawli_margin_ns(SIM_LONG_LEASE * client->w->plan.lease_ms) / SIM_MS + 1;
    int64_t max_hold_left_ms = (handle->max_hold_end_ns - sim_boot_ns(client)) / SIM_MS;

    if (!store_showed(observer, HAS_FULL_LEASE | AT_MAX_HOLD))
        reject(client, "extend", 0, "the store never had that lease");
    if (!any_showed(observer, AT_MAX_HOLD) && !steps_clocks(client->w) &&
        sim_remaining_ms(handle) < MIN(promised_ms(observer), max_hold_left_ms) - margin_ms)
        reject(client, "extend", 0, "the handle has less time left");
}

void sim_judge_extend(const struct sim_observer *observer, struct sim_handle *handle, int result)
{
    const struct sim_client *client = observer->client;
    int state;

    if (handle == NULL) {
        if (result != PAWL_ENOTHELD && result != PAWL_ECLOSED && !pawl_is_lost(result))
            reject(client, "extend", result, "the handle was released");
        return;
    }
    if (has_just_resumed(client))
        return;
    state = sim_check_handle(client->w, handle);
    if (state != 0 && result != state)
        sim_fail(client->w, "I7: extend returned %s in client %d, but check returns %s",
                 pawl_result_name(result), client->number, pawl_result_name(state));
    else if (state == 0 && result != 0 && !pawli_is_error(result))
        reject(client, "extend", result, "the lock is held");
    else if (result == 0)
        judge_extended_lease(observer, handle);
}

/* Judges PAWL_OK, which both kinds of release return after the owner's last hold. */
static void judge_last_release(const struct sim_observer *observer, const char *call)
{
    const struct sim_client *client = observer->client;
    /* A Redlock node that never had the hold gets no request, and counts as free. */
    bool may_overlook_holds = client->w->plan.store == SIM_REDLOCK &&
                              strstr(observer->hold.owner, ":actor") == NULL &&
                              client->w->now_ns >= observer->hold.min_hold_end_ns;

    if (!store_showed(observer, LACKS_HOLD))
        reject(client, call, 0, "the store has kept the hold");
    if (!any_showed(observer, LACKS_OWNER) && !may_overlook_holds)
        reject(client, call, 0, "the owner has other holds");
    if (client->w->now_ns < observer->hold.min_hold_end_ns &&
        !store_showed(observer, KEEPS_MIN_HOLD))
        reject(client, call, 0, "the store never had the minimum hold");
}

void sim_judge_release(const struct sim_observer *observer, int state, int result)
{
    if (pawl_is_lost(state) && result != state)
        reject(observer->client, "release", result, "the lock was lost before");
    else if (result == 0)
        judge_last_release(observer, "release");
    else if (result != PAWL_STILL_HELD && !pawl_is_lost(result) && !pawli_is_error(result))
        reject(observer->client, "release", result, "that is not a result of a first release");
}

void sim_judge_release_by_text(const struct sim_observer *observer, int result)
{
    static const char call[] = "release by text";
    const struct sim_client *client = observer->client;

    if (pawli_is_error(result))
        return;
    if (result == 0)
        judge_last_release(observer, call);
    else if (result != PAWL_STILL_HELD && result != PAWL_ENOTHELD)
        reject(client, call, result, "that is not one of its results");
    else if (!store_showed(observer, LACKS_HOLD))
        reject(client, call, result, "the store has kept the hold");
    else if (result == PAWL_STILL_HELD && !any_showed(observer, HAS_OWNER))
        reject(client, call, result, "the owner had no hold");
    /* A recovering server also confirms the release of a hold that it may have lost. */
    if (result >= 0 && client->w->plan.recovery_ms == 0 && !client->w->plan.uses_defaults &&
        !any_showed(observer, HAS_ID))
        reject(client, call, result, "the store never had the hold");
}

void sim_judge_detach(struct sim_handle *handle, int result)
{
    const struct sim_client *client = handle->client;
    int lost = handle->lock->parts[0]->lease->lost;

    if (result == 0 && lost != 0 && !has_just_resumed(client))
        reject(client, "detach", result, "the lock is lost");
    if (pawl_is_lost(result) && result != lost)
        reject(client, "detach", result, "the handle does not report that loss");
}

void sim_judge_force_release(const struct sim_observer *observer, int result)
{
    static const char call[] = "force-release";
    const struct sim_client *client = observer->client;

    if (pawli_is_error(result))
        return;
    if (!store_showed(observer, TARGET_IS_ENDED))
        reject(client, call, result, "the holder can still renew");
    else if (result == 0 && !any_showed(observer, HAS_TARGET))
        reject(client, call, result, "there was no such holder");
    else if (result != 0 && !store_showed(observer, LACKS_TARGET))
        reject(client, call, result, "there was such a holder");
}

void sim_judge_inspect(const struct sim_observer *observer, const struct pawl_lock_info *info,
                       int result)
{
    const struct sim_client *client = observer->client;

    /* A Redlock is also free if each of several owners has a minority of the nodes. */
    if (result == PAWL_ENOTLOCKED && client->w->plan.store != SIM_REDLOCK &&
        !any_showed(observer, FREE))
        reject(client, "inspect", result, "the lock was held");
    if (result != 0)
        return;
    if (info->mode != PAWL_MODE_SHARED && info->n_holders > (size_t)info->limit)
        sim_fail(client->w, "I1: inspect shows %zu owners", info->n_holders);
    if (pawl_holder_state(info, info->holders[0]) == PAWL_HOLDER_MIN_HOLD && !info->unconfirmed &&
        !store_showed(observer, IN_MIN_HOLD))
        reject(client, "inspect", result, "the store never had the minimum hold that it shows");
}
