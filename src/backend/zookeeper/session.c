/* Connects and resumes a ZooKeeper session, sends its heartbeats and runs its tasks. See
 * session.h. */
#include "backend/zookeeper/session.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <zookeeper/zookeeper.h>

#include <pawl.h>

#include "backend/credentials.h"
#include "backend/ordered/recipe.h"
#include "backend/zookeeper/layout.h"
#include "core/backoff.h"
#include "core/result.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "net/resolver.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/timers.h"

#define PACKETS_PER_ITERATION 256
#define QUOTA_EXCEEDED (-125) /* the server's error code, which zookeeper.h lacks */
#define CLOSED_BY_SERVER                                                                           \
    "the server closed the new connection; it may have no quorum, or this host may have reached maxClientCnxns (60 by default)"

static struct pawli_loop *loop_of(const struct pawli_zk_session *s)
{
    return s->store->ordered.env->loop;
}

static const struct pawl_client_options *options_of(const struct pawli_zk_session *s)
{
    return s->store->ordered.env->options;
}

static void wake(void *session)
{
    struct pawli_zk_session *s = session;

    pawli_loop_timer_set(loop_of(s), &s->timer, pawli_boot_ns());
}

/* ---- Tasks ---- */

static void fail_tasks(struct pawli_list *list, int error, const char *detail)
{
    struct pawli_list failed;
    struct pawli_zk_task *task;

    pawli_list_init(&failed);
    pawli_list_splice(&failed, list);
    while ((task = PAWLI_LIST_POP(&failed, struct pawli_zk_task, link)) != NULL)
        task->fail(task, error, detail);
}

/* Each length of lease has its own session, whose timeout is up to three ticks longer. So a short
 * lease does not shorten the reply timeout of the long leases. */
static int64_t reply_timeout_ms(const struct pawli_zk_session *s)
{
    int64_t half_lease_ms = (s->requested_timeout_ms - 3 * s->store->tick_ms) / 2;

    return MIN(MAX(pawli_silence_limit_ms(s->store->ordered.env), half_lease_ms),
               options_of(s)->command_timeout_ms);
}

static void restart_reply_timeout(struct pawli_zk_session *s)
{
    if (s->state == PAWLI_ZK_CONNECTED)
        s->deadline_ns =
            pawli_list_empty(&s->in_flight) ? PAWLI_NEVER : pawli_after_ns(reply_timeout_ms(s));
}

void pawli_zk_submit(struct pawli_zk_session *session, struct pawli_zk_task *task)
{
    task->session = session;
    task->submitted_ns = pawli_boot_ns();
    pawli_list_append(&session->queued, &task->link);
    wake(session);
}

void pawli_zk_sent(struct pawli_zk_task *task, int rc)
{
    struct pawli_zk_session *s = task->session;

    s->store->ordered.stats.commands++;
    if (task->n_pending++ == 0)
        pawli_list_append(&s->in_flight, &task->link);
    if (s->deadline_ns == PAWLI_NEVER)
        restart_reply_timeout(s);
    if (rc != ZOK)
        s->connection_error = rc;
}

void *pawli_zk_replied(int rc, const void *data)
{
    struct pawli_zk_task *task = (struct pawli_zk_task *)data;
    struct pawli_zk_session *s = task->session;

    task->rc = rc;
    task->denied |= rc == ZNOAUTH;
    task->is_over_quota |= rc == QUOTA_EXCEEDED;
    if (rc == ZCONNECTIONLOSS || rc == ZOPERATIONTIMEOUT || rc == ZSESSIONEXPIRED ||
        rc == ZSESSIONMOVED || rc == ZAUTHFAILED || rc == ZCLOSING)
        s->connection_error = rc;
    if (s->connection_error == ZOK && --task->n_pending == 0) {
        pawli_list_remove(&task->link);
        pawli_list_append(&s->replied, &task->link);
    }
    restart_reply_timeout(s);
    return task;
}

