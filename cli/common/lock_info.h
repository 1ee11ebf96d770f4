/* Helpers for the lock snapshots that pawl_inspect() and pawl_list() return: they find locks and
 * holders, judge a holder's health, and format the result. All commands and the dashboard use them,
 * so that they describe a lock in the same way. */
#ifndef CLI_COMMON_LOCK_INFO_H
#define CLI_COMMON_LOCK_INFO_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <jansson.h>

#include <pawl.h>
#include <pawl_admin.h>

/* A verdict is the diagnosed health of a lock's holder. The values run from the least to the most
 * serious, and are compared to find the worst holder. */
enum verdict {
    VERDICT_MIN_HOLD, /* released or expired, but still in its minimum hold time */
    VERDICT_HEALTHY,
    VERDICT_FIXED,   /* the lease is deliberately not renewed, as after pawl acquire */
    VERDICT_FOREIGN, /* another library holds the lock, so its renewals are unknown */
    /* The lock is within one lease of the end that its maximum hold time enforces. */
    VERDICT_ENDING,
    VERDICT_REVOKED,
    /* The hold has ended, but an open database transaction keeps the lock from passing to a
     * waiter. */
    VERDICT_IN_TRANSACTION,
    VERDICT_EVICTED, /* Redis has evicted the lock, and its holders are unknown */
    VERDICT_LATE,    /* a renewal is overdue */
    VERDICT_DEAD,    /* the holder ran on this host and has exited */
    VERDICT_CORRUPT, /* the lock has more holders than its limit allows */
    VERDICT_NO_EXPIRY
};

/* Returns the health of @holder. This is the result of pawl_holder_state(), except that a holder
 * whose process ran on this host and has exited is VERDICT_DEAD. Thread-safe. */
enum verdict holder_verdict(const struct pawl_lock_info *info,
                            const struct pawl_owner_info *holder);
/* Returns the holder with the most serious verdict, which represents the lock in one-line
 * summaries. Thread-safe. */
const struct pawl_owner_info *info_worst_holder(const struct pawl_lock_info *info);
/* Returns true if @holder is the healthy winner of a leader election: it has the label "leader" and
 * no maximum hold time. Its long hold and its waiting standbys are intended, and must not be
 * reported as problems. */
bool is_healthy_leader(const struct pawl_lock_info *info, const struct pawl_owner_info *holder);
/* Returns true if @owner is among the holders in @info and has not released the lock. */
bool info_is_held_by(const struct pawl_lock_info *info, const char *owner);
/* Returns a message that explains info->unconfirmed. */
const char *unconfirmed_text(const struct pawl_lock_info *info);
/* Returns a message that explains pawl_owner_info.long_hold, and the advice for @holder. */
const char *long_hold_text(void);
const char *long_hold_advice(const struct pawl_lock_info *info,
                             const struct pawl_owner_info *holder);
/* Returns the stable English name of @verdict, as used in JSON. For display, pass it to
 * i18n_translate(). */
const char *verdict_name(enum verdict verdict);
/* Returns a translated sentence that explains the health of @holder to the user. */
const char *verdict_text(const struct pawl_lock_info *info, const struct pawl_owner_info *holder);

enum liveness { LIVENESS_UNKNOWN, LIVENESS_EXITED, LIVENESS_ALIVE };

/* Checks whether the process of @owner is still running. Returns LIVENESS_UNKNOWN for a process on
 * another host or in another container. */
enum liveness owner_liveness(const struct pawl_owner_info *owner);
const char *liveness_text(enum liveness liveness);
/* Returns true if the process of @owner is running on this host, and @pid is that process or one of
 * its descendants. */
bool owner_is_ancestor(const struct pawl_owner_info *owner, int64_t pid);
/* Returns "label@host:pid", or only the owner if its process is unknown. */
const char *owner_summary(const struct pawl_owner_info *owner);

const char *mode_name(enum pawl_mode mode);
/* Compares two elements of pawl_lock_list.locks by name, for qsort() and bsearch(). pawl_list()
 * returns its locks in this order. */
int info_compare_names(const void *a, const void *b);

/* Returns the lock with the same name as `lock`, or NULL. `list` may be NULL. */
const struct pawl_lock_info *list_find(const struct pawl_lock_list *list,
                                       const struct pawl_lock_info *lock);

/* Returns the holder with the same owner and token as `holder`, or NULL. `lock` may be NULL. */
const struct pawl_owner_info *lock_find_holder(const struct pawl_lock_info *lock,
                                               const struct pawl_owner_info *holder);

#define BREAK_WORDS_SIZE 64
/* Writes the arguments for pawl that would break @holder's lock, such as "break --token 42", and
 * returns @words. Thread-safe. */
const char *break_words(const struct pawl_lock_info *info, const struct pawl_owner_info *holder,
                        char words[BREAK_WORDS_SIZE]);
/* Returns a complete "pawl break" command line that a message can suggest. It breaks the holder
 * with the most serious verdict. @flags has extra options, each after a space, or is "". */
const char *hint_break(const struct pawl_lock_info *info, const char *flags);

json_t *info_json(const struct pawl_lock_info *info);
/* Sets the member "name" of @object to the escaped lock name. If escaping has changed the name,
 * also sets "name_hex" to its exact bytes. */
void json_set_name(json_t *object, const char *name, size_t name_len);
/* Prints @value on stdout as ASCII JSON without a newline, and drops the caller's reference to it.
 */
void json_print_part(json_t *value);
/* Like json_print_part(), but ends the line. */
void json_print(json_t *value);

#endif
