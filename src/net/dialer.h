/* Opens a stream to an endpoint: resolves the host, tries its addresses one after another and sets
 * up TLS. The dialer's owner, which is a backend's connection, then runs its own protocol handshake
 * and accepts or rejects the address. All functions run on the event loop. */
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
    PAWLI_DIAL_IDLE, /* no attempt is running, or the backend is doing its own handshake */
    PAWLI_DIAL_RESOLVING,
    PAWLI_DIAL_CONNECTING,
    PAWLI_DIAL_TLS
};

struct pawli_dialer {
    /* Configuration, from here to `done`. The dialer's owner sets it before the first attempt. All
     * other members start as zero. */
    struct pawli_loop *loop;
    struct pawli_endpoint endpoint;
    /* The stream to open. If it is NULL, the dialer only chooses an address, and the `done`
     * callback connects to `address` itself. */
    struct pawli_stream *stream;
    const struct pawli_tls_config *tls; /* NULL: plain text. server_name defaults to the host. */
    int64_t timeout_ms;                 /* time limit for trying all of the host's addresses once */
    const struct pawl_client_options *opts; /* provides the connect and command timeouts */
    /* Whether the client has ever connected to this store. All its dialers share the flag. */
    bool *has_connected;
    const char *tls_hint;         /* advice added to the error if the TLS handshake gets no reply */
    const char *unreachable_hint; /* optional advice added to a DNS or connect error */
    const struct pawli_address *pinned; /* if set, the only address to try */
    /* Optional. Called when all addresses have failed, and may change the endpoint. If it returns
     * true, the dialer tries again with a new timeout, and keeps the most informative error so
     * far. */
    bool (*redial)(struct pawli_dialer *dialer, void *arg);
    void *redial_arg;
    /* Reports the outcome. With code 0 the stream is open: run the protocol handshake, and call
     * pawli_dialer_accept() or pawli_dialer_reject() by step_deadline_ns. Any other code means that
     * all addresses have failed. May be called from inside pawli_dialer_start() and
     * pawli_dialer_reject(). */
    void (*done)(struct pawli_dialer *dialer, int code);

    /* When the current step, such as the backend's handshake, times out. The dialer's owner may
     * read this member and `detail`. */
    int64_t step_deadline_ns;
    char detail[256]; /* for messages: the endpoint, and its best error or the current step */

    enum pawli_dial_state state;
    int error; /* the error that `detail` describes; 0: no address has failed yet */
    int64_t deadline_ns;
    /* The previous attempt needed more than timeout_ms. A server that is merely slow would never be
     * reached within that limit, so this attempt allows a full reply timeout for each step. The
     * dialer's owner may also set the flag. */
    bool is_slow;
    bool step_timed_out; /* a connect or handshake of the current attempt has timed out */
    struct pawli_timer timer;
    struct pawli_watch watch;
    /* The current DNS lookup. It continues after an attempt has timed out, so that the next attempt
     * can use the result of a slow DNS server. */
    struct pawli_resolve *lookup;
    bool lookup_used;
    struct pawli_resolve *last_good; /* the last lookup that worked; used while DNS is down */
    const struct pawli_address *untried;
    struct pawli_address address; /* the resolved address that is being tried, or is connected */
};

/* Starts a connection attempt. If @same_as is not NULL, tries only the address that @same_as is
 * connected to, so that both connections reach the same server. */
void pawli_dialer_start(struct pawli_dialer *dialer, const struct pawli_dialer *same_as);
/* Stops the connection attempt, but keeps the last working addresses as a fallback for a DNS
 * outage. */
void pawli_dialer_abandon(struct pawli_dialer *dialer);
/* Stops the connection attempt and forgets all cached DNS results. It does not close the stream.
 * Call it before the dialer is freed. */
void pawli_dialer_reset(struct pawli_dialer *dialer);

/* Returns how long to wait for each reply in a handshake with a server that seems alive but slow:
 * the longer of the connect timeout and the command timeout. */
int64_t pawli_dialer_reply_timeout_ms(const struct pawli_dialer *dialer);
/* Returns the host name for messages, or "***" if the name may be a misplaced password. */
const char *pawli_dialer_host(const struct pawli_dialer *dialer);
/* Writes the current step, such as "still connecting", to dialer->detail, unless an error is
 * already there. A call that times out before the attempt ends shows this text. */
void pawli_dialer_progress(struct pawli_dialer *dialer, const char *step, const char *hint);
/* Ends the connection attempt with success. Call it when the protocol handshake has succeeded. */
void pawli_dialer_accept(struct pawli_dialer *dialer);
/* Reports that the current address has failed: closes the stream and tries the next address. The
 * caller must have stopped polling the stream. */
void pawli_dialer_reject(struct pawli_dialer *dialer, int code, const char *reason);
/* Returns whether the connection attempt has used up its timeout. If so, the next attempt needs no
 * backoff, which would only delay noticing that the server is back. */
bool pawli_dialer_timed_out(const struct pawli_dialer *dialer);
/* Ranks a connection error by how much it tells the user, to choose which of several to report: 0
 * if no server was reached, 1 for a server that is not the primary, and 2 for others, such as a
 * wrong password. */
int pawli_dialer_error_rank(int code);

#endif
