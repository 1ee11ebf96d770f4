/* Remembers the locks that a connection's try-locks keep finding busy. A further try of such a lock
 * first sends HKEYS, which costs a fraction of the acquire script. If the reply shows a plain
 * record of another owner, the lock is busy. After any other reply, the script follows.
 *
 * This state only chooses the first command. A busy result always comes from a reply to that very
 * try, and only the script grants a lock. */
#ifndef PAWLI_REDIS_NODE_BUSY_LOCKS_H
#define PAWLI_REDIS_NODE_BUSY_LOCKS_H

#include <stdbool.h>
#include <stdint.h>

#include "backend/redis/protocol/request.h"

/* To initialize it, or to forget all locks, zero it. */
struct pawli_busy_locks {
    struct pawli_busy_lock {
        uint64_t name_hash;
        unsigned n_busy;        /* busy results in a row */
        int64_t script_sent_ns; /* of the last script that found the lock busy */
    } locks[64];
};

/* Returns whether the acquire @req should send HKEYS first. */
bool pawli_busy_locks_should_peek(const struct pawli_busy_locks *busy,
                                  const struct pawli_request *req);
/* Records the decoded reply to the acquire @req. */
void pawli_busy_locks_record(struct pawli_busy_locks *busy, const struct pawli_request *req);
/* Records that HKEYS has not shown the lock of @req to be busy. */
void pawli_busy_locks_forget(struct pawli_busy_locks *busy, const struct pawli_request *req);

#endif
