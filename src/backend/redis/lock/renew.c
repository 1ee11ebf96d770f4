/* Batches lease renewals that are due in the same turn of the loop. */
#include "backend/redis/lock/renew.h"

#include <stdlib.h>

/* At about 4 us per lock, a full batch blocks the server for half a millisecond. */
#define BATCH_MAX 128

struct pawli_renewal_batch {
    struct pawli_redis_store *store;
    struct pawli_request req;
    struct pawli_renew_item items[BATCH_MAX];
};

struct extend_request {
    struct pawli_request req;
    struct pawli_renewal *renewal;
};

static void complete_renewal(struct pawli_renewal *renewal, const struct pawli_request *req,
                             int result, int64_t ttl_ms)
{
    struct pawli_redis_hold *hold = pawli_redis_hold_of(renewal->hold);

    renewal->done(renewal, result, req->sent_ns, ttl_ms, req->reply.detail);
    pawli_redis_hold_unref(hold);
}

static void on_batch_reply(struct pawli_request *req)
{
    struct pawli_renewal_batch *batch = PAWLI_CONTAINER(req, struct pawli_renewal_batch, req);
    int error = req->reply.code;

    pawli_redis_request_done(batch->store, req);
    for (size_t i = 0; i < req->n_renewals; i++) {
        const struct pawli_renew_item *item = &batch->items[i];

        complete_renewal(item->arg, req, error != 0 ? error : item->code, item->ttl_ms);
    }
    free(batch);
}

void pawli_redis_renewals_flush(struct pawli_redis_store *store)
{
    if (store->batch != NULL)
        pawli_redis_send(store, &store->batch->req);
    store->batch = NULL;
}

static bool batch_accepts(const struct pawli_renewal_batch *batch, const struct pawli_key *key)
{
    struct pawli_node *node = pawli_redis_route(batch->store, key).node;

    if (batch->req.n_renewals == BATCH_MAX)
        return false;
    return key->slot == batch->req.key->slot ||
           (!pawli_node_one_slot(node) &&
            node == pawli_redis_route(batch->store, batch->req.key).node);
}

int pawli_redis_renew(struct pawli_store *base, struct pawli_renewal *renewal)
{
    struct pawli_redis_store *store = pawli_redis_store_of(base);
    struct pawli_redis_hold *hold = pawli_redis_hold_of(renewal->hold);
    struct pawli_renewal_batch *batch = store->batch;

    if (batch == NULL || !batch_accepts(batch, hold->key)) {
        pawli_redis_renewals_flush(store);
        batch = malloc(sizeof *batch);
        if (batch == NULL)
            return PAWL_ENOMEM;
        batch->store = store;
        batch->req = (struct pawli_request){
            .op = PAWLI_OP_RENEW, .key = hold->key, .renewals = batch->items, .done = on_batch_reply
        };
        store->batch = batch;
    }
    hold->refs++;
    batch->items[batch->req.n_renewals++] =
        (struct pawli_renew_item){ .key = hold->key,
                                   .owner = hold->base.owner,
                                   .token = renewal->token,
                                   .lease_ms = renewal->lease_ms,
                                   .arg = renewal };
    return 0;
}

static void on_extend_reply(struct pawli_request *req)
{
    struct extend_request *extend = PAWLI_CONTAINER(req, struct extend_request, req);
    int result = req->reply.code == PAWL_NOT_OWNER ? PAWL_LOST_TAKEN : req->reply.code;

    pawli_redis_request_done(pawli_redis_hold_of(extend->renewal->hold)->store, req);
    complete_renewal(extend->renewal, req, result, req->reply.ttl_ms);
    free(extend);
}

int pawli_redis_extend(struct pawli_store *base, struct pawli_renewal *renewal)
{
    struct pawli_redis_hold *hold = pawli_redis_hold_of(renewal->hold);
    struct extend_request *extend = malloc(sizeof *extend);

    if (extend == NULL)
        return PAWL_ENOMEM;
    hold->refs++;
    extend->renewal = renewal;
    extend->req = pawli_redis_hold_request(hold, PAWLI_OP_EXTEND, on_extend_reply);
    extend->req.token = renewal->token;
    extend->req.lease_ms = renewal->lease_ms;
    pawli_redis_send(pawli_redis_store_of(base), &extend->req);
    return 0;
}

static void on_attach_reply(struct pawli_request *req)
{
    struct pawli_redis_hold *hold = PAWLI_CONTAINER(req, struct pawli_redis_hold, req);
    int result = req->reply.code;
    /* For a revoked lock, the TTL only bounds the retries of its release. */
    struct pawli_grant grant = { .token = req->token,
                                 .sent_ns = req->sent_ns,
                                 .ttl_ms = result == 0 ? req->reply.ttl_ms : req->lease_ms };

    pawli_redis_request_done(hold->store, req);
    if (result == 0 || result == PAWL_LOST_REVOKED) {
        pawli_redis_hold_granted(hold, result, &grant);
        return;
    }
    hold->base.events->acquired(&hold->base, result, NULL, req->reply.detail);
    pawli_redis_hold_unref(hold);
}

/* The extend script checks owner, hold id and token atomically, and cannot create a lock. */
int pawli_redis_attach(struct pawli_store *store, struct pawli_hold *base, const char *exported_id,
                       uint64_t token)
{
    struct pawli_redis_hold *hold = pawli_redis_hold_of(base);
    int rc = pawli_redis_hold_init(pawli_redis_store_of(store), hold);

    if (rc < 0)
        return rc;
    hold->req = pawli_redis_hold_request(hold, PAWLI_OP_EXTEND, on_attach_reply);
    hold->req.old_hold_id = exported_id;
    hold->req.token = token;
    pawli_redis_send(hold->store, &hold->req);
    return 0;
}