void pawli_zk_on_void(int rc, const void *data)
{
    (void)pawli_zk_replied(rc, data);
}

void pawli_zk_on_string(int rc, const char *value, const void *data)
{
    (void)value;
    (void)pawli_zk_replied(rc, data);
}

void pawli_zk_on_stat(int rc, const struct Stat *stat, const void *data)
{
    (void)stat;
    (void)pawli_zk_replied(rc, data);
}

void pawli_zk_fail(struct pawli_zk_task *task, int rc)
{
    if (task->denied)
        task->fail(task, PAWL_ENOPERM,
                   "a ZooKeeper ACL denies the request; check the user name, password and chroot");
    else if (rc == QUOTA_EXCEEDED || (rc == ZNONODE && task->is_over_quota))
        task->fail(task, PAWL_ENOSPACE,
                   "a ZooKeeper quota is exceeded; see listquota for the chroot and its parents");
    else
        task->fail(task, rc == ZNOCHILDRENFOREPHEMERALS ? PAWL_EWRONGTYPE : PAWL_ESERVER,
                   zerror(rc));
}

const struct ACL_vector *pawli_zk_acl(const struct pawli_zk_task *task)
{
    return task->session->store->ordered.env->credentials->password != NULL ? &ZOO_CREATOR_ALL_ACL
                                                                            : &ZOO_OPEN_ACL_UNSAFE;
}

void pawli_zk_create_root(struct pawli_zk_task *task)
{
    const char *root = task->session->store->root;
    char path[PAWLI_ZK_ROOT_SIZE] = "";

    for (size_t i = 0; root[i] != '\0'; i++) {
        path[i] = root[i];
        if (root[i + 1] == '/' || root[i + 1] == '\0')
            pawli_zk_sent(task, zoo_acreate(task->session->handle, path, "", 0, pawli_zk_acl(task),
                                            ZOO_PERSISTENT, pawli_zk_on_string, task));
    }
}

/* ---- How long a session is certain to live ---- */

int64_t pawli_zk_max_lease_ms(const struct pawli_zk_session *session)
{
    return session->timeout_ms - PAWLI_ZK_MARGIN_TICKS * session->store->tick_ms;
}

int64_t pawli_zk_require_lease_ms(struct pawli_zk_task *task)
{
    const struct pawli_zk_session *session = task->session;
    char detail[200];

    if (pawli_zk_max_lease_ms(session) >= PAWL_LEASE_MIN_MS)
        return pawli_zk_max_lease_ms(session);
    (void)snprintf(detail, sizeof detail,
                   "maxSessionTimeout (%lld ms) must exceed twice the URL's tick_time (%lld ms); "
                   "set tick_time to the servers' tickTime",
                   (long long)session->timeout_ms, (long long)session->store->tick_ms);
    task->fail(task, PAWL_ERANGE, detail);
    return 0;
}

/* Counts the session timeout from the last activity that the leader is certain to know of. Only the
 * leader expires sessions, and a write does not tell it that a session is active. A follower
 * reports active sessions when the leader pings it, twice per tick. A successful write therefore
 * proves only that the leader knows of the heartbeats that completed at least one tick earlier.
 * Connecting also counts, because creating or resuming a session reaches the leader directly. */
int64_t pawli_zk_session_expiry_ns(const struct pawli_zk_session *session)
{
    int64_t reported_before_ns = pawli_after_ns(-session->store->tick_ms);
    int64_t active_ns = session->dialed_ns;

    for (size_t i = 0; i < PAWLI_ZK_HEARTBEATS; i++)
        if (session->heartbeats[i].replied_ns <= reported_before_ns &&
            session->heartbeats[i].sent_ns > active_ns)
            active_ns = session->heartbeats[i].sent_ns;
    return active_ns + session->timeout_ms * PAWLI_NS_PER_MS;
}

