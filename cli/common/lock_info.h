/* Searches, assesses and formats the snapshots of locks, so that all commands agree. */
#ifndef CLI_COMMON_LOCK_INFO_H
#define CLI_COMMON_LOCK_INFO_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <jansson.h>

#include <pawl.h>
#include <pawl_admin.h>

/* In increasing order of importance. */
enum verdict {
    VERDICT_MIN_HOLD, /* Released, but kept for its minimum hold time. */
    VERDICT_HEALTHY,
    VERDICT_FIXED,   /* Not renewed by design, as after pawl acquire. */
    VERDICT_FOREIGN, /* Held through another library, so its renewals are unknown. */
    VERDICT_ENDING,  /* Within one lease of its hard deadline. */
    VERDICT_REVOKED,
    VERDICT_IN_TRANSACTION, /* Ended, but an open transaction keeps it from passing on. */
    VERDICT_LATE,           /* A renewal is overdue. */
    VERDICT_DEAD,           /* The holder ran on this host and has exited. */
    VERDICT_CORRUPT,        /* More holders than the limit. */
    VERDICT_NO_EXPIRY
};

/* pawl_holder_state(), and what only the holder's own host can see. This function and the next are
 * thread-safe. */
enum verdict holder_verdict(const struct pawl_lock_info *info,
                            const struct pawl_owner_info *holder);
/* The holder with the worst verdict, which represents the lock in one-line summaries. */
const struct pawl_owner_info *info_worst_holder(const struct pawl_lock_info *info);
/* A leader has the label "leader" and no maximum hold time. Its long hold is intended, and its
 * waiters are standbys. */
bool is_healthy_leader(const struct pawl_lock_info *info, const struct pawl_owner_info *holder);
/* Whether a listed holder has this owner and has not released the lock. */
bool info_is_held_by(const struct pawl_lock_info *info, const char *owner);
/* The stable name of a verdict in JSON. The catalog translates it. */
const char *verdict_name(enum verdict verdict);
/* Explains a holder's verdict (its diagnosed health). */
const char *verdict_text(const struct pawl_lock_info *info, const struct pawl_owner_info *holder);

enum liveness { LIVENESS_UNKNOWN, LIVENESS_EXITED, LIVENESS_ALIVE };

/* Unknown for a process on another host or in another container. */
enum liveness owner_liveness(const struct pawl_owner_info *owner);
const char *liveness_text(enum liveness liveness);
/* Whether the local process `pid` is the owner's live process or one of its descendants. */
bool owner_is_ancestor(const struct pawl_owner_info *owner, int64_t pid);
/* Returns "label@host:pid", or only the owner if its process is unknown. */
const char *owner_summary(const struct pawl_owner_info *owner);

const char *mode_name(enum pawl_mode mode);
/* Compares elements of pawl_lock_list.locks in the order of pawl_list(). */
int info_compare_names(const void *a, const void *b);

/* Returns the lock with the same name as `lock`, or NULL. `list` may be NULL. */
const struct pawl_lock_info *list_find(const struct pawl_lock_list *list,
                                       const struct pawl_lock_info *lock);

/* Returns the holder with the same owner and token as `holder`, or NULL. `lock` may be NULL. */
const struct pawl_owner_info *lock_find_holder(const struct pawl_lock_info *lock,
                                               const struct pawl_owner_info *holder);

#define BREAK_WORDS_SIZE 64
/* Writes the subcommand and the options that break this holder, and returns `words`. Thread-safe.
 */
const char *break_words(const struct pawl_lock_info *info, const struct pawl_owner_info *holder,
                        char words[BREAK_WORDS_SIZE]);
/* Like hint_command(), for a `pawl break` of the worst holder. `flags` is "" or starts with a
 * space. */
const char *hint_break(const struct pawl_lock_info *info, const char *flags);

json_t *info_json(const struct pawl_lock_info *info);
/* Sets "name" to the printable name, and also "name_hex" if that changed it. */
void json_set_name(json_t *object, const char *name, size_t name_len);
/* Prints the value as one ASCII line and releases it. */
void json_print(json_t *value);

#endif
