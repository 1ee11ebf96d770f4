/* Sends call-ins, claims and the reclaims that follow from them. See call_in.h. */
#include "backend/redis/lock/call_in.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/redis/lock/unattended.h"
#include "backend/redis/lock/store.h"
#include "backend/redis/node/node.h"
#include "backend/redis/node/replacement.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/operations.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/topology/topology.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/timers.h"

#define BATCH_MAX 128
/* Claims and reclaims overtake all other requests. Without this limit, those of a client with very
 * many locks would keep the server busy beyond the command timeout. */
#define PENDING_MAX 2048
/* More claims than this may need several round trips, so they keep the short wait running. */
#define FEW_CLAIMS 16
/* How many unattended holds are checked in one call-in period, unless the server asks for claims.
 */
#define CHECKS_MAX 256

/* One call of call_in.lua, which owns its key and its claims. */
struct call {
    struct pawli_request req;
    struct pawli_redis_store *store;
    struct pawli_key *key;
    struct pawli_claim_item items[];
};

struct reclaim {
    struct pawli_request req;
    struct pawli_redis_hold *hold;
    char holds[PAWLI_HOLD_TEXT_SIZE];
};

static void on_reply(struct pawli_request *req);
static void check_unattended_holds(struct pawli_redis_store *store);

static struct pawli_node *node_of(const struct pawli_redis_store *store,
                                  const struct pawli_key *key)
{
    return store->topology->ops->node_for_key(store->topology, key);
}

/* Returns for how many more ms the application relies on the hold. Not positive if it has ended. */
static int64_t remaining_ms(const struct pawli_claim *claim)
{
    if (claim->busy_until_ns != 0)
        return (claim->busy_until_ns - pawli_boot_ns()) / PAWLI_NS_PER_MS;
    return claim->hold->events->remaining_ns(claim->hold, claim->token) / PAWLI_NS_PER_MS;
}

/* Creates a call with room for @n_max claims. It takes over @key, which selects the node. Returns
 * NULL if @key is NULL or memory runs out. */
static struct call *new_call(struct pawli_redis_store *store, struct pawli_key *key, size_t n_max)
{
    struct call *call = key != NULL ? malloc(sizeof *call + n_max * sizeof *call->items) : NULL;

    if (call == NULL) {
        free(key);
        return NULL;
    }
    call->store = store;
    call->key = key;
    call->req = (struct pawli_request){ .op = PAWLI_OP_CALL_IN,
                                        .key = key,
                                        .call_in = { .items = call->items, .proof_age_ms = -1 },
                                        .done = on_reply };
    return call;
}

/* ---- Calling in ---- */

/* Asks the node of @oldest, the claim with the oldest proof there, whether it needs claims. */
static void call_in_for(struct pawli_redis_store *store, const struct pawli_claim *oldest)
{
    struct call *call = new_call(store, pawli_key_from_name(oldest->hold->name), 0);

    if (call == NULL)
        return;
    call->req.call_in.proof_age_ms = (pawli_boot_ns() - oldest->proven_ns) / PAWLI_NS_PER_MS;
    pawli_redis_send(store, &call->req);
}

static void call_in_at_each_node(struct pawli_redis_store *store)
{
    struct pawli_call_in *call_in = &store->call_in;

    FOR_EACH (struct pawli_claim, claim, &call_in->claims, link) {
        struct pawli_node *node = node_of(store, claim->key);

        if (call_in->has_failed)
            claim->proven_ns = INT64_MIN / 2;
        if (node->oldest_claim == NULL || claim->proven_ns < node->oldest_claim->proven_ns)
            node->oldest_claim = claim;
    }
    call_in->has_failed = call_in->has_more = false;
    FOR_EACH (struct pawli_claim, claim, &call_in->claims, link) {
        struct pawli_node *node = node_of(store, claim->key);

        if (node->oldest_claim != claim)
            continue;
        node->oldest_claim = NULL;
        call_in_for(store, claim);
    }
}

/* Calls in without claims. @name is without the prefix, and only selects the node. */
static void call_in_by_name(struct pawli_redis_store *store, const char *name, size_t name_len)
{
    struct pawli_key *key = NULL;
    struct call *call;

    (void)pawli_key_new(store->env->options->prefix, name, name_len, &key);
    call = new_call(store, key, 0);
    if (call != NULL)
        pawli_redis_send(store, &call->req);
}

static void call_in_now(struct pawli_redis_store *store)
{
    if (pawli_list_empty(&store->call_in.claims))
        call_in_by_name(store, "any", strlen("any"));
    else
        call_in_at_each_node(store);
}

