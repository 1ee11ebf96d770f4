/* Requests: when each is sent, how many at a time, and what came of it. Touches no socket; what the
 * answer of a script says is reply.c's business. */
#include <stdio.h>
#include <string.h>

#include "backend/redis/conn/errors.h"
#include "backend/redis/node.h"
#include "backend/redis/lock/replies.h"
#include "backend/redis/lock/commands.h"
#include "util/printable.h"

/* Stages of a request. */
#define STAGE_WAITING 1 /* for a connection */
#define STAGE_FULL 2    /* sent with the script's text */
#define STAGE_LATE 4    /* sent again after "late" */
#define STAGE_PASSED 8  /* sent again since a release came behind it */

/* The window limits the requests in flight; the rest are queued by priority. Without it, a burst
 * would delay replies beyond command_timeout_ms and a healthy connection would be dropped. The size
 * adapts to the reply latency. */
#define WINDOW_LEAST 16
#define WINDOW_FIRST 64
#define WINDOW_MOST 512

/* So many answers in a row may say that the key lives elsewhere. */
#define MOVED_MOST 3

/* What a request may take beyond its deadline and still count: our clock reads and the server's. */
#define SLACK_MS 100

/* ---- answers ---- */

/* The master of a small cluster answers for all keys. Once it is a replica it sends everybody on,
 * for as long as one asks: then the new master has to be looked for, as after READONLY. Where other
 * keys are answered it is the key that is wrong here. */
static bool sends_all_on(struct pawli_node *node, int code)
{
    node->n_moved = code == PAWL_EMOVED ? node->n_moved + 1 : 0;
    return node->n_moved > MOVED_MOST;
}

/* Returns @code if it makes the connection useless, else 0. */
static int finish(struct pawli_node *node, struct pawli_request *req, int code, const char *detail)
{
    bool drops = sends_all_on(node, code) || pawli_redis_error_drops(code);

    if (drops)
        (void)pawli_redis_why(node, code, "%s", detail);
    pawli_list_remove(&req->link);
    node->n_inflight--;
    req->answer.code = code;
    req->answer.detail = detail[0] == '\0' ? NULL : detail;
    req->done(req);
    return drops ? code : 0;
}

/* Call done from the loop's next turn: never from inside submit, and not while lists move. What was
 * certainly not executed can be withdrawn until then: who gives up in this very moment need not
 * take it for one that may have been. */
static void finish_soon(struct pawli_node *node, struct pawli_request *req, int code,
                        const char *detail)
{
    req->stage = code == PAWL_EINDETERMINATE ? 0 : STAGE_WAITING;
    req->answer.code = code;
    req->answer.detail = detail;
    pawli_list_append(&node->answered, &req->link);
    pawli_loop_timer_set(node->loop, &node->soon, pawli_loop_now_ns(node->loop));
}

static struct pawli_request *first_of(const struct pawli_list *list)
{
    return PAWLI_CONTAINER(list->next, struct pawli_request, link);
}

void pawli_redis_answer(struct pawli_node *node)
{
    struct pawli_list batch;
    struct pawli_list *link;

    pawli_list_init(&batch);
    pawli_list_splice(&batch, &node->answered);
    while ((link = pawli_list_pop(&batch)) != NULL) {
        struct pawli_request *req = PAWLI_CONTAINER(link, struct pawli_request, link);

        req->stage = 0;
        req->done(req);
    }
}

/* ---- sending ---- */

int64_t pawli_redis_deadline_ns(const struct pawli_node *node)
{
    if (node->parent != NULL)
        return node->subscriber_deadline_ns;
    return pawli_list_empty(&node->inflight) ? PAWLI_NEVER : first_of(&node->inflight)->deadline_ns;
}

static struct pawli_redis_times times_for(struct pawli_node *node, int64_t now_ns)
{
    struct pawli_redis_times times;

    times.not_after_us =
        pawli_server_clock_us(&node->offset, now_ns, node->opts->command_timeout_ms + SLACK_MS);
    if (times.not_after_us > node->last_not_after_us)
        node->last_not_after_us = times.not_after_us;
    /* Earlier attempts may have been sent under a larger offset. */
    times.tombstone_us = node->last_not_after_us;
    times.latest_us = node->offset.latest_us;
    return times;
}

