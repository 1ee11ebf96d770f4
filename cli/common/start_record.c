/* Writes and finds the start record of a scheduled job. See start_record.h. */
#include "common/start_record.h"

#include <stdbool.h>
#include <stddef.h>
#include <string.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "common/lock_info.h"
#include "common/options.h"
#include "output/format.h"
#include "output/message.h"

/* A record is written a moment after the job's lock was granted, so it also ends a moment later.
 * The next holder of the lock waits this long for it, instead of skipping its job. */
#define RECORD_WAIT_MS 1000

static const char *record_name(const char *job_name)
{
    return format_text("%s:pawl-started", job_name);
}

const char *lone_start_record_text(void)
{
    return _(
        "The lock is free, but a start record keeps its job from starting again. The job may be incomplete, as after a crash.");
}

const char *min_hold_text(const char *name, const struct pawl_owner_info *holder)
{
    return format_text(
        _("acquired on %s %s ago; its minimum hold ends in %s. To repeat the job now, first run: %s"),
        holder->host, format_duration(holder->held_ms), format_duration(holder->remaining_ms),
        hint_command("break", name));
}

/* Returns whether every holder has been released. Only such a record can prove a start. */
static bool is_complete(const struct pawl_lock_info *info)
{
    return holder_verdict(info, info_worst_holder(info)) == VERDICT_MIN_HOLD;
}

/* Returns PAWL_OK if the owner already has a confirmed record, as when an enclosing pawl run has
 * written one. Otherwise returns PAWL_ENOTLOCKED or an error. */
static int find_owners_record(const struct start_record *record, const char *name)
{
    struct pawl_lock_info *info = NULL;
    int rc = pawl_inspect(record->client, name, &info);
    bool has_record = false;

    /* A start record is a lock that was released and stays taken for its minimum hold time. So the
     * owner has a record if it is a holder with VERDICT_MIN_HOLD. The first two conditions skip the
     * search if the inspection has failed, or if only a minority of the Redlock nodes shows the
     * lock (unconfirmed). */
    for (size_t i = 0; rc == PAWL_OK && !info->unconfirmed && i < info->holders_len; i++)
        has_record |= holder_verdict(info, info->holders[i]) == VERDICT_MIN_HOLD &&
                      strcmp(info->holders[i]->owner, pawl_owner_text(record->options.owner)) == 0;
    pawl_lock_info_free(info);
    return rc == PAWL_OK && !has_record ? PAWL_ENOTLOCKED : rc;
}

/* The record of a shared lock or a semaphore can have several holders. */
static bool has_room(const struct pawl_lock_info *info, enum pawl_mode mode)
{
    return info->mode == mode &&
           (mode == PAWL_MODE_SHARED || info->n_holders < (size_t)info->limit);
}

/* Returns PAWL_OK if no record is in the way. Otherwise looks for the proof of an earlier start,
 * and returns PAWL_EBUSY or an error. */
static int inspect_record(struct start_record *record, const char *name)
{
    const char *owner = pawl_owner_text(record->options.owner);
    struct pawl_lock_info *info = NULL;
    int rc = pawl_inspect(record->client, name, &info);
    bool is_busy = rc == PAWL_OK && !has_room(info, record->options.mode);
    bool is_proof = is_busy && is_complete(info);

    /* This run may have written the record itself, by a release whose reply was lost. */
    for (size_t i = 0; is_proof && i < info->holders_len; i++)
        is_proof = info->holders[i]->token != record->token &&
                   !(record->is_reentry && strcmp(info->holders[i]->owner, owner) == 0);
    if (is_proof) {
        record->earlier_start = info->unconfirmed
                                    ? unconfirmed_text(info)
                                    : min_hold_text(record->job_name, info->holders[0]);
        record->is_start_in_doubt = info->unconfirmed;
    }
    pawl_lock_info_free(info);
    if (is_failure(rc))
        return rc;
    return is_busy ? PAWL_EBUSY : PAWL_OK;
}

/* Revoking a lock cancels its minimum hold time, even if the release is still on its way. */
static int revoke_own_record(const struct start_record *record, const char *name)
{
    int rc = record->token == 0 ? 0 : pawl_force_release(record->client, name, record->token, 0);

    return is_failure(rc) ? rc : PAWL_OK;
}

int start_record_write(struct start_record *record)
{
    const char *name = record_name(record->job_name);
    const struct pawl_lock_options options = { PAWL_SIZE,
                                               .owner = record->options.owner,
                                               .mode = record->options.mode,
                                               .limit = record->options.limit,
                                               .lease_ms = record->options.lease_ms,
                                               .min_hold_ms = record->options.min_hold_ms,
                                               .max_hold_ms = PAWL_UNLIMITED,
                                               .wait_ms = RECORD_WAIT_MS };
    struct pawl_lock *lock = NULL;
    int rc = record->is_reentry ? find_owners_record(record, name) : PAWL_ENOTLOCKED;

    record->earlier_start = NULL;
    if (rc != PAWL_ENOTLOCKED)
        return rc;
    /* An earlier attempt may have left a record that the store has not confirmed. */
    rc = revoke_own_record(record, name);
    if (rc == PAWL_OK)
        rc = pawl_lock_acquire(record->client, name, &options, &lock);
    if (rc == PAWL_EBUSY) {
        rc = inspect_record(record, name);
        return rc == PAWL_OK ? PAWL_EBUSY : rc;
    }
    if (rc != PAWL_OK)
        return rc;
    record->token = pawl_lock_token(lock);
    rc = pawl_lock_release(lock);
    pawl_lock_free(lock);
    /* The minimum hold does not apply while another hold of the owner is left. */
    return rc == PAWL_STILL_HELD ? PAWL_EBUSY : rc;
}

int start_record_check(struct start_record *record)
{
    const char *name = record_name(record->job_name);
    int rc = revoke_own_record(record, name);

    record->earlier_start = NULL;
    return rc == PAWL_OK ? inspect_record(record, name) : rc;
}

void start_record_cancel(struct start_record *record)
{
    (void)revoke_own_record(record, record_name(record->job_name));
}

struct pawl_lock_info *start_record_find(struct pawl_client *client, const char *name)
{
    struct pawl_lock_info *info = NULL;
    int rc = pawl_inspect(client, record_name(name), &info);

    /* A name that is too long for the suffix cannot have a record. */
    if (is_failure(rc) && rc != PAWL_ENAME)
        print_notice(_("cannot check for a start record: %s"), pawl_error_detail());
    if (rc == PAWL_OK && is_complete(info))
        return info;
    pawl_lock_info_free(info);
    return NULL;
}
