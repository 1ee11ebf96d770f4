/* The relay thread owns all sockets. Tests change its rules under the mutex and then wake it. */
#include "lib/relay_internal.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "lib/timing.h"

#define REPLAY_MS 1000         /* enough for the server to read it */
#define STAND_IN "INTERCEPTED" /* a command that no server knows */

/* ---- bytes ---- */

static void append(struct stream *stream, const void *bytes, size_t len, int64_t due_ms)
{
    struct chunk *c = malloc(sizeof *c + len);

    if (c == NULL)
        abort();
    c->next = NULL;
    c->due_ms = due_ms;
    c->len = len;
    c->at = 0;
    memcpy(c->bytes, bytes, len);
    *stream->end = c;
    stream->end = &c->next;
}

static void clear(struct stream *stream)
{
    while (stream->first != NULL) {
        struct chunk *c = stream->first;

        stream->first = c->next;
        free(c);
    }
    stream->end = &stream->first;
}

void relay_end_pair(struct relay *r, size_t i)
{
    struct pair *p = r->pairs[i];
    /* Close with a TCP RST. */
    struct linger reset = { .l_onoff = 1, .l_linger = 0 };

    for (int way = 0; way < 2; way++) {
        clear(&p->stream[way]);
        if (p->fd[way] < 0)
            continue;
        setsockopt(p->fd[way], SOL_SOCKET, SO_LINGER, &reset, sizeof reset);
        close(p->fd[way]);
    }
    free(p);
    r->pairs[i] = r->pairs[--r->n_pairs];
}

/* Replaces a request that is to get the injected reply with STAND_IN. The server's error then marks
 * the place of that reply among those to other requests in flight. Returns the bytes consumed. */
static size_t intercept_request(struct relay *r, struct pair *p, const char *bytes, size_t len,
                                int64_t due_ms)
{
    const char *next = memmem(bytes, len, "\r\n*", 3);
    size_t n = next == NULL ? len : (size_t)(next - bytes) + 2;

    if (r->inject_count > 0 && memmem(bytes, n, r->inject_match, strlen(r->inject_match)) != NULL) {
        r->inject_count--;
        memcpy(p->injected, r->inject_text, sizeof p->injected);
        append(&p->stream[RELAY_UP], STAND_IN "\r\n", sizeof STAND_IN + 1, due_ms);
    } else {
        append(&p->stream[RELAY_UP], bytes, n, due_ms);
    }
    return n;
}

/* Replaces the server's error about STAND_IN with the injected reply. Returns the bytes consumed.
 */
static size_t intercept_reply(struct pair *p, const char *bytes, size_t len, int64_t due_ms)
{
    const char *end = memchr(bytes, '\n', len);
    size_t n = end == NULL ? len : (size_t)(end - bytes) + 1;

    if (memmem(bytes, n, STAND_IN, strlen(STAND_IN)) != NULL)
        append(&p->stream[RELAY_DOWN], p->injected, strlen(p->injected), due_ms);
    else
        append(&p->stream[RELAY_DOWN], bytes, n, due_ms);
    return n;
}

static void replace(const struct relay *r, char *bytes, size_t len)
{
    size_t n = strlen(r->replace_from);
    char *at = n == 0 ? NULL : memmem(bytes, len, r->replace_from, n);

    if (at != NULL)
        memcpy(at, r->replace_to, n);
}

/* Only scripts and HDEL are kept for replay, because other commands do not change locks. */
static void keep_request(struct relay *r, const char *bytes, size_t len)
{
    if (len > sizeof r->request || bytes[0] != '*' || bytes[len - 1] != '\n' ||
        (memmem(bytes, len, "EVALSHA", 7) == NULL && memmem(bytes, len, "HDEL", 4) == NULL))
        return;
    memcpy(r->request, bytes, len);
    r->request_len = len;
}

