/* The value of an entry, and the rule that decides which entries hold the lock.
 *
 *     pawl2 MODE LIMIT REVOKED QUEUED SINCE LEASE TTL HARD_DEADLINE MIN_HOLD_END
 *     PROCESS
 *     OWNER
 *     HOLD_ID COUNT MODE  (one line for each hold)
 */
#ifndef PAWLI_BACKEND_ORDERED_RECORD_H
#define PAWLI_BACKEND_ORDERED_RECORD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/ordered/recipe.h"
#include "platform/platform.h"

#define PAWLI_TOKEN_PART_MAX (INT64_C(1) << 52) /* an offset plus a revision stays below 2^53 */

struct pawli_record {
    enum pawl_mode mode; /* exclusive if any hold is */
    int limit;           /* 0 unless it is a semaphore */
    bool revoked;
    int64_t lease_ms;
    int64_t ttl_ms; /* no handle was given a deadline more than this long after the write */
    /* Unix times on the writer's clock, or 0. Mutual exclusion does not depend on them. */
    int64_t queued_ms;
    int64_t since_ms;
    int64_t hard_deadline_ms;
    int64_t min_hold_end_ms;
    char process[160];
    char owner[PAWL_OWNER_TEXT_MAX + 1];
    const char *holds; /* points into the parsed value */
    int n_holds;
};

/* Returns false if the value is NULL or not pawl's. The record is then that of an exclusive lock.
 */
bool pawli_record_parse(const char *value, struct pawli_record *ret_record);
/* Whether pawl wrote the value in another format version. The value may be NULL. */
bool pawli_record_has_other_version(const char *value);
bool pawli_record_has_hold(const struct pawli_record *record, const char *id);
/* Formats the record without the hold drop_id and with the hold add. Both may be NULL. Returns a
 * string that the caller frees, or NULL if out of memory. */
char *pawli_record_format(const struct pawli_record *record, const char *drop_id,
                          const struct pawli_hold *add);

/* The number of handles that rely on the holds. Only for display. */
int pawli_record_count_handles(const struct pawli_record *record);
/* Stores the count of a listed hold in `value`, from which the record was parsed. */
void pawli_record_set_count(const struct pawli_record *record, char *value,
                            const struct pawli_hold *hold);

/* Returns the stored token offset, or -1 unless value is a number from 0 to 2^52. */
int64_t pawli_parse_token_offset(const char *value, int len);

/* Sets the mode and limit of an entry from its value. */
void pawli_entry_set_mode(struct pawli_entry *entry);
/* How many owners may hold a lock of this kind at once. */
size_t pawli_capacity(enum pawl_mode mode, int limit);
/* The holders are the leading entries with the mode and limit of the first, up to its capacity. */
size_t pawli_count_holders(const struct pawli_entry *entries, size_t n_entries);

static inline int64_t pawli_unix_ms(void)
{
    return pawli_real_ns() / PAWLI_NS_PER_MS;
}

#endif
