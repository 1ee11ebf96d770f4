/* Connects to one host without blocking: DNS lookup, TCP connection and TLS handshake. */
#include "net/dialer.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include "core/result.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "net/resolver.h"
#include "net/stream.h"
#include "net/tls.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/printable.h"
#include "util/timers.h"

const char *pawli_dialer_host(const struct pawli_dialer *dialer)
{
    return dialer->endpoint.may_be_secret ? "***" : dialer->endpoint.host;
}

/* A client that has connected before has the right TLS setting, and needs no hint about it. */
static const char *tls_hint(const struct pawli_dialer *dialer)
{
    return *dialer->has_connected ? "" : dialer->tls_hint;
}

static void set_detail(struct pawli_dialer *dialer, const char *text, const char *hint)
{
    const struct pawli_endpoint *endpoint = &dialer->endpoint;
    const char *name = pawli_dialer_host(dialer);
    char host[PAWLI_PRINTABLE_LEN];
    char port[16] = "";

    if (dialer->unreachable_hint != NULL &&
        (dialer->state == PAWLI_DIAL_RESOLVING || dialer->state == PAWLI_DIAL_CONNECTING))
        hint = dialer->unreachable_hint;
    if (endpoint->may_be_secret)
        hint = " (the name is hidden because it may be a password; add a port to show it)";
    if (!pawli_endpoint_is_unix(endpoint))
        (void)snprintf(port, sizeof port, " port %u", (unsigned)endpoint->port);
    if (snprintf(dialer->detail, sizeof dialer->detail, "%s%s: %s%s",
                 pawli_printable(name, strlen(name), host), port, text, hint) < 0)
        dialer->detail[0] = '\0';
}

void pawli_dialer_progress(struct pawli_dialer *dialer, const char *step, const char *hint)
{
    if (dialer->error == 0)
        set_detail(dialer, step, hint);
}

int pawli_dialer_error_rank(int code)
{
    if (code == 0 || code == PAWL_ECONNECT || code == PAWL_ERESOLVE || code == PAWL_ESYSTEM)
        return 0;
    return code == PAWL_ENOTPRIMARY ? 1 : 2;
}

static void record_error(struct pawli_dialer *dialer, int code, const char *reason)
{
    /* PAWL_EADDRESS means a wrong configuration, and ends all waits at once. If the client has
     * connected before, report a temporary error instead, so that waiters keep retrying. A
     * certificate may be in rotation, or only a standby may be misconfigured while the primary
     * restarts. */
    if (code == PAWL_EADDRESS && *dialer->has_connected)
        code = PAWL_ECONNECT;
    if (pawli_dialer_error_rank(code) < pawli_dialer_error_rank(dialer->error))
        return;
    dialer->error = code;
    set_detail(dialer, reason, "");
}

int64_t pawli_dialer_reply_timeout_ms(const struct pawli_dialer *dialer)
{
    return MAX(dialer->opts->connect_timeout_ms, dialer->opts->command_timeout_ms);
}

/* Enters @state, and sets its timeout to 1/@shares of the attempt's remaining time. The rest is
 * kept for other addresses. A server that is known to be slow gets a full reply timeout instead. */
static void begin_step(struct pawli_dialer *dialer, enum pawli_dial_state state, int shares)
{
    int64_t now_ns = pawli_boot_ns();

    dialer->state = state;
    dialer->step_deadline_ns = now_ns + (dialer->deadline_ns - now_ns) / shares;
    if (dialer->is_slow && state != PAWLI_DIAL_RESOLVING)
        dialer->step_deadline_ns = pawli_after_ns(pawli_dialer_reply_timeout_ms(dialer));
    pawli_loop_timer_set(dialer->loop, &dialer->timer, dialer->step_deadline_ns);
}

static void stop_waiting(struct pawli_dialer *dialer)
{
    dialer->state = PAWLI_DIAL_IDLE;
    pawli_loop_unwatch(&dialer->watch);
    pawli_loop_timer_clear(dialer->loop, &dialer->timer);
}

static void free_lookup(struct pawli_resolve **lookup)
{
    pawli_resolve_free(*lookup);
    *lookup = NULL;
}

static void dial(struct pawli_dialer *dialer, const struct pawli_address *only);

static void fail_attempt(struct pawli_dialer *dialer)
{
    stop_waiting(dialer);
    if (dialer->lookup_used)
        free_lookup(&dialer->lookup);
    if (dialer->redial != NULL && dialer->redial(dialer, dialer->redial_arg)) {
        dial(dialer, NULL);
        return;
    }
    dialer->is_slow = dialer->step_timed_out;
    dialer->done(dialer, dialer->error);
}

/* ---- Connecting ---- */

