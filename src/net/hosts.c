/* Tries the servers of a store one after another until one accepts the connection. */
#include "net/hosts.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <pawl.h>

#include "core/backoff.h"
#include "net/dialer.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/timers.h"

#define HOST_TIMEOUT_MIN_MS 1000
#define HURRIED_TIMEOUT_MS 400
#define LINE_SIZE 400

static void schedule_attempt(struct pawli_hosts *hosts, int64_t delay_ns)
{
    pawli_loop_timer_set(hosts->all[0].dialer.loop, &hosts->timer, pawli_boot_ns() + delay_ns);
}

static void select_next_host(struct pawli_hosts *hosts)
{
    hosts->current = (hosts->current + 1) % hosts->n_hosts;
}

/* Logs a failed connection attempt. If a host keeps failing with the same error, only the first
 * line is a warning, so that an outage does not flood the log. */
static void log_failure(struct pawli_host *host)
{
    int error = host->dialer.error;
    char line[LINE_SIZE];

    (void)snprintf(line, sizeof line, "cannot connect: %s (%s)", host->dialer.detail,
                   pawl_strerror(error));
    host->hosts->log(host->hosts->log_arg,
                     error == host->logged_error ? PAWL_LOG_DEBUG : PAWL_LOG_WARN, line);
    host->logged_error = error;
}

/* Scores a host's error, to report the most informative one when all hosts have failed. Among
 * errors of equal rank, one from a server that was reached wins over a refused connection. */
static int error_usefulness(const struct pawli_host *host)
{
    return 2 * pawli_dialer_error_rank(host->dialer.error) + host->was_reached;
}

static void fail_round(struct pawli_hosts *hosts, struct pawli_host *last)
{
    struct pawli_host *best = last;

    for (size_t i = 0; i < hosts->n_hosts; i++)
        if (error_usefulness(&hosts->all[i]) > error_usefulness(best))
            best = &hosts->all[i];
    if (best->dialer.error == PAWL_ENOTPRIMARY)
        log_failure(best);
    hosts->n_failed = 0;
    hosts->is_hurried = false;
    memcpy(hosts->detail, best->dialer.detail, sizeof hosts->detail);
    schedule_attempt(
        hosts, pawli_dialer_timed_out(&last->dialer) ? 0 : pawli_backoff_next_ns(&hosts->backoff));
    hosts->failed(hosts, best->dialer.error, hosts->detail);
}

static void on_dialed(struct pawli_dialer *dialer, int code)
{
    struct pawli_host *host = PAWLI_CONTAINER(dialer, struct pawli_host, dialer);
    struct pawli_hosts *hosts = host->hosts;

    if (code == 0) {
        hosts->dialed(hosts);
        return;
    }
    /* Do not log a standby: finding one is normal while searching for the primary. */
    if (code != PAWL_ENOTPRIMARY)
        log_failure(host);
    select_next_host(hosts);
    if (++hosts->n_failed < hosts->n_hosts)
        schedule_attempt(hosts, 0);
    else
        fail_round(hosts, host);
}

static void on_timer(struct pawli_timer *timer)
{
    pawli_hosts_start(PAWLI_CONTAINER(timer, struct pawli_hosts, timer));
}

void pawli_hosts_init(struct pawli_hosts *hosts, const struct pawli_dialer *dialer,
                      const struct pawli_endpoint *endpoints, size_t n_endpoints,
                      const struct pawl_client_options *opts)
{
    int64_t share_ms = MAX(opts->connect_timeout_ms / (int64_t)n_endpoints, HOST_TIMEOUT_MIN_MS);

    hosts->n_hosts = n_endpoints;
    hosts->share_ms = MIN(share_ms, opts->connect_timeout_ms);
    hosts->timer.fire = on_timer;
    pawli_backoff_init_retry(&hosts->backoff, opts->command_timeout_ms,
                             (uint64_t)pawli_boot_ns() | 1);
    for (size_t i = 0; i < n_endpoints; i++) {
        struct pawli_host *host = &hosts->all[i];

        *host = (struct pawli_host){ .dialer = *dialer, .hosts = hosts };
        host->dialer.endpoint = endpoints[i];
        host->dialer.opts = opts;
        host->dialer.has_connected = &hosts->has_connected;
        host->dialer.done = on_dialed;
    }
}

void pawli_hosts_start(struct pawli_hosts *hosts)
{
    struct pawli_host *host = pawli_hosts_current(hosts);

    pawli_loop_timer_clear(host->dialer.loop, &hosts->timer);
    if (hosts->n_failed == 0)
        hosts->round_began_ns = pawli_boot_ns();
    host->was_reached = false;
    host->dialer.timeout_ms =
        hosts->is_hurried ? MIN(hosts->share_ms, HURRIED_TIMEOUT_MS) : hosts->share_ms;
    pawli_dialer_start(&host->dialer, NULL);
}

void pawli_hosts_start_soon(struct pawli_hosts *hosts)
{
    schedule_attempt(hosts, 0);
}

void pawli_hosts_stop(struct pawli_hosts *hosts)
{
    if (hosts->n_hosts > 0)
        pawli_loop_timer_clear(hosts->all[0].dialer.loop, &hosts->timer);
    for (size_t i = 0; i < hosts->n_hosts; i++)
        pawli_dialer_reset(&hosts->all[i].dialer);
    hosts->n_failed = 0;
}

void pawli_hosts_accept(struct pawli_hosts *hosts)
{
    struct pawli_host *host = pawli_hosts_current(hosts);

    hosts->n_failed = 0;
    hosts->is_hurried = false;
    host->logged_error = 0;
    pawli_dialer_accept(&host->dialer);
}

void pawli_hosts_hurry(struct pawli_hosts *hosts)
{
    hosts->is_hurried = hosts->n_hosts > 1;
}

void pawli_hosts_lost(struct pawli_hosts *hosts, const char *detail, bool skips_host)
{
    char line[LINE_SIZE];

    (void)snprintf(line, sizeof line, "connection lost: %s", detail);
    hosts->log(hosts->log_arg, PAWL_LOG_WARN, line);
    if (skips_host)
        select_next_host(hosts);
    schedule_attempt(hosts, pawli_backoff_next_ns(&hosts->backoff));
}

void pawli_hosts_return_to(struct pawli_hosts *hosts, size_t index,
                           const struct pawli_address *address)
{
    struct pawli_dialer *dialer = &hosts->all[index].dialer;

    pawli_loop_timer_clear(dialer->loop, &hosts->timer);
    pawli_dialer_abandon(&pawli_hosts_current(hosts)->dialer);
    pawli_dialer_abandon(dialer);
    dialer->address = *address;
    hosts->current = index;
    hosts->n_failed = 0;
}
