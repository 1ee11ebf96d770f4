/* Acquires a handle that has several lock names. core/multi_key_fsm.h decides which names to
 * request or release, and this module carries that out. */
#ifndef PAWLI_ENGINE_MULTI_KEY_H
#define PAWLI_ENGINE_MULTI_KEY_H

#include "engine/handle.h"

/* Sets up a handle for acquiring several names. Call it before the handle's acquire_op starts.
 * Returns 0 or PAWL_ENOMEM. */
int pawli_multi_key_prepare(struct pawl_lock *lock);

#endif