static void record_heartbeat(struct pawli_zk_task *probe)
{
    struct pawli_zk_session *s = probe->session;

    memmove(s->heartbeats + 1, s->heartbeats, sizeof s->heartbeats - sizeof s->heartbeats[0]);
    s->heartbeats[0].sent_ns = probe->submitted_ns;
    s->heartbeats[0].replied_ns = pawli_boot_ns();
    s->heartbeat_at_ns = pawli_after_ns(s->store->tick_ms / 2);
}

static void send_heartbeat(struct pawli_zk_session *s)
{
    s->heartbeat_at_ns = PAWLI_NEVER;
    s->probe.step = record_heartbeat;
    s->probe.submitted_ns = pawli_boot_ns();
    pawli_zk_sent(&s->probe, zoo_aexists(s->handle, "/", 0, pawli_zk_on_stat, &s->probe));
}

/* ---- Connection ---- */

/* Closes the connection. zookeeper_close() would send a request that ends the session, and block
 * for the reply, so the socket is shut down first. PAWLI_CLOSE_READS prevents only the wait.
 * PAWLI_CLOSE_ORDERLY also prevents the request, so the session and its locks survive. */
static void close_handle(struct pawli_zk_session *s, enum pawli_close_mode mode)
{
    pawli_loop_unwatch(&s->watch);
    if (s->fd >= 0)
        pawli_socket_close(s->fd, mode);
    if (s->handle != NULL)
        (void)zookeeper_close(s->handle);
    s->fd = -1;
    s->handle = NULL;
    s->connection_error = ZOK;
    s->state = PAWLI_ZK_DISCONNECTED;
    s->heartbeat_at_ns = PAWLI_NEVER;
    s->probe.n_pending = 0;
    pawli_list_remove(&s->probe.link);
    pawli_list_splice(&s->in_flight, &s->replied);
}

/* Logs a failed or lost connection in the same words as net/hosts.c. So that an outage does not
 * flood the log, only the client's first session logs warnings: until each server has failed once,
 * and for a newly rejected login. */
static void log_failure(const struct pawli_zk_session *s, int error)
{
    const struct pawli_store_env *env = s->store->ordered.env;
    bool is_new =
        s->n_failures < s->store->n_endpoints || (error == PAWL_EAUTH && s->status != error);
    char line[sizeof s->detail + 100];

    (void)snprintf(line, sizeof line, "%s: %s (%s)",
                   s->state == PAWLI_ZK_CONNECTED ? "connection lost" : "cannot connect", s->detail,
                   pawl_strerror(error));
    env->log(env->arg, is_new && s == s->store->sessions ? PAWL_LOG_WARN : PAWL_LOG_DEBUG, line);
}

/* Closes a failed connection, and schedules an attempt on the next address. Tasks in flight fail at
 * once. Unsent tasks fail here only after every endpoint has been tried, or if the login was
 * rejected. */
static void disconnect(struct pawli_zk_session *s, int error, const char *reason)
{
    struct pawli_zk_store *store = s->store;
    const struct pawli_endpoint *endpoint = &store->endpoints[s->endpoint];
    bool was_connected = s->state == PAWLI_ZK_CONNECTED;
    bool give_up = error == PAWL_EAUTH;
    /* An attempt that timed out has already waited, so it gets no backoff. A backoff would only
     * delay noticing that the server is back. */
    bool timed_out = pawli_boot_ns() >= s->deadline_ns;

    (void)snprintf(s->detail, sizeof s->detail, "%.100s:%u: %.140s", endpoint->host,
                   (unsigned)endpoint->port, reason);
    log_failure(s, error);
    close_handle(s, PAWLI_CLOSE_ORDERLY);
    if (s->untried == NULL) {
        s->endpoint = (s->endpoint + 1) % store->n_endpoints;
        give_up |= !was_connected && ++s->n_failures % store->n_endpoints == 0;
    }
    s->deadline_ns =
        pawli_boot_ns() + (give_up && !timed_out ? pawli_backoff_next_ns(&s->backoff) : 0);
    s->status = error;
    fail_tasks(&s->in_flight, PAWL_EINDETERMINATE, s->detail);
    if (give_up)
        fail_tasks(&s->queued, error, s->detail);
    store->status_changed(s);
}

