/*
 * The fixture of the C tests on Redis: one server per test file, clients, locks, and recorders for
 * completions and log lines. Uses only the public API.
 */
#ifndef TESTS_LIB_FIXTURE_H
#define TESTS_LIB_FIXTURE_H

#include <setjmp.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pthread.h>

#include <cmocka.h>
#include <pawl_admin.h>

#include "lib/child.h"
#include "lib/events.h"
#include "lib/files.h"
#include "lib/timing.h"
#include "lib/redis_format.h"
#include "lib/relay.h"
#include "lib/server.h"

#define N_OF(array) (sizeof(array) / sizeof(array)[0])

/* ---- fixtures: *state is the file's server ---- */

int server_up(void **state);    /* group set-up */
int server_down(void **state);  /* group tear-down */
int server_clean(void **state); /* per-test setup: a running, empty server */

/* A test that uses the file's server. */
#define SERVED(test) cmocka_unit_test_setup(test, server_clean)
#define RUN_SERVED(tests) cmocka_run_group_tests(tests, server_up, server_down)

/* ---- clients and locks ---- */

/* Opens a client and waits until it is ready. @opts may be NULL. */
struct pawl_client *open_client(const char *url, const struct pawl_client_options *opts);
/* Opens a client without waiting for the connection. */
struct pawl_client *open_only(const char *url, const struct pawl_client_options *opts);

struct pawl_lock_options lock_options(int64_t lease_ms, int64_t wait_ms);
/* Acquires and expects a grant. */
struct pawl_lock *acquire_ok(struct pawl_client *client, const char *key, int64_t lease_ms,
                             int64_t wait_ms);
struct pawl_lock *acquire_as(struct pawl_client *client, const char *key,
                             const struct pawl_owner *owner, int64_t lease_ms, int64_t wait_ms);
/* A re-entry that adds a hold in the store. */
struct pawl_lock *reenter_in_store(struct pawl_client *client, const char *key,
                                   const struct pawl_owner *owner, int64_t lease_ms);
struct pawl_lock *acquire_with(struct pawl_client *client, const char *key,
                               const struct pawl_lock_options *opts);
/* Acquires and expects no grant; returns the result. */
int acquire_fails(struct pawl_client *client, const char *key, int64_t lease_ms, int64_t wait_ms);
/* A client's first wait also connects its subscriber. On a loaded machine, a shorter timeout can
 * end during that setup, with an error instead of PAWL_EBUSY. */
#define FIRST_WAIT_MS 1500
/*
 * Like acquire_fails(), for an expected timeout. Under a sanitizer, retries an indeterminate result
 * caused by a slow engine.
 */
int acquire_times_out(struct pawl_client *client, const char *key, int64_t lease_ms,
                      int64_t wait_ms);
/* Releases, frees and returns the result of the release. */
int release_and_free(struct pawl_lock *lock);
struct pawl_owner *new_owner(const char *label);
struct pawl_stats stats_of(struct pawl_client *client);
/* Asserts a result code. A failure prints both names and the error detail. */
#define EXPECT_RESULT(result, wanted) expect_result((result), (wanted), __FILE__, __LINE__)
void expect_result(int result, int wanted, const char *file, int line);

/* ---- completions ---- */

struct done {
    int n;
    int result;
    struct pawl_lock *lock;
    struct pawl_lock_info *info;
    int64_t at_ms;
};
void on_acquired(void *done, int result, struct pawl_lock *lock);
void on_done(void *done, int result);
void on_inspected(void *done, int result, struct pawl_lock_info *info);
/* Dispatches whenever the descriptor is readable, until @done has run. */
void await_done(struct pawl_client *client, struct done *done, int64_t ms);
/* Dispatches for @ms. */
void dispatch_for(struct pawl_client *client, int64_t ms);

/* ---- log ---- */

struct log_buffer {
    pthread_mutex_t mu;
    size_t len;
    char text[1 << 17];
};
void log_buffer_init(struct log_buffer *b);
void log_buffer_write(void *logs, enum pawl_log_level level, enum pawl_log_kind kind,
                      const char *line);
bool log_buffer_has(struct log_buffer *b, const char *part);
size_t log_buffer_count(struct log_buffer *b, const char *part);

/* ---- server state ---- */

bool exists(struct server *s, const char *key);
long long pttl(struct server *s, const char *key);
/* Counts the keys other than token counters. */
size_t leftovers(struct server *s);
/* Counts the keys without a TTL, other than token counters. */
size_t keys_without_ttl(struct server *s);

/*
 * Iteration count for tests of rare races: @usual by default, @checked with PAWL_SANITIZE, and
 * @full with PAWL_FULL_ROUNDS.
 */
int rounds_of(int usual, int checked, int full);

/* TSan starts a thread of its own at the first pthread_create(). Call this before counting. */
void start_sanitizer_thread(void);

/* ---- helper programs ---- */

/* Starts the scripted client of actor.c and waits until it is connected. */
struct child *actor_start(const char *url);
/* Returns the path of a build output of this directory. Valid until the next call. */
const char *build_path(const char *name);

#endif
