/* The public functions that make one request: inspect and force-release. */
#include <stdint.h>
#include <string.h>

#include <pawl_admin.h>

#include "backend/backend.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "engine/client.h"
#include "engine/context.h"
#include "engine/operation.h"
#include "util/list.h"

struct query_call {
    struct pawli_operation op;
    struct pawli_query query;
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
    return rc;
}

static void deliver_info(struct pawli_operation *op)
{
    op->cb.inspect(op->arg, pawli_operation_result(op), take_info(op));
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
    pawli_client_post(client, &op->start);
    return 0;
}

/* ---- Force-release ---- */

int pawl_force_release(struct pawl_client *client, const char *name, uint64_t token, unsigned flags)
{
    struct pawli_operation *op;
    int rc;

    if ((flags & ~(PAWL_FORCE_NOW | PAWL_FORCE_FOREIGN)) != 0)
        return pawli_fail(PAWL_EINVAL, "flags=%#x: only the now and foreign flags are valid",
                          flags);
    rc = query_new(client, PAWLI_QUERY_REVOKE, name, &op);
    if (rc < 0)
        return rc;
    query_of(op)->token = token;
    query_of(op)->flags = flags;
    pawli_client_await_start(client);
    return pawli_operation_run(op, pawli_client_request_deadline_ns(client));
}
