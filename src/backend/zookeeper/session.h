/* One ZooKeeper session, driven by the event loop.
 *
 * libzookeeper's own failover resolves host names with blocking calls and has no request timeout.
 * This module therefore handles failover itself: for each connection it creates a new libzookeeper
 * handle with one numeric address, and resumes the session on it. */
#ifndef PAWLI_BACKEND_ZOOKEEPER_SESSION_H
#define PAWLI_BACKEND_ZOOKEEPER_SESSION_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <zookeeper/zookeeper.h>

#include "backend/admin.h"
#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "backend/url.h"
#include "backend/zookeeper/layout.h"
#include "core/backoff.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "net/resolver.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

/* A session's timeout is this many server ticks longer than its leases. The margin is needed
 * because the expiry that the client can prove, pawli_zk_session_expiry_ns(), counts from a
 * heartbeat that is normally up to this old. */
#define PAWLI_ZK_MARGIN_TICKS 2
#define PAWLI_ZK_HEARTBEATS 4
#define PAWLI_ZK_RECENT_PARENTS 256

struct pawli_zk_store {
    struct pawli_ordered_store ordered;
    struct pawli_endpoint endpoints[PAWLI_URL_ENDPOINTS_MAX];
    size_t n_endpoints;
    size_t preferred; /* the endpoint that a new session tries first */
    char root[PAWLI_ZK_ROOT_SIZE];
    char offset_path[PAWLI_ZK_ROOT_SIZE + sizeof PAWLI_ZK_OFFSET_NODE];
    int64_t tick_ms;
    bool persistent_parents;

    /* A list with one session for each session timeout in use. The first session is for the
     * client's default lease, and carries all watches. */
    struct pawli_zk_session *sessions;
    /* A session whose timeout the server has reduced to its maximum, or NULL. All longer leases use
     * it. */
    struct pawli_zk_session *longest;
    struct pawli_list watches;
    struct pawli_map watches_by_path;
    /* The parent nodes of locks that this client has recently created, indexed by the hash of their
     * path. */
    struct pawli_zk_parent {
        uint64_t hash;
        /* Delete the parent node when the lock is released. False if this client has had to create
         * the node twice, which shows that the name is reused. */
        bool delete_at_release;
    } parents[PAWLI_ZK_RECENT_PARENTS];

    void (*status_changed)(struct pawli_zk_session *session);
    void (*node_changed)(struct pawli_zk_store *store, const char *path, bool deleted);
};

/* An operation that takes several round trips on one connection. Each step either sends requests,
 * and passes the return code of each zoo_a*() call to pawli_zk_sent(), or ends the task and may
 * free it. `step` is called again when all those requests have their replies. */
struct pawli_zk_task {
    void (*step)(struct pawli_zk_task *task);
    /* Called instead of the next step to end the task with an error, as when the connection
     * fails. */
    void (*fail)(struct pawli_zk_task *task, int error, const char *detail);

    struct pawli_zk_session *session;
    int rc;             /* ZooKeeper's result for the latest reply */
    bool denied;        /* an ACL has denied one of the task's requests (ZNOAUTH) */
    bool is_over_quota; /* a hard quota has refused one, such as a parent's creation */
    size_t n_pending;
    int64_t submitted_ns;
    struct pawli_list link;
};

enum pawli_zk_state {
    PAWLI_ZK_DISCONNECTED,
    PAWLI_ZK_RESOLVING,
    PAWLI_ZK_CONNECTING,
    PAWLI_ZK_VERIFYING,
    PAWLI_ZK_CONNECTED
};

struct pawli_zk_session {
    struct pawli_zk_store *store;
    zhandle_t *handle;
    clientid_t id; /* resumes the session after a reconnect; zero until it is established */
    int64_t requested_timeout_ms;
    /* The session timeout that the server granted; at first the requested one. */
    int64_t timeout_ms;
    int status; /* 0 if connected, PAWLI_CONNECTING at first, or the last error */
    char detail[256];
    size_t endpoint;

    /* backend.c maintains this group of members. */
    struct pawli_zk_session *next;
    /* An upper bound on the number of the session's ephemeral nodes. Closing the client ends the
     * session only if this is 0, because ending it would free locks whose work may still be
     * running. */
    size_t n_ephemerals;
    struct pawli_zk_batch *open_batch; /* an unsent batch that more renewals can join, or NULL */

