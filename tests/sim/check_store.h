/* The checker's record of each lock. Private to check_*.c. */
#ifndef SIM_CHECK_STORE_H
#define SIM_CHECK_STORE_H

#include "check.h"
#include "backend/redis/protocol/keys.h"

#define IDS_MAX 256 /* hold IDs over the lifetime of one grant */
#define TEXT_MAX 136
#define FRAMES_MAX 128
#define DONE_MAX 64
#define WAITERS_MAX 256

/* One period of ownership under one token. */
struct sim_grant {
    uint64_t token;
    char owner[TEXT_MAX];
    char id[IDS_MAX][33]; /* every hold id it ever had */
    int n_ids;
    int64_t end_ns;      /* when its end was observed, or PAWLI_NEVER */
    int64_t void_ns;     /* when a fault may have ended it early, or 0 */
    int64_t true_end_ns; /* if void: when it would have expired without the fault */
    int64_t lease_ms;    /* longest TTL observed */
    int64_t min_hold_ms; /* longest that a release requested */
    bool revoked;
    int64_t late_reentry_ns; /* when enters_too_late() last applied, or 0 */
};

/* A snapshot of one holder in the store. It has no ids if it stays for its minimum hold time. */
struct sim_snap {
    bool live;
    bool revoked;
    uint64_t token;
    char owner[TEXT_MAX];
    int n_ids;
    int64_t granted_ms;
    int64_t lifetime_ms; /* the maximum hold time and the grace period, or 0 */
    int64_t expire_ms;
    int64_t end_ms; /* expire_ms, or the end of a stored minimum hold time if that is later */
    char id[IDS_MAX][33];
};

/* A snapshot of a lock, without its expired holders. */
struct sim_record {
    enum pawl_mode mode;
    int limit;
    struct sim_snap *holder; /* in order of their tokens */
    size_t n_holders;
    size_t capacity;
};

struct sim_tomb {
    char id[33];
    int64_t until_us;
};

/* One entry of a queue before the command. */
struct sim_waiter {
    char id[33];
    char owner[TEXT_MAX];
    double ticket;
    bool lives;
    bool polls; /* alive, but without a subscription */
};

/* What the lock protects. It is outside the store, so no fault changes it. */
struct sim_resource {
    uint64_t token; /* the highest one that has claimed it */
    int64_t claimed_ns;
};

/* The deadline of a handle that was detached, in true time. */
struct sim_promise {
    enum pawl_mode mode;
    uint64_t token;
    int64_t until_ns;
    /* A token can repeat after data loss and a clock step, even for the same owner. */
    char owner[PAWL_OWNER_TEXT_MAX + 1];
    char hold_id[33];
};

struct sim_lock_state {
    struct fr_bytes key;
    struct fr_bytes queue;
    struct fr_bytes heartbeats;
    struct sim_waiter waiter[WAITERS_MAX];
    int n_waiters;
    int64_t reserved_ns;        /* when a polling waiter was last seen first in the queue, or 0 */
    struct sim_record record;   /* after the last command */
    struct sim_record previous; /* before it */
    struct sim_grant *grant;
    size_t n_grants;
    size_t capacity;
    uint64_t max_token;
    uint64_t max_token_by_mode[PAWL_MODE_SEMAPHORE + 1]; /* in failover runs */
    struct sim_resource resource;
    struct sim_promise detached; /* the last one */
    struct pawli_list observers; /* of the pending calls; see check_results.h */
    bool persisted;
    bool foreign;
};

struct sim_check {
    struct sim_world *w;
    struct sim_lock_state lock[SIM_LOCKS_MAX];
    struct pawli_list handles;
    struct sim_record observed;      /* the lock that was last read for the observers */
    struct fr_out frame[FRAMES_MAX]; /* old requests, for replay */
    uint64_t n_frames;
    bool keeps_frames;
    bool replaying;
    bool by_operator;
    uint64_t n_scripts;
    struct sim_tomb tomb[DONE_MAX];
    size_t n_tombs;
    bool tombs_void; /* a fault may have deleted the tombstones */
};

/*
 * Finds the newest grant with @token and @owner (NULL: any). Tokens can repeat after data loss
 * combined with a backward clock step.
 */
struct sim_grant *sim_grant_find(struct sim_lock_state *lock, uint64_t token, const char *owner);
/* Like sim_grant_find(), but uses the hold ID to distinguish repeated tokens. */
struct sim_grant *sim_grant_of(struct sim_lock_state *lock, uint64_t token, const char *owner,
                               const char *id);
/* Records that a fault may end @grant early. */
void sim_grant_void(struct sim_world *w, const struct sim_snap *snap, struct sim_grant *grant);
/* The holder with @token. If there is none, the result is not live. */
const struct sim_snap *sim_holder(const struct sim_record *record, uint64_t token);
bool sim_has_id(const struct sim_snap *snap, const char *id);
/* Replaces the contents of @record with the present state of @lock in @db. */
void sim_record_read(struct sim_world *w, const struct fr_db *db, const struct sim_lock_state *lock,
                     struct sim_record *record);

/* The arguments of acquire.lua and release.lua, and the fields of each. */
enum { ARG_REQUEST, ARG_HOLD };
enum { ACQUIRE_NOT_AFTER = 1, RELEASE_MIN_HOLD = 3, RELEASE_TOMBSTONE };
enum { HOLD_SUBSCRIBER = 2, HOLD_DEADLINE, HOLD_COUNT_FIELD, HOLD_GRANT_FIELD, HOLD_TERMS };

/* Returns an argument of @script, or NULL if the command is something else. */
const struct fr_bytes *sim_script_arg(const struct fr_bytes *argv, size_t argc, const char *script,
                                      size_t index);
const char *sim_field(const struct fr_bytes *arg, unsigned field);

/* ---- failover.c ---- */
/* No handle reports held once a newer, conflicting one has. */
void sim_failover_check_held(struct sim_world *w, const struct sim_handle *handle);
/* Registers a new handle and checks all others. */
void sim_failover_check_granted(struct sim_world *w, struct sim_handle *handle);

/* ---- check_queue.c ---- */
void sim_queue_init(struct sim_lock_state *lock);
/* Snapshots the wait queues before a command. */
void sim_queue_before(void *arg, const struct fr_bytes *argv, size_t argc);
/* Checks that the grant to @id respected the queue order. */
void sim_queue_granted(struct sim_check *check, const struct sim_lock_state *lock, const char *id);

/* Records what a command is about to change. */
void sim_before(void *arg, const struct fr_bytes *argv, size_t argc);
/* Checks the changes that a command made to the store. */
void sim_watch(void *arg, const struct fr_bytes *argv, size_t argc);

#endif
