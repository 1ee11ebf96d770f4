/* Connects to one of the several servers of a store. It decides the order of the hosts, the timeout
 * for each and the backoff, logs failures, and selects the most informative error. All functions
 * but pawli_hosts_init() run on the event loop.
 *
 * A round of attempts begins at the host that worked last, and tries each host once. Rounds repeat
 * until the backend accepts a host. */
#ifndef PAWLI_NET_HOSTS_H
#define PAWLI_NET_HOSTS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "core/backoff.h"
#include "net/dialer.h"
#include "net/endpoint.h"
#include "platform/platform.h"
#include "util/timers.h"

#define PAWLI_HOSTS_MAX 16

struct pawli_hosts {
    /* The backend sets the callbacks before pawli_hosts_init(). All other members start as zero. */
    /* Called when the current host is ready for the backend's handshake. The backend must then call
     * pawli_hosts_accept() or pawli_dialer_reject(). */
    void (*dialed)(struct pawli_hosts *hosts);
    /* Called when every host has failed once. The retry is already scheduled. @detail stays valid
     * after the call. */
    void (*failed)(struct pawli_hosts *hosts, int error, const char *detail);
    void (*log)(void *arg, enum pawl_log_level level, const char *line);
    void *log_arg;

    /* The delay before all hosts are tried again. The backend resets it when a connection has
     * proved to work. */
    struct pawli_backoff backoff;
    struct pawli_host {
        struct pawli_dialer dialer;
        struct pawli_hosts *hosts;
        bool was_reached; /* set by the backend if the last attempt reached a server */
        int logged_error;
    } all[PAWLI_HOSTS_MAX];
    size_t n_hosts;
    size_t current;
    size_t n_failed;        /* hosts that have failed in the current pass over the list */
    int64_t round_began_ns; /* when the current pass over the list of hosts began */
    int64_t share_ms;       /* each host's share of the connect timeout */
    bool is_hurried;
    bool has_connected;
    struct pawli_timer timer;
    char detail[256];
};

/* Sets up the list of hosts, without any I/O. @dialer is a template: each host gets a copy with its
 * own endpoint, timeout and callback. */
void pawli_hosts_init(struct pawli_hosts *hosts, const struct pawli_dialer *dialer,
                      const struct pawli_endpoint *endpoints, size_t n_endpoints,
                      const struct pawl_client_options *opts);
/* Starts trying the hosts, beginning with the current one. The callbacks may run inside this
 * call. */
void pawli_hosts_start(struct pawli_hosts *hosts);
/* Like pawli_hosts_start(), but in the next loop iteration, so no callback runs inside the call. */
void pawli_hosts_start_soon(struct pawli_hosts *hosts);
/* Stops connecting and forgets all cached DNS results. It is safe on a zeroed struct. */
void pawli_hosts_stop(struct pawli_hosts *hosts);

void pawli_hosts_accept(struct pawli_hosts *hosts);
/* Gives each host only a short timeout in the next pass over the hosts. Call it after a request has
 * timed out, so that a hung host is skipped quickly. If the hosts are merely slow, the following
 * pass waits for them. */
void pawli_hosts_hurry(struct pawli_hosts *hosts);
/* Logs the loss of the current connection, and schedules a reconnect. With @skips_host, the host of
 * the lost connection is tried last. */
void pawli_hosts_lost(struct pawli_hosts *hosts, const char *detail, bool skips_host);
/* Stops trying other hosts, because an earlier connection to host @index at @address works again.
 * The backend must then call pawli_hosts_accept() or pawli_dialer_reject() for it. */
void pawli_hosts_return_to(struct pawli_hosts *hosts, size_t index,
                           const struct pawli_address *address);

static inline struct pawli_host *pawli_hosts_current(struct pawli_hosts *hosts)
{
    return &hosts->all[hosts->current];
}

#endif