static void replace_expired_session(struct pawli_zk_session *s)
{
    int64_t id = s->id.client_id;

    close_handle(s, PAWLI_CLOSE_ORDERLY);
    s->id = (clientid_t){ 0 };
    s->n_ephemerals = 0;
    s->deadline_ns = pawli_boot_ns();
    pawli_ordered_session_lost(&s->store->ordered, id);
}

static void on_verified(struct pawli_zk_task *probe)
{
    struct pawli_zk_session *s = probe->session;

    if (probe->rc == ZNOAUTH || probe->rc == ZSESSIONCLOSEDREQUIRESASLAUTH) {
        disconnect(s, PAWL_EAUTH, "access to the chroot is denied");
    } else if (probe->rc != ZOK && probe->rc != ZNONODE) {
        disconnect(s, PAWL_ESERVER, zerror(probe->rc));
    } else {
        s->state = PAWLI_ZK_CONNECTED;
        s->status = 0;
        s->detail[0] = '\0';
        s->n_failures = 0;
        s->untried = NULL;
        s->deadline_ns = PAWLI_NEVER;
        s->heartbeat_at_ns = s->dialed_ns + s->store->tick_ms / 2 * PAWLI_NS_PER_MS;
        pawli_backoff_reset(&s->backoff);
        s->store->preferred = s->endpoint;
        s->store->ordered.stats.connects++;
        s->store->status_changed(s);
    }
}

/* Tests a new connection with a `multi` request, which a quorum commits even if it changes nothing.
 * The reply proves that the server is not isolated, and that it has applied all writes from this
 * session's earlier connections. */
static void verify_server(struct pawli_zk_session *s)
{
    zoo_op_t check;

    s->state = PAWLI_ZK_VERIFYING;
    s->deadline_ns = MAX(s->deadline_ns, pawli_after_ns(options_of(s)->command_timeout_ms));
    s->id = *zoo_client_id(s->handle);
    s->timeout_ms = zoo_recv_timeout(s->handle);
    s->probe.step = on_verified;
    zoo_check_op_init(&check, pawli_zk_root_path(s->store), -1);
    pawli_zk_sent(&s->probe,
                  zoo_amulti(s->handle, 1, &check, &s->probe_result, pawli_zk_on_void, &s->probe));
}

static void on_event(zhandle_t *handle, int type, int state, const char *path, void *arg)
{
    struct pawli_zk_session *s = arg;

    (void)handle;
    (void)state;
    if (type != ZOO_SESSION_EVENT && path != NULL)
        s->store->node_changed(s->store, path, type == ZOO_DELETED_EVENT);
}

static bool add_credentials(struct pawli_zk_session *s)
{
    struct pawli_credentials *credentials = s->store->ordered.env->credentials;
    const char *username;
    char *text;
    int len, rc;

    pawli_credentials_refresh(credentials);
    if (credentials->password == NULL)
        return true;
    username = credentials->username != NULL ? credentials->username : "";
    len = (int)(strlen(username) + 1 + strlen(credentials->password));
    text = malloc((size_t)len + 1);
    if (text == NULL)
        return false;
    (void)snprintf(text, (size_t)len + 1, "%s:%s", username, credentials->password);
    rc = zoo_add_auth(s->handle, "digest", text, len, NULL, NULL);
    explicit_bzero(text, (size_t)len);
    free(text);
    return rc == ZOK;
}

