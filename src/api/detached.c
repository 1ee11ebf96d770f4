/* Implements pawl_release_detached(). A detached lock has no handle and no lease in this client, so
 * the request goes directly to the backend. */
#include <stddef.h>
#include <stdio.h>
#include <string.h>

#include <pawl.h>

#include "backend/backend.h"
#include "core/detached_text.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "engine/client.h"
#include "engine/context.h"
#include "engine/operation.h"
#include "util/list.h"

struct release_call {
    struct pawli_operation op;
    struct pawl_owner *owner;
    int result;
    char detail[PAWLI_DETAIL_LEN];
    struct pawli_hold hold; /* must be last: the backend's private state follows it in memory */
};

static void set_result(struct pawli_hold *hold, int result, const char *detail)
{
    struct release_call *release = PAWLI_CONTAINER(hold, struct release_call, hold);

    release->result = result;
    (void)snprintf(release->detail, sizeof release->detail, "%s", detail != NULL ? detail : "");
}

static void on_released(struct pawli_hold *hold, int result, int hold_count)
{
    (void)hold_count;
    set_result(hold, result == PAWL_EUNCONFIRMED ? PAWL_ENOTHELD : result, NULL);
}

static void on_finished(struct pawli_hold *hold)
{
    struct release_call *release = PAWLI_CONTAINER(hold, struct release_call, hold);

    pawli_operation_end(&release->op, release->result, release->detail);
}

static const struct pawli_hold_events events = {
    .release_failed = set_result,
    .released = on_released,
    .finished = on_finished,
};

static int start_release(struct pawli_operation *op)
{
    struct release_call *release = PAWLI_CONTAINER(op, struct release_call, op);

    return op->client->backend->release_detached(op->client->store, &release->hold);
}

static void release_cleanup(struct pawli_operation *op)
{
    struct release_call *release = PAWLI_CONTAINER(op, struct release_call, op);

    pawli_name_unref(release->hold.name);
    pawl_owner_free(release->owner);
}

int pawl_release_detached(struct pawl_client *client, const char *name, const char *text)
{
    struct pawli_detached detached;
    struct release_call *release;
    int rc = pawli_client_check(client);

    if (rc == 0)
        rc = pawli_client_require(client, PAWL_CAP_DETACH, "releasing a detached hold");
    if (rc < 0)
        return rc;
    if (text == NULL || !pawli_detached_parse(text, &detached))
        return pawli_fail(PAWL_EINVAL, "the text does not describe a detached hold");
    if (name != NULL &&
        (strlen(name) != detached.name_len || memcmp(name, detached.name, detached.name_len) != 0))
        return pawli_fail(PAWL_ENOTHELD, "text belongs to a lock with another name");
    release = pawli_operation_new(client, offsetof(struct release_call, hold) + client->hold_size,
                                  start_release, release_cleanup);
    if (release == NULL)
        return PAWL_ENOMEM;
    release->result = PAWL_EINDETERMINATE;
    rc = pawl_owner_parse(detached.owner, &release->owner);
    if (rc == 0)
        rc = pawli_name_new(client->opts.prefix, detached.name, detached.name_len,
                            &release->hold.name);
    if (rc < 0) {
        pawli_operation_unref(&release->op);
        return rc;
    }
    release->hold.events = &events;
    release->hold.owner = pawl_owner_text(release->owner);
    release->hold.min_hold_ms = detached.min_hold_ms;
    memcpy(release->hold.id, detached.hold_id, sizeof release->hold.id);
    pawli_client_await_start(client);
    return pawli_operation_run(&release->op, pawli_client_request_deadline_ns(client));
}
