/* pawl_admin.h: inspection, administration and statistics.
 *
 * The rules at the top of pawl.h apply to these functions too.
 */
#ifndef PAWL_ADMIN_H
#define PAWL_ADMIN_H

#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#ifdef __cplusplus
extern "C" {
#endif

/* ==== Inspection ==== */

enum pawl_lock_kind {
    PAWL_KIND_PAWL,    /* Acquired through pawl. */
    PAWL_KIND_FOREIGN, /* Acquired through another library, such as Redisson. */
    /* The key could be another library's lock or application data, and pawl cannot tell which.
     * Every Redis string is of this kind. */
    PAWL_KIND_AMBIGUOUS
};

/* The most holders, and the most waiters, that struct pawl_lock_info lists individually. */
#define PAWL_INFO_LIST_MAX 100

/* A holder or a waiter. Strings are printable UTF-8: other bytes appear as \xNN. An unknown value
 * is "" or 0 unless stated otherwise. Later versions may append members. */
struct pawl_owner_info {
    const char *owner;   /* Text form of the owner. May be truncated for another library's lock. */
    enum pawl_mode mode; /* The mode in which the owner holds or requests the lock. */
    const char *host;    /* Name of the host that the owner's process runs on. */
    int64_t pid;         /* Id of the owner's process on its host. */
    /* When the owner's process started. Together, pid, process_start and boot_id identify a process
     * even after its pid is reused. Compare them only for equality, because their form depends on
     * the owner's operating system. */
    int64_t process_start;
    const char *boot_id; /* Changes when the owner's host reboots. See process_start. */
    /* How long a waiter has waited. All later members apply only to holders. */
    int64_t waiting_ms;

    /* The owner's re-entry count. 0 if the owner has released the lock, but the lock stays taken
     * until its minimum hold time has passed. */
    int64_t count;
    uint64_t token;       /* Fencing token. */
    int64_t remaining_ms; /* Time until the lease expires; -1 if it never expires. */
    int64_t lease_ms;     /* Full length of the lease. */
    int64_t since_ms;     /* Time of the grant, as Unix time on the store's clock. */
    int64_t held_ms;      /* Time since the grant; -1 if unknown. */
    /* When the maximum hold time and the grace period end, so that the lock ends even if its holder
     * is alive. Unix time on the store's clock; 0 if there is no limit. */
    int64_t hard_deadline_ms;
    int revoked; /* 1 if pawl_force_release() has forbidden further renewals. */
    /* PostgreSQL only. 1 if the grant has ended, but the lock cannot pass on because a transaction
     * that has called pawl.assert_held() for it is still open. remaining_ms is then 0. */
    int in_transaction;
    int fixed_lease; /* 1 if acquired with PAWL_NO_RENEW, so that no renewal is expected. */
    /* 1 if the holder has set no maximum hold time, has held the lock for over 180 s, and somebody
     * waits for the lock or has tried it since. Its work may hang. */
    int long_hold;
};

/* A snapshot of a held lock. It owns everything it points to. Later versions may append members. */
struct pawl_lock_info {
    /* The lock name without the client's prefix, NUL-terminated. The name of another library's lock
     * may also contain NULs, so use name_len. */
    const char *name;
    size_t name_len;          /* Bytes in name, without the final NUL. */
    enum pawl_lock_kind kind; /* Whether pawl or another library acquired it. */
    /* For display: "pawl", or the data type of another library's lock, such as "hash". */
    const char *layout;
    enum pawl_mode mode; /* The mode in which the lock is held. */
    int limit;           /* Holders allowed at once; 0 for no limit. */
    /* Number of holders, including those that do not fit into the holders array. A number above a
     * nonzero limit means that another client has corrupted the lock. */
    size_t n_holders;
    /* Number of waiters in the store's queue. Further callers may be waiting inside their clients:
     * see PAWL_FIFO_WAITERS. */
    size_t n_waiters;
    size_t holders_len;               /* Entries in holders: 1 to PAWL_INFO_LIST_MAX. */
    size_t waiters_len;               /* Entries in waiters: 0 to PAWL_INFO_LIST_MAX. */
    struct pawl_owner_info **holders; /* Has holders_len entries. */
    struct pawl_owner_info **waiters; /* The first waiters, in queue order. */
    /* Nonzero if only a minority of a Redlock's servers has shown the holder, and too many others
     * have not replied. The lock may then be free, so this state proves nothing. */
    int unconfirmed;
    /* Nonzero if Redis has evicted the lock's key. The lock is still held. Its holders are shown as
     * usual, unless they are unknown: see PAWL_HOLDER_EVICTED. */
    int evicted;
};

/**
 * Get the holders and the waiters of a lock.
 *
 * @param[out] ret_info Set on success. Free with pawl_lock_info_free().
 * @retval PAWL_OK         The lock is held.
 * @retval PAWL_ENOTLOCKED Nobody holds it.
 * @retval PAWL_EWRONGTYPE The store has data that is not a lock under this name.
 * @note Thread-safe.
 */
int pawl_inspect(struct pawl_client *client, const char *name, struct pawl_lock_info **ret_info);

/**
 * Free the result of pawl_inspect().
 *
 * @param info May be NULL.
 * @note Thread-safe.
 */
void pawl_lock_info_free(struct pawl_lock_info *info);

/* The health of a lock's holder, as pawl_holder_state() derives it from a snapshot. */
enum pawl_holder_state {
    PAWL_HOLDER_HEALTHY,     /* Renewals are on time. The holder's work may still be hung. */
    PAWL_HOLDER_FIXED_LEASE, /* Acquired with PAWL_NO_RENEW, so it ends with its lease. */
    PAWL_HOLDER_MIN_HOLD,    /* Released or expired, but stays until its min_hold_ms has passed. */
    PAWL_HOLDER_FOREIGN,     /* Another library's lock, whose renewals pawl cannot judge. */
    PAWL_HOLDER_ENDING,      /* The maximum hold time and grace period end within one lease. */
    PAWL_HOLDER_REVOKED,     /* pawl_force_release() has forbidden further renewals. */
    /* The grant has ended, but an open PostgreSQL transaction keeps the lock from passing on. See
     * pawl_owner_info.in_transaction. */
    PAWL_HOLDER_IN_TRANSACTION,
    /* A renewal is overdue: the holder is dead, paused or disconnected. */
    PAWL_HOLDER_LATE,
    PAWL_HOLDER_CORRUPT,   /* The lock has more holders than its limit. */
    PAWL_HOLDER_NO_EXPIRY, /* The lock stays taken until somebody deletes it. */
    /* Redis has evicted the lock, and pawl has no copy of it. The entry stands for all its holders,
     * and only remaining_ms is known. The lock stays busy for at most that time. */
    PAWL_HOLDER_EVICTED
};

/**
 * Assess a holder from a snapshot, as `pawl ls` does. Does not contact the store.
 *
 * @param holder One of info->holders.
 * @return Its state. Later versions may add states. The order of the values has no meaning.
 * @note Thread-safe.
 */
enum pawl_holder_state pawl_holder_state(const struct pawl_lock_info *info,
                                         const struct pawl_owner_info *holder);

/* Receives the result of pawl_inspect_async(). With PAWL_OK the callback owns the info, which must
 * be freed with pawl_lock_info_free(). With any other result, info is NULL. */
typedef void (*pawl_inspect_cb)(void *arg, int result, struct pawl_lock_info *info);

/**
 * Start pawl_inspect() without blocking.
 *
 * @return PAWL_OK if the request has started, or an error.
 * @note Thread-safe.
 */
int pawl_inspect_async(struct pawl_client *client, const char *name, pawl_inspect_cb cb, void *arg);

#define PAWL_LIST_AMBIGUOUS 1u /* Also list Redis strings, which may be SET NX locks. */
/* If no lock is found, set pawl_lock_list.traces. On Redis that takes a second scan. */
#define PAWL_LIST_TRACES 2u

/* Whether pawl has left any data in the store under the client's prefix. It helps to tell an idle
 * store from a wrong address or prefix. */
enum pawl_traces {
    PAWL_TRACES_UNKNOWN,  /* Not checked, or the store cannot tell. */
    PAWL_TRACES_FOUND,    /* pawl has used this store with this prefix. */
    PAWL_TRACES_NONE,     /* There is no such data. */
    PAWL_TRACES_NO_FOLDER /* The folder of a file store does not exist. The first lock creates it.
                           */
};

/* The result of pawl_list(). The list owns the snapshots that it points to. Later versions may
 * append members. */
struct pawl_lock_list {
    size_t n_locks;                /* Entries in locks. */
    struct pawl_lock_info **locks; /* Sorted by name, bytewise. */
    /* 1 if locks may be missing, because the scan stopped at max_keys or may_miss_shards is set. */
    int truncated;
    size_t n_unreadable; /* Locks left out because this version of pawl cannot read their format. */
    int may_miss_shards; /* 1 if the shards behind a proxy could not all be scanned. */
    enum pawl_traces traces; /* See PAWL_LIST_TRACES. */
};

/**
 * List the held locks whose names match a pattern, on all servers of the store.
 *
 * The scan is incremental and does not block the store. It is not atomic: a lock that is held for
 * only part of the call may be missing. Each request has a timeout, but the whole call has none.
 *
 * @param pattern       A glob with *, ? and [...], matched without the prefix. NULL matches all.
 * @param flags         PAWL_LIST_* flags, or 0.
 * @param max_keys      Stop after scanning about this many store keys, locks or not; 0: no limit.
 * @param[out] ret_list Set on success. Free with pawl_lock_list_free().
 * @return PAWL_OK, or an error. An unreachable server is an error, never a shorter list.
 * @note Thread-safe.
 */
int pawl_list(struct pawl_client *client, const char *pattern, unsigned flags, size_t max_keys,
              struct pawl_lock_list **ret_list);

/**
 * Free the result of pawl_list(), including its locks.
 *
 * @param list May be NULL.
 * @note Thread-safe.
 */
void pawl_lock_list_free(struct pawl_lock_list *list);

/* ==== Administration ==== */

/* How serious a finding of pawl_diagnose() is, in increasing order. */
enum pawl_severity {
    PAWL_SEVERITY_OK,      /* The check passed. */
    PAWL_SEVERITY_INFO,    /* For information only. */
    PAWL_SEVERITY_SKIPPED, /* The check could not be run. */
    PAWL_SEVERITY_WARN,    /* A risk that should be reviewed. */
    PAWL_SEVERITY_FAIL     /* Locks are unsafe or do not work. */
};

/* The result of one check. Strings are printable UTF-8. Later versions may append members. */
struct pawl_finding {
    enum pawl_severity severity; /* The outcome of the check. */
    const char *id;              /* Stable name of the check, such as "eviction". */
    const char *server;          /* Address of the server concerned; "" for the store as a whole. */
    const char *message;         /* What was observed, in English. */
    /* How to fix the problem, in English, or "". The text has no variable parts, so it can be
     * looked up in a translation catalog. */
    const char *fix;
    /* The template of message, for translation. Replacing each %s by the next entry of args gives
     * message. */
    const char *format;
    size_t n_args;           /* Entries in args. */
    const char *const *args; /* The values for the placeholders in format. */
};

/* The result of pawl_diagnose(). The report owns its findings. Later versions may append
 * members. */
struct pawl_report {
    enum pawl_severity worst;       /* The highest severity among the findings. */
    size_t n_findings;              /* Entries in findings. */
    struct pawl_finding **findings; /* The results of the checks. */
};

#define PAWL_DIAGNOSE_READ_ONLY 1u /* Skip the checks that write a temporary key. */
/* Apply the stricter rules for production. For example, warn if TLS or a password is missing, or if
 * a safety check cannot be run. */
#define PAWL_DIAGNOSE_PRODUCTION 2u
/* Instead of running the checks, report one finding with the id "history" for each server. Its
 * message is an opaque text that changes whenever the server may have lost writes that were newer
 * than others which it still has, as in a failover or a restore. So if a lock still exists and the
 * texts are those from before its grant, no later lock was lost. A server that cannot tell has no
 * such finding, or one with PAWL_SEVERITY_SKIPPED. */
#define PAWL_DIAGNOSE_HISTORY 4u
/* Report only why the store refuses to grant locks now: a failed check, or a recovery period with
 * the id "recovering". A permission that this client's user lacks is left out. The call writes
 * nothing, and needs only a few requests to each server. */
#define PAWL_DIAGNOSE_REFUSALS 8u

/**
 * Check whether the store is configured safely for locks.
 *
 * @param flags           PAWL_DIAGNOSE_* flags, or 0.
 * @param[out] ret_report Set on success. Free with pawl_report_free().
 * @return PAWL_OK whatever the findings are, or an error if no server could be checked.
 * @note Thread-safe. Checks: docs/production.md.
 */
int pawl_diagnose(struct pawl_client *client, unsigned flags, struct pawl_report **ret_report);

/**
 * Free the result of pawl_diagnose().
 *
 * @param report May be NULL.
 * @note Thread-safe.
 */
void pawl_report_free(struct pawl_report *report);

/* Flag for pawl_store_init(): end the recovery period, in which a server grants no new locks, even
 * if the server may have lost locks that are still in use. */
#define PAWL_INIT_FORCE 1u
#define PAWL_TOKEN_OFFSET_MAX 4503599627370496 /* The largest token_offset: 2^52. */

/**
 * Prepare a new store for its first locks.
 *
 * On PostgreSQL the call creates, repairs or upgrades the schema. With recovery_period, an empty
 * Redis server grants no locks for that period, because it may have lost its data. This call
 * declares the server new, which ends that wait.
 *
 * Call it once, before any lock is held. Do not call it at every start: a Redis server that
 * restarted empty looks new until a holder reconnects, so its locks could be granted twice.
 *
 * @param token_offset All new fencing tokens will be greater. When moving from another store, pass
 *                     the highest token that it issued; otherwise 0. Up to PAWL_TOKEN_OFFSET_MAX.
 * @param flags        PAWL_INIT_FORCE or 0.
 * @retval PAWL_OK        The store is ready.
 * @retval PAWL_ENOTREADY There are signs of lost data, so the recovery period continues.
 * @note Thread-safe and blocking. Details: docs/backends/redis.md.
 */
int pawl_store_init(struct pawl_client *client, uint64_t token_offset, unsigned flags);

/* Flag for pawl_force_release(): free the lock immediately. The old holder finds out only at its
 * next renewal. Until then it can work alongside a new holder, and only fencing protects the
 * resource. */
#define PAWL_FORCE_NOW 1u
/* With PAWL_FORCE_NOW: also delete another library's lock. Check the name carefully, because
 * application data can look like such a lock and would be deleted. */
#define PAWL_FORCE_FOREIGN 2u

/**
 * Revoke a lock, or free it immediately.
 *
 * A revoked lock cannot be renewed. It becomes free when its holder releases it or its lease ends,
 * so revoking keeps mutual exclusion. Revoking also cancels the minimum hold time.
 *
 * After a possible data loss, Redis lets holders restore their locks, so PAWL_FORCE_NOW cannot free
 * one. The call waits until the server has checked for a loss: normally 1.5 s, and at most 10 s.
 *
 * @param token Act only on the holder with this fencing token; 0 for all holders.
 * @param flags 0 to revoke, or PAWL_FORCE_NOW and optionally PAWL_FORCE_FOREIGN.
 * @retval PAWL_OK         The lock was revoked or freed.
 * @retval PAWL_ENOTLOCKED Nobody holds it.
 * @retval PAWL_ENOTHELD   No holder has this token.
 * @retval PAWL_ENOTREADY  The lock cannot be freed yet, and pawl_error_detail() says until when.
 *                         In a recovery period of Redis, revoking still works. On PostgreSQL, the
 *                         grant has ended, but a transaction that has checked it is still open.
 * @retval PAWL_EINVAL     Another library holds the lock, and PAWL_FORCE_FOREIGN is not set.
 * @retval PAWL_EWRONGTYPE The store has data that is not a lock under this name. It is not deleted.
 * @note Thread-safe.
 */
int pawl_force_release(struct pawl_client *client, const char *name, uint64_t token,
                       unsigned flags);

/* ==== Statistics ==== */

#define PAWL_HIST_BUCKETS 19 /* Buckets in a histogram. */

/* A histogram of durations. The buckets are not cumulative. */
struct pawl_hist {
    uint64_t bucket[PAWL_HIST_BUCKETS]; /* Durations in each range: see pawl_hist_bound_ms(). */
    uint64_t count;                     /* Number of durations. */
    uint64_t sum_ms;                    /* Sum of the durations. */
};

/**
 * Get the inclusive upper bound of a histogram bucket.
 *
 * @param bucket 0 to PAWL_HIST_BUCKETS - 1.
 * @return 1, 2, 5, 10, ... 500000 milliseconds; -1 for the last bucket, which has no bound.
 * @note Thread-safe.
 */
int64_t pawl_hist_bound_ms(int bucket);

/* A client's statistics. The members held, waiting and long_holds are current values, the rest
 * totals since the client was opened. A successful multi-key acquire counts once for each name, and
 * an unsuccessful one counts once. Its intermediate attempts are not counted as acquires. */
struct pawl_stats {
    size_t size;               /* The caller sets it to sizeof(struct pawl_stats). */
    uint64_t acquires;         /* Successful acquires. */
    uint64_t reentries;        /* Successful acquires by an owner that already held the lock. */
    uint64_t waits;            /* Acquires that had to wait, in the store or in this client. */
    uint64_t busy;             /* Acquires that returned PAWL_EBUSY. */
    uint64_t canceled;         /* Acquires that were canceled. */
    uint64_t failed;           /* Acquires that returned an error. */
    uint64_t releases;         /* Holds released, including re-entries. */
    uint64_t renewals;         /* Successful renewals, counted per lock. */
    uint64_t late_renewals;    /* Renewals that succeeded after more than half of the lease. */
    uint64_t failed_renewals;  /* Renewal attempts that failed. */
    uint64_t lost_taken;       /* Locks lost with PAWL_ELOST_TAKEN. */
    uint64_t lost_expired;     /* Locks lost with PAWL_ELOST_EXPIRED. */
    uint64_t lost_unreachable; /* Locks lost with PAWL_ELOST_UNREACHABLE. */
    uint64_t lost_max_hold;    /* Locks lost with PAWL_ELOST_MAX_HOLD. */
    uint64_t lost_revoked;     /* Locks lost with PAWL_ELOST_REVOKED. */
    uint64_t connects;         /* Connections established. */
    uint64_t commands;         /* Requests sent. */
    uint64_t held;             /* Locks held now. */
    uint64_t waiting;          /* Pending acquires, including those that wait in this client. */
    struct pawl_hist wait_ms;  /* From the acquire call to the grant. */
    struct pawl_hist hold_ms;  /* From the grant to the release or loss. */
    uint64_t long_holds;       /* Locks held now that others want: see pawl_owner_info.long_hold. */
};

/**
 * Read a client's statistics.
 *
 * @param[out] ret_stats Receives the values. Set its size member before the call.
 * @return PAWL_OK, or PAWL_EINVAL if the size is not set.
 * @note Thread-safe.
 */
int pawl_client_stats(struct pawl_client *client, struct pawl_stats *ret_stats);

#ifdef __cplusplus
}
#endif

#endif
