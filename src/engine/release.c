/* Releases on their way; see release.h.
 *
 * The caller gets its answer after release_timeout_ms at the latest. The release itself is repeated
 * with backoff until the store has answered or the lease is over; the hold id makes it safe to
 * repeat, and "not held" after a try that was not answered means that this one did it. */
#include "engine/release.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "core/backoff.h"
#include "core/validity.h"
#include "engine/client.h"
#include "runtime/fork.h"
#include "engine/lease_handles.h"
#include "backend/redis/lock/wait_queue.h"
#include "engine/handle.h"
#include "util/printable.h"
#include "util/thread.h"

struct pawli_release {
    struct pawli_operation call;
    struct pawli_list link; /* in the client's releases */
    struct pawli_timer timer;
    struct pawli_request req;
    struct pawli_backoff backoff;
    enum pawli_op op; /* RELEASE or CANCEL */
    struct pawli_key *key;
    struct pawl_owner *owner;
    char hold_id[PAWLI_ID_LEN + 1];
    bool tombstone;
    char *entry; /* what may stand in the queue under this id; NULL: nothing */
    size_t entry_len;
    struct pawl_lock *lock;   /* NULL: no handle of a user */
    struct pawli_lease *held; /* NULL: never a hold */
    int64_t answer_by_ns;     /* the caller's patience; PAWLI_NEVER once answered */
    int64_t next_ns;          /* next try; PAWLI_NEVER: one is in flight */
    int64_t valid_ns;         /* the lease that was confirmed is over by then */
    int64_t give_up_ns;       /* so is what the store may have made of it */
    bool maybe_done;          /* a try was not answered: it may have been executed */
    int last_failure;
};

static void released(struct pawli_request *req);

struct pawli_release *pawli_release_new(void)
{
    struct pawli_release *release = malloc(sizeof *release);

    if (release != NULL)
        *release = (struct pawli_release){ 0 };
    return release;
}

void pawli_release_free(struct pawli_release *release)
{
    free(release);
}

static void call_free(struct pawli_operation *call)
{
    struct pawli_release *r = PAWLI_CONTAINER(call, struct pawli_release, call);

    pawli_key_unref(r->key);
    pawl_owner_free(r->owner);
    pawli_lease_unref(r->held);
    pawli_lock_unref(r->lock);
    free(r->entry);
    free(r);
}

static void arm(struct pawli_release *r)
{
    int64_t at_ns = r->answer_by_ns;

    /* A request in flight ends by itself: the store answers or the connection is given up. */
    if (r->next_ns < at_ns)
        at_ns = r->next_ns;
    pawli_loop_timer_set(r->call.client->loop, &r->timer, at_ns);
}

static void send(struct pawli_release *r)
{
    struct pawl_client *client = r->call.client;
    struct pawli_request *req = &r->req;

    memset(req, 0, sizeof *req);
    req->op = r->op;
    req->key = r->key;
    req->owner = r->owner->text;
    req->hold_id = r->hold_id;
    req->tombstone = r->tombstone;
    req->floor = pawli_tokens_minimum(&client->fence, r->key->slot);
    req->subscriber = client->subscriber;
    req->entry = r->entry;
    req->entry_len = r->entry_len;
    req->done = released;
    r->next_ns = PAWLI_NEVER;
    pawli_client_submit(client, req);
    arm(r);
}

/* The caller is answered; the release goes on behind. */
static void answer_unknown(struct pawli_release *r)
{
    struct pawl_client *client = r->call.client;
    int64_t left_ns = r->give_up_ns - pawli_loop_now_ns(client->loop);
    char detail[PAWLI_DETAIL_LEN];
    const char *why = r->call.detail;
    int code = r->last_failure != 0 ? r->last_failure : PAWL_EINDETERMINATE;

    if (why == NULL)
        why = r->last_failure != 0 ? pawl_strerror(code) : "no answer yet";
    (void)snprintf(detail, sizeof detail,
                   "not confirmed (%s); it is repeated, and the lock is free in %lld ms at the "
                   "latest",
                   why, (long long)(left_ns < 0 ? 0 : left_ns / PAWLI_NS_PER_MS));
    r->answer_by_ns = PAWLI_NEVER;
    pawli_operation_finish(&r->call, code, NULL, NULL, detail);
}