static void dial_next_address(struct pawli_zk_session *s)
{
    const struct pawli_address *address = s->untried;
    char host[128], server[sizeof host + 8], text[PAWLI_ERROR_TEXT_LEN];
    struct timeval unused;
    int fd, interest;

    s->untried = address->next;
    s->state = PAWLI_ZK_CONNECTING;
    s->dialed_ns = pawli_boot_ns();
    s->was_accepted = false;
    if (pawli_address_host(address, host, sizeof host)) {
        (void)snprintf(server, sizeof server, "%s:%u", host,
                       (unsigned)s->store->endpoints[s->endpoint].port);
        s->handle = zookeeper_init(server, on_event, (int)s->requested_timeout_ms, &s->id, s,
                                   ZOO_NO_LOG_CLIENTENV);
    }
    if (s->handle == NULL || !add_credentials(s) ||
        zoo_set_servers_resolution_delay(s->handle, -1) != ZOK ||
        zookeeper_interest(s->handle, &fd, &interest, &unused) != ZOK ||
        (s->fd = pawli_socket_duplicate(fd)) < 0)
        disconnect(s, PAWL_ECONNECT, pawli_error_text(pawli_last_error(), text));
}

static void finish_lookup(struct pawli_zk_session *s)
{
    struct pawli_resolve **resolved = &s->resolved[s->endpoint];
    struct pawli_resolve *lookup = s->lookups[s->endpoint];
    struct pawli_resolve *unused = NULL;
    const char *reason = "no reply from DNS";

    if (pawli_resolve_is_done(lookup)) {
        s->lookups[s->endpoint] = NULL;
        unused = lookup;
        if (pawli_resolve_addresses(lookup, &reason) != NULL) {
            unused = *resolved;
            *resolved = lookup;
        }
    }
    if (*resolved != NULL) {
        s->untried = pawli_resolve_addresses(*resolved, &reason);
        s->state = PAWLI_ZK_DISCONNECTED;
        s->deadline_ns = pawli_boot_ns();
    } else {
        disconnect(s, PAWL_ERESOLVE, reason);
    }
    pawli_resolve_free(unused);
}

/* Returns the timeout of the next connection attempt. A server may accept the connection and never
 * reply. If there are several servers, each therefore gets half of the connect timeout, which
 * leaves time to try another.
 *
 * If all servers have failed, they may only be slow, so the next attempt gets the connect timeout
 * plus the command timeout. But all servers are also silent while their leader hangs, and a live
 * session must then find the new leader quickly. The long timeout is therefore used only once while
 * the session may still be alive. */
static int64_t attempt_timeout_ms(const struct pawli_zk_session *s)
{
    const struct pawl_client_options *options = options_of(s);
    size_t n_servers = s->store->n_endpoints;
    bool may_be_alive =
        s->id.client_id != 0 && pawli_after_ns(-s->timeout_ms) < s->heartbeats[0].sent_ns;

    if (s->n_failures == n_servers || (s->n_failures > n_servers && !may_be_alive))
        return options->connect_timeout_ms + options->command_timeout_ms;
    return options->connect_timeout_ms / (n_servers > 1 ? 2 : 1);
}

static void start_attempt(struct pawli_zk_session *s)
{
    const struct pawli_endpoint *endpoint = &s->store->endpoints[s->endpoint];
    struct pawli_resolve **lookup = &s->lookups[s->endpoint];
    int rc = 0;

    s->deadline_ns = pawli_after_ns(attempt_timeout_ms(s));
    if (s->untried != NULL) {
        dial_next_address(s);
        return;
    }
    s->state = PAWLI_ZK_RESOLVING;
    if (*lookup == NULL)
        rc = pawli_resolve_start(loop_of(s), endpoint->host, endpoint->port, wake, s, lookup);
    if (rc < 0)
        disconnect(s, rc, pawl_strerror(rc));
}

/* ---- Event loop ---- */

/* Checks whether the server has accepted the TCP connection. libzookeeper reports a refused and a
 * closed connection alike, but they have different causes. A server at its connection limit resets
 * the connection, possibly before this check. */
static void check_accepted(struct pawli_zk_session *s)
{
    int rc = pawli_socket_check_connected(s->fd);

    s->was_accepted = rc > 0 || (rc < 0 && pawli_error_is_reset(pawli_last_error()));
    if (rc < 0)
        s->connection_error = ZCONNECTIONLOSS;
}

