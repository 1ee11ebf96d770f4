/* One Redis server as the backend sees it: its connection and the requests on it. Private to this
 * folder. */
#ifndef PAWLI_REDIS_NODE_H
#define PAWLI_REDIS_NODE_H

#include <hiredis/hiredis.h>

#include "backend/redis/request.h"
#include "backend/redis/conn/server_clock.h"
#include "backend/url.h"
#include "backend/redis/conn/resp.h"
#include "core/backoff.h"
#include "net/resolver.h"
#include "net/trust_store.h"
#include "net/stream.h"
#include "util/buf.h"

enum pawli_redis_state {
    PAWLI_REDIS_DOWN,       /* until the next attempt */
    PAWLI_REDIS_RESOLVING,  /* name to addresses */
    PAWLI_REDIS_CONNECTING, /* to one of them */
    PAWLI_REDIS_TLS,        /* handshake */
    PAWLI_REDIS_LOGIN,
    PAWLI_REDIS_READY,
    PAWLI_REDIS_CLOSED
};

/* Commands of a login, in the order in which they are sent. */
enum pawli_redis_login_step {
    PAWLI_LOGIN_AUTH,
    PAWLI_LOGIN_SELECT,
    PAWLI_LOGIN_SETNAME,
    PAWLI_LOGIN_TIME,
    PAWLI_LOGIN_ROLE,
    PAWLI_LOGIN_SERVER,
    PAWLI_LOGIN_MEMORY,
    PAWLI_LOGIN_PROBE,
    PAWLI_LOGIN_STEPS
};

/* Queued requests are sent in this order, and first in, first out within one priority. */
enum pawli_redis_priority {
    PAWLI_PRIORITY_RENEW,
    PAWLI_PRIORITY_EXTEND,
    PAWLI_PRIORITY_RELEASE, /* before acquires: a client must not find its own released lock busy */
    PAWLI_PRIORITY_OTHER,
    PAWLI_PRIORITIES
};

#define PAWLI_REDIS_DETAIL 256

struct pawli_node {
    struct pawli_loop *loop;
    const struct pawl_client_options *opts;
    struct pawli_node_events events;
    struct pawli_redis_url url;
    const char *password_file;      /* to be read at each login; NULL: the URL has what counts */
    struct pawli_trust_store roots; /* for TLS; the subscriber uses its parent's */

    enum pawli_redis_state state;
    bool at_once; /* the next attempt is due: requests wait for it */
    int why;      /* not usable; PAWL_BUSY: not known yet */
    int told;     /* the failure to connect that was logged last, since it was usable */
    char detail[PAWLI_REDIS_DETAIL];
    struct pawli_backoff backoff;
    struct pawli_timer timer; /* next attempt, or deadline of what is under way */

    /* the attempt */
    int64_t attempt_deadline_ns;
    struct pawli_resolve *resolve; /* kept over attempts until it has answered */
    bool looked_up;                /* this attempt has used its answer */
    struct pawli_resolve *known;   /* what led to the last usable connection; NULL: none yet */
    const struct addrinfo *addr;   /* the one being tried */
    size_t n_addrs;                /* it and those behind it */
    int worst;                     /* of the addresses that failed, what counts; 0: none yet */
    char worst_detail[PAWLI_REDIS_DETAIL];
    char last_detail[PAWLI_REDIS_DETAIL]; /* what came of the attempt before; "": nothing yet */
    struct sockaddr_storage peer;         /* the address tried last, or in use */
    socklen_t peer_len;
    enum pawli_redis_login_step steps[PAWLI_LOGIN_STEPS];
    size_t n_steps;
    size_t step;
    int64_t login_sent_ns;
    int64_t login_us;          /* the server's time */
    char run_id[41];           /* of the server; "": it does not say */
    int64_t one_slot_until_ns; /* until then, a renewal batch has keys of one slot only */
    bool told_evicts;          /* that the server may evict locks */
    bool heard;                /* the peer has said something */

    /* the connection */
    struct pawli_stream stream;
    struct pawli_watch watch;
    struct pawli_buf out;
    struct pawli_replies replies;
    uint64_t n_queued; /* bytes ever appended on this connection */
    uint64_t n_handed; /* of which the kernel has taken */
    uint64_t n_passed; /* of which a release that was sent again may have come before some */
    bool blocked;      /* until the descriptor takes more */
    int64_t ready_ns;

    /* requests */
    struct pawli_list waiting[PAWLI_PRIORITIES]; /* for a connection, or for room in the window */
    struct pawli_list inflight;                  /* in the order of their frames */
    size_t n_inflight;
    size_t window;              /* limit of n_inflight; 0 until pawli_redis_usable() */
    size_t n_since_slow;        /* answers since the window was made smaller */
    unsigned n_moved;           /* answers in a row that the key lives elsewhere */
    struct pawli_list answered; /* done is called in the next turn */
    struct pawli_timer soon;
    struct pawli_server_clock offset;
    int64_t last_not_after_us; /* the latest that was ever sent */
    struct pawli_node_stats stats;

