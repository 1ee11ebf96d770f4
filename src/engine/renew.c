/* Renewals in company; see renew.h. */
#include "engine/renew.h"

#include <stdlib.h>
#include <string.h>

#include "engine/client.h"
#include "engine/lease.h"
#include "util/printable.h"

/* Locks of one request: at about 4 us each a script of this size blocks the server for half a
 * millisecond, which nobody notices. */
#define BATCH_MAX 128

struct batch {
    struct pawl_client *client;
    struct pawli_request req;
    size_t n;
    struct pawli_renewal renewal[BATCH_MAX];
};

/* With many locks each one is in memory only, and waiting for that was most of what a renewal cost:
 * so those that come soon are fetched while there is something else to do. */
#define FETCH_AHEAD 4

static void fetch(const void *object, size_t size) /* NULL is allowed */
{
    for (size_t at = 0; object != NULL && at < size; at += 64)
        __builtin_prefetch((const char *)object + at);
}

/* ---- rounds ---- */

#define ROUNDS_LOOKED_AT 16

/* Holds whose next renewal is due at the same time. */
struct pawli_round {
    struct pawl_client *client;
    struct pawli_list link; /* in the client's rounds, the newest at the end */
    int64_t at_ns;
    struct pawli_timer timer;
    struct pawli_lease **held; /* NULL: has left */
    size_t n;
    size_t room;
};

static void round_free(struct pawli_round *round)
{
    struct pawl_client *client = round->client;

    pawli_list_remove(&round->link);
    pawli_loop_timer_clear(client->loop, &round->timer);
    pawli_loop_timer_unreserve(client->loop);
    free((void *)round->held);
    free(round);
}

static void round_due(struct pawli_timer *timer)
{
    struct pawli_round *round = PAWLI_CONTAINER(timer, struct pawli_round, timer);
    struct pawli_moment now = pawli_moment(round->client);

    pawli_list_remove(&round->link); /* nobody joins it any more */
    for (size_t i = 0; i < round->n; i++) {
        struct pawli_lease *held = round->held[i];

        if (i + FETCH_AHEAD < round->n)
            fetch(round->held[i + FETCH_AHEAD], sizeof *held);
        if (held == NULL)
            continue;
        pawli_round_leave(held);
        pawli_lease_evaluate(held, &now);
    }
    round_free(round);
}

static struct pawli_round *round_new(struct pawl_client *client, int64_t at_ns)
{
    struct pawli_round *round = calloc(1, sizeof *round);

    if (round == NULL || pawli_loop_timer_reserve(client->loop) < 0) {
        free(round);
        return NULL;
    }
    round->client = client;
    round->at_ns = at_ns;
    round->timer.fire = round_due;
    pawli_list_append(&client->rounds, &round->link);
    pawli_loop_timer_set(client->loop, &round->timer, at_ns);
    return round;
}

/* Two rounds for one time do no harm, so a few are looked at and not all. */
static struct pawli_round *round_at(struct pawl_client *client, int64_t at_ns)
{
    struct pawli_list *node = client->rounds.prev;

    for (int i = 0; i < ROUNDS_LOOKED_AT && node != &client->rounds; i++, node = node->prev) {
        struct pawli_round *round = PAWLI_CONTAINER(node, struct pawli_round, link);

        if (round->at_ns == at_ns)
            return round;
    }
    return round_new(client, at_ns);
}

static bool has_room(struct pawli_round *round)
{
    size_t room = round->room == 0 ? 4 : round->room * 2;
    struct pawli_lease **held;

    if (round->n < round->room)
        return true;
    held = (struct pawli_lease **)realloc((void *)round->held, room * sizeof *held);
    if (held == NULL)
        return false;
    round->held = held;
    round->room = room;
    return true;
}

bool pawli_round_join(struct pawli_lease *held, int64_t at_ns)
{
    struct pawli_round *round = round_at(held->client, at_ns);

    if (round == NULL || !has_room(round))
        return false;
    held->round = round;
    held->place = round->n;
    round->held[round->n++] = held;
    return true;
}

void pawli_round_leave(struct pawli_lease *held)
{
    if (held->round != NULL)
        held->round->held[held->place] = NULL;
    held->round = NULL;
}

void pawli_rounds_drop(struct pawl_client *client)
{
    while (!pawli_list_empty(&client->rounds))
        round_free(PAWLI_CONTAINER(client->rounds.next, struct pawli_round, link));
}

/* ---- answers ---- */

/* More than half of the lease after the one before. Not where a short lease took the place of a
 * longer one, of which there is enough left. */
static bool is_late(const struct pawli_lease_fsm *sm, int64_t now_ns)
{
    int64_t half_ns = sm->lease_ms * PAWLI_NS_PER_MS / 2;

    return now_ns - sm->last_renewed_ns > half_ns && sm->valid_until_ns - now_ns < half_ns;
}

