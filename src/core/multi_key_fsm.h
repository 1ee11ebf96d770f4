/* The policy for acquiring several lock names together. It decides which names to request, which to
 * keep while another name is busy, and which to abandon (release, or stop waiting for). It reads no
 * clock and does no I/O. Names are numbered in sorted order, and "earlier" and "later" refer to
 * that order.
 *
 * 1. The acquire starts with one name, the one with the most waiters. Whenever it holds all names
 *    that it has requested, it requests the rest together.
 * 2. While it waits for a busy name, it keeps no later name. This prevents deadlock.
 * 3. While it waits, it keeps the earlier names only for a short time. Otherwise the waiters for
 *    one popular name would block many other names.
 * 4. A try, and an acquire that is starving, take their names one by one and ignore rule 3.
 *
 * docs/architecture.md, "Multi-key locks", has the reasons. */
#ifndef PAWLI_CORE_MULTI_KEY_FSM_H
#define PAWLI_CORE_MULTI_KEY_FSM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum pawli_name_state {
    PAWLI_NAME_UNREQUESTED,
    PAWLI_NAME_REQUESTED, /* the request for the name was sent, and has no reply yet */
    PAWLI_NAME_QUEUED,    /* the name is busy, and the acquire waits in the store's queue */
    /* The acquire waits inside this client, which already has its limit of waiters for the name in
     * the store. */
    PAWLI_NAME_DEFERRED,
    /* The wait inside the client has ended. The name must be requested from the store, or
     * abandoned, at once. */
    PAWLI_NAME_ADMITTED,
    PAWLI_NAME_HELD
};

struct pawli_multi_key_name {
    /* How many acquires of this client wait for the name, including this one if it waits. The
     * caller updates the number before each decision. */
    int n_waiters;
    enum pawli_name_state state;
    int64_t requested_ns;
};

/* The state of one multi-key acquire. The caller zeroes it, and sets n_names, deadline_ns,
 * has_shards and keeps_names. */
struct pawli_multi_key_fsm {
    size_t n_names;
    int64_t deadline_ns; /* when the wait timeout expires, or PAWLI_NEVER */
    bool has_shards;     /* the store can serve some names while others are unavailable */
    /* Take the names one by one in sorted order, and keep them while waiting for the next. Set for
     * a try, and for an acquire that is starving. */
    bool keeps_names;

    size_t n_held;
    int64_t changed_ns; /* when the state of a name last changed */
    /* The shortest and longest time that a request of this acquire has taken; 0 before the first
     * reply. */
    int64_t fastest_reply_ns, slowest_reply_ns;
    /* How often the acquire got a name after waiting for it while it held no other name. Each such
     * grant begins a round: a new attempt to get the remaining names. Many rounds indicate
     * starvation. */
    int n_rounds;
    /* The shortest and longest time that the acquire has waited for the first name of a round. */
    int64_t shortest_wait_ns, longest_wait_ns;
    struct pawli_multi_key_name names[];
};

/* The next step of a multi-key acquire, for the names with an index from `first` to `end` - 1. The
 * caller carries it out, reports the new states of the names, and asks for the next step. */
struct pawli_multi_key_action {
    enum {
        PAWLI_MULTI_KEY_WAIT,    /* do nothing until the state of a name changes */
        PAWLI_MULTI_KEY_REQUEST, /* request the names that are unrequested or admitted */
        /* At due_ns, release the names or cancel their requests, unless the state of a name changes
         * first. */
        PAWLI_MULTI_KEY_ABANDON
    } kind;
    size_t first, end;
    size_t except;  /* index of the name that ABANDON skips, because the acquire waits for it */
    int64_t due_ns; /* when to ABANDON; PAWLI_NEVER for WAIT */
};

/* Records the state of one name. Reporting the same state again has no effect. */
void pawli_multi_key_fsm_update(struct pawli_multi_key_fsm *fsm, size_t index,
                                enum pawli_name_state state, int64_t now_ns);

/* Returns what a multi-key acquire should do next: request names, release names or wait. Call it
 * only while the acquire does not hold all of its names. */
struct pawli_multi_key_action pawli_multi_key_fsm_decide(const struct pawli_multi_key_fsm *fsm,
                                                         int64_t now_ns);

#endif
