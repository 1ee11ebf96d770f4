/* Two caches that all requests share: the lock list and the report of the store checks. A request
 * refreshes the cache that it opens. Nothing else reads the store. */
#ifndef DASHBOARD_CACHE_H
#define DASHBOARD_CACHE_H

#include <stdint.h>

#include <pawl_admin.h>

#include "common/lock_info.h"
#include "settings.h"

enum cache_kind { CACHE_LOCKS, CACHE_REPORT };

enum urgency {
    URGENCY_MIN_HOLD,
    URGENCY_LEADER,
    URGENCY_HELD,
    URGENCY_WAITERS,
    URGENCY_LONG_HOLD,
    URGENCY_PROBLEM
};

/* One row of the lock list: a lock, and its least healthy holder, which is shown for it. */
struct row {
    const struct pawl_lock_info *lock;
    const struct pawl_owner_info *holder;
    enum verdict verdict;
    enum urgency urgency;
};

struct snapshot {
    int result;       /* of the last attempt to read the store */
    char detail[512]; /* explains an error */
    int64_t age_ms;   /* the time since the read that returned this data began */
    int64_t next_ms;  /* the time until the data is read again */
    int64_t duration_ms;
    struct pawl_lock_list *list;
    struct row *rows; /* one row for each lock in `list`, the most urgent first */
    struct pawl_report *report;
    struct pawl_report *refusals; /* why the store grants no locks; NULL if the probe has failed */
};

/* Opens the client for the store, and returns the result of pawl_client_open(). */
int caches_init(const struct settings *settings);
void caches_destroy(void);

/* Refreshes a cache if it is due, and returns its content, which is valid until cache_close().
 * Blocks while the store is being read, or while another thread has the same cache open. */
const struct snapshot *cache_open(enum cache_kind kind);
void cache_close(enum cache_kind kind);

#endif
