/* The public functions that take a lock's name or read it from the store: inspect, confirm,
 * reject and force-release. */
#include <stdint.h>
#include <string.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/backend.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "engine/client.h"
#include "engine/context.h"
#include "engine/eager.h"
#include "engine/handle.h"
#include "engine/lease.h"
#include "engine/operation.h"
#include "engine/transaction.h"
#include "platform/platform.h"
#include "util/list.h"

struct query_call {
    struct pawli_operation op;
    struct pawli_query query;
    size_t index; /* the name of op.lock that a confirmation is inspecting */
};

static struct pawli_query *query_of(struct pawli_operation *op)
{
    return &PAWLI_CONTAINER(op, struct query_call, op)->query;
}

static void on_query_done(struct pawli_query *query, int result, const char *detail)
{
    pawli_operation_end(&PAWLI_CONTAINER(query, struct query_call, query)->op, result, detail);
}

static int start_query(struct pawli_operation *op)
{
    return op->client->backend->query(op->client->store, query_of(op));
}

static void query_cleanup(struct pawli_operation *op)
{
    pawl_lock_info_free(query_of(op)->info);
    pawli_name_unref(query_of(op)->name);
}

static int query_new(struct pawl_client *client, enum pawli_query_kind kind, const char *name,
                     struct pawli_operation **ret_op)
{
    struct query_call *call;
    int rc = pawli_client_check(client);

    if (rc < 0)
        return rc;
    call = pawli_operation_new(client, sizeof *call, start_query, query_cleanup);
    if (call == NULL)
        return PAWL_ENOMEM;
    call->query = (struct pawli_query){ .kind = kind, .done = on_query_done };
    *ret_op = &call->op;
    rc = pawli_name_new(client->opts.prefix, name, name == NULL ? 0 : strlen(name),
                        &call->query.name);
    if (rc < 0)
        pawli_operation_unref(&call->op);
    return rc;
}

/* ---- Inspect ---- */

static struct pawl_lock_info *take_info(struct pawli_operation *op)
{
    struct pawl_lock_info *info = query_of(op)->info;

    query_of(op)->info = NULL;
    return info;
}

int pawl_inspect(struct pawl_client *client, const char *name, struct pawl_lock_info **ret_info)
{
    struct pawli_operation *op;
    int rc;

    if (ret_info == NULL)
        return pawli_fail(PAWL_EINVAL, "ret_info is NULL");
    rc = query_new(client, PAWLI_QUERY_INSPECT, name, &op);
    if (rc < 0)
        return rc;
    pawli_client_await_start(client);
    rc = pawli_operation_run(pawli_operation_ref(op), pawli_client_request_deadline_ns(client));
    if (rc == 0)
        *ret_info = take_info(op);
    pawli_operation_unref(op);
    return pawli_read_result(rc);
}

static void deliver_info(struct pawli_operation *op)
{
    op->cb.inspect(op->arg, pawli_read_result(pawli_operation_result(op)), take_info(op));
}

int pawl_inspect_async(struct pawl_client *client, const char *name, pawl_inspect_cb cb, void *arg)
{
    struct pawli_operation *op;
    int rc;

    if (cb == NULL)
        return pawli_fail(PAWL_EINVAL, "cb is NULL");
    rc = query_new(client, PAWLI_QUERY_INSPECT, name, &op);
    if (rc < 0)
        return rc;
    op->deliver = deliver_info;
    op->cb.inspect = cb;
    op->arg = arg;
    pawli_operation_start(op);
    return 0;
}

/* ---- Confirm ---- */

static int confirm_next_name(struct pawli_operation *op)
{
    struct query_call *call = PAWLI_CONTAINER(op, struct query_call, op);

    call->query.name = op->lock->parts[call->index]->hold.name;
    return start_query(op);
}

static void on_name_inspected(struct pawli_query *query, int result, const char *detail)
{
    struct query_call *call = PAWLI_CONTAINER(query, struct query_call, query);
    const struct pawl_lock *lock = call->op.lock;

    if (result == 0 && !pawli_info_may_hold(query->info, lock->parts[call->index]->lease->token))
        result = PAWL_ENOTLOCKED;
    pawl_lock_info_free(take_info(&call->op));
    if (result == 0 && ++call->index < lock->n_parts) {
        call->op.deadline_ns = pawli_client_request_deadline_ns(lock->client);
        result = confirm_next_name(&call->op);
        if (result == 0)
            return;
    }
    pawli_operation_end(&call->op, result, detail);
}

static void confirm_cleanup(struct pawli_operation *op)
{
    pawli_handle_unref(op->lock);
}

static int confirm_new(struct pawl_lock *lock, struct pawli_operation **ret_op)
{
    struct query_call *call;
    int rc = pawli_handle_check(lock);

    if (rc < 0)
        return rc;
    call = pawli_operation_new(lock->client, sizeof *call, confirm_next_name, confirm_cleanup);
    if (call == NULL)
        return PAWL_ENOMEM;
    call->query = (struct pawli_query){ .kind = PAWLI_QUERY_INSPECT, .done = on_name_inspected };
    call->op.lock = pawli_handle_ref(lock);
    *ret_op = &call->op;
    return 0;
}

