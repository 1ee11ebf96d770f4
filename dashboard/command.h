/* Builds the shell command that breaks a lock. The command works in any folder of the dashboard's
 * machine, and contains no secret. */
#ifndef DASHBOARD_COMMAND_H
#define DASHBOARD_COMMAND_H

#include <jansson.h>

#include <pawl_admin.h>

/* Reads common_options and the environment. Call it once, before any thread starts. */
void command_init(void);

/* Returns the command for one holder, or "" if no command can name the lock. Call it only after a
 * successful login: before that, what looks like a user name may be a mistyped password. */
json_t *command_json(const struct pawl_lock_info *lock, const struct pawl_owner_info *holder);

/* Returns the command that frees the lock at once if nobody renews the holder's lease, or else "".
 */
json_t *command_now_json(const struct pawl_lock_info *lock, const struct pawl_owner_info *holder);

/* Returns the names of the environment variables that the shell must set first. */
json_t *command_variables_json(void);

#endif
