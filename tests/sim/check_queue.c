/* FIFO order (I9): a grant must not overtake a live waiter. */
#include "check_store.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backend/redis/protocol/keys.h"

#define HEARTBEAT_US 1.5e6 /* a subscriber without a heartbeat for this long may be skipped */
#define NO_TICKET 3e15     /* later than any ticket */

void sim_queue_init(struct sim_lock_state *lock)
{
    struct pawli_key *key;

    if (pawli_key_new(NULL, lock->key.data, lock->key.len, &key) < 0)
        abort();
    lock->queue.data = (char *)key->queue;
    lock->queue.len = key->queue_len;
    lock->queue = fr_copy(&lock->queue);
    lock->heartbeats = fr_copy(&(struct fr_bytes){ (char *)key->heartbeats, key->queue_len });
    free(key);
}

static bool has_heartbeat(const struct fr_entry *heartbeats, const struct fr_bytes *subscriber,
                          int64_t now_us)
{
    for (size_t i = 0; heartbeats != NULL && i < heartbeats->n; i++)
        if (fr_same(&heartbeats->scored[i].member, subscriber))
            return (double)now_us - heartbeats->scored[i].score <= HEARTBEAT_US;
    return false;
}

static bool is_subscribed(const struct fr_server *server, const struct fr_bytes *subscriber)
{
    for (const struct fr_conn *conn = server->conns; conn != NULL; conn = conn->next)
        for (size_t i = 0; i < conn->n_channels; i++)
            if (fr_same(&conn->channel[i], subscriber))
                return true;
    return false;
}

static void read_waiter(const struct fr_server *server, const struct fr_entry *heartbeats,
                        const struct fr_scored *scored, struct sim_waiter *ret)
{
    struct fr_bytes subscriber = fr_text(sim_field(&scored->member, HOLD_SUBSCRIBER));
    const char *count_field = sim_field(&scored->member, HOLD_COUNT_FIELD);
    int64_t deadline_us = strtoll(sim_field(&scored->member, HOLD_DEADLINE), NULL, 10);
    bool is_current;

    memcpy(ret->id, sim_field(&scored->member, HOLD_GRANT_FIELD) + 1, sizeof ret->id);
    (void)snprintf(ret->owner, sizeof ret->owner, "%.*s", (int)strlen(count_field) - 33,
                   count_field);
    ret->ticket = scored->score;
    is_current = (deadline_us == 0 || deadline_us >= server->db.now_us) &&
                 ((double)server->db.now_us - ret->ticket <= HEARTBEAT_US ||
                  has_heartbeat(heartbeats, &subscriber, server->db.now_us));
    ret->lives = is_current && is_subscribed(server, &subscriber);
    ret->polls = is_current && subscriber.data[0] == '~';
}

void sim_queue_before(void *arg, const struct fr_bytes *argv, size_t argc)
{
    struct sim_check *check = arg;
    const struct fr_server *server = &check->w->server;
    /* A release can cancel a waiter and admit those behind it. */
    const struct fr_bytes *canceled = sim_script_arg(argv, argc, "release", ARG_HOLD);

    for (int k = 0; k < check->w->plan.n_locks; k++) {
        struct sim_lock_state *lock = &check->lock[k];
        const struct fr_entry *queue = fr_peek(&server->db, &lock->queue);
        const struct fr_entry *heartbeats = fr_peek(&server->db, &lock->heartbeats);

        lock->n_waiters = 0;
        for (size_t i = 0; queue != NULL && queue->type == FR_ZSET && i < queue->n; i++)
            if (lock->n_waiters < WAITERS_MAX &&
                (canceled == NULL || !fr_same(canceled, &queue->scored[i].member)))
                read_waiter(server, heartbeats, &queue->scored[i],
                            &lock->waiter[lock->n_waiters++]);
        if (lock->n_waiters > 0 && lock->waiter[0].polls)
            lock->reserved_ns = check->w->now_ns;
    }
}

/* A waiter is not overtaken if its owner is in the same group: it entered too, or can re-enter. */
static bool is_in_group(const struct sim_record *record, const struct sim_waiter *waiter)
{
    for (size_t i = 0; record->mode != PAWL_MODE_EXCLUSIVE && i < record->n_holders; i++)
        if (record->holder[i].n_ids > 0 && strcmp(record->holder[i].owner, waiter->owner) == 0)
            return true;
    return false;
}

void sim_queue_granted(struct sim_check *check, const struct sim_lock_state *lock, const char *id)
{
    double ticket = NO_TICKET;

    /* If the server rejects the writes of a handoff, any client may acquire. */
    if (check->w->server.db.oom || check->w->server.db.misconf)
        return;
    /* A waiter whose client has polled and then subscribed can have two entries. */
    for (int i = 0; i < lock->n_waiters; i++)
        if (strcmp(lock->waiter[i].id, id) == 0 && lock->waiter[i].ticket < ticket)
            ticket = lock->waiter[i].ticket;
    for (int i = 0; i < lock->n_waiters; i++)
        if (lock->waiter[i].lives && lock->waiter[i].ticket < ticket &&
            !is_in_group(&lock->record, &lock->waiter[i]))
            sim_fail(check->w, "I9: ticket %.0f was overtaken by %.0f", lock->waiter[i].ticket,
                     ticket == NO_TICKET ? 0 : ticket);
    if (lock->n_waiters > 0)
        check->w->n_handoffs++;
}
