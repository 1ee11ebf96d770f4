/* Opens a stream to an endpoint: resolves the host, tries each address in turn and sets up TLS.
 * The owner then runs its own protocol handshake and accepts or rejects the address. All functions
 * run on the loop. */
#ifndef PAWLI_NET_DIALER_H
#define PAWLI_NET_DIALER_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "net/endpoint.h"
#include "net/loop.h"
#include "net/resolver.h"
#include "net/stream.h"
#include "net/tls.h"
#include "platform/platform.h"
#include "util/timers.h"

enum pawli_dial_state {
    PAWLI_DIAL_IDLE, /* also during the owner's handshake */
    PAWLI_DIAL_RESOLVING,
    PAWLI_DIAL_CONNECTING,
    PAWLI_DIAL_TLS
};

struct pawli_dialer {
    /* Set by the owner before the first attempt. All other members start as zero. */
    struct pawli_loop *loop;
    struct pawli_endpoint endpoint;
    struct pawli_stream *stream; /* NULL: the owner connects to `address` itself, from done */
    const struct pawli_tls_config *tls; /* NULL: plain text. server_name defaults to the host. */
    int64_t timeout_ms;                 /* for one attempt, over all addresses */
    const struct pawl_client_options *opts; /* for pawli_dialer_reply_timeout_ms() */
    bool *has_connected;  /* shared by the dialers of one store; set when one of them is accepted */
    const char *tls_hint; /* appended to the message if the peer ignores TLS */
    const char *unreachable_hint; /* if set, appended to the message if the peer is not reached */
    const struct pawli_address *pinned; /* if set, the only address to try */
    /* If set, called when all addresses have failed. It may change the endpoint. If it returns
     * true, the attempt goes on with a new timeout, and keeps its most useful error. */
    bool (*redial)(struct pawli_dialer *dialer, void *arg);
    void *redial_arg;
    /* Code 0: the stream is open; accept or reject it by step_deadline_ns. Otherwise the attempt
     * has failed. May be called from inside the start and reject functions. */
    void (*done)(struct pawli_dialer *dialer, int code);

    /* Read by the owner. */
    int64_t step_deadline_ns;
    char detail[256]; /* the endpoint and its most useful error, or else the current step */

    enum pawli_dial_state state;
    int error; /* the code that belongs to detail; 0: no address has failed yet */
    int64_t deadline_ns;
    /* The last attempt needed more than timeout_ms. The server may only be slow, and would then
     * never be reached in that time. So this attempt allows a reply timeout for each step. The
     * owner may set it too. */
    bool is_slow;
    bool step_timed_out; /* in this attempt */
    struct pawli_timer timer;
    struct pawli_watch watch;
    struct pawli_resolve *lookup; /* may outlive an attempt, so that slow DNS still succeeds */
    bool lookup_used;
    struct pawli_resolve *last_good; /* fallback during a DNS outage */
    const struct pawli_address *untried;
    struct pawli_address address; /* being tried, or in use */
};

/* Starts an attempt. If @same_as is not NULL, only the address it is connected to is tried. */
void pawli_dialer_start(struct pawli_dialer *dialer, const struct pawli_dialer *same_as);
/* Abandons the attempt, but keeps the addresses for a DNS outage. */
void pawli_dialer_abandon(struct pawli_dialer *dialer);
/* Abandons the attempt and forgets all cached addresses. The owner closes the stream. Call it
 * before the dialer is freed. */
void pawli_dialer_reset(struct pawli_dialer *dialer);

/* The time for each reply during a handshake, once there is reason to wait for this server. */
int64_t pawli_dialer_reply_timeout_ms(const struct pawli_dialer *dialer);
/* The host as messages may show it. */
const char *pawli_dialer_host(const struct pawli_dialer *dialer);
/* Records the current step in detail, for callers that time out before the attempt ends. */
void pawli_dialer_progress(struct pawli_dialer *dialer, const char *step, const char *hint);
/* Ends the attempt successfully. */
void pawli_dialer_accept(struct pawli_dialer *dialer);
/* Closes the stream, which the owner must no longer watch, and tries the next address. */
void pawli_dialer_reject(struct pawli_dialer *dialer, int code, const char *reason);
/* Whether the attempt that has just failed used up its timeout. The next one then needs no backoff,
 * which would only delay noticing that the server is back. */
bool pawli_dialer_timed_out(const struct pawli_dialer *dialer);
/* Higher for an error that explains more: a refused connection, a standby, a wrong password. */
int pawli_dialer_error_rank(int code);

#endif
