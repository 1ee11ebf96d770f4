#include "peer_world.h"

#include <pawl.h>

#include "fuzz.h"
#include "net/stream.h"
#include "util/list.h"

#define WATCHES_MAX 4

struct pawli_loop {
    struct pawli_timers timers;
    struct pawli_list tasks;
    struct pawli_watch *watch[WATCHES_MAX];
    void (*flush)(void *arg);
    void *flush_arg;
};

struct peer_conn peer_conns[PEER_CONNS];

/* ---- connections ---- */

static struct peer_conn *conn_of(int fd)
{
    int i = 0;

    while (i < PEER_CONNS && peer_conns[i].fd != fd)
        i++;
    FUZZ_CHECK(i < PEER_CONNS); /* fd must be open */
    return &peer_conns[i];
}

static int over(struct pawli_stream *stream)
{
    (void)snprintf(stream->reason, sizeof stream->reason, "cut");
    return PAWL_ECONNECT;
}

static int stream_step(struct pawli_stream *stream)
{
    const struct peer_conn *conn = conn_of(stream->fd);

    stream->want = PAWLI_OUT;
    return conn->refuses ? over(stream) : 1;
}

static ssize_t stream_read(struct pawli_stream *stream, void *data, size_t len)
{
    struct peer_conn *conn = conn_of(stream->fd);
    size_t n = conn->n_in < len ? conn->n_in : len;

    stream->want = PAWLI_IN;
    if (n == 0)
        return conn->broken ? over(stream) : 0;
    memcpy(data, conn->in, n);
    memmove(conn->in, conn->in + n, conn->n_in - n);
    conn->n_in -= n;
    return (ssize_t)n;
}

static ssize_t stream_write(struct pawli_stream *stream, const void *data, size_t len)
{
    struct peer_conn *conn = conn_of(stream->fd);

    (void)data;
    stream->want = PAWLI_OUT;
    if (conn->broken)
        return over(stream);
    if (len > conn->takes)
        len = conn->takes;
    conn->takes -= len;
    return (ssize_t)len;
}

static void stream_done(struct pawli_stream *stream)
{
    (void)stream;
}

static const struct pawli_stream_ops ops = { stream_step, stream_read, stream_write, stream_done };

void pawli_stream_init(struct pawli_stream *stream)
{
    memset(stream, 0, sizeof *stream);
    stream->ops = &ops;
    stream->fd = -1;
}

int pawli_stream_open(struct pawli_stream *stream, const struct pawli_address *address)
{
    static int last = 100;
    struct peer_conn *conn = conn_of(0);

    (void)address;
    memset(conn, 0, sizeof *conn);
    conn->fd = ++last;
    conn->takes = SIZE_MAX;
    pawli_stream_init(stream);
    stream->fd = stream->step_fd = conn->fd;
    return 0;
}

void pawli_stream_close(struct pawli_stream *stream, bool reset)
{
    (void)reset;
    if (stream->fd >= 0)
        conn_of(stream->fd)->fd = 0;
    stream->fd = -1;
}

/* ---- the loop ---- */

static int64_t now_ns;

int64_t pawli_boot_ns(void)
{
    return now_ns;
}

int64_t pawli_real_ns(void)
{
    return now_ns;
}

int pawli_loop_new(struct pawli_loop **ret_loop)
{
    struct pawli_loop *loop = calloc(1, sizeof *loop);

    FUZZ_CHECK(loop != NULL);
    now_ns = INT64_C(1795968769000000000);
    pawli_list_init(&loop->tasks);
    *ret_loop = loop;
    return 0;
}

void pawli_loop_free(struct pawli_loop *loop)
{
    FUZZ_CHECK(pawli_timers_next_ns(&loop->timers) == PAWLI_NEVER);
    free(loop);
}

int pawli_loop_watch(struct pawli_loop *loop, struct pawli_watch *watch, int fd, unsigned what)
{
    size_t i = 0;

    pawli_loop_unwatch(watch);
    while (i < WATCHES_MAX && loop->watch[i] != NULL)
        i++;
    FUZZ_CHECK(i < WATCHES_MAX && fd >= 0);
    loop->watch[i] = watch;
    watch->slot = i + 1;
    watch->loop = loop;
    watch->fd = fd;
    watch->what = what;
    return 0;
}

void pawli_loop_unwatch(struct pawli_watch *watch)
{
    if (watch->slot != 0)
        watch->loop->watch[watch->slot - 1] = NULL;
    watch->slot = 0;
}

void pawli_loop_timer_set(struct pawli_loop *loop, struct pawli_timer *timer, int64_t at_ns)
{
    pawli_timers_set(&loop->timers, timer, at_ns);
}

void pawli_loop_timer_clear(struct pawli_loop *loop, struct pawli_timer *timer)
{
    pawli_timers_clear(&loop->timers, timer);
}

void pawli_loop_post(struct pawli_loop *loop, struct pawli_task *task)
{
    pawli_list_append(&loop->tasks, &task->link);
}

void pawli_loop_cancel(struct pawli_loop *loop, struct pawli_task *task)
{
    (void)loop;
    pawli_list_remove(&task->link);
}

void pawli_loop_on_flush(struct pawli_loop *loop, void (*flush)(void *arg), void *arg)
{
    loop->flush = flush;
    loop->flush_arg = arg;
}

static unsigned ready_of(const struct pawli_watch *watch)
{
    const struct peer_conn *conn = conn_of(watch->fd);
    unsigned ready = (conn->n_in > 0 || conn->broken ? PAWLI_IN : 0u) |
                     (conn->takes > 0 || conn->broken ? PAWLI_OUT : 0u);

    return ready & watch->what;
}

void peer_iterate_loop(struct pawli_loop *loop, int64_t by_ns)
{
    now_ns += by_ns;
    for (int i = 0; i < WATCHES_MAX; i++) {
        struct pawli_watch *watch = loop->watch[i];

        if (watch != NULL && ready_of(watch) != 0)
            watch->ready(watch, ready_of(watch));
    }
    (void)pawli_timers_run(&loop->timers, now_ns);
    if (loop->flush != NULL)
        loop->flush(loop->flush_arg);
}
