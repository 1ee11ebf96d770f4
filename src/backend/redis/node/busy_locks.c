/* Chooses the try-locks that send HKEYS before the acquire script. See busy_locks.h. */
#include "backend/redis/node/busy_locks.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "backend/redis/protocol/request.h"
#include "platform/platform.h"

/* A try that finds the lock free after HKEYS needs a second round trip. Requiring this many busy
 * results in a row limits the additional requests to one in 16. */
#define MIN_BUSY_RESULTS 16
/* Only the script notices a recovery period, and repairs a missing TTL. Without a regular script,
 * a dead holder's lock could stay busy forever. */
#define SCRIPT_INTERVAL_NS (100 * PAWLI_NS_PER_MS)

static size_t index_of(const struct pawli_busy_locks *busy, const struct pawli_request *req)
{
    return req->acquire.name_hash % (sizeof busy->locks / sizeof *busy->locks);
}

bool pawli_busy_locks_should_peek(const struct pawli_busy_locks *busy,
                                  const struct pawli_request *req)
{
    const struct pawli_busy_lock *lock = &busy->locks[index_of(busy, req)];

    return req->acquire.may_peek && lock->name_hash == req->acquire.name_hash &&
           lock->n_busy >= MIN_BUSY_RESULTS &&
           pawli_boot_ns() - lock->script_sent_ns < SCRIPT_INTERVAL_NS;
}

void pawli_busy_locks_record(struct pawli_busy_locks *busy, const struct pawli_request *req)
{
    struct pawli_busy_lock *lock = &busy->locks[index_of(busy, req)];
    bool is_same_lock = lock->name_hash == req->acquire.name_hash;

    if (req->acquire.peeks)
        return;
    if (!req->reply.has_plain_holder) {
        if (is_same_lock)
            lock->n_busy = 0;
        return;
    }
    if (!is_same_lock)
        *lock = (struct pawli_busy_lock){ .name_hash = req->acquire.name_hash };
    lock->n_busy += lock->n_busy < MIN_BUSY_RESULTS;
    lock->script_sent_ns = req->sent_ns;
}

void pawli_busy_locks_forget(struct pawli_busy_locks *busy, const struct pawli_request *req)
{
    busy->locks[index_of(busy, req)].n_busy = 0;
}