static void receive_chunk(struct relay *r, struct pair *p, enum relay_way way)
{
    struct rules *w = &r->rules[way];
    char bytes[65536];
    ssize_t n = recv(p->fd[!way], bytes, sizeof bytes, MSG_DONTWAIT);
    int64_t due_ms = now_ms();

    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (n <= 0) {
        p->stream[way].ended = true;
        return;
    }
    if (p->ends_ms != 0)
        return;
    if (way == RELAY_UP)
        keep_request(r, bytes, (size_t)n);
    if (way == RELAY_UP && r->record != NULL)
        fwrite(bytes, 1, (size_t)n, r->record);
    if (w->mute_at > 0 && --w->mute_at == 0) {
        w->triggered = true;
        p->stream[way].held = true;
    }
    if (w->delay_max_ms > 0)
        due_ms += w->delay_min_ms + rand_r(&r->seed) % (w->delay_max_ms - w->delay_min_ms + 1);
    if (w->drop)
        return;
    if (way == RELAY_DOWN)
        replace(r, bytes, (size_t)n);
    if (way == RELAY_UP ? r->inject_count == 0 : p->injected[0] == '\0') {
        append(&p->stream[way], bytes, (size_t)n, due_ms);
        return;
    }
    for (size_t at = 0; at < (size_t)n;)
        at += way == RELAY_UP ? intercept_request(r, p, bytes + at, (size_t)n - at, due_ms)
                              : intercept_reply(p, bytes + at, (size_t)n - at, due_ms);
}

static bool can_forward(const struct relay *r, const struct pair *p, enum relay_way way)
{
    return !r->rules[way].hold && !p->stream[way].held && p->stream[way].first != NULL &&
           p->fd[way] >= 0;
}

/* Returns false if the connection must be reset. */
static bool forward(struct relay *r, struct pair *p, enum relay_way way, int64_t at_ms)
{
    struct rules *w = &r->rules[way];
    struct stream *stream = &p->stream[way];

    while (can_forward(r, p, way) && stream->first->due_ms <= at_ms) {
        struct chunk *c = stream->first;
        size_t len = c->len - c->at;
        ssize_t n;

        if (w->cut && len > w->cut_after)
            len = w->cut_after;
        n = len == 0 ? 0 : send(p->fd[way], c->bytes + c->at, len, MSG_NOSIGNAL);
        if (n < 0)
            return false;
        c->at += (size_t)n;
        w->bytes += (size_t)n;
        if (w->cut) {
            w->cut_after -= (size_t)n;
            if (w->cut_after == 0) {
                w->cut = false;
                w->triggered = true;
                return false;
            }
        }
        if (c->at < c->len)
            return true;
        stream->first = c->next;
        if (stream->first == NULL)
            stream->end = &stream->first;
        free(c);
    }
    return true;
}

/* After one side closes, its pending data is delivered before the other side is closed. */
static bool is_drained(const struct pair *p, int64_t at_ms)
{
    if (p->ends_ms != 0)
        return at_ms >= p->ends_ms;
    return (p->stream[RELAY_UP].ended && p->stream[RELAY_UP].first == NULL) ||
           (p->stream[RELAY_DOWN].ended && p->stream[RELAY_DOWN].first == NULL);
}

/* ---- connections ---- */

static int connect_up(const struct relay *r)
{
    struct sockaddr_un address = { .sun_family = AF_UNIX };
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);

    memcpy(address.sun_path, r->path, sizeof r->path);
    if (fd >= 0 && connect(fd, (struct sockaddr *)&address, sizeof address) != 0) {
        close(fd);
        fd = -1;
    }
    return fd;
}

static void accept_client(struct relay *r)
{
    int fd = accept4(r->listener, NULL, NULL, SOCK_CLOEXEC);
    int on = 1;
    struct pair *p;

    if (fd < 0)
        return;
    /* Nagle's algorithm would delay consecutive replies by up to 40 ms. */
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    r->n_accepted++;
    p = r->refuse || r->n_pairs == PAIRS_MAX ? NULL : calloc(1, sizeof *p);
    if (p == NULL) {
        close(fd);
        return;
    }
    p->fd[RELAY_DOWN] = fd;
    p->fd[RELAY_UP] = r->ignore ? -1 : connect_up(r);
    for (int way = 0; way < 2; way++)
        p->stream[way].end = &p->stream[way].first;
    r->pairs[r->n_pairs++] = p;
    if (!r->ignore && p->fd[RELAY_UP] < 0)
        relay_end_pair(r, r->n_pairs - 1);
}

