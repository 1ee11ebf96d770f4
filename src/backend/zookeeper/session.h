/* One ZooKeeper session, driven by the event loop.
 *
 * libzookeeper's own failover resolves names with blocking calls and has no request timeout. So
 * each connection gets a new handle with one numeric address, and this module resumes the session.
 */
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

/* pawli_zk_session_expiry_ns() normally lags by less than this many ticks. */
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

    /* One for each session timeout. The first has the default lease, and carries the watches. */
    struct pawli_zk_session *sessions;
    struct pawli_zk_session *longest; /* one whose timeout the server has capped, or NULL */
    struct pawli_list watches;
    struct pawli_map watches_by_path;
    /* Parents that this client has created, indexed by the hash of their path. */
    struct pawli_zk_parent {
        uint64_t hash;
        bool delete_at_release; /* false for a name that is used repeatedly */
    } parents[PAWLI_ZK_RECENT_PARENTS];

    void (*status_changed)(struct pawli_zk_session *session);
    void (*node_changed)(struct pawli_zk_store *store, const char *path, bool deleted);
};

/* A sequence of steps on one connection. A step either sends requests, passing each result to
 * pawli_zk_sent(), or ends the task and may free it. The next step runs after the last reply. */
struct pawli_zk_task {
    void (*step)(struct pawli_zk_task *task);
    /* Ends the task if the connection fails. */
    void (*fail)(struct pawli_zk_task *task, int error, const char *detail);

    struct pawli_zk_session *session;
    int rc;      /* ZooKeeper's result for the latest reply */
    bool denied; /* some reply was ZNOAUTH */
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
    clientid_t id; /* zero until the session is established */
    int64_t requested_timeout_ms;
    int64_t timeout_ms; /* as negotiated; the requested value until then */
    int status;         /* as in pawli_backend.status */
    char detail[256];
    size_t endpoint;

    /* The owner's. */
    struct pawli_zk_session *next;
    size_t n_ephemerals;               /* an upper bound */
    struct pawli_zk_batch *open_batch; /* still queued, so it can take more renewals; or NULL */

    /* Private. */
    enum pawli_zk_state state;
    int connection_error; /* the ZooKeeper error that ended the connection, or ZOK */
    int64_t deadline_ns;  /* of the state; while connected, of the next reply */
    int64_t dialed_ns;
    size_t n_failures; /* since the last good connection */
    struct pawli_backoff backoff;
    struct pawli_resolve *lookups[PAWLI_URL_ENDPOINTS_MAX];  /* may outlive an attempt */
    struct pawli_resolve *resolved[PAWLI_URL_ENDPOINTS_MAX]; /* kept for a DNS outage */
    const struct pawli_address *untried;
    int fd; /* a duplicate, because the library closes its descriptor without notice */
    struct pawli_watch watch;
    struct pawli_timer timer;
    struct pawli_list queued, in_flight, replied;
    struct pawli_zk_task probe; /* the verification, then the heartbeats */
    zoo_op_result_t probe_result;
    int64_t heartbeat_at_ns;
    struct {
        int64_t sent_ns, replied_ns;
    } heartbeats[PAWLI_ZK_HEARTBEATS]; /* newest first */
};

/* Returns a session that connects by itself and is replaced if it expires, or NULL. */
struct pawli_zk_session *pawli_zk_session_new(struct pawli_zk_store *store, int64_t timeout_ms);
/* Fails all tasks. A session that may still own nodes is left to expire. */
void pawli_zk_session_free(struct pawli_zk_session *session);
bool pawli_zk_session_is_idle(const struct pawli_zk_session *session);

/* The longest lease that the session's timeout supports. */
int64_t pawli_zk_max_lease_ms(const struct pawli_zk_session *session);
/* The same for the task's connected session. If there is none, fails the task and returns 0. */
int64_t pawli_zk_require_lease_ms(struct pawli_zk_task *task);
/* If a write that is sent now succeeds, the session lives at least until the returned time. */
int64_t pawli_zk_session_expiry_ns(const struct pawli_zk_session *session);

/* Runs the task's first step once the session is connected, and never inside this call. */
void pawli_zk_submit(struct pawli_zk_session *session, struct pawli_zk_task *task);
void pawli_zk_sent(struct pawli_zk_task *task, int rc);
/* Every completion calls this, with its task as data. Returns the task. */
void *pawli_zk_replied(int rc, const void *data);
/* Completions that only record the result. */
void pawli_zk_on_void(int rc, const void *data);
void pawli_zk_on_string(int rc, const char *value, const void *data);
void pawli_zk_on_stat(int rc, const struct Stat *stat, const void *data);
/* Calls task->fail with the translation of a ZooKeeper error. */
void pawli_zk_fail(struct pawli_zk_task *task, int rc);

/* The ACL of new nodes: the authenticated user, or anyone if there is none. */
const struct ACL_vector *pawli_zk_acl(const struct pawli_zk_task *task);
/* Sends requests that create the chroot and its ancestors. */
void pawli_zk_create_root(struct pawli_zk_task *task);

/* admin.c: see struct pawli_backend. */
int pawli_zk_list(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_zk_diagnose(struct pawli_admin *admin, struct pawli_report *report);
int pawli_zk_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);

static inline const char *pawli_zk_root_path(const struct pawli_zk_store *store)
{
    return store->root[0] != '\0' ? store->root : "/";
}

#endif
