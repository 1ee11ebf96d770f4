/* Decides which names a multi-key acquire requests, keeps and abandons. It is pure: calls carry the
 * time, and the caller performs the I/O. Names are numbered in sorted order.
 *
 * 1. The acquire starts with one name, the one with the most waiters. Whenever it has all names
 *    that it has requested, it requests the rest together.
 * 2. While it waits for a busy name, it keeps no later name. So there is no deadlock.
 * 3. It keeps the earlier names only for a short time. So a crowd on one name blocks no other.
 * 4. A try, and an acquire that is starving, take their names one by one and ignore rule 3.
 *
 * docs/engine.md, "Multi-key locks", has the reasons and the measurements. */
#ifndef PAWLI_CORE_MULTI_KEY_FSM_H
#define PAWLI_CORE_MULTI_KEY_FSM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum pawli_name_state {
    PAWLI_NAME_UNREQUESTED,
    PAWLI_NAME_REQUESTED, /* the store has not replied yet */
    PAWLI_NAME_QUEUED,    /* busy: it waits in the store */
    PAWLI_NAME_DEFERRED,  /* busy: it waits behind a crowd in this client */
    PAWLI_NAME_ADMITTED,  /* was deferred, and must now be requested or abandoned at once */
    PAWLI_NAME_HELD
};

struct pawli_multi_key_name {
    int n_waiters; /* in this client, including this acquire. The caller keeps it current. */
    enum pawli_name_state state;
    int64_t requested_ns;
};

/* The caller zeroes it, and sets the first four members. */
struct pawli_multi_key_fsm {
    size_t n_names;
    int64_t deadline_ns; /* the wait timeout, or PAWLI_NEVER */
    bool has_shards;     /* the store can serve some names while others are unavailable */
    bool keeps_names;    /* rule 4 applies */

    size_t n_held;
    int64_t changed_ns;                         /* when the state of a name last changed */
    int64_t fastest_reply_ns, slowest_reply_ns; /* 0 before the first reply */
    /* A round begins when the acquire gets a busy name while it holds no other. */
    int n_rounds;
    int64_t shortest_wait_ns, longest_wait_ns; /* for those names */
    struct pawli_multi_key_name names[];
};

/* What the caller must do for the names from `first` to before `end`. It then reports their new
 * states, and decides again. */
struct pawli_multi_key_action {
    enum {
        PAWLI_MULTI_KEY_WAIT,    /* until a state changes */
        PAWLI_MULTI_KEY_REQUEST, /* those that are unrequested or admitted */
        PAWLI_MULTI_KEY_ABANDON /* release or cancel them at due_ns, unless a state changes first */
    } kind;
    size_t first, end;
    size_t except;  /* ABANDON leaves this name alone */
    int64_t due_ns; /* PAWLI_NEVER for WAIT */
};

/* Records the state of one name. Reporting the same state again has no effect. */
void pawli_multi_key_fsm_update(struct pawli_multi_key_fsm *fsm, size_t index,
                                enum pawli_name_state state, int64_t now_ns);

/* Returns the next action of an acquire that lacks some of its names. */
struct pawli_multi_key_action pawli_multi_key_fsm_decide(const struct pawli_multi_key_fsm *fsm,
                                                         int64_t now_ns);

#endif
