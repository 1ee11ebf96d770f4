/* What a scene asks of pawl, and whether the answers are true; see stage.h. */
#include "failures/stage.h"

#include <poll.h>

#include "failures/faults.h"

/* For threads that had to wait for a processor. Beyond it a call hangs. */
#define LATE_MS 1500

bool struck(const struct stage *stage)
{
    return faults_look().felt || (stage->relay != NULL && relay_struck(stage->relay, stage->way));
}

/* A fault on this side is no reason to say anything about the caller, the rights or the peer. */
static bool admits(int rc)
{
    enum pawl_class kind = pawl_result_class(rc);

    return pawl_is_lost(rc) || kind == PAWL_CLASS_INDETERMINATE || kind == PAWL_CLASS_RETRYABLE ||
           rc == PAWL_ECONNECT || rc == PAWL_ERESOLVE || rc == PAWL_ETLS;
}

bool went(struct stage *stage, int rc, int wanted)
{
    struct faults_seen seen = faults_look();

    if (rc == wanted)
        return true;
    if (!struck(stage) && (stage->hasty || pawl_is_lost(rc) || rc == PAWL_EINDETERMINATE) &&
        (admits(rc) || rc == PAWL_TIMEOUT)) {
        stage->slow = true;
        return false;
    }
    if (!struck(stage) || !admits(rc))
        fail_msg("%s: %s (%s) instead of %s; %s() called from %#zx had failed", stage->key,
                 pawl_result_name(rc), pawl_error_detail(), pawl_result_name(wanted), seen.call,
                 seen.from);
    return false;
}

int limited(const struct stage *stage, int64_t began_ms, int64_t ms, int rc, const char *call)
{
    int64_t took_ms = now_ms() - began_ms;

    if (took_ms > ms + slack_ms(LATE_MS))
        fail_msg("%s: %lld ms instead of at most %lld: %s", stage->key, (long long)took_ms,
                 (long long)ms, call);
    return rc;
}

/* ---- the truth ---- */

static const char *ask(const struct stage *stage, char *text, size_t len, const char *field)
{
    faults_spare(true);
    server_text(stage->server, text, len, "HGET %s %s", stage->key, field);
    faults_spare(false);
    return text;
}

bool there(const struct stage *stage)
{
    bool is;

    faults_spare(true);
    is = exists(stage->server, stage->key);
    faults_spare(false);
    return is;
}

bool held_by(const struct stage *stage, const char *owner)
{
    char held[32];

    return strtol(ask(stage, held, sizeof held, owner), NULL, 10) > 0;
}

bool queued(const struct stage *stage)
{
    redisReply *reply;
    bool is;

    faults_spare(true);
    reply = server_ask(stage->server, "KEYS pawl:q:*:%s", stage->key);
    is = reply->elements == 1;
    freeReplyObject(reply);
    faults_spare(false);
    return is;
}

const char *value_at(const struct stage *stage, const char *key, char *ret_text, size_t len)
{
    faults_spare(true);
    server_text(stage->server, ret_text, len, "GET %s", key);
    faults_spare(false);
    return ret_text;
}

void forget_resource(const struct stage *stage, const char *key)
{
    redisReply *claims;

    faults_spare(true);
    server_do(stage->server, "DEL %s", key);
    claims = server_ask(stage->server, "KEYS pawl:c:*:%s", key);
    for (size_t i = 0; i < claims->elements; i++)
        server_do(stage->server, "DEL %s", claims->element[i]->str);
    freeReplyObject(claims);
    faults_spare(false);
}

void check_held(struct stage *stage, struct pawl_lock *lock, int count)
{
    char held[32];
    char token[64];
    int rc;

    ask(stage, held, sizeof held, pawl_lock_owner(lock));
    ask(stage, token, sizeof token, "@t");
    rc = pawl_lock_check(lock); /* after the look: what it says was true then */
    if (rc != 0 && rc != PAWL_UNCONFIRMED) {
        (void)went(stage, rc, 0);
        return;
    }
    if (strtol(held, NULL, 10) != count || pawl_lock_hold_count(lock) != count ||
        strtoull(token, NULL, 10) != pawl_lock_token(lock))
        fail_msg("%s: the server has %s holds of token %s; pawl says %d of %llu, and %d it is",
                 stage->key, held, token, pawl_lock_hold_count(lock),
                 (unsigned long long)pawl_lock_token(lock), count);
}

/* ---- calls ---- */

struct pawl_lock *get(struct stage *stage, struct pawl_client *client,
                      const struct pawl_owner *owner, int64_t wait_ms)
{
    struct pawl_lock_options opts = lock_options(stage->lease_ms, wait_ms);
    struct pawl_lock *lock = NULL;
    int64_t limit_ms =
        wait_ms > 0 ? wait_ms : stage->opts.connect_timeout_ms + stage->opts.command_timeout_ms;
    int rc;

    opts.owner = owner;
    rc = LIMITED(stage, limit_ms,
                 pawl_lock_acquire(client, stage->key, strlen(stage->key), &opts, &lock));
    if (!went(stage, rc, 0)) {
        assert_null(lock);
        return NULL;
    }
    assert_non_null(lock);
    return lock;
}

void put(struct stage *stage, struct pawl_lock *lock, int left)
{
    char held[32];
    char owner[PAWL_OWNER_TEXT_MAX + 1];
    int rc;

    if (lock == NULL)
        return;
    snprintf(owner, sizeof owner, "%s", pawl_lock_owner(lock));
    rc = LIMITED(stage, stage->opts.release_timeout_ms, pawl_lock_release(lock));
    pawl_lock_free(lock);
    if (!went(stage, rc, left == 0 ? 0 : PAWL_STILL_HELD))
        return;
    if (strtol(ask(stage, held, sizeof held, owner), NULL, 10) != left)
        fail_msg("%s: released, and the server has %s holds, not %d", stage->key, held, left);
}

void hear(const struct stage *stage, struct done *done)
{
    const int64_t limit_ms = 3000;
    int64_t began_ms = now_ms();

    while (done->n == 0) {
        struct pollfd polled = { .fd = pawl_client_fd(stage->client), .events = POLLIN };

        (void)poll(&polled, 1, 50);
        assert_true(pawl_client_dispatch(stage->client) >= 0);
        (void)limited(stage, began_ms, limit_ms, 0, "a completion");
    }
    assert_int_equal(done->n, 1);
}