/* Nothing more will come: answer if nobody has, and go. */
static void end(struct pawli_release *r, int result)
{
    struct pawl_client *client = r->call.client;
    char name[PAWLI_PRINTABLE_LEN];

    if (result < 0)
        pawli_log(&client->notifier, PAWL_LOG_WARN, "release of %s was not confirmed: %s",
                  pawli_printable(r->key->name, r->key->name_len, name), pawl_strerror(result));
    if (result >= 0 && r->held != NULL && r->op == PAWLI_OP_RELEASE)
        pawli_stat_inc(&client->stats.releases);
    pawli_operation_finish(&r->call, result, NULL, NULL, NULL);
    pawli_loop_timer_clear(client->loop, &r->timer);
    pawli_loop_timer_unreserve(client->loop);
    pawli_list_remove(&r->link);
    pawli_client_settled(client);
    pawli_operation_unref(&r->call);
}

/* The store says that it does not know this id: an earlier try did it, or the lock was lost. */
static int not_held(const struct pawli_release *r, int count)
{
    int lost = r->held == NULL ? PAWL_NOT_OWNER : pawli_lease_lost(r->held);

    if (lost != 0)
        return lost;
    if (r->maybe_done && pawli_loop_now_ns(r->call.client->loop) < r->valid_ns)
        return count == 0 ? 0 : PAWL_STILL_HELD;
    return r->maybe_done ? PAWL_LOST_EXPIRED : PAWL_LOST_TAKEN;
}

/* The lease ended behind a caller who had given the lock back and was answered: no loss. */
static bool ended_since(const struct pawli_release *r, int64_t now_ns)
{
    return r->answer_by_ns == PAWLI_NEVER && now_ns >= r->valid_ns &&
           pawli_list_empty(&r->held->link);
}

static void released(struct pawli_request *req)
{
    struct pawli_release *r = PAWLI_CONTAINER(req, struct pawli_release, req);
    struct pawl_client *client = r->call.client;
    int code = req->answer.code;
    int64_t now_ns = pawli_loop_now_ns(client->loop);

    pawli_client_answered(client);
    if (!client->stopped)
        pawli_wait_queue_passed_on(client, &req->answer, req->sent_ns);
    if (code == PAWL_NOT_OWNER) {
        code = not_held(r, req->answer.count);
        if (r->held != NULL && !ended_since(r, now_ns))
            pawli_lease_missed(r->held, req->answer.count, code);
    }
    if ((code == 0 || code == PAWL_STILL_HELD) && r->held != NULL)
        atomic_store(&r->held->count, code == 0 ? 0 : req->answer.count);
    if (code == PAWL_EWRONGTYPE)
        code = PAWL_LOST_TAKEN;
    if (code >= 0) {
        end(r, code);
        return;
    }
    r->last_failure = code;
    pawli_operation_set_error(&r->call, req->answer.detail);
    if (pawl_result_class(code) == PAWL_CLASS_INDETERMINATE)
        r->maybe_done = true;
    r->next_ns = now_ns + pawli_backoff_next_ns(&r->backoff);
    if (client->stopped || now_ns >= r->give_up_ns)
        end(r, PAWL_EINDETERMINATE);
    else
        arm(r);
}

static void timer_fired(struct pawli_timer *timer)
{
    struct pawli_release *r = PAWLI_CONTAINER(timer, struct pawli_release, timer);
    int64_t now_ns = pawli_loop_now_ns(r->call.client->loop);

    if (now_ns >= r->answer_by_ns)
        answer_unknown(r);
    if (now_ns < r->next_ns)
        arm(r);
    else if (now_ns >= r->give_up_ns)
        end(r, PAWL_EINDETERMINATE);
    else
        send(r);
}

/* Enter the client's list, to be given up when what the store may hold has expired. */
static int list(struct pawli_release *r, int64_t valid_until_ns, int64_t lease_ms)
{
    struct pawl_client *client = r->call.client;
    int rc = pawli_loop_timer_reserve(client->loop);

    if (rc < 0)
        return rc;
    r->timer.fire = timer_fired;
    r->next_ns = PAWLI_NEVER;
    r->valid_ns = pawli_add_ns(valid_until_ns, pawli_margin_ns(lease_ms));
    if (r->give_up_ns < r->valid_ns)
        r->give_up_ns = r->valid_ns;
    pawli_client_backoff(client, &r->backoff);
    pawli_list_append(&client->releases, &r->link);
    return 0;
}

static void aim(struct pawli_release *r, enum pawli_op op, struct pawli_key *key,
                struct pawl_owner *owner, const char *hold_id)
{
    r->op = op;
    r->key = pawli_key_ref(key);
    r->owner = pawli_owner_ref(owner);
    if (hold_id != NULL)
        memcpy(r->hold_id, hold_id, PAWLI_ID_LEN);
}

/* Until when the store may know the hold, for all that was sent: a renewal or an extend without an
 * answer may have been executed. After a claim that is a lease more. */
