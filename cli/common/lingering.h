/* How other commands deal with a lingering pawl run: one whose job has exited, and that holds the
 * lock only for the job's leftovers (run/leftovers.h).
 *
 * The run announces its state with a second lock, the note, whose label names the leftovers. Every
 * host can read that, on every store.
 *
 * A leftover that waits for the run's own lock would wait for ever. So each waiting command raises
 * a flag that the run can see (sys/byte_lock.h). */
#ifndef CLI_COMMON_LINGERING_H
#define CLI_COMMON_LINGERING_H

#include <stdbool.h>
#include <sys/types.h>

#include <pawl.h>
#include <pawl_admin.h>

/* Returns the name of the note for @owner's hold of the lock @name. */
const char *lingering_note_name(const char *name, const char *owner);
/* Returns a message that names the leftovers if all holders in @info, the state of the lock @name,
 * are lingering runs. Otherwise returns NULL. Blocks for a request per such holder, and one more.
 */
const char *lingering_describe(struct pawl_client *client, const char *name,
                               const struct pawl_lock_info *info);

/* Shows that this process waits for the lock @name. Returns a descriptor whose close() ends that,
 * or -1. */
int waiter_flag_raise(const char *name);
/* Returns true if process @pid waits for the lock @name. @fd is from byte_lock_open(). */
bool waiter_flag_is_raised(int fd, const char *name, pid_t pid);

#endif