static int watch_stream(struct pawli_dialer *dialer, unsigned what)
{
    struct pawli_stream *stream = dialer->stream;
    int rc = pawli_loop_watch(dialer->loop, &dialer->watch, stream->step_fd, what);

    if (rc < 0)
        (void)snprintf(stream->reason, sizeof stream->reason, "cannot poll the socket");
    return rc;
}

/* Hands the connection to the backend for its protocol handshake, which gets 1/@shares of the
 * attempt's remaining time. */
static void pass_to_owner(struct pawli_dialer *dialer, int shares)
{
    begin_step(dialer, PAWLI_DIAL_IDLE, shares);
    stop_waiting(dialer);
    dialer->done(dialer, 0);
}

static int connect_address(struct pawli_dialer *dialer, const struct pawli_address *address)
{
    int n_addresses = 1;
    int rc;

    for (const struct pawli_address *next = dialer->untried; next != NULL; next = next->next)
        n_addresses++;
    dialer->state = PAWLI_DIAL_CONNECTING;
    dialer->address = *address;
    if (dialer->stream == NULL) {
        pass_to_owner(dialer, n_addresses);
        return 0;
    }
    rc = pawli_stream_open(dialer->stream, address);
    if (rc == 0)
        rc = watch_stream(dialer, PAWLI_OUT);
    if (rc < 0) {
        /* Keep the error of an earlier address. A local failure, such as missing IPv6 support,
         * tells the user less than an error from a server. */
        if (dialer->error == 0)
            record_error(dialer, rc, dialer->stream->reason);
        pawli_loop_unwatch(&dialer->watch);
        pawli_stream_close(dialer->stream, true);
        return rc;
    }
    begin_step(dialer, PAWLI_DIAL_CONNECTING, n_addresses);
    pawli_dialer_progress(dialer, "still connecting", "");
    return 0;
}

static void try_next_address(struct pawli_dialer *dialer)
{
    while (dialer->untried != NULL) {
        const struct pawli_address *next = dialer->untried;

        dialer->untried = next->next;
        if (connect_address(dialer, next) == 0)
            return;
    }
    fail_attempt(dialer);
}

void pawli_dialer_reject(struct pawli_dialer *dialer, int code, const char *reason)
{
    dialer->step_timed_out |= pawli_boot_ns() >= dialer->step_deadline_ns;
    record_error(dialer, code, reason);
    stop_waiting(dialer);
    if (dialer->stream != NULL)
        pawli_stream_close(dialer->stream, true);
    try_next_address(dialer);
}

static int start_tls(struct pawli_dialer *dialer)
{
    struct pawli_tls_config config = *dialer->tls;
    int rc;

    if (config.server_name == NULL && pawli_endpoint_is_ip(&dialer->endpoint))
        config.server_name = config.name_for_ip;
    if (config.server_name == NULL)
        config.server_name = dialer->endpoint.host;
    pawli_dialer_progress(dialer, "waiting for the TLS handshake", tls_hint(dialer));
    rc = pawli_tls_start(dialer->stream, &config);
    return rc < 0 ? rc : pawli_stream_step(dialer->stream);
}

static void on_socket_ready(struct pawli_watch *watch, unsigned what)
{
    struct pawli_dialer *dialer = PAWLI_CONTAINER(watch, struct pawli_dialer, watch);
    int shares = dialer->untried != NULL ? 2 : 1;
    int rc = pawli_stream_step(dialer->stream);

    (void)what;
    if (rc == 1 && dialer->state == PAWLI_DIAL_CONNECTING && dialer->tls != NULL) {
        begin_step(dialer, PAWLI_DIAL_TLS, shares);
        rc = start_tls(dialer);
    } else if (rc == 0 && dialer->state == PAWLI_DIAL_TLS && dialer->is_slow) {
        /* Restart the timeout for a slow server, because a TLS 1.2 handshake needs a second
         * reply. */
        begin_step(dialer, PAWLI_DIAL_TLS, shares);
    }
    if (rc == 0)
        rc = watch_stream(dialer, dialer->stream->want);
    if (rc < 0)
        pawli_dialer_reject(dialer, rc, dialer->stream->reason);
    else if (rc == 1)
        pass_to_owner(dialer, shares);
}

/* ---- Resolving ---- */

static void lookup_failed(struct pawli_dialer *dialer, int code, const char *reason)
{
    if (dialer->last_good != NULL)
        dialer->untried = pawli_resolve_addresses(dialer->last_good, &reason);
    else
        record_error(dialer, code, reason);
    try_next_address(dialer);
}

