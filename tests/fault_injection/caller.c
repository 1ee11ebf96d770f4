/* Key choice and event logging for the blocking and asynchronous callers. */
#include <stdio.h>
#include <stdlib.h>

#include "events.h"
#include "worker.h"

#define EPOCH_NS INT64_C(6000000000)

unsigned random_below(struct caller *c, unsigned n)
{
    return n == 0 ? 0 : (unsigned)rand_r(&c->seed) % n;
}

void name_op(struct caller *c, char *ret_op, size_t len)
{
    (void)snprintf(ret_op, len, "%s.%u.%u", c->worker->prefix, c->number, c->n_ops++);
}

/*
 * Two keys last for the whole run. Four change every six seconds, which keeps their histories short
 * enough for the exhaustive checker. Six are for long holds.
 */
void pick_key(struct caller *c, char *ret_key, size_t len)
{
    unsigned n = random_below(c, 6);

    if (holds_long(c))
        (void)snprintf(ret_key, len, "held%u", n);
    else if (n < 2)
        (void)snprintf(ret_key, len, "always%u", n);
    else
        (void)snprintf(ret_key, len, "short%u.%lld", n, (long long)(boot_ns() / EPOCH_NS));
}

bool log_check(const char *op, struct pawl_lock *lock)
{
    /* Read the time first, so that a pause cannot make the result appear more recent. */
    int64_t at_ns = boot_ns();
    int64_t left_ms = pawl_lock_remaining_ms(lock);
    int rc = pawl_lock_check(lock);

    event(at_ns, "chk %s %s %lld", op, pawl_result_name(rc), (long long)left_ms);
    return rc == 0;
}

void log_start(const char *op, const char *key, int64_t wait_ms, const char *owner)
{
    event(boot_ns(), "ask %s %s %lld %s", op, key, (long long)wait_ms, owner);
}

void log_result(const char *op, int result, struct pawl_lock *lock)
{
    int64_t at_ns = boot_ns();

    if (result == 0)
        event(at_ns, "got %s PAWL_OK %llu %lld %d", op, (unsigned long long)pawl_lock_token(lock),
              (long long)pawl_lock_remaining_ms(lock), pawl_lock_hold_count(lock));
    else
        event(at_ns, "got %s %s 0 0 0", op, pawl_result_name(result));
}