static void send_request(struct pawli_node *node, struct pawli_request *req)
{
    int64_t now_ns = pawli_loop_now_ns(node->loop);
    struct pawli_redis_times times = times_for(node, now_ns);
    size_t before = pawli_buf_len(&node->out);
    unsigned how = (req->stage & STAGE_FULL) != 0 ? PAWLI_REDIS_FULL : 0;
    int rc;

    req->stage &= ~STAGE_WAITING;
    req->sent_ns = now_ns;
    req->deadline_ns = now_ns + node->opts->command_timeout_ms * PAWLI_NS_PER_MS;
    if ((node->opts->flags & PAWL_INTEROP_REDISSON) != 0)
        how |= PAWLI_REDIS_REDISSON;
    rc = req->op == PAWLI_OP_COMMAND
             ? pawli_command_append(&node->out, req->argc, req->argv, req->argv_len)
             : pawli_redis_append(&node->out, req, &times, how);
    if (rc < 0) {
        finish_soon(node, req, rc, NULL);
        return;
    }
    node->n_queued += pawli_buf_len(&node->out) - before;
    req->frame_end = node->n_queued;
    node->stats.commands++;
    node->n_inflight++;
    pawli_list_append(&node->inflight, &req->link);
    /* An earlier one keeps the timer; it is moved on when it fires. */
    if (node->timer.pos == 0)
        pawli_loop_timer_set(node->loop, &node->timer, req->deadline_ns);
}

static enum pawli_redis_priority priority_of(enum pawli_op op)
{
    switch (op) {
    case PAWLI_OP_RENEW:
        return PAWLI_PRIORITY_RENEW;
    case PAWLI_OP_EXTEND:
        return PAWLI_PRIORITY_EXTEND;
    case PAWLI_OP_RELEASE:
    case PAWLI_OP_CANCEL:
        return PAWLI_PRIORITY_RELEASE;
    default:
        return PAWLI_PRIORITY_OTHER;
    }
}

static void keep(struct pawli_node *node, struct pawli_request *req)
{
    req->stage = STAGE_WAITING;
    pawli_list_append(&node->waiting[priority_of(req->op)], &req->link);
}

/* Sends queued requests while the window has room. Each higher priority may use a further third
 * of it, so that it need not wait for a reply when lower priorities have filled the window. */
static void send_kept(struct pawli_node *node)
{
    for (int priority = 0; priority < PAWLI_PRIORITIES; priority++) {
        size_t limit = node->window + (size_t)(PAWLI_PRIORITY_OTHER - priority) * node->window / 3;
        struct pawli_list *link;

        while (node->n_inflight < limit &&
               (link = pawli_list_pop(&node->waiting[priority])) != NULL)
            send_request(node, PAWLI_CONTAINER(link, struct pawli_request, link));
    }
}

/* An answer came. Within an eighth of the time that it may take, more may be unanswered if the
 * window is full; from a quarter on half as many, once for each round of them. */
static void learn_window(struct pawli_node *node, const struct pawli_request *req)
{
    int64_t took_ns = pawli_loop_now_ns(node->loop) - req->sent_ns;
    int64_t most_ns = node->opts->command_timeout_ms * PAWLI_NS_PER_MS;

    node->n_since_slow++;
    if (took_ns > most_ns / 4 && node->n_since_slow > node->window) {
        node->window = node->window / 2 > WINDOW_LEAST ? node->window / 2 : WINDOW_LEAST;
        node->n_since_slow = 0;
    } else if (took_ns < most_ns / 8 && node->window < WINDOW_MOST &&
               node->n_inflight >= node->window) {
        node->window++;
    }
}

void pawli_redis_submit(struct pawli_node *node, struct pawli_request *req)
{
    req->stage = 0;
    req->server_us = 0;
    memset(&req->answer, 0, sizeof req->answer);
    switch (node->state) {
    case PAWLI_REDIS_READY:
        keep(node, req);
        send_kept(node);
        break;
    case PAWLI_REDIS_CLOSED:
        finish_soon(node, req, PAWL_ECLOSED, NULL);
        break;
    case PAWLI_REDIS_DOWN:
        if (node->at_once)
            keep(node, req);
        else
            finish_soon(node, req, node->why, node->detail);
        break;
    default:
        keep(node, req);
        break;
    }
}

bool pawli_redis_withdraw(struct pawli_node *node, struct pawli_request *req)
{
    (void)node;
    if ((req->stage & STAGE_WAITING) == 0)
        return false;
    req->stage = 0;
    pawli_list_remove(&req->link);
    return true;
}

/* ---- what conn.c tells ---- */

void pawli_redis_usable(struct pawli_node *node)
{
    node->window = WINDOW_FIRST;
    node->n_since_slow = WINDOW_FIRST;
    node->n_moved = 0;
    send_kept(node);
}

void pawli_redis_unusable(struct pawli_node *node)
{
    struct pawli_list *link;

    for (int priority = 0; priority < PAWLI_PRIORITIES; priority++) {
        while ((link = pawli_list_pop(&node->waiting[priority])) != NULL)
            finish_soon(node, PAWLI_CONTAINER(link, struct pawli_request, link), node->why,
                        node->detail);
    }
}

