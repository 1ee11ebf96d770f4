/* See gate.h. */
#include "backend/redlock/gate.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A handoff already grants this lease, so it needs no confirmation. */
#define LEASE_MS PAWLI_PROVISIONAL_MS
#define LEASE_NS (LEASE_MS * PAWLI_NS_PER_MS)

struct pawli_gate {
    struct pawli_redis_hold hold;
    struct pawli_voter *voter;
    struct pawli_hold *waiter; /* NULL after it has left */
    void (*on_turn)(struct pawli_hold *waiter);
    enum { QUEUED, HELD, FAILED } state;
    bool was_busy;
    unsigned refs;
    int64_t renew_ns; /* PAWLI_NEVER while a renewal is in flight */
    struct pawli_renewal renewal;
    struct pawli_list holds; /* only its own */
    char owner[];
};

static struct pawli_gate *gate_of(struct pawli_hold *hold)
{
    return PAWLI_CONTAINER(hold, struct pawli_gate, hold.base);
}

static void gate_unref(struct pawli_hold *hold)
{
    if (--gate_of(hold)->refs > 0)
        return;
    pawli_name_unref(hold->name);
    free(gate_of(hold));
}

static void on_waiting(struct pawli_hold *hold)
{
    gate_of(hold)->was_busy = true;
}

static uint64_t no_owner_token(struct pawli_hold *hold)
{
    (void)hold;
    return 0;
}

static void on_acquired(struct pawli_hold *hold, int result, const struct pawli_grant *grant,
                        const char *detail)
{
    struct pawli_gate *gate = gate_of(hold);

    (void)detail;
    gate->state = result == 0 ? HELD : FAILED;
    if (result == 0)
        gate->renew_ns = grant->sent_ns + LEASE_NS / 3;
    if (gate->waiter != NULL)
        gate->on_turn(gate->waiter);
}

static void ignore_release_failure(struct pawli_hold *hold, int error, const char *detail)
{
    (void)hold;
    (void)error;
    (void)detail;
}

static void ignore_release(struct pawli_hold *hold, int result, int hold_count)
{
    (void)hold;
    (void)result;
    (void)hold_count;
}

static const struct pawli_hold_events gate_events = {
    .waiting = on_waiting,
    .owner_token = no_owner_token,
    .acquired = on_acquired,
    .release_failed = ignore_release_failure,
    .released = ignore_release,
    .finished = gate_unref,
};

static uint64_t name_hash(const struct pawli_name *name)
{
    return pawli_hash(PAWLI_HASH_START, name->text, name->len);
}

struct pawli_name *pawli_gate_name(const struct pawli_name *lock_name)
{
    size_t size = lock_name->prefix_len + sizeof PAWLI_QUEUE_STEM "{0123456789abcdef}";
    struct pawli_name *name = malloc(sizeof *name + size);

    if (name == NULL)
        return NULL;
    atomic_init(&name->refs, 1);
    name->prefix_len = lock_name->prefix_len;
    name->len = size - 1;
    (void)snprintf(name->text, size, "%.*s" PAWLI_QUEUE_STEM "{%016" PRIx64 "}",
                   (int)name->prefix_len, lock_name->text, name_hash(lock_name));
    return name;
}

static bool is_healthy(const struct pawli_voter *voter)
{
    return pawli_node_is_up(pawli_voter_node(voter)) && !voter->failing;
}

static struct pawli_voter *choose_voter(struct pawli_quorum *quorum, const struct pawli_name *name)
{
    uint64_t first = name_hash(name);

    for (size_t i = 0; i < quorum->n_voters; i++) {
        struct pawli_voter *voter = &quorum->voters[(first + i) % quorum->n_voters];

        if (is_healthy(voter))
            return voter;
    }
    return NULL;
}

struct pawli_gate *pawli_gate_enter(struct pawli_quorum *quorum, struct pawli_hold *waiter,
                                    void (*on_turn)(struct pawli_hold *waiter))
{
    struct pawli_voter *voter = choose_voter(quorum, waiter->name);
    size_t owner_size = strlen(waiter->owner) + 1;
    struct pawli_gate *gate = voter != NULL ? calloc(1, sizeof *gate + owner_size) : NULL;
    struct pawli_hold *hold;

    if (gate == NULL)
        return NULL;
    hold = &gate->hold.base;
    *hold = (struct pawli_hold){ .events = &gate_events,
                                 .name = pawli_gate_name(waiter->name),
                                 .owner = memcpy(gate->owner, waiter->owner, owner_size),
                                 .lease_ms = LEASE_MS,
                                 .count = 1,
                                 .started_ns = waiter->started_ns,
                                 .deadline_ns = PAWLI_NEVER };
    pawli_list_init(&gate->holds);
    pawli_list_append(&gate->holds, &hold->link);
    gate->voter = voter;
    gate->waiter = waiter;
    gate->on_turn = on_turn;
    gate->refs = 1;
    if (hold->name == NULL || pawli_random_id(hold->id) < 0 ||
        pawli_redis_backend.acquire(&voter->store->base, hold) < 0) {
        gate_unref(hold);
        return NULL;
    }
    gate->refs++;
    return gate;
}

bool pawli_gate_is_queued(const struct pawli_gate *gate)
{
    return gate->state == QUEUED;
}

bool pawli_gate_was_busy(const struct pawli_gate *gate)
{
    return gate->was_busy;
}

bool pawli_gate_is_healthy(const struct pawli_gate *gate)
{
    return is_healthy(gate->voter);
}

/* A waiter that has lost the gate keeps polling, so the result does not matter. */
static void on_renewed(struct pawli_renewal *renewal, int result, int64_t sent_ns, int64_t ttl_ms,
                       const char *detail)
{
    (void)result;
    (void)ttl_ms;
    (void)detail;
    gate_of(renewal->hold)->renew_ns = sent_ns + LEASE_NS / 3;
}

void pawli_gate_renew(struct pawli_gate *gate)
{
    int64_t now_ns = pawli_loop_now_ns(gate->voter->quorum->loop);

    if (gate->state != HELD || now_ns < gate->renew_ns)
        return;
    gate->renewal = (struct pawli_renewal){ .hold = &gate->hold.base,
                                            .holds = &gate->holds,
                                            .valid_until_ns = now_ns + LEASE_NS,
                                            .token = gate->hold.token,
                                            .lease_ms = LEASE_MS,
                                            .done = on_renewed };
    if (pawli_redis_backend.renew(&gate->voter->store->base, &gate->renewal) == 0)
        gate->renew_ns = PAWLI_NEVER;
}

void pawli_gate_leave(struct pawli_gate *gate)
{
    if (gate == NULL)
        return;
    gate->waiter = NULL;
    if (gate->state == QUEUED)
        pawli_redis_backend.cancel(&gate->voter->store->base, &gate->hold.base, PAWL_ECANCELED);
    else if (gate->state == HELD)
        pawli_redis_backend.release(&gate->voter->store->base, &gate->hold.base, 0,
                                    pawli_loop_now_ns(gate->voter->quorum->loop) + LEASE_NS);
    gate_unref(&gate->hold.base);
}
