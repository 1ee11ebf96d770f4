/* Shared setup of the conformance tests. They use only <pawl.h>, so they run on every backend. */
#ifndef TESTS_CONFORMANCE_FIXTURE_H
#define TESTS_CONFORMANCE_FIXTURE_H

#include <setjmp.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <pawl_admin.h>

#include "lib/events.h"
#include "lib/timing.h"

#define SHORT_LEASE_MS 2000 /* The shortest lease that every store supports. */
#define TIMEOUT_MS 20000    /* For events that must happen. Shorter than the default lease. */

/* Every test gets two connected clients, an owner and a lock name that no other test uses. */
extern const char *store_url;
extern struct pawl_client *client_a;
extern struct pawl_client *client_b;
extern struct pawl_owner *owner;
extern char name[64];

void register_test(const char *test_name, CMUnitTestFunction function);

#define TEST(test_name)                                                                            \
    static void test_name(void **state);                                                           \
    __attribute__((constructor)) static void register_##test_name(void)                            \
    {                                                                                              \
        register_test(#test_name, test_name);                                                      \
    }                                                                                              \
    static void test_name(__attribute__((unused)) void **state)

#define EXPECT(call, expected)                                                                     \
    do {                                                                                           \
        int result_ = (call);                                                                      \
        if (result_ != (expected))                                                                 \
            fail_msg("%s: got %s, expected %s. %s", #call, pawl_result_name(result_),              \
                     pawl_result_name(expected), pawl_error_detail());                             \
    } while (0)

/* Skips a test on a store without the feature. Another test checks that the store refuses it.
 * conformance_runner.py looks for the message. */
#define REQUIRE(capability)                                                                        \
    do {                                                                                           \
        if (!supports(capability)) {                                                               \
            print_message("the store lacks " #capability "\n");                                    \
            skip();                                                                                \
        }                                                                                          \
    } while (0)

bool supports(unsigned capability);
struct pawl_client *open_client(void);

/* Default options with a wait timeout of TIMEOUT_MS. The owner may be NULL. */
struct pawl_lock_options options_for(const struct pawl_owner *lock_owner);
struct pawl_lock_options with_short_lease(struct pawl_lock_options options);
/* Makes a re-entry ask the store. */
struct pawl_lock_options without_renewal(struct pawl_lock_options options);
/* Records the events of the lock. */
struct pawl_lock_options with_events(struct pawl_lock_options options, struct events *events);
/* Acquires the test's lock or fails the test. */
struct pawl_lock *acquire(struct pawl_client *client, struct pawl_lock_options options);
/* Tries once, releases the lock if it was granted, and returns the result of the acquire. */
int try_acquire(struct pawl_client *client, struct pawl_lock_options options);
/* Releases and frees the handle. Returns the result of the release. */
int release(struct pawl_lock *lock);
/* Expects an error of the store or the connection, and so neither a grant nor a busy lock. */
void expect_store_error(int result);
/* Frees the lock in the store without notifying its holder. */
void force_release_now(void);
/* Inspects the test's lock, which must be held. Free the result with pawl_lock_info_free(). */
struct pawl_lock_info *inspect(void);
bool is_locked(void);
size_t count_waiters(void);
struct pawl_stats stats_of(struct pawl_client *client);

/* Waits for the one loss event, and expects every other way of asking to give the same reason. */
void expect_loss(struct pawl_lock *lock, struct events *events, int reason);
/* Expects that the handle reports its loss by the time client_b has the lock. Frees the handle. */
void expect_lost_before_next_grant(struct pawl_lock *old, struct events *events, int reason);

/* An asynchronous acquire of the test's lock. */
struct waiter {
    uint64_t id;
    bool done;
    int result;
    struct pawl_lock *lock;
};

void waiter_start(struct waiter *waiter, struct pawl_client *client,
                  struct pawl_lock_options options);
/* Starts a waiter and returns once it is in the queue. Needs PAWL_CAP_FIFO. */
void enqueue(struct waiter *waiter, struct pawl_client *client, struct pawl_lock_options options);
/* The completion callback. Its argument is the waiter. */
void waiter_complete(void *arg, int result, struct pawl_lock *lock);
/* Dispatches the completions of both clients first. */
bool waiter_is_done(const struct waiter *waiter);
/* Waits for the completion and returns its result. */
int waiter_result(const struct waiter *waiter);
void expect_grant_and_release(const struct waiter *waiter);

/*
 * Freezes all servers of the store, or skips the test if no controller started this program. Only
 * a test whose name starts with "outage_" may call it: those have the store to themselves.
 */
void pause_store(void);
void resume_store(void);

#endif
