/* A second connection that shows whether a silent server is alive. See probe.h. */
#include "net/probe.h"

#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include "net/dialer.h"
#include "net/loop.h"
#include "net/stream.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/timers.h"

/* After a stall, a server replies to both connections in any order. So the probe must lead. */
#define LEAD_MS 50

struct pawli_probe {
    const struct pawli_probe_protocol *protocol;
    void *arg;
    const struct pawli_dialer *first;
    struct pawli_dialer dialer;
    struct pawli_stream stream;
    struct pawli_watch watch;
    struct pawli_timer timer;
};

static void report_reply(struct pawli_timer *timer)
{
    const struct pawli_probe *probe = PAWLI_CONTAINER(timer, struct pawli_probe, timer);

    probe->protocol->on_reply(probe->arg);
}

static void on_readable(struct pawli_watch *watch, unsigned what)
{
    struct pawli_probe *probe = PAWLI_CONTAINER(watch, struct pawli_probe, watch);
    char byte;
    ptrdiff_t len = pawli_stream_read(&probe->stream, &byte, 1);

    (void)what;
    if (len != 0)
        pawli_loop_unwatch(watch);
    if (len > 0) {
        probe->timer.fire = report_reply;
        pawli_loop_timer_set(probe->dialer.loop, &probe->timer, pawli_after_ns(LEAD_MS));
    }
}

/* A probe that fails proves nothing. The first connection still has its own timeout. */
static void on_dialed(struct pawli_dialer *dialer, int code)
{
    struct pawli_probe *probe = PAWLI_CONTAINER(dialer, struct pawli_probe, dialer);
    const struct pawli_probe_protocol *protocol = probe->protocol;

    if (code == 0 &&
        pawli_stream_write(&probe->stream, protocol->greeting, protocol->greeting_len) > 0)
        (void)pawli_loop_watch(dialer->loop, &probe->watch, probe->stream.fd, PAWLI_IN);
}

static void start(struct pawli_timer *timer)
{
    struct pawli_probe *probe = PAWLI_CONTAINER(timer, struct pawli_probe, timer);

    if (probe->protocol->on_start != NULL)
        probe->protocol->on_start(probe->arg);
    pawli_dialer_start(&probe->dialer, probe->first);
}

struct pawli_probe *pawli_probe_schedule(const struct pawli_dialer *first, int64_t at_ns,
                                         const struct pawli_probe_protocol *protocol, void *arg)
{
    struct pawli_probe *probe = malloc(sizeof *probe);

    if (probe == NULL)
        return NULL;
    *probe = (struct pawli_probe){ .protocol = protocol,
                                   .arg = arg,
                                   .first = first,
                                   .dialer = { .loop = first->loop,
                                               .stream = &probe->stream,
                                               .tls = first->tls,
                                               .timeout_ms = first->timeout_ms,
                                               .opts = first->opts,
                                               .has_connected = first->has_connected,
                                               .tls_hint = "",
                                               .done = on_dialed },
                                   .watch.ready = on_readable,
                                   .timer.fire = start };
    pawli_stream_init(&probe->stream);
    pawli_loop_timer_set(first->loop, &probe->timer, at_ns);
    return probe;
}

void pawli_probe_stop(struct pawli_probe **probe)
{
    struct pawli_probe *stopped = *probe;

    if (stopped == NULL)
        return;
    pawli_loop_timer_clear(stopped->dialer.loop, &stopped->timer);
    pawli_loop_unwatch(&stopped->watch);
    pawli_dialer_reset(&stopped->dialer);
    pawli_stream_close(&stopped->stream, true);
    free(stopped);
    *probe = NULL;
}
