/* The client: what all parts of the engine share. Members under "loop only" are touched by the
 * thread that runs the loop and by nobody else. */
#ifndef PAWLI_ENGINE_CLIENT_H
#define PAWLI_ENGINE_CLIENT_H

#include <stdatomic.h>
#include <stdbool.h>

#include <pawl.h>

#include "backend/redis/request.h"
#include "core/backoff.h"
#include "backend/redis/lock/token.h"
#include "runtime/loop_runner.h"
#include "runtime/operation.h"
#include "core/freeze.h"
#include "runtime/callback_thread.h"
#include "runtime/stats.h"
#include "net/loop.h"
#include "util/list.h"
#include "util/map.h"

#define PAWLI_HOLDER_INFO_LEN 128

struct pawl_client {
    atomic_uint refs;
    unsigned generation; /* see fork.h */
    atomic_bool closed;
    struct pawl_client_options opts; /* its texts are ours */
    char who[PAWLI_HOLDER_INFO_LEN]; /* "host pid start boot" */
    struct pawli_loop *loop;
    const struct pawli_backend *backend;
    struct pawli_node *node;
    struct pawli_runner runner;
    struct pawli_completions calls;
    struct pawli_notifier notifier;
    struct pawli_stats stats;
    bool has_parts;                     /* runner, calls and notifier are set up */
    atomic_bool ended;                  /* the engine thread is gone; see pawli_client_post() */
    pthread_mutex_t end_mu;             /* runs the loop after that */
    struct pawli_operation *close_call; /* made at open, so that closing never needs memory */

    /* loop only */
    bool node_up;
    struct pawli_freeze freeze;
    size_t n_outstanding;     /* requests handed to the backend and not answered */
    int64_t crowded_until_ns; /* several threads post: see read_answer() in run.c */
    bool stopped;             /* the engine has ended: every call is answered ECLOSED */
    struct pawli_map holds;   /* struct pawli_lease by key and owner */
    struct pawli_list all_holds;
    struct pawli_list revoked;  /* holds that ended so, while they have handles */
    struct pawli_list waits;    /* struct pawli_acquire that are not finished */
    struct pawli_list releases; /* struct pawli_release that are not finished */
    struct pawli_list readies;  /* struct pawli_ready that wait */
    struct pawli_list rounds;   /* of renewals to come, see renew.c */
    struct pawli_list renewals_due;
    const char *subscriber; /* NULL: waiters cannot queue yet; then the same for good */
    bool subscriber_up;
    struct pawli_map by_id;        /* struct pawli_acquire that can be told, by hold id */
    struct pawli_map lines_by_key; /* struct pawli_wait_queue */
    struct pawli_list lines;
    size_t n_lines;
    struct pawli_tokens fence;
    bool told_ahead;                 /* that a token is far ahead of our clock */
    uint64_t seed;                   /* of jitter */
    struct pawli_operation *closing; /* answered when nothing is held any more */
};

struct pawl_client *pawli_client_ref(struct pawl_client *client);
void pawli_client_unref(struct pawl_client *client);

/* 0, or why @client cannot be used here: EINVAL (NULL), EFORKED, ECLOSED. Sets the detail. */
int pawli_client_check(const struct pawl_client *client);

/* Hand @task to the loop. It always runs, if late then on a stopped client. */
void pawli_client_post(struct pawl_client *client, struct pawli_task *task);

/* Run a synchronous call: start it, wait for its answer, at most until @limit_ns on BOOTTIME, then
 * give it up with @late. Takes the caller's reference on @call; the engine has its own. Returns
 * the result; with 0 *ret_lock or *ret_info are given if not NULL. */
int pawli_client_run(struct pawli_operation *call, int64_t limit_ns, int late,
                     struct pawl_lock **ret_lock, struct pawl_lock_info **ret_info);

/* Hand @req to the backend, counted. On the loop; its done must call pawli_client_answered(). */
void pawli_client_submit(struct pawl_client *client, struct pawli_request *req);
void pawli_client_answered(struct pawl_client *client);
/* What is wrong with the connection to the store; NULL: nothing. */
const char *pawli_client_detail(const struct pawl_client *client);

void pawli_client_backoff(struct pawl_client *client, struct pawli_backoff *ret_backoff);
uint64_t pawli_client_jitter(struct pawl_client *client, uint64_t bound);

/* For how long the machine was frozen since the request whose sent_ns is @sent_ns; see freeze.h. */
int64_t pawli_client_frozen_ns(const struct pawl_client *client, int64_t sent_ns, int64_t lease_ms);

/* The longest that a request can take: to connect, to be answered, and a little. */
int64_t pawli_client_request_timeout_ns(const struct pawl_client *client);

/* A wait, hold or release ended: a close may be waiting for that. On the loop. */
void pawli_client_settled(struct pawl_client *client);

/* Hooks for the loop and the runner, and what the node tells; @arg is the client. */
const struct pawli_node_events *pawli_client_events(void);
void pawli_client_flush(void *arg);
void pawli_client_posted(void *arg);
bool pawli_client_is_idle(void *arg);

#endif