static void process_socket(struct pawli_zk_session *s, unsigned what)
{
    int events = ZOOKEEPER_READ | ((what & PAWLI_OUT) != 0 ? ZOOKEEPER_WRITE : 0);
    int rc = ZOK;

    if (!s->was_accepted)
        check_accepted(s);
    for (int i = 0; i < PACKETS_PER_ITERATION && rc == ZOK && s->connection_error == ZOK; i++)
        rc = zookeeper_process(s->handle, events);
    if (s->state == PAWLI_ZK_CONNECTING && s->id.client_id != 0 &&
        zoo_state(s->handle) == ZOO_EXPIRED_SESSION_STATE)
        replace_expired_session(s);
    else if (rc != ZOK && rc != ZNOTHING)
        s->connection_error = rc;
    else if (s->state == PAWLI_ZK_CONNECTING && zoo_state(s->handle) == ZOO_CONNECTED_STATE)
        verify_server(s);
}

static void check_connection(struct pawli_zk_session *s)
{
    /* Receives the time of libzookeeper's next ping. pawl's heartbeats make those pings
     * unnecessary. */
    struct timeval unused;
    int fd, interest = 0;

    /* When a send fails, libzookeeper drops the connection, and zookeeper_interest() would then
     * reconnect by itself. This module chooses the server, so detect the loss before that call. */
    if (s->connection_error == ZOK && s->state != PAWLI_ZK_CONNECTING &&
        zoo_state(s->handle) != ZOO_CONNECTED_STATE)
        s->connection_error = ZCONNECTIONLOSS;
    if (s->connection_error == ZOK)
        s->connection_error = zookeeper_interest(s->handle, &fd, &interest, &unused);

    if (s->connection_error == ZAUTHFAILED)
        disconnect(s, PAWL_EAUTH, "the server rejects digest authentication");
    else if (s->connection_error != ZOK && s->state == PAWLI_ZK_CONNECTING)
        disconnect(s, PAWL_ECONNECT,
                   s->was_accepted ? CLOSED_BY_SERVER
                                   : "connection refused or unreachable; is ZooKeeper running?");
    else if (s->connection_error != ZOK)
        disconnect(s, PAWL_ECONNECT, zerror(s->connection_error));
    else if (pawli_boot_ns() >= s->deadline_ns)
        disconnect(s, PAWL_ECONNECT, PAWLI_NO_REPLY);
    else if (pawli_loop_watch(loop_of(s), &s->watch, s->fd,
                              PAWLI_IN | ((interest & ZOOKEEPER_WRITE) != 0 ? PAWLI_OUT : 0)) < 0)
        disconnect(s, PAWL_ESYSTEM, "cannot watch the socket");
}

/* Fails the tasks that have waited for a connection for the whole connect timeout. Returns when the
 * next task times out, or PAWLI_NEVER. */
static int64_t expire_queued_tasks(struct pawli_zk_session *s)
{
    while (!pawli_list_empty(&s->queued)) {
        struct pawli_zk_task *task = PAWLI_CONTAINER(s->queued.next, struct pawli_zk_task, link);
        int64_t end_ns = task->submitted_ns + options_of(s)->connect_timeout_ms * PAWLI_NS_PER_MS;

        if (pawli_boot_ns() < end_ns)
            return end_ns;
        pawli_list_remove(&task->link);
        task->fail(task, s->status < 0 ? s->status : PAWL_ECONNECT,
                   s->status < 0 ? s->detail : "no reply from ZooKeeper within connect_timeout");
    }
    return PAWLI_NEVER;
}

