/* What the blocking backend functions (list, diagnose, init) work with. They run on the caller's
 * thread and may touch the store only from inside a job. */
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
    /* Set by run. Call it exactly once, possibly from start. The job may be gone afterwards. */
    void (*finish)(struct pawli_job *job, int result, const char *detail);
    void *finish_arg;
};

struct pawli_admin {
    struct pawl_client *client; /* Only for run. */
    struct pawli_store *store;  /* Jobs get this store. NULL: the client's own. */
    const struct pawl_client_options *options;
    /* Runs a job and returns its result. After an error, `detail` explains it. */
    int (*run)(struct pawli_admin *admin, struct pawli_job *job);
    char detail[256]; /* Becomes pawl_error_detail() if the backend function fails. */
};

/* The backend only finds names. pawl_list() inspects them, and drops duplicates and non-locks. */
struct pawli_scan {
    const char *pattern;  /* A glob, without the prefix. */
    unsigned flags;       /* PAWL_LIST_* */
    size_t max_keys;      /* SIZE_MAX for no limit. */
    bool truncated;       /* Set by the backend if it stops at max_keys. */
    bool may_miss_shards; /* Set by the backend if it cannot scan each shard behind a proxy. */
    /* Takes a matching name without the prefix. Blocking. An error must end the scan. */
    int (*add)(struct pawli_scan *scan, const char *name, size_t len);
};

/* Marks a text for the CLI's translation catalog. */
#define N_(text) text

/* Collects the findings of pawl_diagnose(). */
struct pawli_report {
    struct pawl_report result;
    unsigned flags;     /* PAWL_DIAGNOSE_* */
    char server[280];   /* Copied into each finding. The backend sets it. */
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

/* In production mode, warns that anybody who reaches the store can use it. */
void pawli_report_no_login(struct pawli_report *report);

/* ---- Building a struct pawl_lock_info. Backends fill in the numeric members directly. ---- */

/* Returns an exclusive pawl lock without holders, or NULL if out of memory. */
struct pawl_lock_info *pawli_lock_info_new(const char *name, size_t name_len);

/* The last word of the holder info of a hold with PAWL_NO_RENEW. */
#define PAWLI_FIXED_LEASE "fixed"

enum pawli_role { PAWLI_HOLDER, PAWLI_WAITER };

/* Appends an entry with the lock's mode and counts it in the total. `process` is the holder
 * info of a client, or "". Both strings are untrusted, and are copied in printable form. The
 * caller keeps to PAWL_INFO_LIST_MAX. Returns NULL if out of memory. */
struct pawl_owner_info *pawli_lock_info_add(struct pawl_lock_info *info, enum pawli_role role,
                                            const char *owner, size_t owner_len,
                                            const char *process);

/* Returns the detail of PAWL_EBUSY if pawl did not write the key that is in the way. */
const char *pawli_foreign_detail(bool expires);

/* Writes the detail of PAWL_EMODE. A limit is used only with PAWL_MODE_SEMAPHORE. */
void pawli_mode_conflict(enum pawl_mode mode, int limit, enum pawl_mode held_mode, int held_limit,
                         char *detail, size_t detail_len);

#endif
