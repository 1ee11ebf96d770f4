/* Acquires a handle that has several names, by carrying out the decisions of core/multi_key_fsm.h.
 */
#ifndef PAWLI_ENGINE_MULTI_KEY_H
#define PAWLI_ENGINE_MULTI_KEY_H

#include "engine/handle.h"

/* Call it before the handle's acquire_op starts. Returns 0 or PAWL_ENOMEM. */
int pawli_multi_key_prepare(struct pawl_lock *lock);

#endif
