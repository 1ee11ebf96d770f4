/*
 * Judges the result of each call (I7), in all modes and without a history of the store.
 *
 * While a call is pending, its observer records what each server's data shows after every command.
 * A result is accurate if enough servers have shown what it claims at some time during the call:
 * one server, or on Redlock a majority. So a fault that follows the server's reply needs no
 * exception. A result that implies a held lock must also agree with the handle at its delivery.
 */
#ifndef SIM_CHECK_RESULTS_H
#define SIM_CHECK_RESULTS_H

#include "check.h"
#include "quorum.h"

struct sim_observer {
    /* The caller sets those members of this group that apply to the call. */
    struct sim_client *client;
    struct sim_hold hold;
    bool waits;       /* an acquire has a wait timeout */
    int64_t lease_ms; /* of an extend */
    bool frees_now;   /* a force-release has PAWL_FORCE_NOW */

    struct pawli_list link;
    int64_t started_ns;
    bool is_behind_waiter;
    struct sim_observation {
        unsigned facts;
        int64_t granted_ms;    /* when this server granted the lock to the owner, or 0 */
        uint64_t forced_token; /* of a holder that a force-release must affect, or 0 */
    } server[SIM_NODES_MAX];
};

void sim_observer_start(struct sim_observer *observer);
/* The observations stay available to the functions below. */
void sim_observer_stop(struct sim_observer *observer);
/* Shows the data of the server that is executing a command to all observers. */
void sim_observers_update(struct sim_world *w);

/* @handle is NULL unless the lock was granted. */
void sim_judge_acquire(const struct sim_observer *observer, struct sim_handle *handle, int result);
/* @handle is NULL if the application has released or detached it meanwhile. */
void sim_judge_extend(const struct sim_observer *observer, struct sim_handle *handle, int result);
/* @state is the result of pawl_lock_check() before the release. */
void sim_judge_release(const struct sim_observer *observer, int state, int result);
void sim_judge_release_by_text(const struct sim_observer *observer, int result);
/* For a detach with text. The caller must have kept a reference to the library's handle. */
void sim_judge_detach(struct sim_handle *handle, int result);
void sim_judge_force_release(const struct sim_observer *observer, int result);
void sim_judge_inspect(const struct sim_observer *observer, const struct pawl_lock_info *info,
                       int result);

#endif
