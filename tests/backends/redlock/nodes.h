/* Runs the Redlock backend on real servers, without the engine, in an order that the test chooses.
 * The client's clock stands still until the test advances it, and the requests of ballots and
 * queries are pending until the test delivers them. All others, such as a gate's, are sent at once.
 *
 * The nodes are named "a", "b" and so on. A string such as "aab" names one request per letter: the
 * oldest that is pending for that node. */
#ifndef TESTS_BACKENDS_REDLOCK_NODES_H
#define TESTS_BACKENDS_REDLOCK_NODES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "backend/backend.h"
#include "backend/redis/protocol/request.h"
#include "lib/server.h"

#define NODES_MAX 5
#define LEASE_MS 600000 /* the servers' clocks keep running, so this outlasts any test */
#define TRY_MS 5000     /* how long a try may take */
#define NO_RESULT 999

/* A hold, and what the backend has reported about it. */
struct lock {
    struct pawli_hold *hold;
    uint64_t owner_token; /* returned by the event of that name */
    int acquired, released, release_error, n_left;
    struct pawli_grant grant;
    bool waited, is_held, finished;
};

extern struct client {
    struct pawli_store *store;
    int state; /* as last reported */
    int n_revalidations;
    int n_sent[PAWLI_OPS]; /* of the requests that are sent at once */
    bool can_withdraw;     /* pending requests count as not yet written to a socket */
    bool delays_gate;      /* a gate's renewals are pending too */
    char paused;           /* a node that open_store() pauses, or 0 */
    int64_t frozen_ns;     /* added to the wall clock only */
} client;

/* Starts the server if it does not run. */
struct server *server(char node);
void run_on(const char *nodes, const char *command);
/* These return when the client has noticed the change. */
void stop_nodes(const char *nodes);
void start_nodes(const char *nodes);

void open_store(const char *nodes, int recovery_period_s);
/* A cmocka teardown. Checks that closing finishes every hold and leaves no timer. */
int close_store(void **state);
void advance_ms(int64_t ms);

/* Fills in a hold for an acquire. A wait of 0 is a try. */
struct lock *new_lock(const char *name, const char *owner, int64_t wait_ms);

/* Lists the pending requests of each node, as in "acquire release|release|". */
const char *pending(void);
struct pawli_request *oldest(char node);
/* Sends the requests one by one, and lets the backend handle each reply. */
void deliver(const char *nodes);
/* Also delivers the requests that follow from the replies. */
void deliver_all(void);
/* Completes the requests without sending them. */
void inject(const char *nodes, struct pawli_reply reply);
/* Moves the oldest request behind the others, as when it is resent. */
void requeue(char node);

#endif