static int64_t maybe_until_ns(const struct pawli_lease *held)
{
    const struct pawli_lease_fsm *sm = &held->sm;
    int64_t extended_ns = held->extend_until_ns;
    int64_t renewed_ns = sm->asked_ns + sm->lease_ms * PAWLI_NS_PER_MS;

    if ((sm->renewing || sm->last_failure != 0) && renewed_ns > extended_ns)
        return renewed_ns;
    return extended_ns;
}

/* ---- one handle ---- */

/* Take the handle out of its hold, of which the store may know until *ret_until_ns. 0, or what it
 * was lost by. */
static int leave(struct pawli_release *r, int64_t *ret_until_ns, int64_t *ret_lease_ms)
{
    struct pawl_lock *lock = r->lock;

    *ret_lease_ms = lock->settings.lease_ms;
    *ret_until_ns = pawli_loop_now_ns(r->call.client->loop) + *ret_lease_ms * PAWLI_NS_PER_MS;
    if (lock->held == NULL)
        return 0;
    r->held = pawli_lease_ref(lock->held);
    *ret_until_ns = r->held->sm.valid_until_ns;
    *ret_lease_ms = r->held->sm.lease_ms;
    r->give_up_ns = maybe_until_ns(r->held);
    if (!pawli_list_empty(&lock->link))
        pawli_lock_leave(lock);
    return pawli_lease_lost(r->held);
}

static void begin(struct pawli_release *r)
{
    int64_t until_ns;
    int64_t lease_ms;
    int lost = leave(r, &until_ns, &lease_ms);
    int rc = r->call.client->stopped ? PAWL_ECLOSED : lost;

    if (rc == PAWL_LOST_REVOKED) {
        /* It stands at the store until its lease ends, or until now. The caller is told the loss at
         * once, and it counts as one; the rest goes on behind. */
        pawli_operation_finish(&r->call, rc, NULL, NULL, NULL);
        r->answer_by_ns = PAWLI_NEVER;
        r->op = PAWLI_OP_CANCEL;
        rc = 0;
    }
    if (rc == 0)
        rc = list(r, until_ns, lease_ms);
    if (rc == 0) {
        send(r);
        return;
    }
    pawli_operation_finish(&r->call, rc, NULL, NULL, pawl_strerror(rc));
    pawli_client_settled(r->call.client);
    pawli_operation_unref(&r->call);
}

static void start(struct pawli_task *task)
{
    struct pawli_release *r = PAWLI_CONTAINER(task, struct pawli_release, call.start);
    const struct pawl_client *client = r->call.client;

    if (r->call.kind == PAWLI_OPERATION_DONE_CB && r->call.cb.done == NULL)
        r->answer_by_ns = PAWLI_NEVER;
    else
        r->answer_by_ns =
            pawli_loop_now_ns(client->loop) + client->opts.release_timeout_ms * PAWLI_NS_PER_MS;
    begin(r);
}

/* Turn the lock's prepared release into a call. */
static struct pawli_release *take(struct pawl_lock *lock, enum pawli_operation_kind kind)
{
    struct pawli_release *r = lock->release;

    lock->release = NULL;
    /* Cannot fail: sem_init() refuses only values that are too large. */
    (void)pawli_operation_init(&r->call, lock->client, kind, start, call_free);
    aim(r, PAWLI_OP_RELEASE, lock->key, lock->owner, lock->hold_id);
    r->lock = pawli_lock_ref(lock);
    r->tombstone = lock->tombstone;
    pawli_list_init(&r->link);
    return r;
}

void pawli_release_begin(struct pawl_lock *lock)
{
    struct pawli_release *r = take(lock, PAWLI_OPERATION_DONE_CB);

    r->answer_by_ns = PAWLI_NEVER;
    begin(r);
}

/* ---- without a handle ---- */

/* Nobody waits for it; without memory the lease ends by itself. */
static struct pawli_release *make(struct pawl_client *client)
{
    struct pawli_release *r = client->stopped ? NULL : pawli_release_new();

    if (r == NULL)
        return NULL;
    (void)pawli_operation_init(&r->call, client, PAWLI_OPERATION_DONE_CB, NULL, call_free);
    pawli_list_init(&r->link);
    r->answer_by_ns = PAWLI_NEVER;
    return r;
}

