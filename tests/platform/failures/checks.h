/* The state of one run of a scenario, and API calls that allow for the injected fault. */
#ifndef TESTS_FAILURES_CHECKS_H
#define TESTS_FAILURES_CHECKS_H

#include "lib/fixture.h"

#define LEASE_MS 400

struct fixture {
    struct server *server;
    const char *url;
    struct relay *relay; /* NULL: straight to the server */
    enum relay_way way;  /* direction of the injected fault */
    struct pawl_client_options opts;
    struct pawl_client *client;
    struct pawl_client *peer;
    struct pawl_lock *outer; /* the lock that the checked one has re-entered, or NULL */
    char key[64];            /* lock name, unique to this run */
    int64_t lease_ms;
    int64_t wait_ms;     /* for a lock that will be free soon */
    bool short_timeouts; /* machine load alone can cause a timeout */
    bool slow;           /* timed out without a fault: rerun */
};

enum clients { NO_CLIENT, ONE_CLIENT, TWO_CLIENTS }; /* connected at the start */

struct scenario {
    const char *name;
    void (*run)(struct fixture *fx);
    enum clients clients;
    enum { BY_SOCKET, BY_NAME, BY_TLS } way; /* to the server */
};

extern const struct scenario scenarios[];
extern const size_t n_scenarios;

/* ---- checked API calls ---- */

/* The outer lock is not renewed. Once it has expired, the client releases its hold. */
bool outer_has_expired(const struct fixture *fx);

/* True once a fault has been injected that allows API calls to fail. */
bool fault_injected(const struct fixture *fx);

/* Returns true if @rc is @wanted. Any other result fails the test, unless an injected fault or
 * machine load explains it. */
bool check_result(struct fixture *fx, int rc, int wanted);

/* Returns NULL if a fault prevented the grant. */
struct pawl_lock *checked_acquire(struct fixture *fx, struct pawl_client *client,
                                  const struct pawl_owner *owner, int64_t wait_ms);
/* Asserts that the server has @lock's token and @count holds, unless @lock reports a loss. */
void check_held(struct fixture *fx, struct pawl_lock *lock, int count);
/* Releases and frees @lock. @outer is its owner's other handle. Both may be NULL. */
void checked_release(struct fixture *fx, struct pawl_lock *lock, struct pawl_lock *outer);
/* Dispatches until @done has run. */
void await_completion(const struct fixture *fx, struct done *done);

/* Queries of the server's state, exempt from fault injection. */
bool lock_exists(const struct fixture *fx);
int holds_of(const struct fixture *fx, const char *owner);
bool queued(const struct fixture *fx);

#define TIMED(fx, ms, call) check_duration((fx), now_ms(), (ms), (call), #call)
int check_duration(const struct fixture *fx, int64_t began_ms, int64_t ms, int rc,
                   const char *call);

#endif
