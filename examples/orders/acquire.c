/* A blocking acquire cannot be canceled, so a request that must wait uses the asynchronous API. */
#include "acquire.h"

#include <poll.h>
#include <string.h>
#include <sys/eventfd.h>
#include <time.h>
#include <unistd.h>

#include "support/log.h"

struct wait {
    int done_fd;
    int result;
    struct pawl_lock *lock;
};

static int64_t monotonic_ms(void)
{
    struct timespec now;

    (void)clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void on_acquired(void *arg, int result, struct pawl_lock *lock)
{
    struct wait *wait = arg;

    if (result < 0 && pawl_result_class(result) != PAWL_CLASS_NOT_HELD)
        log_line(LOG_WARN, "acquire failed: %s", pawl_error_detail());
    wait->result = result;
    wait->lock = lock;
    (void)!write(wait->done_fd, &(uint64_t){ 1 }, sizeof(uint64_t));
}

static int wait_for_lock(struct app *app, int socket, const char *name,
                         const struct pawl_lock_options *options, struct pawl_lock **ret_lock)
{
    struct wait wait = { .done_fd = eventfd(0, EFD_CLOEXEC) };
    struct pollfd events[] = {
        { wait.done_fd, POLLIN, 0 },
        { socket, POLLRDHUP, 0 },
        { app->stopping_fd, POLLIN, 0 },
    };
    uint64_t id, done;

    if (wait.done_fd < 0)
        return PAWL_ESYSTEM;
    int rc = pawl_lock_acquire_async(app->pawl, name, options, on_acquired, &wait, &id);
    if (rc == PAWL_OK) {
        if (poll(events, 3, -1) < 0 || events[0].revents == 0)
            (void)pawl_cancel(app->pawl, id);
        while (read(wait.done_fd, &done, sizeof done) < 0) /* the callback always runs */
            continue;
        *ret_lock = wait.lock;
        rc = wait.result;
    }
    (void)close(wait.done_fd);
    return rc;
}

int acquire_while_connected(struct app *app, int socket, const char *name,
                            const struct pawl_owner *owner, struct pawl_lock **ret_lock)
{
    struct pawl_lock_options options = { PAWL_SIZE, .owner = owner, .wait_ms = PAWL_NO_WAIT };
    int64_t started_ms = monotonic_ms();

    /* Try once first: an order whose lock is free never competes with waiters for capacity. At the
     * start of an outage that takes seconds, which count toward the wait timeout. */
    int rc = pawl_lock_acquire(app->pawl, name, &options, ret_lock);
    options.wait_ms = app->settings.wait_ms - (monotonic_ms() - started_ms);
    if (rc == PAWL_OK || options.wait_ms <= 0)
        return rc;

    bool admitted = ++app->n_waiting <= (unsigned)app->settings.max_requests * 3 / 4;
    rc = admitted ? wait_for_lock(app, socket, name, &options, ret_lock) : PAWL_ESYSTEM;
    app->n_waiting--;
    return rc;
}

enum outcome acquire_failure(const struct app *app, int result, int *ret_result)
{
    *ret_result = result;
    switch (result) {
    case PAWL_ECANCELED:
        return app->stopping ? SHUTTING_DOWN : CLIENT_GONE;
    case PAWL_EQUEUEFULL:
        return TOO_MANY_WAITING;
    case PAWL_ESYSTEM:
    case PAWL_ENOMEM:
        return OVERLOADED;
    default:
        return LOCK_UNAVAILABLE;
    }
}
