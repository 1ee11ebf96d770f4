/* The start record keeps pawl run --min-hold from starting a job twice.
 *
 * A store applies the minimum hold time of a lock only when it gets the release, which a crash or
 * an outage can prevent. So before the job starts, pawl run also acquires a second lock with the
 * same mode and minimum hold time, and releases it at once. That lock, NAME:pawl-started, is the
 * start record. It stays taken for the minimum hold time, whatever happens to the host afterwards.
 *
 * The functions that take a client or a record wait for the store. */
#ifndef CLI_COMMON_START_RECORD_H
#define CLI_COMMON_START_RECORD_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>
#include <pawl_admin.h>

struct start_record {
    /* The caller sets this group of members. */
    struct pawl_client *client;
    const char *job_name; /* the name of the job's lock */
    /* The options of the job's lock, with its owner. The record copies what it needs. */
    struct pawl_lock_options options;
    bool is_reentry; /* the owner already held the job's lock, as in a nested pawl run */

    /* The fencing token of the record that this process has written or may have written, or 0. */
    uint64_t token;
    /* After PAWL_EBUSY: a message about the earlier start. NULL if there is no proof of one, as
     * when another host has crashed while it was writing its record. */
    const char *earlier_start;
    /* Only a minority of the Redlock nodes shows that earlier start, so the run must fail. A skip
     * could hide a missed job, and retrying until the record ends could repeat the job. */
    bool is_start_in_doubt;
};

/* Records the start of the job, whose lock the caller must hold. Returns PAWL_OK once the store has
 * confirmed the record; only then may the job start. After any other result, the call may be
 * repeated. */
int start_record_write(struct start_record *record);
/* Deletes what start_record_write() has written, and checks whether a record could be written now.
 * Returns PAWL_OK if so, PAWL_EBUSY or an error. The caller need not hold the job's lock. */
int start_record_check(struct start_record *record);
/* Tries to delete what start_record_write() has written, because the job will not start. */
void start_record_cancel(struct start_record *record);

/* Returns the start record of the lock @name, or NULL if it has none. Prints a message if the store
 * cannot tell. Free the result with pawl_lock_info_free(). */
struct pawl_lock_info *start_record_find(struct pawl_client *client, const char *name);
/* Returns a message that explains a start record whose lock is free. */
const char *lone_start_record_text(void);
/* Returns a message that explains the minimum hold of @holder, and how to end it. @holder belongs
 * to the lock @name, or to its start record. */
const char *min_hold_text(const char *name, const struct pawl_owner_info *holder);

#endif
