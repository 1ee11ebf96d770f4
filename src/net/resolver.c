/* Runs getaddrinfo() on a helper thread. Completion is signaled through an eventfd instead of a
 * loop task, because a lookup may outlive the loop. */
#include "net/resolver.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <pawl.h>

#include "util/event_fd.h"
#include "util/thread.h"

/* Reference-counted and shared by the helper thread and the loop. */
struct lookup {
    pthread_mutex_t mu;
    int refs;
    int fd;
    char port[8];
    struct addrinfo *list;
    int error;     /* EAI_... */
    int sys_error; /* errno with EAI_SYSTEM */
    char host[];
};

struct pawli_resolve {
    struct pawli_watch watch;
    struct lookup *lookup;
    void (*done)(void *arg);
    void *arg;
    bool completed;
    char reason[160];
};

/* A lock held inside getaddrinfo() during fork() would never be released in the child, so fork()
 * waits for running lookups. The wait is bounded: a lookup that is blocked on a slow DNS server
 * holds no locks. */

#define FORK_TIMEOUT_NS 100000000

static pthread_rwlock_t fork_guard = PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP;
static _Thread_local bool locked_for_fork;

static void before_fork(void)
{
    struct timespec deadline = pawli_monotonic_after(FORK_TIMEOUT_NS);

    locked_for_fork = pthread_rwlock_clockwrlock(&fork_guard, CLOCK_MONOTONIC, &deadline) == 0;
}

static void after_fork_parent(void)
{
    if (locked_for_fork)
        (void)pthread_rwlock_unlock(&fork_guard);
}

static void after_fork_child(void)
{
    fork_guard = (pthread_rwlock_t)PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP;
}

static void register_fork_handlers(void)
{
    (void)pthread_atfork(before_fork, after_fork_parent, after_fork_child);
}

static void lookup_unref(struct lookup *lookup)
{
    int refs;

    pthread_mutex_lock(&lookup->mu);
    refs = --lookup->refs;
    pthread_mutex_unlock(&lookup->mu);
    if (refs > 0)
        return;
    if (lookup->list != NULL)
        freeaddrinfo(lookup->list);
    if (lookup->fd >= 0)
        close(lookup->fd);
    pthread_mutex_destroy(&lookup->mu);
    free(lookup);
}

static void look_up(struct lookup *lookup, int flags)
{
    struct addrinfo hints = { .ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM };
    struct addrinfo *list = NULL;
    int error;
    int sys_error;

    hints.ai_flags = flags | AI_NUMERICSERV;
    (void)pthread_rwlock_rdlock(&fork_guard);
    error = getaddrinfo(lookup->host, lookup->port, &hints, &list);
    /* AI_ADDRCONFIG ignores loopback, so on an IPv6-only host it hides names that resolve to
     * 127.0.0.1. */
    if ((error == EAI_NONAME || error == EAI_NODATA) && (flags & AI_ADDRCONFIG) != 0) {
        hints.ai_flags &= ~AI_ADDRCONFIG;
        error = getaddrinfo(lookup->host, lookup->port, &hints, &list);
    }
    sys_error = errno;
    (void)pthread_rwlock_unlock(&fork_guard);
    pthread_mutex_lock(&lookup->mu);
    lookup->list = error == 0 ? list : NULL;
    lookup->error = error;
    lookup->sys_error = sys_error;
    pawli_event_fd_signal(lookup->fd); /* under the mutex: the loop closes it */
    pthread_mutex_unlock(&lookup->mu);
}

static void *lookup_thread(void *arg)
{
    struct lookup *lookup = arg;

    look_up(lookup, AI_ADDRCONFIG);
    lookup_unref(lookup);
    return NULL;
}

static struct lookup *lookup_new(const char *host, uint16_t port)
{
    size_t len = strlen(host) + 1;
    struct lookup *lookup = calloc(1, sizeof *lookup + len);

