/* Failover runs: the server returns to an older state, with a new replication ID. The history of
 * the store is then not a sequence of grants, so these checks use only what applications see. */
#include <stdlib.h>
#include <string.h>

#include "check_store.h"
#include "engine/handle.h"

static void copy_entry(struct fr_db *db, const struct fr_entry *from)
{
    struct fr_entry *to = fr_create(db, &from->key, from->type);

    to->expire_ms = from->expire_ms;
    if (from->type == FR_STRING)
        to->string = fr_copy(&from->string);
    for (size_t i = 0; i < from->n; i++, to->n++) {
        if (from->type == FR_HASH) {
            to->pair = fr_grow(to->pair, i, &to->capacity, sizeof *to->pair);
            to->pair[i] =
                (struct fr_pair){ fr_copy(&from->pair[i].field), fr_copy(&from->pair[i].value) };
        } else {
            to->scored = fr_grow(to->scored, i, &to->capacity, sizeof *to->scored);
            to->scored[i] =
                (struct fr_scored){ fr_copy(&from->scored[i].member), from->scored[i].score };
        }
    }
}

void sim_copy_db(struct fr_db *to, const struct fr_db *from)
{
    fr_db_clear(to);
    for (int i = 0; i < FR_BUCKETS; i++)
        for (const struct fr_entry *entry = from->bucket[i]; entry != NULL; entry = entry->next)
            copy_entry(to, entry);
}

static void promote(struct sim_world *w, void *arg, int64_t down_ms)
{
    (void)arg;
    sim_log(w, "promoted", down_ms, 0);
    w->loss_ns = w->now_ns;
    sim_copy_db(&w->server.db, &w->replica);
    if (down_ms % 2 == 0) /* a proxy keeps the connections open */
        w->server.db.replid++;
    else
        sim_server_restart(w, down_ms * SIM_MS, true);
}

void sim_failover(struct sim_world *w, const struct sim_fault *fault)
{
    sim_copy_db(&w->replica, &w->server.db);
    sim_defaults_strip_replica(&w->replica);
    sim_at(w, w->now_ns + fault->for_ns, promote, NULL, fault->amount * w->plan.lease_ms / 2000);
}

/* Counts the distinct tokens whose handles report that they hold @lock, up to @max. */
static int count_held_tokens(struct sim_world *w, int lock, int max)
{
    uint64_t last = 0;
    int count = 0;

    for (; count < max; count++) {
        uint64_t next = UINT64_MAX;

        for (struct pawli_list *link = w->check->handles.next; link != &w->check->handles;
             link = link->next) {
            const struct sim_handle *handle = PAWLI_CONTAINER(link, struct sim_handle, link);

            if (handle->lock_number == lock && handle->token > last && handle->token < next &&
                !sim_stopped(handle->client) && sim_remaining_ms(handle) > 0)
                next = handle->token;
        }
        if (next == UINT64_MAX)
            break;
        last = next;
    }
    return count;
}

static bool conflict(enum pawl_mode a, enum pawl_mode b)
{
    return a != b || a == PAWL_MODE_EXCLUSIVE;
}

void sim_failover_check_held(struct sim_world *w, const struct sim_handle *handle)
{
    const struct pawli_hold *hold = &handle->lock->parts[0]->hold;
    uint64_t *max_token = w->check->lock[handle->lock_number].max_token_by_mode;
    const struct sim_promise *detached = &w->check->lock[handle->lock_number].detached;
    /* No client calls in for a detached hold, so the default settings cannot protect it. */
    bool may_be_lost = w->plan.has_default_faults && w->loss_ns != 0 &&
                       w->loss_ns + SIM_LONG_LEASE * w->plan.lease_ms * SIM_MS > w->now_ns;

    for (enum pawl_mode mode = PAWL_MODE_EXCLUSIVE; mode <= PAWL_MODE_SEMAPHORE; mode++)
        if (conflict(mode, hold->mode) && handle->token < max_token[mode])
            sim_fail(w, "double grant: client %d holds token %llu after %llu was granted",
                     handle->client->number, (unsigned long long)handle->token,
                     (unsigned long long)max_token[mode]);
    if (!may_be_lost && w->now_ns < detached->until_ns && handle->token > detached->token &&
        conflict(detached->mode, hold->mode))
        sim_fail(w, "double grant: client %d holds the lock before a detached handle's deadline",
                 handle->client->number);
    if (hold->limit > 0 && count_held_tokens(w, handle->lock_number, hold->limit + 1) > hold->limit)
        sim_fail(w, "double grant: more than %d holders of a semaphore", hold->limit);
    if (handle->token > max_token[hold->mode])
        max_token[hold->mode] = handle->token;
}

void sim_failover_check_granted(struct sim_world *w, struct sim_handle *handle)
{
    w->n_grants++;
    pawli_list_append(&w->check->handles, &handle->link);
    (void)sim_check_handle(w, handle);
    for (int i = 0; i < w->plan.n_clients; i++)
        if (!sim_stopped(&w->client[i]))
            sim_check_client(w, &w->client[i]);
}
