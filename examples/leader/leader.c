/* Leader election: the instance that holds the lock leads, and its token numbers the term.
 * Usage: leader URL */
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>

#include <pawl.h>

/* Waits to be elected, then leads until the lock is lost. */
static int serve_one_term(struct pawl_client *client)
{
    PAWL_SCOPED struct pawl_lock *lock = NULL;
    struct pawl_lock_options options = {
        PAWL_SIZE,
        .lease_ms = 2000, /* a standby takes over this long after a crash */
        .wait_ms = PAWL_FOREVER,
        .max_hold_ms = PAWL_UNLIMITED,
    };

    int rc = pawl_lock_acquire(client, "leader", &options, &lock);
    if (rc != PAWL_OK)
        return rc;

    struct pollfd lost = { .fd = pawl_lock_fd(lock), .events = POLLIN };
    printf("elected %" PRIu64 "\n", pawl_lock_token(lock));
    while (!pawl_is_lost(rc = pawl_lock_check(lock))) {
        if (rc == PAWL_OK) {
            /* Do one step of the leader's work here. Pass the token with every write. */
        }
        poll(&lost, 1, 100);
    }
    printf("deposed %" PRIu64 "\n", pawl_lock_token(lock));
    return PAWL_OK;
}

int main(int argc, char **argv)
{
    struct pawl_client *client = NULL;
    int rc = pawl_client_open(argc > 1 ? argv[1] : "redis://127.0.0.1", NULL, &client);

    setlinebuf(stdout);
    while (rc == PAWL_OK || rc == PAWL_EINDETERMINATE)
        rc = serve_one_term(client);
    fprintf(stderr, "leader: %s (%s)\n", pawl_strerror(rc), pawl_error_detail());
    pawl_client_close(client);
    return 1;
}
