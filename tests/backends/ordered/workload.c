/* A client for the tests that count what a workload costs. Usage: workload URL
 *
 * It reads lines "ACTION NAME MODE COUNT" and prints "done" after each. MODE is mutex, reader or
 * permit. The actions acquire the lock COUNT times:
 *
 * - hold: and keep each lock.
 * - fill: and keep each lock, with a number appended to NAME.
 * - cycle: and release each lock at once.
 * - try: like cycle, but without waiting.
 * - nest: with one owner, and then release the locks from the innermost one. */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#define COUNT_MAX 20000
#define PERMITS 2000
#define TIMEOUT_MS 20000
#define LEASE_MS 900000 /* so long that no renewal is counted */

static void check(int result)
{
    if (result >= 0)
        return;
    (void)fprintf(stderr, "%s (%s)\n", pawl_strerror(result), pawl_error_detail());
    exit(EXIT_FAILURE);
}

static void release(struct pawl_lock *lock)
{
    check(pawl_lock_release(lock));
    pawl_lock_free(lock);
}

static void run(struct pawl_client *client, const char *action, const char *name,
                struct pawl_lock_options options, int count)
{
    static struct pawl_lock *locks[COUNT_MAX];
    bool tries = strcmp(action, "try") == 0, nests = strcmp(action, "nest") == 0;
    struct pawl_owner *owner = NULL;
    char numbered[80];

    if (nests)
        check(pawl_owner_new(NULL, &owner));
    options.owner = owner;
    options.wait_ms = tries ? PAWL_NO_WAIT : TIMEOUT_MS;
    for (int i = 0; i < count; i++) {
        (void)snprintf(numbered, sizeof numbered, "%s:%d", name, i);
        check(pawl_lock_acquire(client, strcmp(action, "fill") == 0 ? numbered : name, &options,
                                &locks[i]));
        if (tries || strcmp(action, "cycle") == 0)
            release(locks[i]);
    }
    while (nests && count > 0)
        release(locks[--count]);
    pawl_owner_free(owner);
}

int main(int argc, char **argv)
{
    struct pawl_client *client;
    char action[16], name[64], mode[16], count[8];

    check(pawl_client_open(argv[argc - 1], NULL, &client));
    check(pawl_client_ready(client, TIMEOUT_MS));
    while (scanf("%15s %63s %15s %7s", action, name, mode, count) == 4) {
        struct pawl_lock_options options = { PAWL_SIZE, .lease_ms = LEASE_MS,
                                             .max_hold_ms = LEASE_MS };
        long n = strtol(count, NULL, 10);

        if (strcmp(mode, "reader") == 0)
            options.mode = PAWL_MODE_SHARED;
        if (strcmp(mode, "permit") == 0) {
            options.mode = PAWL_MODE_SEMAPHORE;
            options.limit = PERMITS;
        }
        check(n <= COUNT_MAX ? PAWL_OK : PAWL_EINVAL);
        run(client, action, name, options, (int)n);
        (void)puts("done");
        (void)fflush(stdout);
    }
    pawl_client_close(client);
    return 0;
}
