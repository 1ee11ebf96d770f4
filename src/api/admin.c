/* Calls that are one request and its answer: inspect, force-release, extend, claim, set. */
#include <stdlib.h>
#include <string.h>

#include "core/lock_name.h"
#include "core/options.h"
#include "engine/client.h"
#include "engine/lease_handles.h"
#include "engine/handle.h"

struct simple {
    struct pawli_operation call;
    struct pawli_request req;
    struct pawli_key *key;
    struct pawl_lock *lock; /* NULL: the call is about a key */
    char *value;
};

static void simple_free(struct pawli_operation *call)
{
    struct simple *s = PAWLI_CONTAINER(call, struct simple, call);

    pawli_key_unref(s->key);
    pawli_lock_unref(s->lock);
    free(s->value);
    free(s);
}

/* Applies the reply to an extend. Returns the result for the caller. */
static int extended(struct simple *s)
{
    struct pawli_request *req = &s->req;
    int code = req->answer.code;

    /* Right after the server's start it may be sent again behind the handle's release: no loss. */
    if (code == PAWL_NOT_OWNER && !pawli_list_empty(&s->lock->link))
        code = PAWL_LOST_TAKEN;
    if (code == 0)
        pawli_lock_extend_done(s->lock, req->sent_ns, req->lease_ms, req->answer.ttl_ms);
    else if (pawl_is_lost(code))
        pawli_lock_extend_refused(s->lock, code);
    return code == 0 && atomic_load(&s->lock->held->expiring) ? PAWL_EXPIRING : code;
}

static void done(struct pawli_request *req)
{
    struct simple *s = PAWLI_CONTAINER(req, struct simple, req);
    struct pawl_client *client = s->call.client;
    int code = req->answer.code;

    pawli_client_answered(client);
    if (req->op == PAWLI_OP_EXTEND)
        code = extended(s);
    pawli_operation_finish(&s->call, code, NULL, req->answer.info, req->answer.detail);
    pawli_operation_unref(&s->call);
}

static void start(struct pawli_task *task)
{
    struct simple *s = PAWLI_CONTAINER(task, struct simple, call.start);
    struct pawl_client *client = s->call.client;
    int result = client->stopped ? PAWL_ECLOSED : 0;

    if (result == 0 && s->req.op == PAWLI_OP_EXTEND) {
        struct pawli_lease *held = s->lock->held;
        int64_t until_ns = pawli_loop_now_ns(client->loop) + s->req.lease_ms * PAWLI_NS_PER_MS;

        result = pawli_lease_lost(held);
        if (until_ns > held->extend_until_ns)
            held->extend_until_ns = until_ns;
    }
    if (result != 0) {
        pawli_operation_finish(&s->call, result, NULL, NULL, pawl_strerror(result));
        pawli_operation_unref(&s->call);
        return;
    }
    s->req.done = done;
    pawli_client_submit(client, &s->req);
}

/* @key is taken. */
static int make(struct pawl_client *client, struct pawli_key *key, enum pawli_op op,
                enum pawli_operation_kind kind, struct simple **ret_simple)
{
    struct simple *s = calloc(1, sizeof *s);
    int rc;

    if (s == NULL) {
        pawli_key_unref(key);
        return pawli_fail(PAWL_ENOMEM, "no memory for a call");
    }
    rc = pawli_operation_init(&s->call, client, kind, start, simple_free);
    if (rc < 0) {
        pawli_key_unref(key);
        free(s);
        return pawli_fail_text(rc, pawl_strerror(rc));
    }
    s->key = key;
    s->req.op = op;
    s->req.key = key;
    *ret_simple = s;
    return 0;
}

static int make_for_key(struct pawl_client *client, const void *name, size_t len, enum pawli_op op,
                        enum pawli_operation_kind kind, struct simple **ret_simple)
{
    char detail[PAWLI_DETAIL_LEN] = "";
    struct pawli_key *key;
    int rc = pawli_client_check(client);

    if (rc < 0)
        return rc;
    rc = pawli_key_new(client->opts.prefix, name, len, detail, sizeof detail, &key);
    if (rc < 0)
        return pawli_fail_text(rc, detail);
    return make(client, key, op, kind, ret_simple);
}

