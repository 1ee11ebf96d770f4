/* Shared by the blocking and asynchronous callers. */
#ifndef TESTS_FAULT_INJECTION_WORKER_H
#define TESTS_FAULT_INJECTION_WORKER_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

struct worker {
    struct pawl_client *client;
    const char *resource; /* socket path */
    int64_t lease_ms;
    const char *prefix; /* unique prefix for operation names */
    atomic_bool stop;   /* finish current operations and exit */
};

struct caller {
    struct worker *worker;
    unsigned seed;
    unsigned number;
    unsigned n_ops;
};

/* Returns a random number from 0 to @n - 1. */
unsigned random_below(struct caller *c, unsigned n);

/* Most callers hold for longer than a lease, so that faults hit locks that have waiters. */
static inline bool holds_long(const struct caller *c)
{
    return c->number >= 2;
}

/* Generates a unique operation name. */
void name_op(struct caller *c, char *ret_op, size_t len);
void pick_key(struct caller *c, char *ret_key, size_t len);

/* Checks the lock and logs the result. Returns true if it is held. */
bool log_check(const char *op, struct pawl_lock *lock);
void log_start(const char *op, const char *key, int64_t wait_ms, const char *owner);
void log_result(const char *op, int result, struct pawl_lock *lock);

/* Thread entry points. @caller is a struct caller. */
void *call_blocking(void *caller);
void *call_async(void *caller);

#endif
