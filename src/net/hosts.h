/* Chooses the host for a connection to one of several servers. It owns their order, the time that
 * each one gets, the backoff, the log lines and the most useful error. All functions but init run
 * on the loop.
 *
 * A round of attempts begins at the host that worked last, and tries each host once. Rounds repeat
 * until the owner accepts a host. */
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
    /* Set by the owner before init. All other members start as zero. */
    /* The current dialer has an address. Answer with pawli_hosts_accept() or pawli_dialer_reject().
     */
    void (*dialed)(struct pawli_hosts *hosts);
    /* Every host has failed, and the next round is scheduled. @detail stays valid. */
    void (*failed)(struct pawli_hosts *hosts, int error, const char *detail);
    void (*log)(void *arg, enum pawl_log_level level, const char *line);
    void *log_arg;

    struct pawli_backoff backoff; /* the owner resets it when a connection has proved to work */
    struct pawli_host {
        struct pawli_dialer dialer;
        struct pawli_hosts *hosts;
        bool was_reached; /* the owner sets it if the last attempt found a server */
        int logged_error;
    } all[PAWLI_HOSTS_MAX];
    size_t n_hosts;
    size_t current;
    size_t n_failed;        /* in this round */
    int64_t round_began_ns; /* when the first host of this round was dialed */
    int64_t share_ms;       /* of the connect timeout, for each host */
    bool is_hurried;
    bool has_connected;
    struct pawli_timer timer;
    char detail[256];
};

/* Each host gets a copy of @dialer, with its own endpoint, timeout and callback. Does no I/O. */
void pawli_hosts_init(struct pawli_hosts *hosts, const struct pawli_dialer *dialer,
                      const struct pawli_endpoint *endpoints, size_t n_endpoints,
                      const struct pawl_client_options *opts);
/* Begins a round. The callbacks may run inside this call. */
void pawli_hosts_start(struct pawli_hosts *hosts);
/* Begins a round on the next turn of the loop. */
void pawli_hosts_start_soon(struct pawli_hosts *hosts);
/* Abandons the attempts and forgets all cached addresses. Also accepts a zeroed struct. */
void pawli_hosts_stop(struct pawli_hosts *hosts);

void pawli_hosts_accept(struct pawli_hosts *hosts);
/* A request has waited for the whole command timeout, so a host may hang. The next round quickly
 * passes over silent hosts. If they are only slow, the round after it waits for them. */
void pawli_hosts_hurry(struct pawli_hosts *hosts);
/* Logs the loss of the accepted connection, and schedules a round. With @skips_host, that round
 * tries the connection's host last. */
void pawli_hosts_lost(struct pawli_hosts *hosts, const char *detail, bool skips_host);
/* Abandons the round, because an earlier connection to this host and address works again. The owner
 * then accepts or rejects it, as after `dialed`. */
void pawli_hosts_return_to(struct pawli_hosts *hosts, size_t index,
                           const struct pawli_address *address);

static inline struct pawli_host *pawli_hosts_current(struct pawli_hosts *hosts)
{
    return &hosts->all[hosts->current];
}

#endif