static void count_renewal(struct pawli_lease *held, bool late, int64_t now_ns, int code)
{
    struct pawl_client *client = held->client;
    int64_t left_ms = (held->sm.valid_until_ns - now_ns) / PAWLI_NS_PER_MS;
    enum pawl_log_level level = code != 0 || late ? PAWL_LOG_WARN : PAWL_LOG_DEBUG;
    char name[PAWLI_PRINTABLE_LEN];

    pawli_stat_inc(code == 0 ? &client->stats.renewals : &client->stats.failed_renewals);
    if (code == 0 && late)
        pawli_stat_inc(&client->stats.late_renewals);
    if (!pawli_log_enabled(&client->notifier, level))
        return;
    pawli_log(&client->notifier, level, "renewal of %s %s%s; %lld ms of %lld ms left",
              pawli_printable(held->key->name, held->key->name_len, name),
              code == 0 ? (late ? "came late" : "done") : "failed: ",
              code == 0 ? "" : pawl_strerror(code), (long long)left_ms,
              (long long)held->sm.lease_ms);
}

/* A renewal of @held was answered: code 0, PAWL_LOST_... or a failure. */
static void renewed(struct pawli_lease *held, int64_t sent_ns, int64_t now_ns, int code,
                    int64_t ttl_ms)
{
    struct pawli_lease_fsm_event ev = { .kind = PAWLI_LEASE_FAILED,
                                        .now_ns = now_ns,
                                        .sent_ns = sent_ns,
                                        .ttl_ms = ttl_ms,
                                        .code = code };
    bool late = is_late(&held->sm, now_ns);
    bool live = !pawli_list_empty(&held->link);

    if (code == 0) {
        ev.kind = PAWLI_LEASE_RENEWED;
        ev.exact = pawli_lease_confirmed(held, sent_ns);
        if (atomic_load_explicit(&held->doubt, memory_order_relaxed))
            atomic_store(&held->doubt, false);
    } else if (pawl_is_lost(code)) {
        ev.kind = PAWLI_LEASE_REFUSED;
    }
    pawli_lease_step(held, &ev);
    if (live && !pawl_is_lost(code))
        count_renewal(held, late, now_ns, code);
}

static void batch_done(struct pawli_request *req)
{
    struct batch *batch = PAWLI_CONTAINER(req, struct batch, req);
    int64_t now_ns = pawli_loop_now_ns(batch->client->loop);
    int failure = req->answer.code;

    pawli_client_answered(batch->client);
    for (size_t i = 0; i < batch->n; i++) {
        struct pawli_renewal *r = &batch->renewal[i];
        struct pawli_lease *held = r->arg;

        if (i + FETCH_AHEAD < batch->n)
            fetch(batch->renewal[i + FETCH_AHEAD].arg, sizeof *held);
        renewed(held, req->sent_ns, now_ns, failure != 0 ? failure : r->code, r->ttl_ms);
        pawli_lease_unref(held);
    }
    free(batch);
}

/* Without memory for a batch the renewals fail like any other, and are tried again. */
static void fail_due(struct pawl_client *client)
{
    struct pawli_list *node = pawli_list_pop(&client->renewals_due);

    while (node != NULL) {
        renewed(PAWLI_CONTAINER(node, struct pawli_lease, due), 0, pawli_loop_now_ns(client->loop),
                PAWL_ENOMEM, 0);
        node = pawli_list_pop(&client->renewals_due);
    }
}

/* Does the next one that is due go into @batch? */
static bool has_next(const struct pawl_client *client, const struct batch *batch)
{
    struct pawli_list *node = client->renewals_due.next;

    if (node == &client->renewals_due || batch->n == BATCH_MAX)
        return false;
    return batch->n == 0 || !client->backend->one_slot(client->node) ||
           PAWLI_CONTAINER(node, struct pawli_lease, due)->key->slot == batch->renewal[0].key->slot;
}

static void send_batch(struct pawl_client *client)
{
    struct batch *batch = malloc(sizeof *batch);

    if (batch == NULL) {
        fail_due(client);
        return;
    }
    batch->client = client;
    batch->n = 0;
    while (has_next(client, batch)) {
        struct pawli_list *node = client->renewals_due.next;
        struct pawli_lease *held = PAWLI_CONTAINER(node, struct pawli_lease, due);
        struct pawli_renewal *r = &batch->renewal[batch->n++];

        pawli_list_remove(node);
        r->key = held->key;
        r->owner = held->owner->text;
        fetch(r->key, sizeof *r->key + 32); /* and the name behind it */
        fetch(r->owner, PAWLI_ID_LEN);
        r->token = held->token;
        r->lease_ms = held->sm.lease_ms;
        r->arg = pawli_lease_ref(held);
        r->code = PAWL_EINDETERMINATE;
        r->ttl_ms = 0;
    }
    memset(&batch->req, 0, sizeof batch->req);
    batch->req.op = PAWLI_OP_RENEW;
    batch->req.renewals = batch->renewal;
    batch->req.n_renewals = batch->n;
    batch->req.done = batch_done;
    pawli_client_submit(client, &batch->req);
}

void pawli_renewals_flush(struct pawl_client *client)
{
    while (!pawli_list_empty(&client->renewals_due))
        send_batch(client);
}
