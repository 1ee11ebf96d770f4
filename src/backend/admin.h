/* Support for a backend's administrative functions: list, diagnose and init. These block on the
 * application's thread, but only the event loop may use the store. They therefore wrap each access
 * to the store in a job, which runs on the loop. */
#ifndef PAWLI_BACKEND_ADMIN_H
#define PAWLI_BACKEND_ADMIN_H

#include <stdbool.h>
#include <stddef.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "util/printable.h"

struct pawli_store;

/* Asynchronous work on the event loop, usually one request. It may live on the caller's stack,
 * because the caller waits without a timeout. The requests' own timeouts bound the wait. */
struct pawli_job {
    void (*start)(struct pawli_job *job, struct pawli_store *store);
    /* Reports the job's result and wakes the waiting thread. pawli_admin.run sets this member. Call
     * it exactly once, possibly from inside start. The job may be freed as soon as it is called. */
    void (*finish)(struct pawli_job *job, int result, const char *detail);
    void *finish_arg;
};

struct pawli_admin {
    struct pawl_client *client; /* Private to `run`. Backends must not use it. */
    struct pawli_store *store;  /* The store that jobs receive. NULL selects the client's store. */
    const struct pawl_client_options *options;
    /* Runs a job on the event loop, waits for it and returns its result. After an error, `detail`
     * explains it. */
    int (*run)(struct pawli_admin *admin, struct pawli_job *job);
    char detail[256]; /* Becomes pawl_error_detail() if the backend function fails. */
};

/* A search for lock names, for pawl_list(). The backend reports candidate names. pawl_list()
 * inspects them, and drops duplicates and keys that are not locks. */
struct pawli_scan {
    const char *pattern;  /* A glob for the lock names, without the client's prefix. */
    unsigned flags;       /* The PAWL_LIST_* flags that were passed to pawl_list(). */
    size_t max_keys;      /* Stop after scanning about this many keys; SIZE_MAX for no limit. */
    bool truncated;       /* Set by the backend if it stops at max_keys. */
    bool may_miss_shards; /* Set by the backend if it cannot scan each shard behind a proxy. */
    /* The backend calls this for each matching name, without the client's prefix. It may block. If
     * it returns an error, the backend must end the scan. It is NULL in find_traces. */
    int (*add)(struct pawli_scan *scan, const char *name, size_t len);
    /* Replaces `add` for a name whose wait queue the backend has searched for, and not found. */
    int (*add_without_waiters)(struct pawli_scan *scan, const char *name, size_t len);
    /* Replaces `add` for a lock that the backend has read itself. Always takes over @info. */
    int (*add_info)(struct pawli_scan *scan, struct pawl_lock_info *info);
    enum pawl_traces traces; /* The result of find_traces. PAWL_TRACES_NONE at its start. */
};

/* Returns the traces in a store that pawl has used, but that keeps no record of the prefixes. */
static inline enum pawl_traces pawli_traces_of_used_store(const struct pawli_admin *admin)
{
    const char *prefix = admin->options->prefix;

    return prefix == NULL || prefix[0] == '\0' ? PAWL_TRACES_FOUND : PAWL_TRACES_UNKNOWN;
}

/* Marks a text for the CLI's translation catalog. */
#define N_(text) text

/* Collects the findings of pawl_diagnose(). */
struct pawli_report {
    struct pawl_report result;
    unsigned flags; /* The PAWL_DIAGNOSE_* flags that were passed to pawl_diagnose(). */
    /* The server being checked. Set by the backend, and copied into findings. */
    char server[280];
    bool has_login;     /* The client has a password or a certificate. */
    bool out_of_memory; /* A finding was dropped, so pawl_diagnose() fails. */
};

/* Adds a finding. `id`, `fix` (may be NULL; dropped if the severity is OK) and `format` are static
 * strings. The format may contain only %s, at most four times. Its arguments may be untrusted. */
void pawli_report_add(struct pawli_report *report, enum pawl_severity severity, const char *id,
                      const char *fix, const char *format, ...)
    __attribute__((format(printf, 5, 6)));

/* Reports a safety check that could not be run. In production mode this is a warning. */
void pawli_report_unverified(struct pawli_report *report, const char *id, const char *setting);

static inline bool pawli_report_wants_history(const struct pawli_report *report)
{
    return (report->flags & PAWL_DIAGNOSE_HISTORY) != 0;
}

/* If this is true, a backend must skip the checks that can fail while the store grants locks, and
 * should skip the slow ones. pawli_report_add() drops the findings that are no refusal. */
static inline bool pawli_report_wants_refusals(const struct pawli_report *report)
{
    return (report->flags & PAWL_DIAGNOSE_REFUSALS) != 0;
}

/* Removes all findings. */
void pawli_report_clear(struct pawl_report *report);

/* Adds one server's finding for PAWL_DIAGNOSE_HISTORY. @text is "" if the server cannot tell. */
void pawli_report_history(struct pawli_report *report, const char *text);

/* In production mode, warns that anybody who reaches the store can use it. */
void pawli_report_no_login(struct pawli_report *report);

/* ---- Building a struct pawl_lock_info. Backends fill in the numeric members directly. ---- */

/* Returns an exclusive pawl lock without holders, or NULL if out of memory. */
struct pawl_lock_info *pawli_lock_info_new(const char *name, size_t name_len);

/* Appended to the description of a holder's process if the lock has PAWL_NO_RENEW, so that
 * inspection does not report its renewals as overdue. */
#define PAWLI_FIXED_LEASE "fixed"

enum pawli_role { PAWLI_HOLDER, PAWLI_WAITER };

/* Adds a holder or a waiter to @info, with the lock's mode, and counts it in n_holders or
 * n_waiters. @process describes its process as "HOST PID START BOOT", or is "". Both strings are
 * untrusted, and are copied in printable form. The caller must not add more than PAWL_INFO_LIST_MAX
 * entries of one role. Returns the new entry, or NULL if out of memory. */
struct pawl_owner_info *pawli_lock_info_add(struct pawl_lock_info *info, enum pawli_role role,
                                            const char *owner, size_t owner_len,
                                            const char *process);

/* Returns the error detail for an acquire that is busy because of a key that pawl did not write.
 * @expires says whether that key has an expiry. */
const char *pawli_foreign_detail(bool expires);

/* Writes the error detail for PAWL_EMODE, which names the requested mode and the mode in which the
 * lock is held. Each limit is used only if its mode is PAWL_MODE_SEMAPHORE. */
void pawli_mode_conflict(enum pawl_mode mode, int limit, enum pawl_mode held_mode, int held_limit,
                         char *detail, size_t detail_len);

#endif
