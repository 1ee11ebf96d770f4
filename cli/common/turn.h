/* Makes parallel nested runs of one lock take turns.
 *
 * A nested pawl run re-enters the lock as the owner of the enclosing run, so the store does not
 * separate it from its siblings. The siblings therefore have a range of bytes in common
 * (sys/byte_lock.h), in which each one that has its turn locks a byte. A run gets its turn if it
 * can go together with each of those: both are readers, or the other is in the same pipeline and
 * could not end without this run. The runs inside a nested run's own job use the next range, so
 * that they do not wait for it. */
#ifndef CLI_COMMON_TURN_H
#define CLI_COMMON_TURN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

struct turn {
    int fd;
    off_t range;
    pid_t pid; /* of the frontend, which identifies the run */
    bool is_shared;
    bool has_full_input;
    pid_t *partners; /* the siblings that are known to need this run */
    size_t n_partners;
    /* When the pipes may be read again, and how long the pause before that is. */
    int64_t search_ns, search_pause_ns;
};

/* Prepares the turn of a run inside @owner's run of the lock @name, and records it in the
 * environment for the job. Call it before the supervisor is forked: the turn then lasts until both
 * pawl processes have exited. Returns 0, or prints an error and returns an exit code. */
int turn_open(struct turn *turn, const char *owner, const char *name, bool is_shared);
/* Acquires the turn without waiting. Returns false if a sibling is in the way. */
bool turn_try_acquire(struct turn *turn);
void turn_release(const struct turn *turn);

#endif
