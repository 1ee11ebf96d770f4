/* The record, which is the text that a queue entry stores as its value, and the rule that decides
 * which entries hold the lock. A record has this format:
 *
 *     pawl2 MODE LIMIT REVOKED QUEUED SINCE LEASE TTL HARD_DEADLINE MIN_HOLD_END
 *     PROCESS
 *     OWNER
 *     HOLD_ID COUNT MODE
 *
 * The last line is repeated for each hold, that is, for each acquire by the owner. */
#ifndef PAWLI_BACKEND_ORDERED_RECORD_H
#define PAWLI_BACKEND_ORDERED_RECORD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/ordered/recipe.h"
#include "platform/platform.h"

/* A fencing token is an offset plus a revision. This limit on each part keeps the sum below 2^53,
 * so that a double represents it exactly. */
#define PAWLI_TOKEN_PART_MAX (INT64_C(1) << 52)

struct pawli_record {
    enum pawl_mode mode; /* exclusive if any of the owner's holds is exclusive */
    int limit;           /* the number of permits of a semaphore; otherwise 0 */
    bool revoked;
    int64_t lease_ms;
    /* Every deadline that the owner has been given is at most this long after the write of this
     * record. The owner's other processes read it so that they do not shorten the lease. */
    int64_t ttl_ms;
    /* The next four members are Unix times on the writer's clock, or 0. Mutual exclusion does not
     * depend on them, so a wrong clock cannot cause two holders. */
    int64_t queued_ms; /* when the owner joined the queue; in a minimum hold, its last write */
    int64_t since_ms;  /* when the owner got the lock; for a waiter, its last write */
    int64_t hard_deadline_ms; /* when the maximum hold time ends */
    int64_t min_hold_end_ms;  /* when the minimum hold time ends */
    char process[160];
    char owner[PAWL_OWNER_TEXT_MAX + 1];
    const char *holds; /* the lines of the holds; points into the text that was parsed */
    int n_holds;
};

/* Parses an entry's value. Returns false if the value is NULL or not in pawl's format. *ret_record
 * then describes an exclusive lock without holds, so an unknown entry excludes everybody else. */
bool pawli_record_parse(const char *value, struct pawli_record *ret_record);
/* Whether pawl wrote the value in another format version. The value may be NULL. */
bool pawli_record_has_other_version(const char *value);
bool pawli_record_has_hold(const struct pawli_record *record, const char *id);
/* Formats the record without the hold drop_id and with the hold add. Both may be NULL. Returns a
 * string that the caller frees, or NULL if out of memory. */
char *pawli_record_format(const struct pawli_record *record, const char *drop_id,
                          const struct pawli_hold *add);

/* Returns whether a holder's entry, which expires in `remaining_ms`, was written to last for a
 * minimum hold time instead of its lease. If so, sets *ret_lease_left_ms to what is left of that
 * lease, which is negative once the holder has stopped renewing it. */
bool pawli_record_outlasts_lease(const struct pawli_record *record, int64_t remaining_ms,
                                 int64_t *ret_lease_left_ms);

/* The maximum lifetime, as in backend/lifetime.h. */
static inline int64_t pawli_record_lifetime_ms(const struct pawli_record *record)
{
    return record->hard_deadline_ms != 0 ? record->hard_deadline_ms - record->since_ms : 0;
}

static inline void pawli_record_set_lifetime(struct pawli_record *record, int64_t lifetime_ms)
{
    record->hard_deadline_ms = lifetime_ms != 0 ? record->since_ms + lifetime_ms : 0;
}

/* Returns the owner's re-entry count: the sum of the counts of all holds. Only for display. */
int pawli_record_count_handles(const struct pawli_record *record);
/* Overwrites the hold's re-entry count in `value`, the text from which `record` was parsed. Does
 * nothing if the record does not contain the hold. */
void pawli_record_set_count(const struct pawli_record *record, char *value,
                            const struct pawli_hold *hold);

/* Parses the stored offset of fencing tokens. Returns -1 unless it is a number from 0 to 2^52. */
int64_t pawli_parse_token_offset(const char *value, int len);

/* Sets the mode and limit of an entry from its value. */
void pawli_entry_set_mode(struct pawli_entry *entry);
/* How many owners may hold a lock of this kind at once. */
size_t pawli_capacity(enum pawl_mode mode, int limit);
/* Returns how many entries at the front of a queue hold the lock. They are the leading entries with
 * the same mode and limit as the first: one writer, any number of readers, or up to a semaphore's
 * limit. */
size_t pawli_count_holders(const struct pawli_entry *entries, size_t n_entries);

static inline int64_t pawli_unix_ms(void)
{
    return pawli_real_ns() / PAWLI_NS_PER_MS;
}

#endif
