/* Moves a hold between processes as text: "pawl1.TOKEN.LEASE_MS.HOLD_ID.NAME_HEX.OWNER". */
#include "engine/attach.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "engine/client.h"
#include "engine/lease.h"
#include "engine/lease_handles.h"
#include "engine/handle.h"

struct attach {
    struct pawli_operation call;
    struct pawli_request req;
    struct pawl_lock *lock;
};

int pawl_lock_export(struct pawl_lock *lock, char *text, size_t size)
{
    const unsigned char *name;
    size_t name_len = 0;
    size_t at;
    int rc;

    if (text == NULL || size < PAWL_EXPORT_SIZE)
        return pawli_fail(PAWL_EINVAL, "text must be a buffer of at least %d bytes",
                          PAWL_EXPORT_SIZE);
    rc = pawl_lock_check(lock);
    if (rc != 0 && rc != PAWL_UNCONFIRMED && rc != PAWL_EXPIRING)
        return rc;
    name = pawl_lock_key(lock, &name_len);
    at = (size_t)snprintf(text, size, "pawl1.%" PRIu64 ".%" PRId64 ".%s.", lock->held->token,
                          lock->initial_lease_ms, lock->hold_id);
    for (size_t i = 0; i < name_len; i++)
        at += (size_t)snprintf(text + at, size - at, "%02x", name[i]);
    (void)snprintf(text + at, size - at, ".%s", lock->owner->text);
    return 0;
}

bool pawli_export_parse(const char *text, struct pawli_export *ret)
{
    char token[20];
    char lease[8];
    int at = 0;
    size_t digits;

    if (sscanf(text, "pawl1.%19[0-9].%7[0-9].%32[0-9a-f].%n", token, lease, ret->hold_id, &at) !=
            3 ||
        at == 0 || strlen(ret->hold_id) != PAWLI_ID_LEN)
        return false;
    text += at;
    digits = strspn(text, "0123456789abcdef");
    ret->name_len = digits / 2;
    if (digits % 2 != 0 || ret->name_len > sizeof ret->name || text[digits] != '.')
        return false;
    for (size_t i = 0; i < ret->name_len; i++) {
        const char pair[] = { text[2 * i], text[2 * i + 1], '\0' };

        ret->name[i] = (unsigned char)strtoul(pair, NULL, 16);
    }
    ret->token = strtoull(token, NULL, 10);
    ret->lease_ms = strtoll(lease, NULL, 10);
    ret->owner = text + digits + 1;
    return true;
}

static void attach_free(struct pawli_operation *call)
{
    struct attach *a = PAWLI_CONTAINER(call, struct attach, call);

    pawli_lock_unref(a->lock);
    free(a);
}

/* The store knows the hold: activate the handle, unless the caller has timed out. */
static int attach_activate(struct pawl_lock *lock, const struct pawli_request *req)
{
    bool revoked = req->answer.code == PAWL_LOST_REVOKED;
    struct pawli_lease_fsm_event refusal = { .kind = PAWLI_LEASE_REFUSED,
                                             .code = PAWL_LOST_REVOKED };
    struct pawli_grant grant = { .base_ns = req->sent_ns,
                                 .ttl_ms = revoked ? req->lease_ms : req->answer.ttl_ms,
                                 .token = req->token,
                                 .max_hold_ms = lock->settings.max_hold_ms };
    int expected = PAWLI_LOCK_NEW;
    int rc;

    if (atomic_load(&lock->client->closed) ||
        !atomic_compare_exchange_strong(&lock->state, &expected, PAWLI_LOCK_HELD))
        return PAWL_ECLOSED;
    rc = pawli_lock_granted(lock, &grant);
    if (rc == 0 && revoked && !pawli_list_empty(&lock->held->link))
        pawli_lease_step(lock->held, &refusal);
    return rc;
}

static void attach_done(struct pawli_request *req)
{
    struct attach *a = PAWLI_CONTAINER(req, struct attach, req);
    int rc = req->answer.code;

    pawli_client_answered(a->call.client);
    if (rc == 0 || rc == PAWL_LOST_REVOKED)
        rc = attach_activate(a->lock, req);
    pawli_operation_finish(&a->call, rc, NULL, NULL, req->answer.detail);
    pawli_operation_unref(&a->call);
}