    if (lookup == NULL)
        return NULL;
    lookup->refs = 1;
    memcpy(lookup->host, host, len);
    snprintf(lookup->port, sizeof lookup->port, "%u", (unsigned)port);
    lookup->fd = pawli_event_fd();
    lookup->mu = (pthread_mutex_t)PTHREAD_MUTEX_INITIALIZER;
    if (lookup->fd < 0) {
        free(lookup);
        return NULL;
    }
    return lookup;
}

static int start_thread(struct lookup *lookup)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_t thread;
    int rc;

    (void)pthread_once(&once, register_fork_handlers);
    lookup->refs++;
    rc = pawli_thread_start(lookup_thread, lookup, &thread);
    if (rc == 0)
        (void)pthread_detach(thread);
    else
        lookup->refs--;
    return rc;
}

static bool is_literal(const char *host)
{
    struct addrinfo hints = { .ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM };
    struct addrinfo *list = NULL;

    hints.ai_flags = AI_NUMERICHOST;
    if (getaddrinfo(host, NULL, &hints, &list) != 0)
        return false;
    freeaddrinfo(list);
    return true;
}

static void on_lookup_done(struct pawli_watch *watch, unsigned what)
{
    struct pawli_resolve *resolve = PAWLI_CONTAINER(watch, struct pawli_resolve, watch);
    struct lookup *lookup = resolve->lookup;
    char text[96];

    (void)what;
    pawli_loop_unwatch(watch);
    pthread_mutex_lock(&lookup->mu);
    /* Close it now, so that a process at its descriptor limit can open the socket. */
    close(lookup->fd);
    lookup->fd = -1;
    if (lookup->error != 0)
        snprintf(resolve->reason, sizeof resolve->reason, "%s",
                 lookup->error == EAI_SYSTEM ? strerror_r(lookup->sys_error, text, sizeof text)
                                             : gai_strerror(lookup->error));
    pthread_mutex_unlock(&lookup->mu);
    resolve->completed = true;
    resolve->done(resolve->arg);
}

int pawli_resolve_start(struct pawli_loop *loop, const char *host, uint16_t port,
                        void (*done)(void *arg), void *arg, struct pawli_resolve **ret_resolve)
{
    struct pawli_resolve *resolve = calloc(1, sizeof *resolve);
    int rc;

    if (resolve == NULL)
        return PAWL_ENOMEM;
    resolve->done = done;
    resolve->arg = arg;
    resolve->watch.ready = on_lookup_done;
    resolve->lookup = lookup_new(host, port);
    rc = resolve->lookup == NULL ? PAWL_ESYSTEM : 0;
    if (rc == 0)
        rc = pawli_loop_watch(loop, &resolve->watch, resolve->lookup->fd, PAWLI_IN);
    if (rc == 0) {
        if (is_literal(host))
            look_up(resolve->lookup, AI_NUMERICHOST);
        else
            rc = start_thread(resolve->lookup);
    }
    if (rc < 0) {
        pawli_resolve_free(resolve);
        return rc;
    }
    *ret_resolve = resolve;
    return 0;
}

bool pawli_resolve_is_done(const struct pawli_resolve *resolve)
{
    return resolve->completed;
}

const struct addrinfo *pawli_resolve_addresses(const struct pawli_resolve *resolve,
                                               const char **ret_reason)
{
    *ret_reason = resolve->reason;
    return resolve->completed ? resolve->lookup->list : NULL;
}

bool pawli_resolve_not_found(const struct pawli_resolve *resolve)
{
    int error = resolve->completed ? resolve->lookup->error : 0;

    return error == EAI_NONAME || error == EAI_NODATA;
}

void pawli_resolve_free(struct pawli_resolve *resolve)
{
    if (resolve == NULL)
        return;
    pawli_loop_unwatch(&resolve->watch);
    if (resolve->lookup != NULL)
        lookup_unref(resolve->lookup);
    free(resolve);
}