static void run_session(struct pawli_zk_session *s)
{
    struct pawli_zk_task *task;
    int64_t next_ns;

    if (s->state == PAWLI_ZK_DISCONNECTED && pawli_boot_ns() >= s->deadline_ns)
        start_attempt(s);
    if (s->state == PAWLI_ZK_RESOLVING &&
        (pawli_resolve_is_done(s->lookups[s->endpoint]) || pawli_boot_ns() >= s->deadline_ns))
        finish_lookup(s);
    while ((task = PAWLI_LIST_POP(&s->replied, struct pawli_zk_task, link)) != NULL)
        task->step(task);
    if (pawli_boot_ns() >= s->heartbeat_at_ns)
        send_heartbeat(s);
    while (s->state == PAWLI_ZK_CONNECTED && s->connection_error == ZOK &&
           (task = PAWLI_LIST_POP(&s->queued, struct pawli_zk_task, link)) != NULL)
        task->step(task);
    if (s->handle != NULL)
        check_connection(s);

    next_ns = expire_queued_tasks(s);
    pawli_loop_timer_set(loop_of(s), &s->timer,
                         MIN(next_ns, MIN(s->deadline_ns, s->heartbeat_at_ns)));
}

static void on_ready(struct pawli_watch *watch, unsigned what)
{
    struct pawli_zk_session *s = PAWLI_CONTAINER(watch, struct pawli_zk_session, watch);

    process_socket(s, what);
    run_session(s);
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_zk_session *s = PAWLI_CONTAINER(timer, struct pawli_zk_session, timer);

    /* If this process was paused, the deadline has passed although the reply may be waiting in the
     * socket. Read it before giving up the connection. */
    if (s->state == PAWLI_ZK_CONNECTED && pawli_boot_ns() >= s->deadline_ns)
        process_socket(s, PAWLI_IN);
    run_session(s);
}

static void configure_library(void)
{
    zoo_set_debug_level((ZooLogLevel)0);
    /* Keep libzookeeper from shuffling the servers, which would reseed the application's
     * random(). */
    zoo_deterministic_conn_order(1);
}

struct pawli_zk_session *pawli_zk_session_new(struct pawli_zk_store *store, int64_t timeout_ms)
{
    static struct pawli_once once = PAWLI_ONCE_INIT;
    struct pawli_zk_session *s = malloc(sizeof *s);

    if (s == NULL)
        return NULL;
    pawli_once(&once, configure_library);
    *s = (struct pawli_zk_session){
        .store = store,
        .requested_timeout_ms = timeout_ms,
        .timeout_ms = timeout_ms,
        .status = PAWLI_CONNECTING,
        .endpoint = store->preferred,
        .fd = -1,
        .watch.ready = on_ready,
        .timer.fire = on_timer,
        .probe.session = s,
        .heartbeat_at_ns = PAWLI_NEVER,
    };
    pawli_backoff_init_retry(&s->backoff, options_of(s)->command_timeout_ms,
                             (uint64_t)pawli_boot_ns() | 1);
    pawli_list_init(&s->queued);
    pawli_list_init(&s->in_flight);
    pawli_list_init(&s->replied);
    pawli_list_init(&s->probe.link);
    wake(s);
    return s;
}

bool pawli_zk_session_is_idle(const struct pawli_zk_session *session)
{
    return session->state == PAWLI_ZK_CONNECTED && pawli_list_empty(&session->queued) &&
           pawli_list_empty(&session->in_flight);
}

void pawli_zk_session_free(struct pawli_zk_session *session)
{
    bool can_end = session->n_ephemerals == 0 && pawli_zk_session_is_idle(session);

    close_handle(session, can_end ? PAWLI_CLOSE_READS : PAWLI_CLOSE_ORDERLY);
    fail_tasks(&session->in_flight, PAWL_ECLOSED, NULL);
    fail_tasks(&session->queued, PAWL_ECLOSED, NULL);
    for (size_t i = 0; i < session->store->n_endpoints; i++) {
        pawli_resolve_free(session->lookups[i]);
        pawli_resolve_free(session->resolved[i]);
    }
    pawli_loop_timer_clear(loop_of(session), &session->timer);
    free(session);
}