/* Each period has its call-in, even if earlier ones have no reply yet. On a slow network, they then
 * still reach the server twice a second.
 * model: short_wait/call-in */
static void on_timer(struct pawli_timer *timer)
{
    struct pawli_redis_store *store =
        PAWLI_CONTAINER(timer, struct pawli_redis_store, call_in.timer);
    struct pawli_call_in *call_in = &store->call_in;
    bool is_unanswered = call_in->awaits_reply;

    check_unattended_holds(store);
    call_in->awaits_reply = !pawli_list_empty(&call_in->claims);
    if (!call_in->awaits_reply && call_in->is_in_wait)
        call_in_now(store);
    call_in->is_in_wait = false;
    if (!call_in->awaits_reply || !store->recovery.is_default)
        pawli_replacement_stop(&call_in->replacement);
    if (!call_in->awaits_reply)
        return;
    if (store->recovery.is_default)
        pawli_replacement_look(&call_in->replacement,
                               store->topology->ops->primary(store->topology, 0), is_unanswered);
    call_in_at_each_node(store);
    pawli_loop_timer_set(store->loop, timer, pawli_after_ns(PAWLI_CALL_IN_MS));
}

static void start_timer(struct pawli_redis_store *store)
{
    if (!pawli_timer_is_set(&store->call_in.timer))
        pawli_loop_timer_set(store->loop, &store->call_in.timer, pawli_after_ns(PAWLI_CALL_IN_MS));
}

/* Counts replies to claims or reclaims. After the last one, continues with those that had to wait.
 * After a failure, that is left to the timer. */
static void finish_pending(struct pawli_redis_store *store, size_t n, bool has_failed)
{
    struct pawli_call_in *call_in = &store->call_in;

    call_in->n_pending -= n;
    call_in->has_failed |= has_failed;
    if (call_in->n_pending == 0 && call_in->has_more && !call_in->has_failed && !store->closing)
        call_in_at_each_node(store);
}

/* ---- Restoring holds during a recovery period ---- */

static void on_reclaim_reply(struct pawli_request *req)
{
    struct reclaim *reclaim = PAWLI_CONTAINER(req, struct reclaim, req);
    struct pawli_redis_hold *hold = reclaim->hold;
    int code = req->reply.code == PAWL_ENOTHELD ? PAWL_ELOST_TAKEN : req->reply.code;

    pawli_redis_request_done(hold->store, req);
    hold->claim.is_reclaiming = false;
    hold->claim.proven_ns = req->sent_ns;
    /* A hold that is no longer in the list was released or detached meanwhile. */
    if (pawl_is_lost(code) && !pawli_list_empty(&hold->claim.link))
        hold->base.events->lost(&hold->base, code);
    finish_pending(hold->store, 1, code != 0 && !pawl_is_lost(code));
    pawli_redis_hold_unref(hold);
    free(reclaim);
}

/* Restores a hold for the rest of its time. @is_asked says that the server has asked for that.
 * Returns false if memory runs out. */
static bool send_reclaim(struct pawli_claim *claim, int64_t ttl_ms, bool is_asked)
{
    struct pawli_redis_hold *hold = pawli_redis_hold_of(claim->hold);
    struct reclaim *reclaim = malloc(sizeof *reclaim);

    if (reclaim == NULL)
        return false;
    reclaim->hold = hold;
    if (claim->unattended != NULL) {
        reclaim->req =
            pawli_unattended_request(claim->unattended, reclaim->holds, on_reclaim_reply);
    } else {
        (void)pawli_redis_format_hold(hold, reclaim->holds);
        reclaim->req = pawli_redis_reclaim_request(hold, reclaim->holds, ttl_ms, on_reclaim_reply);
    }
    reclaim->req.reclaim.is_claim = is_asked && hold->store->call_in.n_pending >= FEW_CLAIMS;
    reclaim->req.deadline_ns = pawli_after_ns(ttl_ms);
    claim->is_reclaiming = true;
    hold->refs++;
    pawli_redis_send(hold->store, &reclaim->req);
    return true;
}