/* Check that @lock may be used, and that it is held. */
static int check_held(struct pawl_lock *lock)
{
    int rc = pawl_lock_check(lock);

    return rc == PAWL_EXPIRING || rc == PAWL_UNCONFIRMED ? 0 : rc;
}

static int run(struct simple *s, struct pawl_lock_info **ret_info)
{
    const struct pawl_client *client = s->call.client;
    int64_t limit_ns = pawli_loop_now_ns(client->loop) + pawli_client_request_timeout_ns(client);

    return pawli_client_run(&s->call, limit_ns, PAWL_EINDETERMINATE, NULL, ret_info);
}

/* ---- inspect ---- */

int pawl_inspect(struct pawl_client *client, const void *key, size_t key_len,
                 struct pawl_lock_info **ret_info)
{
    struct simple *s;
    int rc;

    if (ret_info == NULL)
        return pawli_fail(PAWL_EINVAL, "ret_info is NULL");
    rc = make_for_key(client, key, key_len, PAWLI_OP_INSPECT, PAWLI_OPERATION_SYNC, &s);
    return rc < 0 ? rc : run(s, ret_info);
}

int pawl_inspect_async(struct pawl_client *client, const void *key, size_t key_len,
                       pawl_inspect_cb cb, void *arg)
{
    struct simple *s;
    int rc;

    if (cb == NULL)
        return pawli_fail(PAWL_EINVAL, "cb is NULL");
    rc = make_for_key(client, key, key_len, PAWLI_OP_INSPECT, PAWLI_OPERATION_INSPECT, &s);
    if (rc < 0)
        return rc;
    s->call.cb.inspect = cb;
    s->call.arg = arg;
    pawli_client_post(client, &s->call.start);
    return 0;
}

void pawl_lock_info_free(struct pawl_lock_info *info)
{
    free(info); /* the backend makes it in one allocation, texts included */
}

/* ---- force-release ---- */

static int make_force(struct pawl_client *client, const void *key, size_t key_len, uint64_t token,
                      unsigned flags, enum pawli_operation_kind kind, struct simple **ret_simple)
{
    int rc;

    if ((flags & ~(PAWL_FORCE_NOW | PAWL_FORCE_FOREIGN)) != 0)
        return pawli_fail(PAWL_EINVAL,
                          "flags=%#x: only PAWL_FORCE_NOW and PAWL_FORCE_FOREIGN are valid", flags);
    rc = make_for_key(client, key, key_len, PAWLI_OP_FORCE, kind, ret_simple);
    if (rc < 0)
        return rc;
    (*ret_simple)->req.token = token;
    (*ret_simple)->req.flags = flags;
    return 0;
}

int pawl_force_release(struct pawl_client *client, const void *key, size_t key_len, uint64_t token,
                       unsigned flags)
{
    struct simple *s = NULL;
    int rc = make_force(client, key, key_len, token, flags, PAWLI_OPERATION_SYNC, &s);

    return rc < 0 ? rc : run(s, NULL);
}

int pawl_force_release_async(struct pawl_client *client, const void *key, size_t key_len,
                             uint64_t token, unsigned flags, pawl_done_cb cb, void *arg)
{
    struct simple *s = NULL;
    int rc;

    if (cb == NULL)
        return pawli_fail(PAWL_EINVAL, "cb is NULL");
    rc = make_force(client, key, key_len, token, flags, PAWLI_OPERATION_DONE_CB, &s);
    if (rc < 0)
        return rc;
    s->call.cb.done = cb;
    s->call.arg = arg;
    pawli_client_post(client, &s->call.start);
    return 0;
}

/* ---- extend ---- */

static int make_extend(struct pawl_lock *lock, int64_t lease_ms, enum pawli_operation_kind kind,
                       struct simple **ret_simple)
{
    char detail[PAWLI_DETAIL_LEN] = "";
    struct simple *s;
    int rc = pawl_lock_check(lock);

