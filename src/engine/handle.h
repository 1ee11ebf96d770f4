/* The caller's handle of a lock. It owns one part for each name, passes their holds to the backend,
 * and combines their results and events. docs/engine.md has a diagram, and invariants.h the rules.
 */
#ifndef PAWLI_ENGINE_HANDLE_H
#define PAWLI_ENGINE_HANDLE_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "core/multi_key_fsm.h"
#include "engine/context.h"
#include "engine/lease.h"
#include "platform/platform.h"
#include "runtime/callback_thread.h"
#include "util/timers.h"

struct pawl_lock {
    atomic_uint refs;
    struct pawl_client *client;
    atomic_bool released;               /* the thread that sets it starts release_op */
    _Atomic struct pawli_wakeup wakeup; /* of pawl_lock_fd(), or PAWLI_NO_WAKEUP */
    struct pawli_events events;
    struct pawli_operation acquire_op;
    struct pawli_operation release_op; /* embedded, so that releasing needs no memory */

    /* Loop only. */
    size_t n_granted; /* parts that have joined a lease */
    struct {
        bool is_running;
        bool has_waited; /* a name was busy, or crowded in this client */
        int64_t started_ns;
        int64_t max_hold_ms; /* as requested */
    } acquire;
    struct { /* set by multi_key.c; zero for a single name */
        struct pawli_multi_key_fsm *fsm;
        /* Called at the start, and when a name is granted, busy or admitted. The backend still uses
         * its hold after a callback, so a callback must leave abandoning to the timer. */
        void (*advance)(struct pawl_lock *lock, bool may_abandon);
        struct pawli_timer timer;
        bool is_acting; /* a loop over the parts is on the stack */
    } multi_key;
    size_t n_at_risk;
    bool expiring_notified;
    bool lost_notified;
    struct {
        size_t n_pending;
        int result; /* the most serious result of any part */
        int64_t deadline_ns;
        struct pawli_timer timer;
    } release;
    struct {
        int result; /* of an acquire that waits until its granted parts are released, or 0 */
        char *detail;
    } failure;

    size_t n_parts;
    struct pawli_part *parts[]; /* sorted by name. An abandoned part is replaced. */
};

/* Creates a handle and prepares its acquire_op, each with one reference. The options must be valid
 * and resolved. Sets the error detail. */
int pawli_handle_new(struct pawl_client *client, const char *const *names, size_t n_names,
                     const struct pawl_lock_options *opts, struct pawl_lock **ret_lock);
struct pawl_lock *pawli_handle_ref(struct pawl_lock *lock);
void pawli_handle_unref(struct pawl_lock *lock);
/* The latest time at which the acquire of this part has its result, or PAWLI_NEVER. */
int64_t pawli_part_result_deadline_ns(const struct pawli_part *part);

/* Prepares release_op for the caller to run or post. Returns NULL if the handle was already
 * released or detached. */
struct pawli_operation *pawli_handle_release_op(struct pawl_lock *lock, bool detach);
/* Detaches a handle if its part is alone in its lease. Blocks, and sets the error detail. */
int pawli_handle_detach_alone(struct pawl_lock *lock);

/* ---- Loop only ---- */

/* Requests one name of a multi-key acquire. The acquire can end inside the call. */
void pawli_part_request(struct pawli_part *part);
/* Releases or cancels one name of a multi-key acquire, so that it can be requested again. A failure
 * ends the acquire. */
void pawli_handle_abandon_part(struct pawl_lock *lock, size_t index);

/* Gives pending acquires time for the rest of a slow login, and for their requests after it. */
void pawli_handles_allow_for_login(struct pawl_client *client, int64_t began_ns);
/* Cancels all acquires, releases or detaches all handles, and then finishes client->close_op. */
void pawli_handles_drain(struct pawl_client *client);
/* Detaches the holds that are still granted, so that the store can be closed. */
void pawli_handles_detach_remaining(struct pawl_client *client);

#endif
