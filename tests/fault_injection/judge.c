/* The judge: a resource that many want to change, one register of it fenced and one not.
 *
 *   judge SOCKET LOG
 *
 * Whoever claims with the highest token may write the fenced register; the unfenced one takes every
 * write. Everything asked goes into the log, in its order, with the answer. Beside it a ticker that
 * nobody disturbs says how late this machine runs a thread that is due. Ends when stdin closes. */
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
#include "judge.h"

#define CONNECTIONS_MAX 1000
#define N_BUCKETS 4096
#define TICK_NS 10000000
#define LATE_NS 200000000

struct resource {
    struct resource *next;
    char key[JUDGE_KEY_MAX];
    uint64_t token; /* of the claim that counts */
    char owner[JUDGE_OWNER_MAX];
    int64_t fenced;
    int64_t unfenced;
    int inside; /* descriptor of the connection that is in the section; 0: nobody */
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

static bool claim(struct resource *r, const struct judge_ask *ask)
{
    if (ask->token < r->token || (ask->token == r->token && strcmp(ask->owner, r->owner) != 0))
        return false;
    r->token = ask->token;
    memcpy(r->owner, ask->owner, sizeof r->owner);
    return true;
}

static bool enter(struct resource *r, int fd)
{
    bool alone = r->inside == 0 || r->inside == fd;

    r->inside = fd;
    return alone;
}

static struct judge_answer answer_to(const struct judge_ask *ask, int fd)
{
    struct resource *r = resource_of(ask->key);
    struct judge_answer a = { .ok = 1 };

    switch (ask->what) {
    case JUDGE_ENTER:
        a.ok = enter(r, fd);
        break;
    case JUDGE_CLAIM:
        a.ok = claim(r, ask);
        a.value = r->fenced;
        break;
    case JUDGE_READ:
        a.value = r->unfenced;
        break;
    case JUDGE_PUT:
        r->unfenced = ask->value;
        break;
    case JUDGE_WRITE:
        a.ok = ask->token == r->token && strcmp(ask->owner, r->owner) == 0;
        if (a.ok)
            r->fenced = ask->value;
        break;
    default:
        if (r->inside == fd)
            r->inside = 0;
        break;
    }
    return a;
}

/* False: the connection has ended. */
static bool serve(int fd)
{
    struct judge_ask ask;
    struct judge_answer answer;
    ssize_t n = recv(fd, &ask, sizeof ask, MSG_DONTWAIT);

    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return true;
    if (n != (ssize_t)sizeof ask)
        return false;
    ask.key[JUDGE_KEY_MAX - 1] = '\0';
    ask.owner[JUDGE_OWNER_MAX - 1] = '\0';
    answer = answer_to(&ask, fd);
    printf(
        "%lld %c %s %llu %s %d %lld\n", (long long)boot_ns(), ask.what, ask.key,
        (unsigned long long)ask.token, ask.owner, answer.ok,
        (long long)(ask.what == JUDGE_PUT || ask.what == JUDGE_WRITE ? ask.value : answer.value));
    return send(fd, &answer, sizeof answer, MSG_NOSIGNAL) == (ssize_t)sizeof answer;
}

/* A holder that died in the section is not in it any more. */
static void forget(size_t i)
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

static void turn(void)
{
    for (size_t i = n_polled; i-- > 2;)
        if (polled[i].revents != 0 && !serve(polled[i].fd))
            forget(i);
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
        die("usage: judge SOCKET LOG");
    /* Its own lateness would be taken for that of a holder. Without the right it goes on as is. */
    (void)setpriority(PRIO_PROCESS, 0, -10);
    listen_at(argv[1]);
    if (pthread_create(&ticker, NULL, tick, NULL) != 0)
        die("thread");
    while ((polled[0].revents & (POLLIN | POLLHUP)) == 0) {
        if (poll(polled, n_polled, 1000) > 0)
            turn();
    }
    return fflush(stdout) == 0 ? 0 : 1;
}