    /* the subscriber, see subscriber.c */
    struct pawli_node *subscriber; /* NULL: not asked for yet */
    char *polling_name; /* '~' and the channel: identifies a client that cannot subscribe */
    const char *subscriber_name; /* the channel; points into polling_name */
    bool subscriber_up;          /* subscribed, or refused on this connection */
    bool subscriber_refused;
    struct pawli_node *parent;      /* not NULL: this node is the subscriber of that one */
    int64_t subscriber_deadline_ns; /* of the subscription or ping under way */
};

/* ---- node.c: the table of functions ---- */

/* A node that is DOWN, with its timers reserved; NULL: out of memory. */
struct pawli_node *pawli_redis_node_new(struct pawli_loop *loop,
                                        const struct pawl_client_options *opts);
void pawli_redis_node_free(struct pawli_node *node);

void pawli_redis_log(struct pawli_node *node, enum pawl_log_level level, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* The server told its time. */
void pawli_redis_saw_time(struct pawli_node *node, int64_t server_us, int64_t sent_ns);

/* ---- request.c: what the engine asks ---- */

/* See struct pawli_backend. */
void pawli_redis_submit(struct pawli_node *node, struct pawli_request *req);
bool pawli_redis_withdraw(struct pawli_node *node, struct pawli_request *req);
/* Call done for what has been answered without the server. */
void pawli_redis_answer(struct pawli_node *node);
/* The node became usable: send what waits. */
void pawli_redis_usable(struct pawli_node *node);
/* An attempt failed: answer what waits. */
void pawli_redis_unusable(struct pawli_node *node);
/* The usable connection is gone: answer what was on it. */
void pawli_redis_cut(struct pawli_node *node);
/* A whole reply arrived on the usable connection. 0, or why the connection must be dropped. */
int pawli_redis_replied(struct pawli_node *node, const redisReply *reply);
/* When the first request in flight has had its time; PAWLI_NEVER: none is. */
int64_t pawli_redis_deadline_ns(const struct pawli_node *node);

/* ---- attempt.c: up to the login ---- */

void pawli_redis_attempt(struct pawli_node *node);
/* The socket is ready: connected, or one step of the handshake further. */
void pawli_redis_go_on(struct pawli_node *node);
/* What it waits for has had its time. */
void pawli_redis_attempt_late(struct pawli_node *node);
/* This address is of no use, and it has been said why: nobody answers there, or a replica does, or
 * something else. A name may have several, as that of all servers of a set has. */
void pawli_redis_address_failed(struct pawli_node *node, int code);
/* The login is done: remember what led there. */
void pawli_redis_keep_addresses(struct pawli_node *node);

/* ---- conn.c: what an attempt and a usable connection have in common ---- */

/* For the node's timer and watch. */
void pawli_redis_timer(struct pawli_timer *timer);
void pawli_redis_ready(struct pawli_watch *watched, unsigned what);
/* Wait for @what on the socket. 0 or a failure. */
int pawli_redis_watch(struct pawli_node *node, unsigned what);
/* The one place where the state changes. */
void pawli_redis_enter(struct pawli_node *node, enum pawli_redis_state state);
/* Say why something failed; returns @code. */
int pawli_redis_why(struct pawli_node *node, int code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Write what was appended: once the node is usable, and failures are seen to; or in any case, and
 * 0 or the failure is the caller's. */
void pawli_redis_write(struct pawli_node *node);
int pawli_redis_write_out(struct pawli_node *node);
/* Use what has arrived. 0 or a failure. */
int pawli_redis_read_in(struct pawli_node *node);
/* Close the connection, and nothing else of the attempt: another address may serve. */
void pawli_redis_close_stream(struct pawli_node *node, bool reset);
/* Close it, and end the attempt. */
void pawli_redis_hang_up(struct pawli_node *node, bool reset);
/* DOWN, until the next attempt is due. */
void pawli_redis_retry_later(struct pawli_node *node);

/* ---- subscriber.c: what the server tells unasked ---- */

/* The subscriber' name once messages can be received, else NULL; begins to set it up. */
const char *pawli_redis_subscriber(struct pawli_node *node);
/* See struct pawli_backend. */
void pawli_redis_listen(struct pawli_node *node, const struct pawli_key *key, bool on);
/* The commands have a new connection, perhaps to another server: the subscriber must go there, too.
 */
void pawli_redis_subscriber_follow(struct pawli_node *node);
void pawli_redis_subscriber_close(struct pawli_node *node);
/* What came on the subscriber connection. 0, or why it must be dropped. */
int pawli_redis_subscriber_reply(struct pawli_node *subscriber, const redisReply *reply);

/* ---- login.c ---- */

/* Append the login to @out. 0 or a failure. */
int pawli_redis_login(struct pawli_node *node);
/* The reply to the next step. 1: logged in, 0: more to come, negative: failed. */
int pawli_redis_login_reply(struct pawli_node *node, redisReply *reply);
#endif