/* Forgets the unattended holds that have ended, and asks the server about those that are due. */
static void check_unattended_holds(struct pawli_redis_store *store)
{
    struct pawli_list checked;
    size_t n_checked = 0;

    pawli_list_init(&checked);
    FOR_EACH_SAFE (struct pawli_unattended_hold, unattended, &store->unattended, link) {
        struct pawli_claim *claim = &unattended->hold.claim;
        int64_t ttl_ms = remaining_ms(claim);

        if (ttl_ms <= 0) {
            pawli_unattended_drop(unattended);
        } else if (n_checked < CHECKS_MAX && store->call_in.n_pending < PENDING_MAX &&
                   !claim->is_reclaiming && pawli_unattended_is_due(unattended) &&
                   send_reclaim(claim, ttl_ms, false)) {
            store->call_in.n_pending++;
            n_checked++;
            pawli_list_remove(&unattended->link);
            pawli_list_append(&checked, &unattended->link);
        }
    }
    pawli_list_splice(&store->unattended, &checked);
}

/* ---- Claims ---- */

static void send_batch(struct call **batch)
{
    if (*batch == NULL)
        return;
    /* Like a call-in, announce that there are further claims. */
    if ((*batch)->store->call_in.n_pending >= FEW_CLAIMS)
        (*batch)->req.call_in.proof_age_ms = INT32_MAX;
    pawli_redis_send((*batch)->store, &(*batch)->req);
    *batch = NULL;
}

/* Adds a claim to *@batch, which it creates if necessary and sends when it has @n_max claims.
 * Returns false if memory runs out. */
static bool add_to_batch(struct pawli_redis_store *store, struct call **batch, size_t n_max,
                         struct pawli_claim *claim, int64_t ttl_ms)
{
    struct pawli_claim_item item = { .key = pawli_key_from_name(claim->hold->name),
                                     .owner = strdup(claim->hold->owner),
                                     .token = claim->token,
                                     .ttl_ms = ttl_ms,
                                     .first_ttl_ms = pawli_first_ttl_ms(
                                         claim->hold->lease_ms, claim->hold->max_lifetime_ms) };

    if (*batch == NULL)
        *batch = new_call(store, pawli_key_from_name(claim->hold->name), n_max);
    if (*batch == NULL || item.key == NULL || item.owner == NULL) {
        free(item.key);
        free(item.owner);
        return false;
    }
    memcpy(item.id, claim->id, sizeof item.id);
    (*batch)->items[(*batch)->req.call_in.n++] = item;
    claim->proven_ns = pawli_boot_ns();
    if ((*batch)->req.call_in.n == n_max)
        send_batch(batch);
    return true;
}

/* Claims or reclaims each hold on @node that the server has not confirmed since @asked_ns. */
static void send_claims(struct pawli_redis_store *store, struct pawli_node *node, int64_t asked_ns,
                        bool must_reclaim)
{
    struct pawli_call_in *call_in = &store->call_in;
    /* A proxy may send a whole batch to the shard of its first key, where the other locks would
     * seem to be lost. */
    size_t n_max =
        pawli_node_conn(node)->is_direct && !pawli_node_enforces_slots(node) ? BATCH_MAX : 1;
    struct call *batch = NULL;

    FOR_EACH (struct pawli_claim, claim, &call_in->claims, link) {
        int64_t ttl_ms;

        if (claim->proven_ns > asked_ns || claim->is_reclaiming ||
            node_of(store, claim->key) != node || (ttl_ms = remaining_ms(claim)) <= 0)
            continue;
        if (call_in->n_pending == PENDING_MAX) {
            call_in->has_more = true;
            break;
        }
        claim->was_sent = true;
        if (must_reclaim || claim->unattended != NULL
                ? send_reclaim(claim, ttl_ms, true)
                : add_to_batch(store, &batch, n_max, claim, ttl_ms))
            call_in->n_pending++;
    }
    send_batch(&batch);
}

static void on_reply(struct pawli_request *req)
{
    struct call *call = PAWLI_CONTAINER(req, struct call, req);
    struct pawli_redis_store *store = call->store;
    const struct pawli_reply *reply = &req->reply;
    /* A client that has adopted a recovery_period meanwhile reclaims when it renews. */
    bool must_reclaim = reply->call_in == PAWLI_CALL_IN_RECLAIM && store->recovery.is_default;

    pawli_redis_request_done(store, req);
    if (reply->code == 0 || reply->server_error != NULL)
        store->call_in.awaits_reply = false;
    if (reply->code == 0 && !store->closing) {
        /* The server would prolong a short wait in which it hears from nobody. */
        if (store->recovery.is_default && reply->asked_age_ms >= 0 &&
            reply->asked_age_ms < PAWLI_SHORT_WAIT_MS) {
            store->call_in.is_in_wait = true;
            start_timer(store);
        }
        if (reply->call_in == PAWLI_CALL_IN_LOST)
            store->env->revalidate(store->env->arg, NULL, 0);
        if (reply->asked_age_ms >= 0 && (req->call_in.n == 0 || must_reclaim))
            send_claims(store, node_of(store, call->key),
                        pawli_boot_ns() - reply->asked_age_ms * PAWLI_NS_PER_MS, must_reclaim);
    }
    /* Claims that meet a running recovery period prove nothing, although they are younger. */
    if (req->call_in.n > 0)
        finish_pending(store, req->call_in.n, reply->code != 0 || must_reclaim);
    for (size_t i = 0; i < req->call_in.n; i++) {
        free(call->items[i].key);
        free(call->items[i].owner);
    }
    free(call->key);
    free(call);
}