/* What the kernel took as a whole may have been executed; a part of a frame cannot. */
void pawli_redis_cut(struct pawli_node *node)
{
    struct pawli_list *link;

    node->n_inflight = 0;
    node->window = 0;
    while ((link = pawli_list_pop(&node->inflight)) != NULL) {
        struct pawli_request *req = PAWLI_CONTAINER(link, struct pawli_request, link);

        finish_soon(node, req,
                    req->frame_end <= node->n_handed ? PAWL_EINDETERMINATE : PAWL_ECONNECT,
                    node->detail);
    }
}

/* Put the request at the end of the queue once more: it was certainly not executed. */
static void send_again(struct pawli_node *node, struct pawli_request *req, int stage)
{
    pawli_list_remove(&req->link);
    node->n_inflight--;
    req->stage |= stage;
    send_request(node, req);
}

/* A release that must be sent again comes behind what was sent after it. Who gives a lock back and
 * asks for it at once would find it busy by himself, so that such an answer does not count, once.
 * Not by the lock's name: to look for it among thousands of requests, for each of thousands of
 * releases, took minutes, in which nothing was renewed. */
static bool was_passed(const struct pawli_node *node, const struct pawli_request *req)
{
    return req->op == PAWLI_OP_ACQUIRE && req->answer.code == PAWL_BUSY &&
           req->answer.granted_id[0] == '\0' && (req->stage & STAGE_PASSED) == 0 &&
           req->frame_end <= node->n_passed;
}

/* A cluster rejects keys of several slots with CROSSSLOT. Proxies use other texts, so an unknown
 * error also splits the batches, but only for a minute. */
static void split_batches_by_slot(struct pawli_node *node, const char *error)
{
    node->one_slot_until_ns = strstr(error, "CROSSSLOT") != NULL
                                  ? PAWLI_NEVER
                                  : pawli_loop_now_ns(node->loop) + 60000 * PAWLI_NS_PER_MS;
}

/* An error reply. 0, or why the connection must be dropped. */
static int replied_error(struct pawli_node *node, struct pawli_request *req,
                         const redisReply *reply)
{
    char text[PAWLI_PRINTABLE_LEN];
    char detail[PAWLI_REDIS_DETAIL];
    int rc;

    if (pawli_redis_is_noscript(reply->str, reply->len) && (req->stage & STAGE_FULL) == 0) {
        if (req->op == PAWLI_OP_RELEASE || req->op == PAWLI_OP_CANCEL)
            node->n_passed = node->n_queued;
        send_again(node, req, STAGE_FULL);
        return 0;
    }
    if (req->op == PAWLI_OP_RENEW && req->n_renewals > 1 &&
        pawli_redis_error(reply->str, reply->len) == PAWL_ESERVER)
        split_batches_by_slot(node, reply->str);
    (void)snprintf(detail, sizeof detail, "the server said %s%s",
                   pawli_printable(reply->str, reply->len, text),
                   pawli_redis_error_hint(reply->str, reply->len));
    rc = finish(node, req, pawli_redis_error(reply->str, reply->len), detail);
    /* Not every script catches it before its first write. */
    if (rc == 0 && pawli_redis_is_readonly(reply->str, reply->len))
        rc = pawli_redis_why(node, PAWL_EREADONLY, "%s", detail);
    return rc;
}

static int replied_answer(struct pawli_node *node, struct pawli_request *req,
                          const redisReply *reply)
{
    char detail[PAWLI_REDIS_DETAIL];
    int rc = pawli_redis_read_answer(req, reply, detail, sizeof detail);

    if (rc == PAWL_EPROTOCOL)
        return pawli_redis_why(node, rc, "a script was answered in a form that it cannot have");
    if (req->server_us > 0)
        pawli_redis_saw_time(node, req->server_us, req->sent_ns);
    if (rc == 0 && req->answer.code == PAWL_EDEADLINE && (req->stage & STAGE_LATE) == 0) {
        send_again(node, req, STAGE_LATE);
        return 0;
    }
    if (rc == 0 && was_passed(node, req)) {
        send_again(node, req, STAGE_PASSED);
        return 0;
    }
    return finish(node, req, rc < 0 ? rc : req->answer.code, detail);
}

int pawli_redis_replied(struct pawli_node *node, const redisReply *reply)
{
    struct pawli_request *req;
    int rc;

    if (node->parent != NULL)
        return pawli_redis_subscriber_reply(node, reply);
    if (pawli_list_empty(&node->inflight))
        return pawli_redis_why(node, PAWL_EPROTOCOL, "a reply to no request");
    req = first_of(&node->inflight);
    learn_window(node, req);
    req->answer.raw = req->op == PAWLI_OP_COMMAND ? reply : NULL;
    rc = req->answer.raw != NULL            ? finish(node, req, 0, "")
         : reply->type == REDIS_REPLY_ERROR ? replied_error(node, req, reply)
                                            : replied_answer(node, req, reply);
    if (rc == 0)
        send_kept(node);
    return rc;
}