static void attach_start(struct pawli_task *task)
{
    struct attach *a = PAWLI_CONTAINER(task, struct attach, call.start);

    if (a->call.client->stopped) {
        pawli_operation_finish(&a->call, PAWL_ECLOSED, NULL, NULL, pawl_strerror(PAWL_ECLOSED));
        pawli_operation_unref(&a->call);
        return;
    }
    pawli_client_submit(a->call.client, &a->req);
}

/* An extend request checks owner, hold id and token atomically, and cannot create a lock. */
static int attach_verify(struct pawl_lock *lock, uint64_t token)
{
    struct pawl_client *client = lock->client;
    int64_t limit_ns = pawli_loop_now_ns(client->loop) + pawli_client_request_timeout_ns(client);
    struct attach *a = calloc(1, sizeof *a);
    int rc = a == NULL ? PAWL_ENOMEM
                       : pawli_operation_init(&a->call, client, PAWLI_OPERATION_SYNC, attach_start,
                                              attach_free);

    if (rc < 0) {
        free(a);
        return pawli_fail_text(rc, pawl_strerror(rc));
    }
    a->lock = pawli_lock_ref(lock);
    a->req = (struct pawli_request){ .op = PAWLI_OP_EXTEND,
                                     .key = lock->key,
                                     .owner = lock->owner->text,
                                     .hold_id = lock->hold_id,
                                     .token = token,
                                     .lease_ms = lock->settings.lease_ms,
                                     .done = attach_done };
    rc = pawli_client_run(&a->call, limit_ns, PAWL_EINDETERMINATE, NULL, NULL);
    return rc != 0 ? rc : pawli_lease_lost(lock->held);
}

static int lock_from_export(struct pawl_client *client, const struct pawli_export *exported,
                            const struct pawl_lock_options *opts, struct pawl_lock **ret_lock)
{
    char detail[PAWLI_DETAIL_LEN] = "";
    struct pawl_client_options defaults = client->opts;
    struct pawl_lock_options all;
    struct pawli_lock_settings settings;
    struct pawli_key *key = NULL;
    struct pawl_owner *owner = NULL;
    int rc = pawli_lease_ms_validate(exported->lease_ms, detail, sizeof detail);

    defaults.lease_ms = exported->lease_ms;
    if (rc == 0)
        rc = pawli_lock_options_read(opts, &defaults, detail, sizeof detail, &all, &settings);
    if (rc == 0)
        rc = pawli_key_new(defaults.prefix, exported->name, exported->name_len, detail,
                           sizeof detail, &key);
    if (rc != 0)
        return pawli_fail_text(rc, detail);
    rc = pawl_owner_parse(exported->owner, &owner);
    if (rc == 0)
        rc = pawli_lock_new(client, key, owner, exported->hold_id, &all, &settings, ret_lock);
    pawl_owner_free(owner);
    pawli_key_unref(key);
    return rc;
}

int pawl_lock_attach(struct pawl_client *client, const void *key, size_t key_len, const char *text,
                     const struct pawl_lock_options *opts, struct pawl_lock **ret_lock)
{
    struct pawli_export exported;
    struct pawl_lock *lock = NULL;
    int expected = PAWLI_LOCK_NEW;
    int rc = pawli_client_check(client);

    if (rc < 0)
        return rc;
    if (text == NULL || ret_lock == NULL)
        return pawli_fail(PAWL_EINVAL, "text or ret_lock is NULL");
    if (!pawli_export_parse(text, &exported))
        return pawli_fail(PAWL_EINVAL, "text must be the output of pawl_lock_export()");
    if (key != NULL && (key_len != exported.name_len || memcmp(key, exported.name, key_len) != 0))
        return pawli_status(PAWL_NOT_OWNER);
    rc = lock_from_export(client, &exported, opts, &lock);
    if (rc != 0)
        return rc;
    rc = attach_verify(lock, exported.token);
    if (rc != 0 && rc != PAWL_LOST_REVOKED) {
        /* A late reply must neither activate the handle nor release the hold. */
        (void)atomic_compare_exchange_strong(&lock->state, &expected, PAWLI_LOCK_RELEASED);
        pawl_lock_detach(lock);
        return rc;
    }
    *ret_lock = lock;
    pawli_pending_events_open(&client->notifier, &lock->note);
    return rc;
}
