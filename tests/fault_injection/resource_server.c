/*
 * The resource that the locks protect: one fenced and one unfenced register per key.
 *
 * Only the claim with the highest token may write the fenced register. Every request is logged with
 * its result. A timer thread logs scheduling stalls. Exits when stdin closes.
 */
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#include "events.h"
#include "resource.h"

#define CONNECTIONS_MAX 1000
#define N_BUCKETS 4096
#define TICK_NS 10000000
#define LATE_NS 200000000

struct resource {
    struct resource *next;
    char key[RESOURCE_KEY_MAX];
    uint64_t token; /* highest claim so far */
    char owner[RESOURCE_OWNER_MAX];
    int64_t fenced;
    int64_t unfenced;
    int inside; /* fd of the client in the critical section, or 0 */
};

static struct resource *buckets[N_BUCKETS];
static struct pollfd polled[CONNECTIONS_MAX + 2];
static size_t n_polled;

static struct resource *new_resource(void)
{
    struct resource *r = calloc(1, sizeof *r);

    if (r == NULL)
        die("memory");
    return r;
}

static struct resource *resource_of(const char *key)
{
    unsigned hash = 5381;
    struct resource *r;

    for (const char *c = key; *c != '\0'; c++)
        hash = hash * 33 + (unsigned char)*c;
    for (r = buckets[hash % N_BUCKETS]; r != NULL; r = r->next)
        if (strcmp(r->key, key) == 0)
            return r;
    r = new_resource();
    memcpy(r->key, key, sizeof r->key);
    r->next = buckets[hash % N_BUCKETS];
    buckets[hash % N_BUCKETS] = r;
    return r;
}

static bool claim(struct resource *r, const struct resource_request *request)
{
    if (request->token < r->token ||
        (request->token == r->token && strcmp(request->owner, r->owner) != 0))
        return false;
    r->token = request->token;
    memcpy(r->owner, request->owner, sizeof r->owner);
    return true;
}

static bool enter(struct resource *r, int fd)
{
    bool alone = r->inside == 0 || r->inside == fd;

    r->inside = fd;
    return alone;
}

static struct resource_reply handle_request(const struct resource_request *request, int fd)
{
    struct resource *r = resource_of(request->key);
    struct resource_reply a = { .ok = 1 };

    switch (request->what) {
    case RESOURCE_ENTER:
        a.ok = enter(r, fd);
        break;
    case RESOURCE_CLAIM:
        a.ok = claim(r, request);
        a.value = r->fenced;
        break;
    case RESOURCE_READ:
        a.value = r->unfenced;
        break;
    case RESOURCE_PUT:
        r->unfenced = request->value;
        break;
    case RESOURCE_WRITE:
        a.ok = request->token == r->token && strcmp(request->owner, r->owner) == 0;
        if (a.ok)
            r->fenced = request->value;
        break;
    default:
        if (r->inside == fd)
            r->inside = 0;
        break;
    }
    return a;
}

/* Returns false if the connection closed. */
static bool serve(int fd)
{
    struct resource_request request;
    struct resource_reply reply;
    ssize_t n = recv(fd, &request, sizeof request, MSG_DONTWAIT);

    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return true;
    if (n != (ssize_t)sizeof request)
        return false;
    request.key[RESOURCE_KEY_MAX - 1] = '\0';
    request.owner[RESOURCE_OWNER_MAX - 1] = '\0';
    reply = handle_request(&request, fd);
    printf("%lld %c %s %llu %s %d %lld\n", (long long)boot_ns(), request.what, request.key,
           (unsigned long long)request.token, request.owner, reply.ok,
           (long long)(request.what == RESOURCE_PUT || request.what == RESOURCE_WRITE
                           ? request.value
                           : reply.value));
    return send(fd, &reply, sizeof reply, MSG_NOSIGNAL) == (ssize_t)sizeof reply;
}

/* A client that disconnects leaves its critical section. */
static void drop_client(size_t i)
{
    for (size_t b = 0; b < N_BUCKETS; b++)
        for (struct resource *r = buckets[b]; r != NULL; r = r->next)
            if (r->inside == polled[i].fd)
                r->inside = 0;
    close(polled[i].fd);
    polled[i] = polled[--n_polled];
}

static void *tick(void *unused)
{
    int64_t due_ns = boot_ns();

    for (;;) {
        struct timespec at;
        int64_t late_ns;

        due_ns += TICK_NS;
        at = (struct timespec){ .tv_sec = due_ns / 1000000000, .tv_nsec = due_ns % 1000000000 };
        clock_nanosleep(CLOCK_BOOTTIME, TIMER_ABSTIME, &at, NULL);
        late_ns = boot_ns() - due_ns;
        if (late_ns > LATE_NS) {
            printf("%lld T - 0 - 0 %lld\n", (long long)due_ns, (long long)late_ns);
            due_ns += late_ns;
        }
    }
    return unused;
}

static void listen_at(const char *path)
{
    struct sockaddr_un address = { .sun_family = AF_UNIX };
    int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);

    (void)snprintf(address.sun_path, sizeof address.sun_path, "%s", path);
    if (fd < 0 || bind(fd, (struct sockaddr *)&address, sizeof address) != 0 ||
        listen(fd, 128) != 0)
        die(path);
    polled[0] = (struct pollfd){ .fd = STDIN_FILENO, .events = POLLIN };
    polled[1] = (struct pollfd){ .fd = fd, .events = POLLIN };
    n_polled = 2;
}

static void handle_events(void)
{
    for (size_t i = n_polled; i-- > 2;)
        if (polled[i].revents != 0 && !serve(polled[i].fd))
            drop_client(i);
    if (polled[1].revents != 0 && n_polled < CONNECTIONS_MAX + 2) {
        int fd = accept4(polled[1].fd, NULL, NULL, SOCK_CLOEXEC);

        if (fd >= 0)
            polled[n_polled++] = (struct pollfd){ .fd = fd, .events = POLLIN };
    }
}

int main(int argc, char **argv)
{
    pthread_t ticker;

    if (argc != 3 || freopen(argv[2], "w", stdout) == NULL)
        die("usage: resource_server SOCKET LOG");
    /* Best effort: delays in this process would be blamed on lock holders. */
    (void)setpriority(PRIO_PROCESS, 0, -10);
    listen_at(argv[1]);
    if (pthread_create(&ticker, NULL, tick, NULL) != 0)
        die("thread");
    while ((polled[0].revents & (POLLIN | POLLHUP)) == 0) {
        if (poll(polled, n_polled, 1000) > 0)
            handle_events();
    }
    return fflush(stdout) == 0 ? 0 : 1;
}
