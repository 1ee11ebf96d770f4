/* What the two kinds of callers in a worker share. */
#ifndef TESTS_FAULT_INJECTION_WORKER_H
#define TESTS_FAULT_INJECTION_WORKER_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

struct worker {
    struct pawl_client *client;
    const char *judge; /* its socket */
    int64_t lease_ms;
    const char *prefix; /* of operation names: unique among all workers ever started */
    atomic_bool stop;   /* finish what is held, then end */
};

struct caller {
    struct worker *worker;
    unsigned seed;
    unsigned number;
    unsigned n_ops;
};

/* 0 to @n - 1 */
unsigned draw(struct caller *c, unsigned n);

/* All callers but two of a worker hold for longer than a lease: so a fault finds a holder, and
 * somebody who waits behind it. */
static inline bool holds_long(const struct caller *c)
{
    return c->number >= 2;
}

/* A new name for an operation, and one of the keys. */
void name_op(struct caller *c, char *ret_op, size_t len);
void pick_key(struct caller *c, char *ret_key, size_t len);

/* Writes down what the lock says of itself now. True: held. */
bool note_check(const char *op, struct pawl_lock *lock);
void note_ask(const char *op, const char *key, int64_t wait_ms, const char *owner);
void note_got(const char *op, int result, struct pawl_lock *lock);

/* pthread functions; @caller is a struct caller. */
void *call_blocking(void *caller);
void *call_async(void *caller);

#endif