static void start_replay(struct relay *r)
{
    struct pair *p = NULL;

    r->replay = false;
    if (r->request_len > 0 && r->n_pairs < PAIRS_MAX)
        p = calloc(1, sizeof *p);
    if (p == NULL)
        return;
    p->fd[RELAY_DOWN] = -1;
    p->fd[RELAY_UP] = connect_up(r);
    p->ends_ms = now_ms() + REPLAY_MS;
    for (int way = 0; way < 2; way++)
        p->stream[way].end = &p->stream[way].first;
    append(&p->stream[RELAY_UP], r->login, strlen(r->login), 0);
    append(&p->stream[RELAY_UP], r->request, r->request_len, 0);
    r->pairs[r->n_pairs++] = p;
}

static int next_due_ms(const struct relay *r)
{
    int64_t at_ms = now_ms();
    int64_t next_ms = at_ms + 60000;

    for (size_t i = 0; i < r->n_pairs; i++) {
        if (r->pairs[i]->ends_ms != 0 && r->pairs[i]->ends_ms < next_ms)
            next_ms = r->pairs[i]->ends_ms;
        for (int way = 0; way < 2; way++)
            if (can_forward(r, r->pairs[i], (enum relay_way)way) &&
                r->pairs[i]->stream[way].first->due_ms < next_ms)
                next_ms = r->pairs[i]->stream[way].first->due_ms;
    }
    return next_ms <= at_ms ? 0 : (int)(next_ms - at_ms);
}

static void handle_events(struct relay *r, const struct pollfd *polled, size_t n_polled)
{
    int64_t at_ms = now_ms();

    /* Iterate backwards, because removal moves the last pair into the gap. */
    for (size_t i = r->n_pairs; i-- > 0;) {
        struct pair *p = r->pairs[i];
        bool ok = !r->break_all;

        if (ok && i < n_polled && polled[2 * i + 1].revents != 0)
            receive_chunk(r, p, RELAY_UP);
        if (ok && i < n_polled && polled[2 * i].revents != 0)
            receive_chunk(r, p, RELAY_DOWN);
        ok = ok && forward(r, p, RELAY_UP, at_ms) && forward(r, p, RELAY_DOWN, at_ms);
        if (!ok || is_drained(p, at_ms))
            relay_end_pair(r, i);
    }
    r->break_all = false;
}

static size_t fill_pollfds(const struct relay *r, struct pollfd *polled)
{
    polled[0] = (struct pollfd){ .fd = r->wake, .events = POLLIN };
    polled[1] = (struct pollfd){ .fd = r->listener, .events = POLLIN };
    for (size_t i = 0; i < r->n_pairs; i++)
        for (int way = 0; way < 2; way++) {
            const struct pair *p = r->pairs[i];
            /* Stop polling a closed source. */
            int fd = p->stream[!way].ended ? -1 : p->fd[way];

            polled[2 + 2 * i + (size_t)way] = (struct pollfd){ .fd = fd, .events = POLLIN };
        }
    return r->n_pairs;
}

void *relay_main(void *relay)
{
    static _Thread_local struct pollfd polled[2 + 2 * PAIRS_MAX];
    struct relay *r = relay;
    uint64_t n;

    pthread_mutex_lock(&r->mu);
    while (!r->stop) {
        size_t n_pairs = fill_pollfds(r, polled);
        int wait_ms = next_due_ms(r);

        pthread_mutex_unlock(&r->mu);
        (void)poll(polled, 2 + 2 * n_pairs, wait_ms);
        pthread_mutex_lock(&r->mu);
        if (polled[0].revents != 0)
            while (read(r->wake, &n, sizeof n) < 0 && errno == EINTR)
                ;
        handle_events(r, polled + 2, n_pairs);
        if (r->replay)
            start_replay(r);
        if (polled[1].revents != 0)
            accept_client(r);
    }
    pthread_mutex_unlock(&r->mu);
    return NULL;
}