    /* Past the maximum hold there is nothing to extend, and who does so in a loop must hear it. */
    if (rc != 0 && rc != PAWL_UNCONFIRMED)
        return rc;
    if (lease_ms == PAWL_DEFAULT)
        lease_ms = lock->client->opts.lease_ms;
    rc = pawli_lease_ms_validate(lease_ms, detail, sizeof detail);
    if (rc < 0)
        return pawli_fail_text(rc, detail);
    rc = make(lock->client, pawli_key_ref(lock->key), PAWLI_OP_EXTEND, kind, &s);
    if (rc < 0)
        return rc;
    s->lock = pawli_lock_ref(lock);
    s->req.owner = lock->owner->text;
    s->req.hold_id = lock->hold_id;
    s->req.token = lock->held->token;
    s->req.lease_ms = lease_ms;
    *ret_simple = s;
    return 0;
}

int pawl_lock_extend(struct pawl_lock *lock, int64_t lease_ms)
{
    struct simple *s;
    int rc = make_extend(lock, lease_ms, PAWLI_OPERATION_SYNC, &s);

    return rc != 0 ? rc : run(s, NULL);
}

int pawl_lock_extend_async(struct pawl_lock *lock, int64_t lease_ms, pawl_done_cb cb, void *arg)
{
    struct simple *s;
    int rc;

    if (cb == NULL)
        return pawli_fail(PAWL_EINVAL, "cb is NULL");
    rc = make_extend(lock, lease_ms, PAWLI_OPERATION_DONE_CB, &s);
    if (rc != 0)
        return rc;
    s->call.cb.done = cb;
    s->call.arg = arg;
    pawli_client_post(lock->client, &s->call.start);
    return 0;
}

/* ---- fencing in Redis ---- */

static int make_claim(struct pawl_lock *lock, const void *resource, size_t len, enum pawli_op op,
                      struct simple **ret_simple)
{
    char detail[PAWLI_DETAIL_LEN] = "";
    struct pawli_key *key;
    struct simple *s;
    int rc = check_held(lock);

    if (rc != 0)
        return rc;
    rc = pawli_claim_key_new(lock->client->opts.prefix, resource, len, detail, sizeof detail, &key);
    if (rc < 0)
        return pawli_fail_text(rc, detail);
    if (key->name_len == lock->key->name_len &&
        memcmp(key->name, lock->key->name, key->name_len) == 0) {
        pawli_key_unref(key);
        return pawli_fail(PAWL_EKEY,
                          "the resource has the name of its lock, which is a key itself");
    }
    rc = make(lock->client, key, op, PAWLI_OPERATION_SYNC, &s);
    if (rc < 0)
        return rc;
    s->lock = pawli_lock_ref(lock);
    s->req.owner = lock->owner->text;
    s->req.token = lock->held->token;
    *ret_simple = s;
    return 0;
}

int pawl_fence_claim(struct pawl_lock *lock, const void *resource, size_t resource_len)
{
    struct simple *s;
    int rc = make_claim(lock, resource, resource_len, PAWLI_OP_CLAIM, &s);

    return rc != 0 ? rc : run(s, NULL);
}

int pawl_fence_set(struct pawl_lock *lock, const void *resource, size_t resource_len,
                   const void *value, size_t value_len)
{
    struct simple *s;
    int rc;

    if (value == NULL && value_len > 0)
        return pawli_fail(PAWL_EINVAL, "value is NULL");
    if (value_len > PAWL_VALUE_MAX)
        return pawli_fail(PAWL_ERANGE, "value of %zu bytes: must have at most %d", value_len,
                          PAWL_VALUE_MAX);
    rc = make_claim(lock, resource, resource_len, PAWLI_OP_SET_IF, &s);
    if (rc != 0)
        return rc;
    s->value = malloc(value_len + 1);
    if (s->value == NULL) {
        pawli_operation_unref(&s->call);
        return pawli_fail(PAWL_ENOMEM, "no memory for a value of %zu bytes", value_len);
    }
    if (value_len > 0)
        memcpy(s->value, value, value_len);
    s->req.value = s->value;
    s->req.value_len = value_len;
    return run(s, NULL);
}
