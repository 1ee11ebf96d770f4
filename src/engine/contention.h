/* Finds out whether somebody waits for a lock that this client holds. A lease uses it in a long
 * hold, and if it is kept beyond its maximum hold time. All functions run on the event loop. */
#ifndef PAWLI_ENGINE_CONTENTION_H
#define PAWLI_ENGINE_CONTENTION_H

#include <stdbool.h>
#include <stdint.h>

#include "core/lock_name.h"
#include "engine/context.h"
#include "util/list.h"
#include "util/timers.h"

/* Polls the store for the waiters of one lock. The caller sets the first four members. */
struct pawli_contention {
    struct pawl_client *client;
    /* Receives each finding. After is_contended, the polling has stopped. */
    void (*report)(struct pawli_contention *contention, bool is_contended);
    /* If the store has answered no poll for this long, the lock counts as contended. A store that
     * renews locks but refuses to show their waiters would otherwise keep a hung holder for ever.
     */
    int64_t timeout_ms;
    bool is_urgent; /* a waiter ends the lock, and does not just raise an alert */

    /* The remaining members are private to contention.c, and must start as zero. */
    struct pawli_name *name; /* NULL unless started */
    struct pawli_timer timer;
    struct pawli_list link;             /* in client->contentions, from the first poll on */
    struct pawli_contention_poll *poll; /* the request in flight, or NULL */
    int64_t failing_since_ns;           /* 0 if the last poll was answered */
    bool is_contended;                  /* an acquire of this client has found the lock busy */
};

/* Starts polling for waiters at @from_ns. Earlier waiters do not count. */
void pawli_contention_start(struct pawli_contention *contention, struct pawli_name *name,
                            int64_t from_ns);
/* Stops polling. Does nothing if it was not started. */
void pawli_contention_stop(struct pawli_contention *contention);
/* Reports that an acquire of this client has found @name busy. A poll would miss a try. */
void pawli_contention_record_busy(struct pawl_client *client, const struct pawli_name *name);

#endif