static void on_resolved(void *arg)
{
    struct pawli_dialer *dialer = arg;
    const char *reason;

    if (dialer->state != PAWLI_DIAL_RESOLVING)
        return; /* The attempt has stopped waiting for DNS. The next one uses this result. */
    dialer->lookup_used = true;
    /* During a DNS outage the last known addresses are used. But if DNS says that the name no
     * longer exists, they may already belong to another server, so forget them. */
    if (pawli_resolve_not_found(dialer->lookup))
        free_lookup(&dialer->last_good);
    dialer->untried = pawli_resolve_addresses(dialer->lookup, &reason);
    dialer->endpoint.may_be_secret &= dialer->untried == NULL;
    if (dialer->untried == NULL)
        lookup_failed(dialer, PAWL_ERESOLVE, reason);
    else
        try_next_address(dialer);
}

static void resolve_host(struct pawli_dialer *dialer)
{
    begin_step(dialer, PAWLI_DIAL_RESOLVING, dialer->last_good != NULL ? 4 : 1);
    pawli_dialer_progress(dialer, "waiting for the DNS lookup", "");
    if (dialer->lookup == NULL) {
        int rc = pawli_resolve_start(dialer->loop, dialer->endpoint.host, dialer->endpoint.port,
                                     on_resolved, dialer, &dialer->lookup);

        if (rc < 0)
            lookup_failed(dialer, rc, "cannot start the DNS lookup");
    } else if (pawli_resolve_is_done(dialer->lookup)) {
        on_resolved(dialer);
    }
}

/* ---- Attempts ---- */

static void on_timeout(struct pawli_timer *timer)
{
    static const char *const steps[] = { [PAWLI_DIAL_RESOLVING] = "DNS lookup",
                                         [PAWLI_DIAL_CONNECTING] = "connect",
                                         [PAWLI_DIAL_TLS] = "TLS handshake" };
    struct pawli_dialer *dialer = PAWLI_CONTAINER(timer, struct pawli_dialer, timer);
    bool in_tls = dialer->state == PAWLI_DIAL_TLS;
    char reason[160];

    (void)snprintf(reason, sizeof reason, "%s: %s%s", steps[dialer->state],
                   in_tls ? PAWLI_NO_REPLY : "no reply within connect_timeout",
                   in_tls ? tls_hint(dialer) : "");
    if (dialer->state == PAWLI_DIAL_RESOLVING)
        lookup_failed(dialer, PAWL_ERESOLVE, reason);
    else
        pawli_dialer_reject(dialer, in_tls ? PAWL_ETLS : PAWL_ECONNECT, reason);
}

static void dial(struct pawli_dialer *dialer, const struct pawli_address *only)
{
    struct pawli_address path;

    dialer->deadline_ns = pawli_after_ns(dialer->timeout_ms);
    dialer->lookup_used = false;
    dialer->untried = NULL;
    if (pawli_endpoint_is_unix(&dialer->endpoint)) {
        pawli_address_of_path(dialer->endpoint.host, &path);
        only = &path;
    }
    if (only == NULL)
        resolve_host(dialer);
    else if (connect_address(dialer, only) < 0)
        fail_attempt(dialer);
}

void pawli_dialer_start(struct pawli_dialer *dialer, const struct pawli_dialer *same_as)
{
    dialer->timer.fire = on_timeout;
    dialer->watch.ready = on_socket_ready;
    dialer->error = 0;
    dialer->step_timed_out = false;
    if (same_as != NULL) {
        dialer->endpoint = same_as->endpoint;
        dialer->is_slow |= same_as->is_slow;
    }
    dial(dialer, same_as != NULL ? &same_as->address : dialer->pinned);
}

void pawli_dialer_accept(struct pawli_dialer *dialer)
{
    const char *reason;

    dialer->detail[0] = '\0';
    *dialer->has_connected = true;
    dialer->is_slow = pawli_dialer_timed_out(dialer);
    if (dialer->lookup_used && pawli_resolve_addresses(dialer->lookup, &reason) != NULL) {
        pawli_resolve_free(dialer->last_good);
        dialer->last_good = dialer->lookup;
        dialer->lookup = NULL;
    }
    /* Drop a failed or unfinished DNS lookup, whose result would be outdated by the next
     * reconnect. */
    free_lookup(&dialer->lookup);
}

void pawli_dialer_abandon(struct pawli_dialer *dialer)
{
    stop_waiting(dialer);
    free_lookup(&dialer->lookup);
    dialer->lookup_used = false;
    dialer->untried = NULL;
    dialer->error = 0;
}

void pawli_dialer_reset(struct pawli_dialer *dialer)
{
    stop_waiting(dialer);
    free_lookup(&dialer->lookup);
    free_lookup(&dialer->last_good);
}

bool pawli_dialer_timed_out(const struct pawli_dialer *dialer)
{
    return pawli_boot_ns() >= dialer->deadline_ns;
}
