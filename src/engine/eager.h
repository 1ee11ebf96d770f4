/* Starts asynchronous calls. With PAWL_EAGER, the calling thread does their I/O where it can. */
#ifndef PAWLI_ENGINE_EAGER_H
#define PAWLI_ENGINE_EAGER_H

#include <stdint.h>

#include <pawl.h>

#include "engine/context.h"

/* Starts an operation whose `deliver` is set. The callback may run, and free @op, before this
 * returns. */
void pawli_operation_start(struct pawli_operation *op);
/* Starts an operation whose callback takes only the result. cb may be NULL. */
void pawli_operation_post(struct pawli_operation *op, void (*deliver)(struct pawli_operation *op),
                          pawl_done_cb cb, void *arg);
/* Collects new calls until @until_ns. 0 starts them now. */
void pawli_client_cork(struct pawl_client *client, int64_t until_ns);

#endif
