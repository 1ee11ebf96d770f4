/* Runs each DNS lookup on a helper thread. The thread signals its result through a descriptor
 * instead of posting a task, because the event loop may be freed before a slow lookup returns. */
#include "net/resolver.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "net/guard.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/instant.h"
#include "util/list.h"

struct pawli_resolve {
    atomic_int refs;          /* one for the requester, and one while the helper thread runs */
    struct pawli_mutex mutex; /* guards `finished` and `result` until `completed` is set */
    struct pawli_wakeup finished;
    struct pawli_lookup result;
    struct pawli_watch watch;
    void (*done)(void *arg);
    void *arg;
    struct pawli_instant started;
    bool completed;
    uint16_t port;
    char host[];
};

static void resolve_unref(struct pawli_resolve *resolve)
{
    if (--resolve->refs > 0)
        return;
    free(resolve->result.addresses);
    pawli_wakeup_close(resolve->finished);
    pawli_mutex_destroy(&resolve->mutex);
    free(resolve);
}

static void *lookup_thread(void *arg)
{
    struct pawli_resolve *resolve = arg;
    struct pawli_lookup result;

    pawli_dns_enter();
    pawli_address_lookup(resolve->host, resolve->port, false, &result);
    pawli_dns_leave();
    pawli_mutex_lock(&resolve->mutex);
    resolve->result = result;
    /* Signal under the mutex, because the loop closes this descriptor as soon as it wakes. */
    pawli_wakeup_signal(resolve->finished);
    pawli_mutex_unlock(&resolve->mutex);
    resolve_unref(resolve);
    return NULL;
}

static int start_lookup(struct pawli_resolve *resolve)
{
    struct pawli_thread thread;

    pawli_address_lookup(resolve->host, resolve->port, true, &resolve->result);
    if (resolve->result.addresses != NULL) {
        pawli_wakeup_signal(resolve->finished);
        return 0;
    }
    resolve->started = pawli_instant_now();
    pawli_guard_init();
    resolve->refs++;
    if (pawli_thread_start(lookup_thread, resolve, &thread) < 0) {
        resolve->refs--;
        return PAWL_ESYSTEM;
    }
    pawli_thread_detach(thread);
    return 0;
}

static void on_lookup_done(struct pawli_watch *watch, unsigned what)
{
    struct pawli_resolve *resolve = PAWLI_CONTAINER(watch, struct pawli_resolve, watch);

    (void)what;
    pawli_loop_unwatch(watch);
    pawli_mutex_lock(&resolve->mutex);
    /* Close the wakeup descriptor before the callback connects, so that a process at its descriptor
     * limit can still open the socket. */
    pawli_wakeup_close(resolve->finished);
    resolve->finished = PAWLI_NO_WAKEUP;
    pawli_mutex_unlock(&resolve->mutex);
    resolve->completed = true;
    resolve->done(resolve->arg);
}

int pawli_resolve_start(struct pawli_loop *loop, const char *host, uint16_t port,
                        void (*done)(void *arg), void *arg, struct pawli_resolve **ret_resolve)
{
    struct pawli_resolve *resolve = malloc(sizeof *resolve + strlen(host) + 1);
    int rc;

    if (resolve == NULL)
        return PAWL_ENOMEM;
    *resolve = (struct pawli_resolve){ .refs = 1,
                                       .mutex = PAWLI_MUTEX_INIT,
                                       .finished = PAWLI_NO_WAKEUP,
                                       .watch.ready = on_lookup_done,
                                       .done = done,
                                       .arg = arg,
                                       .port = port };
    (void)stpcpy(resolve->host, host);
    rc = pawli_wakeup_open(&resolve->finished);
    if (rc == 0)
        rc = pawli_loop_watch(loop, &resolve->watch, resolve->finished.fd, PAWLI_IN);
    if (rc == 0)
        rc = start_lookup(resolve);
    if (rc < 0)
        pawli_resolve_free(resolve);
    else
        *ret_resolve = resolve;
    return rc;
}

bool pawli_resolve_is_done(const struct pawli_resolve *resolve)
{
    return resolve->completed;
}

const struct pawli_address *pawli_resolve_addresses(const struct pawli_resolve *resolve,
                                                    const char **ret_reason)
{
    *ret_reason = resolve->completed ? resolve->result.reason : "";
    return resolve->completed ? resolve->result.addresses : NULL;
}

struct pawli_instant pawli_resolve_started(const struct pawli_resolve *resolve)
{
    return resolve->started;
}

bool pawli_resolve_not_found(const struct pawli_resolve *resolve)
{
    return resolve->completed && resolve->result.not_found;
}

void pawli_resolve_free(struct pawli_resolve *resolve)
{
    if (resolve == NULL)
        return;
    pawli_loop_unwatch(&resolve->watch);
    resolve_unref(resolve);
}