    /* Private to session.c. */
    enum pawli_zk_state state;
    int connection_error; /* the ZooKeeper error that ended the connection, or ZOK */
    /* When the current connection step or backoff ends. While connected: when the next reply is
     * overdue. */
    int64_t deadline_ns;
    int64_t dialed_ns;
    bool was_accepted; /* the server has accepted the TCP connection of this attempt */
    size_t n_failures; /* failed connection attempts since the last successful one */
    struct pawli_backoff backoff;
    /* The pending DNS lookup of each endpoint. A slow one is kept for the next connection
     * attempt. */
    struct pawli_resolve *lookups[PAWLI_URL_ENDPOINTS_MAX];
    /* The last successful DNS lookup of each endpoint. Its addresses are used while DNS fails. */
    struct pawli_resolve *resolved[PAWLI_URL_ENDPOINTS_MAX];
    const struct pawli_address *untried;
    int fd; /* a duplicate of the socket, because libzookeeper closes its own without notice */
    struct pawli_watch watch;
    struct pawli_timer timer;
    struct pawli_list queued, in_flight, replied;
    struct pawli_zk_task probe; /* verifies a new connection, and then sends the heartbeats */
    zoo_op_result_t probe_result;
    int64_t heartbeat_at_ns;
    struct {
        int64_t sent_ns, replied_ns;
    } heartbeats[PAWLI_ZK_HEARTBEATS]; /* the latest completed heartbeats, newest first */
};

/* Creates a session that connects by itself, and starts a new ZooKeeper session if the old one
 * expires. Returns NULL if out of memory. */
struct pawli_zk_session *pawli_zk_session_new(struct pawli_zk_store *store, int64_t timeout_ms);
/* Fails all tasks and frees the session. If the session may still own nodes, it is left to expire
 * on the server: ending it would free locks under work that may still be running. */
void pawli_zk_session_free(struct pawli_zk_session *session);
bool pawli_zk_session_is_idle(const struct pawli_zk_session *session);

/* The longest lease that the session's timeout supports. */
int64_t pawli_zk_max_lease_ms(const struct pawli_zk_session *session);
/* Returns the longest lease that the task's connected session supports. If the session timeout is
 * too short for any lease, fails the task and returns 0. */
int64_t pawli_zk_require_lease_ms(struct pawli_zk_task *task);
/* If a write that is sent now succeeds, the session lives at least until the returned time. */
int64_t pawli_zk_session_expiry_ns(const struct pawli_zk_session *session);

/* Runs the task's first step once the session is connected, and never inside this call. */
void pawli_zk_submit(struct pawli_zk_session *session, struct pawli_zk_task *task);
void pawli_zk_sent(struct pawli_zk_task *task, int rc);
/* Records a reply. Every libzookeeper completion callback must call this with its `data` argument,
 * which is the task. Returns that task. */
void *pawli_zk_replied(int rc, const void *data);
/* libzookeeper completion callbacks that only store the result code in the task. */
void pawli_zk_on_void(int rc, const void *data);
void pawli_zk_on_string(int rc, const char *value, const void *data);
void pawli_zk_on_stat(int rc, const struct Stat *stat, const void *data);
/* Ends the task: calls task->fail with the pawl error for the ZooKeeper error `rc`. */
void pawli_zk_fail(struct pawli_zk_task *task, int rc);

/* Returns the ACL for new nodes. It allows only the authenticated user, or everybody if the client
 * has no password. */
const struct ACL_vector *pawli_zk_acl(const struct pawli_zk_task *task);
/* Sends requests that create the chroot and its ancestors. */
void pawli_zk_create_root(struct pawli_zk_task *task);

/* The list, diagnose and init functions of struct pawli_backend, implemented in admin.c. */
int pawli_zk_list(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_zk_diagnose(struct pawli_admin *admin, struct pawli_report *report);
int pawli_zk_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);

static inline const char *pawli_zk_root_path(const struct pawli_zk_store *store)
{
    return store->root[0] != '\0' ? store->root : "/";
}

#endif