int pawl_lock_confirm(struct pawl_lock *lock)
{
    struct pawli_operation *op;
    int rc = confirm_new(lock, &op);

    return rc < 0 ? rc : pawli_operation_run(op, pawli_client_request_deadline_ns(lock->client));
}

int pawl_lock_confirm_async(struct pawl_lock *lock, pawl_done_cb cb, void *arg)
{
    struct pawli_operation *op;
    int rc;

    if (cb == NULL)
        return pawli_fail(PAWL_EINVAL, "cb is NULL");
    rc = confirm_new(lock, &op);
    if (rc == 0)
        pawli_operation_post(op, pawli_operation_deliver_result, cb, arg);
    return rc;
}

/* ---- Reject ---- */

static int start_reject(struct pawli_operation *op)
{
    pawli_handles_reject(op->client, query_of(op)->name, query_of(op)->token);
    pawli_operation_end(op, 0, NULL);
    return 0;
}

int pawl_reject(struct pawl_client *client, const char *name, uint64_t token)
{
    struct pawli_operation *op;
    int rc = query_new(client, PAWLI_QUERY_REVOKE, name, &op);

    if (rc < 0)
        return rc;
    op->request = start_reject;
    query_of(op)->token = token;
    return pawli_operation_run(op, PAWLI_NEVER);
}

/* ---- Force-release ---- */

/* How long a force-release repeats a request that the store refuses only briefly. */
#define FORCE_RETRY_MAX_MS 10000

/* Sends one request. Sets *@ret_retry_ms to the time after which to repeat it, or to 0. */
static int force_once(struct pawl_client *client, const char *name, uint64_t token, unsigned flags,
                      int64_t *ret_retry_ms)
{
    struct pawli_operation *op;
    int rc = query_new(client, PAWLI_QUERY_REVOKE, name, &op);

    *ret_retry_ms = 0;
    if (rc < 0)
        return rc;
    query_of(op)->token = token;
    query_of(op)->flags = flags;
    pawli_client_await_start(client);
    rc = pawli_operation_run(pawli_operation_ref(op), pawli_client_request_deadline_ns(client));
    if (rc == PAWL_ENOTREADY)
        *ret_retry_ms = query_of(op)->retry_ms;
    pawli_operation_unref(op);
    return rc;
}

static void sleep_ms(int64_t duration_ms)
{
    int64_t until_ns = pawli_after_ns(duration_ms);
    struct pawli_mutex mutex = PAWLI_MUTEX_INIT;
    struct pawli_cond never;

    pawli_cond_init(&never);
    pawli_mutex_lock(&mutex);
    while (pawli_boot_ns() < until_ns)
        pawli_cond_wait(&never, &mutex, until_ns);
    pawli_mutex_unlock(&mutex);
    pawli_cond_destroy(&never);
    pawli_mutex_destroy(&mutex);
}

/* Repeats a refused request for each present holder that @token selects. A repeat without a token
 * could free the next holder, which the operator has never seen. */
static int force_again(struct pawl_client *client, const char *name, uint64_t token, unsigned flags)
{
    int64_t give_up_ns = pawli_after_ns(FORCE_RETRY_MAX_MS), retry_ms;
    struct pawl_lock_info *info = NULL;
    int result = PAWL_ENOTLOCKED, rc = token == 0 ? pawl_inspect(client, name, &info) : 0;
    size_t n_holders = info != NULL ? info->holders_len : token != 0;

    if (info != NULL && info->n_holders > n_holders)
        rc = pawli_fail(PAWL_ENOTREADY, "the lock was not freed: the server is checking for a data "
                                        "loss. Try again in a few seconds");
    for (size_t i = 0; rc == 0 && i < n_holders; i++) {
        uint64_t selected = info != NULL ? info->holders[i]->token : token;

        rc = force_once(client, name, selected, flags, &retry_ms);
        while (retry_ms > 0 && pawli_boot_ns() < give_up_ns) {
            sleep_ms(retry_ms);
            rc = force_once(client, name, selected, flags, &retry_ms);
        }
        if (rc == 0)
            result = 0;
        else if (token == 0 && (rc == PAWL_ENOTHELD || rc == PAWL_ENOTLOCKED))
            rc = 0;
    }
    pawl_lock_info_free(info);
    return rc < 0 ? rc : result;
}

int pawl_force_release(struct pawl_client *client, const char *name, uint64_t token, unsigned flags)
{
    int64_t retry_ms;
    int rc;

    if ((flags & ~(PAWL_FORCE_NOW | PAWL_FORCE_FOREIGN)) != 0)
        return pawli_fail(PAWL_EINVAL, "flags=%#x: only the now and foreign flags are valid",
                          flags);
    rc = pawli_client_check(client);
    if (rc < 0)
        return rc;
    /* Another thread may close the client between two requests. */
    (void)pawli_client_ref(client);
    rc = force_once(client, name, token, flags, &retry_ms);
    if (retry_ms > 0)
        rc = force_again(client, name, token, flags);
    pawli_client_unref(client);
    return rc;
}
