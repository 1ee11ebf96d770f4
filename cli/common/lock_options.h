/* On what terms a lock is asked for: how long to wait for it, and for how long it is held. The same
 * options for run, acquire and hold. */
#ifndef CLI_COMMON_LOCK_OPTIONS_H
#define CLI_COMMON_LOCK_OPTIONS_H

#include <stdint.h>

#include <pawl.h>

#include "common/options.h"

struct terms {
    int64_t wait_ms; /* PAWL_FOREVER: no limit */
    int64_t lease_ms;
    int64_t max_hold_ms; /* PAWL_UNLIMITED: no end */
    int64_t grace_ms;
};

/* Codes of the options; a subcommand's own begin behind them. */
enum { OPT_WAIT = OPT_OWN, OPT_LEASE, OPT_MAX_HOLD, OPT_GRACE, OPT_BEHIND_TERMS };

/* clang-format off */
#define TERMS_LONG                                                                                \
    { "wait", required_argument, NULL, OPT_WAIT },                                                \
    { "lease", required_argument, NULL, OPT_LEASE },                                              \
    { "max-hold", required_argument, NULL, OPT_MAX_HOLD }
/* clang-format on */

/* Before any option: wait for ever, and hold for a day at most. */
void terms_init(struct terms *t);
/* One of these options. 0, or the exit code after the message. */
int terms_take(struct terms *t, const struct options *o, int code, const char *value);
/* After all options: the lease that goes with them, and whether they are in range. 0, or the exit
 * code after the message. */
int terms_finish(struct terms *t, const struct options *o);

/* Ask for the lock on these terms. */
void terms_put(const struct terms *t, struct pawl_lock_options *lock_options);

#endif
