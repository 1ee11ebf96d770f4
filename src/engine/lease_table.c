/* All holds of a client; see holds.h. Decides nothing about a single one. */
#include "engine/lease_table.h"

#include <string.h>

#include "engine/client.h"
#include "engine/lease.h"
#include "engine/handle.h"
#include "engine/release.h"
#include "engine/renew.h"

static uint64_t hash_of(const struct pawli_key *key, const struct pawl_owner *owner)
{
    uint64_t hash = pawli_hash(PAWLI_HASH_START, key->name, key->name_len);

    return pawli_hash(hash, owner->text, strlen(owner->text));
}

struct pawli_lease *pawli_leases_find(const struct pawl_lock *lock)
{
    const struct pawl_client *client = lock->client;
    struct pawli_map_node *node;

    for (node = pawli_map_first(&client->holds, hash_of(lock->key, lock->owner)); node != NULL;
         node = pawli_map_next(node)) {
        struct pawli_lease *held = PAWLI_CONTAINER(node, struct pawli_lease, by_owner);

        if (held->key->name_len == lock->key->name_len &&
            memcmp(held->key->name, lock->key->name, lock->key->name_len) == 0 &&
            strcmp(held->owner->text, lock->owner->text) == 0)
            return held;
    }
    return NULL;
}

int pawli_leases_add(struct pawli_lease *held)
{
    struct pawl_client *client = held->client;
    int rc = pawli_loop_timer_reserve(client->loop);

    if (rc < 0)
        return rc;
    rc = pawli_map_add(&client->holds, &held->by_owner, hash_of(held->key, held->owner));
    if (rc < 0) {
        pawli_loop_timer_unreserve(client->loop);
        return rc;
    }
    pawli_list_append(&client->all_holds, &pawli_lease_ref(held)->link);
    pawli_stat_inc(&client->stats.held);
    return 0;
}

/* What is revoked stands at the store until it is given back: by its handles, or at the latest when
 * the client closes. */
static void keep_revoked(struct pawli_lease *held)
{
    if (atomic_load(&held->lost) == PAWL_LOST_REVOKED && !pawli_list_empty(&held->handles) &&
        pawli_list_empty(&held->due))
        pawli_list_append(&held->client->revoked, &pawli_lease_ref(held)->due);
}

void pawli_leases_remove(struct pawli_lease *held)
{
    struct pawl_client *client = held->client;

    if (pawli_list_empty(&held->link))
        return;
    pawli_map_remove(&client->holds, &held->by_owner);
    pawli_list_remove(&held->link);
    pawli_list_remove(&held->due);
    pawli_round_leave(held);
    pawli_loop_timer_clear(client->loop, &held->timer);
    pawli_loop_timer_unreserve(client->loop);
    pawli_stat_dec(&client->stats.held);
    keep_revoked(held);
    pawli_lease_unref(held);
}

void pawli_leases_forget(struct pawli_lease *held)
{
    if (pawli_list_empty(&held->due))
        return;
    pawli_list_remove(&held->due);
    pawli_lease_unref(held);
}

/* ---- what concerns all ---- */

static void step_all(struct pawl_client *client, enum pawli_lease_fsm_event_kind kind,
                     int64_t gone_ms)
{
    struct pawli_list *node = client->all_holds.next;

    while (node != &client->all_holds) {
        struct pawli_lease *held = PAWLI_CONTAINER(node, struct pawli_lease, link);
        struct pawli_lease_fsm_event ev = { .kind = kind, .gone_ms = gone_ms };

        node = node->next; /* a step may end this one */
        if (kind == PAWLI_LEASE_REVALIDATE)
            atomic_store(&held->doubt, true);
        pawli_lease_step(held, &ev);
    }
}

void pawli_leases_up(struct pawl_client *client)
{
    step_all(client, PAWLI_LEASE_UP, 0);
}

void pawli_leases_revalidate(struct pawl_client *client, int64_t by_ms)
{
    step_all(client, PAWLI_LEASE_REVALIDATE, by_ms);
}

/* A handle whose release was asked for before, and still waits for its turn on the loop, leaves by
 * that one. */
static void close_hold(struct pawli_lease *held)
{
    struct pawli_list *node = held->handles.next;

    pawli_lease_ref(held); /* the release of its last handle ends it */
    while (node != &held->handles) {
        struct pawl_lock *lock = PAWLI_CONTAINER(node, struct pawl_lock, link);

        node = node->next;
        if (!pawli_lock_begin_release(lock))
            continue;
        /* A worker that sleeps on the descriptor still believes: it must hear before others can
         * have the lock. */
        pawli_lock_signal_fd(lock);
        pawli_release_begin(lock);
    }
    pawli_lease_unref(held);
}

void pawli_leases_close(struct pawl_client *client)
{
    struct pawli_list *node = client->all_holds.next;

    while (node != &client->all_holds) {
        struct pawli_lease *held = PAWLI_CONTAINER(node, struct pawli_lease, link);

        node = node->next; /* its end takes it off the list */
        close_hold(held);
    }
    node = client->revoked.next;
    while (node != &client->revoked) {
        struct pawli_lease *held = PAWLI_CONTAINER(node, struct pawli_lease, due);

        node = node->next;
        close_hold(held);
    }
}

void pawli_leases_drop(struct pawl_client *client)
{
    while (!pawli_list_empty(&client->all_holds))
        pawli_leases_remove(PAWLI_CONTAINER(client->all_holds.next, struct pawli_lease, link));
    while (!pawli_list_empty(&client->revoked))
        pawli_leases_forget(PAWLI_CONTAINER(client->revoked.next, struct pawli_lease, due));
}
