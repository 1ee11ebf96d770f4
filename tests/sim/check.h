/*
 * Invariant checks. They compare the store's data after each command with the results that
 * applications receive.
 */
#ifndef SIM_CHECK_H
#define SIM_CHECK_H

#include "sim.h"

struct sim_check *sim_check_new(struct sim_world *w);
void sim_check_free(struct sim_check *check);

/* ---- faults outside the mutual exclusion guarantee ---- */

/*
 * Marks the grant of @lock (-1: all locks) as void: a fault may end it early, and the holder cannot
 * find out before its next renewal.
 */
void sim_check_void(struct sim_world *w, int lock);
/* Records that PERSIST removed the TTL of @lock. */
void sim_check_persisted(struct sim_world *w, int lock);
/* Records that another client overwrote @lock with a string. */
void sim_check_foreign(struct sim_world *w, int lock);
/* Executes the saved request selected by @which again. */
void sim_check_replay(struct sim_world *w, int64_t which);

/* ---- lock handles ---- */

struct sim_handle {
    struct pawli_list link;
    struct sim_client *client;
    struct pawl_lock *lock;
    int lock_number;
    uint64_t token;
    int64_t started_ns;      /* when the acquire was called */
    int64_t max_hold_end_ns; /* BOOTTIME, or PAWLI_NEVER */
    int64_t min_hold_ms;     /* its own, or a longer one of a re-entry that was released */
    bool no_renew;
    bool shared;   /* other handles have the same owner and can end the grant */
    bool released; /* release has started */
    bool expiring_notified;
    bool loss_notified;
    int at_risk; /* AT_RISK delivered without a later RECOVERED */
};

/* The id of the hold in the store that the handle relies on. */
const char *sim_hold_id(const struct sim_handle *handle);
struct sim_hold sim_hold_of(const struct sim_handle *handle);
/* Returns true if the handle is a re-entry that sent no request. */
bool sim_is_nested(const struct sim_handle *handle);
/* Calls pawl_lock_remaining_ms() with the clock of the handle's client, and without preemption. */
int64_t sim_remaining_ms(const struct sim_handle *handle);
/* Checks and registers a handle that an acquire returned. */
void sim_check_granted(struct sim_world *w, struct sim_handle *handle, int64_t started_ns);
void sim_check_forget(struct sim_handle *handle);
/* Checks all handles of a running client. */
void sim_check_client(struct sim_world *w, struct sim_client *client);
/* Calls pawl_lock_check(), verifies the result and returns it. */
int sim_check_handle(struct sim_world *w, struct sim_handle *handle);
/* Claims the lock's fenced resource, even if the lock is lost. Only a stale holder may fail. */
void sim_check_claim(struct sim_world *w, const struct sim_handle *handle);
void sim_check_event(struct sim_world *w, struct sim_handle *handle, enum pawl_event event,
                     int result);
/* Records that a detached handle has promised its lock until @until_ns, in true time. */
void sim_check_detached(struct sim_world *w, const struct sim_handle *handle, int64_t until_ns);
/* Ends that promise, because @hold is about to be released by its text. */
void sim_check_releasing_by_text(struct sim_world *w, const struct sim_hold *hold);
/* Passes the minimum hold time of @handle on to the handles that share its lease. */
void sim_check_releasing(struct sim_world *w, const struct sim_handle *handle);
/* Checks the result of a release. @hold_may_stay: another handle may rely on the same hold. */
void sim_check_released(struct sim_world *w, int lock, const char *hold_id, const char *owner,
                        uint64_t token, bool hold_may_stay, int result);
/* Returns true if another client has overwritten @lock in this run. */
bool sim_check_is_foreign(const struct sim_world *w, int lock);
/* Returns true if an owner other than @owner has held @lock since @from_ns. */
bool sim_check_was_busy(struct sim_world *w, int lock, const char *owner, int64_t from_ns);
/* Returns true if, since @from_ns, @owner has re-entered @lock with no usable lifetime left. */
bool sim_check_reentered_too_late(struct sim_world *w, int lock, const char *owner,
                                  int64_t from_ns);
/* The token of a holder of @lock after the last command; 0 if it was free. In failover runs, the
 * newest token with which a client has held it exclusively. */
uint64_t sim_check_token(const struct sim_world *w, int lock);

/* Checks that only permanent keys remain at the end of a run. */
void sim_check_empty(struct sim_world *w);
/* The number of script calls so far. */
uint64_t sim_check_n_scripts(const struct sim_world *w);

#endif