void pawli_release_all(struct pawli_lease *held)
{
    struct pawli_list *node;

    for (node = held->handles.next; node != &held->handles; node = node->next) {
        struct pawl_lock *lock = PAWLI_CONTAINER(node, struct pawl_lock, link);
        struct pawli_release *r = make(held->client);

        if (r == NULL)
            return;
        /* By hold id: the same owner may hold the lock through another client, which has reason to
         * believe in it. */
        aim(r, PAWLI_OP_CANCEL, held->key, held->owner, lock->hold_id);
        r->tombstone = lock->tombstone;
        r->held = pawli_lease_ref(held);
        r->give_up_ns = maybe_until_ns(held);
        if (list(r, held->sm.valid_until_ns, held->sm.lease_ms) < 0)
            pawli_operation_unref(&r->call);
        else
            send(r);
    }
}

void pawli_release_tombstone(struct pawl_lock *lock, char *entry, size_t entry_len)
{
    struct pawl_client *client = lock->client;
    struct pawli_release *r = make(client);
    int64_t lease_ms = lock->settings.lease_ms;

    if (r == NULL) {
        free(entry);
        return;
    }
    aim(r, PAWLI_OP_CANCEL, lock->key, lock->owner, lock->hold_id);
    r->tombstone = true;
    r->entry = entry;
    r->entry_len = entry_len;
    if (list(r, pawli_loop_now_ns(client->loop) + lease_ms * PAWLI_NS_PER_MS, lease_ms) < 0)
        pawli_operation_unref(&r->call);
    else
        send(r);
}

/* ---- from the client ---- */

void pawli_releases_up(struct pawl_client *client)
{
    struct pawli_list *node;

    for (node = client->releases.next; node != &client->releases; node = node->next) {
        struct pawli_release *r = PAWLI_CONTAINER(node, struct pawli_release, link);

        if (r->next_ns != PAWLI_NEVER)
            send(r);
    }
}

void pawli_releases_drop(struct pawl_client *client)
{
    while (!pawli_list_empty(&client->releases))
        end(PAWLI_CONTAINER(client->releases.next, struct pawli_release, link),
            PAWL_EINDETERMINATE);
}

/* ---- public ---- */

static int check(struct pawl_lock *lock)
{
    int rc;

    if (lock == NULL)
        return pawli_fail(PAWL_EINVAL, "lock is NULL");
    rc = pawli_client_check(lock->client);
    if (rc < 0)
        return rc;
    return pawli_lock_begin_release(lock) ? 0 : pawli_status(PAWL_NOT_OWNER);
}

int pawl_lock_release(struct pawl_lock *lock)
{
    struct pawli_release *r;
    const struct pawl_client *client;
    int rc = check(lock);

    if (rc != 0)
        return rc;
    client = lock->client;
    r = take(lock, PAWLI_OPERATION_SYNC);
    return pawli_client_run(&r->call,
                            pawli_loop_now_ns(client->loop) +
                                client->opts.release_timeout_ms * PAWLI_NS_PER_MS,
                            PAWL_EINDETERMINATE, NULL, NULL);
}

int pawl_lock_release_async(struct pawl_lock *lock, pawl_done_cb cb, void *arg)
{
    struct pawli_release *r;
    int rc = check(lock);

    if (rc == PAWL_NOT_OWNER)
        return pawli_fail(PAWL_EINVAL, "the lock was released before");
    if (rc != 0)
        return rc;
    r = take(lock, PAWLI_OPERATION_DONE_CB);
    r->call.cb.done = cb;
    r->call.arg = arg;
    pawli_client_post(lock->client, &r->call.start);
    return 0;
}

/* Removes the handle from the engine and sends nothing. */
static void start_detach(struct pawli_task *task)
{
    struct pawli_release *r = PAWLI_CONTAINER(task, struct pawli_release, call.start);

    if (!pawli_list_empty(&r->lock->link))
        pawli_lock_leave(r->lock);
    pawli_operation_finish(&r->call, 0, NULL, NULL, NULL);
    pawli_client_settled(r->call.client);
    pawli_operation_unref(&r->call);
}

static void free_handle(struct pawl_lock *lock, bool detach)
{
    PAWLI_NO_THREAD_CANCEL;
    struct pawli_release *r;

    if (lock == NULL || pawli_forked(lock->client->generation))
        return;
    pawli_pending_events_withdraw(&lock->client->notifier, &lock->note);
    if (pawli_lock_begin_release(lock)) {
        r = take(lock, PAWLI_OPERATION_DONE_CB);
        if (detach)
            r->call.start.run = start_detach;
        pawli_client_post(lock->client, &r->call.start);
    }
    pawli_lock_unref(lock);
}

void pawl_lock_free(struct pawl_lock *lock)
{
    free_handle(lock, false);
}

void pawl_lock_detach(struct pawl_lock *lock)
{
    free_handle(lock, true);
}
