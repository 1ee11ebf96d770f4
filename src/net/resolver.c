/* getaddrinfo on a helper thread; see resolve.h.
 *
 * The answer comes by an eventfd of the lookup's own and not by the loop's task queue: a lookup
 * may outlive the loop, and a descriptor that both sides hold needs nobody to be alive. */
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

/* Shared by thread and loop; the last of them frees it. */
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
    bool answered;
    char reason[160];
};

/* ---- a fork in the middle ----
 *
 * What getaddrinfo() has locked in a thread of ours stays locked in a child for ever: after a fork
 * right behind pawl_client_open(), one child in three could not look up any name. So a fork waits
 * for lookups, but not for a slow name server: whoever waits for that one has nothing locked. */

#define FORK_WAITS_NS 100000000

static pthread_rwlock_t looking = PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP;
static _Thread_local bool fork_waited;

static void before_fork(void)
{
    struct timespec limit = pawli_monotonic_after(FORK_WAITS_NS);

    fork_waited = pthread_rwlock_clockwrlock(&looking, CLOCK_MONOTONIC, &limit) == 0;
}

static void in_parent(void)
{
    if (fork_waited)
        (void)pthread_rwlock_unlock(&looking);
}

static void in_child(void)
{
    looking = (pthread_rwlock_t)PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP;
}

static void watch_forks(void)
{
    (void)pthread_atfork(before_fork, in_parent, in_child);
}

/* ---- one lookup ---- */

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
    (void)pthread_rwlock_rdlock(&looking);
    error = getaddrinfo(lookup->host, lookup->port, &hints, &list);
    /* For AI_ADDRCONFIG 127.0.0.1 is no address: where all others are of IPv6, a name that leads
     * there is not found. */
    if ((error == EAI_NONAME || error == EAI_NODATA) && (flags & AI_ADDRCONFIG) != 0) {
        hints.ai_flags &= ~AI_ADDRCONFIG;
        error = getaddrinfo(lookup->host, lookup->port, &hints, &list);
    }
    sys_error = errno;
    (void)pthread_rwlock_unlock(&looking);
    pthread_mutex_lock(&lookup->mu);
    lookup->list = error == 0 ? list : NULL;
    lookup->error = error;
    lookup->sys_error = sys_error;
    pawli_event_fd_signal(lookup->fd); /* which the loop then closes, so not without the mutex */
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
    if (lookup->fd < 0 || pthread_mutex_init(&lookup->mu, NULL) != 0) {
        if (lookup->fd >= 0)
            close(lookup->fd);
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

    (void)pthread_once(&once, watch_forks);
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

static void answer_ready(struct pawli_watch *watch, unsigned what)
{
    struct pawli_resolve *resolve = PAWLI_CONTAINER(watch, struct pawli_resolve, watch);
    struct lookup *lookup = resolve->lookup;
    char text[96];

    (void)what;
    pawli_loop_unwatch(watch);
    pthread_mutex_lock(&lookup->mu);
    /* It has been raised and is not touched again: where a program has used up its descriptors, the
     * socket for the answer needs this one. */
    close(lookup->fd);
    lookup->fd = -1;
    if (lookup->error != 0)
        snprintf(resolve->reason, sizeof resolve->reason, "%s",
                 lookup->error == EAI_SYSTEM ? strerror_r(lookup->sys_error, text, sizeof text)
                                             : gai_strerror(lookup->error));
    pthread_mutex_unlock(&lookup->mu);
    resolve->answered = true;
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
    resolve->watch.ready = answer_ready;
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
    return resolve->answered;
}

const struct addrinfo *pawli_resolve_addresses(const struct pawli_resolve *resolve,
                                               const char **ret_reason)
{
    *ret_reason = resolve->reason;
    return resolve->answered ? resolve->lookup->list : NULL;
}

bool pawli_resolve_not_found(const struct pawli_resolve *resolve)
{
    int error = resolve->answered ? resolve->lookup->error : 0;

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
