/* Makes parallel nested runs of one lock take turns.
 *
 * A nested pawl run re-enters the lock as the owner of the enclosing run, so the store does not
 * separate it from its siblings. Each nested run therefore first locks a byte that it has in common
 * with them: exclusively, or shared if it is a reader. The runs inside its own job use the next
 * byte, so that they do not wait for it. */
#ifndef CLI_COMMON_TURN_H
#define CLI_COMMON_TURN_H

#include <stdbool.h>
#include <sys/types.h>

struct turn {
    int fd;
    off_t offset;
    bool is_shared;
};

/* Prepares the turn of a run inside @owner's run of the lock @name, and records it in the
 * environment for the job. Call it before the supervisor is forked: the turn then lasts until both
 * pawl processes have exited. Returns 0, or prints an error and returns an exit code. */
int turn_open(struct turn *turn, const char *owner, const char *name, bool is_shared);
/* Acquires the turn without waiting. Returns false if a sibling has it. */
bool turn_try_acquire(const struct turn *turn);
void turn_release(const struct turn *turn);

#endif