/* ---- The interface ---- */

void pawli_call_in_init(struct pawli_redis_store *store)
{
    pawli_list_init(&store->call_in.claims);
    pawli_list_init(&store->unattended);
    store->call_in.timer.fire = on_timer;
}

void pawli_call_in_destroy(struct pawli_redis_store *store)
{
    pawli_loop_timer_clear(store->loop, &store->call_in.timer);
    pawli_replacement_stop(&store->call_in.replacement);
    FOR_EACH_SAFE (struct pawli_unattended_hold, unattended, &store->unattended, link)
        pawli_unattended_drop(unattended);
    while (!pawli_list_empty(&store->call_in.claims))
        pawli_list_remove(store->call_in.claims.next);
}

/* On Sentinel and Cluster, a recent stamp spares the server a recovery period when it evicts its
 * marker. A client whose holds end before their first call-in would never get a stamp. */
static void refresh_stamp(struct pawli_redis_store *store, const struct pawli_key *key)
{
    struct pawli_node *node = node_of(store, key);

    if (!node->server.can_evict_marker || node->tenure.age_ms == 0 ||
        pawli_boot_ns() < node->stamp_requested_ns + PAWLI_CALL_IN_MS * PAWLI_NS_PER_MS)
        return;
    node->stamp_requested_ns = pawli_boot_ns();
    call_in_by_name(store, key->name + key->prefix_len, key->name_len - key->prefix_len);
}

void pawli_call_in_add(struct pawli_redis_store *store, struct pawli_claim *claim,
                       struct pawli_hold *hold, const struct pawli_key *key, const char *id,
                       const struct pawli_grant *grant)
{
    struct pawli_call_in *call_in = &store->call_in;

    /* The gate of a Redlock has no remaining_ns. Its loss costs only fairness. */
    if (!pawli_redis_has_marker(store) || hold->events->remaining_ns == NULL)
        return;
    pawli_list_remove(&claim->link);
    *claim = (struct pawli_claim){
        .hold = hold, .key = key, .id = id, .token = grant->token, .proven_ns = grant->sent_ns
    };
    pawli_list_append(call_in->claims.next, &claim->link); /* inserts before the first claim */
    start_timer(store);
    if (store->recovery.period_ms > 0)
        refresh_stamp(store, key);
}

void pawli_call_in_add_unattended(const struct pawli_redis_hold *hold, int64_t lease_end_ns)
{
    struct pawli_redis_store *store = hold->store;
    struct pawli_grant grant = { .token = hold->token, .sent_ns = hold->claim.proven_ns };
    /* A hold without a claim has no marker, or was granted to another client. */
    struct pawli_unattended_hold *unattended = hold->claim.hold != NULL && !store->closing
                                                   ? pawli_unattended_new(hold, lease_end_ns)
                                                   : NULL;

    if (unattended == NULL)
        return;
    pawli_call_in_add(store, &unattended->hold.claim, &unattended->hold.base, unattended->hold.key,
                      unattended->hold.base.id, &grant);
    unattended->hold.claim.unattended = unattended;
}

void pawli_call_in_connected(struct pawli_redis_store *store)
{
    struct pawli_topology *topology = store->topology;
    struct pawli_node *node = topology->ops->primary(topology, 0);

    /* Holds from before this connect must be claimed with the stamp from before it. */
    if (pawli_list_empty(&store->call_in.claims))
        memcpy(node->stamp, node->server.stamp, sizeof node->stamp);
    /* A client without locks calls in too, so that a short wait is over by its next acquire. */
    if (topology->uses_locks && topology->config->n_connects > 1)
        call_in_now(store);
}

void pawli_call_in_at(struct pawli_redis_store *store, const struct pawli_key *key)
{
    if (node_of(store, key)->stamp[0] != '\0')
        call_in_by_name(store, key->name + key->prefix_len, key->name_len - key->prefix_len);
}
