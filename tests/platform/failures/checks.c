/* API wrappers that compare each result with the server's state. */
#include "platform/failures/checks.h"

#include <poll.h>
#include <string.h>

#include "platform/failures/faults.h"

/* Allowance for scheduling delay. A slower call counts as hung. */
#define LATE_MS 1500

bool fault_injected(const struct fixture *fx)
{
    return faults_status().may_fail || (fx->relay != NULL && relay_triggered(fx->relay, fx->way));
}

bool outer_has_expired(const struct fixture *fx)
{
    return fx->outer != NULL && pawl_lock_check(fx->outer) == PAWL_ELOST_EXPIRED;
}

/* An injected fault must not be reported as a usage, permission or protocol error. */
static bool is_fault_result(int rc)
{
    enum pawl_class kind = pawl_result_class(rc);

    return pawl_is_lost(rc) || kind == PAWL_CLASS_INDETERMINATE || kind == PAWL_CLASS_RETRYABLE ||
           rc == PAWL_ECONNECT || rc == PAWL_ERESOLVE || rc == PAWL_ETLS;
}

/* A read without a reply fails with PAWL_ECONNECT, and any other request with PAWL_EINDETERMINATE.
 */
static bool is_unanswered(int rc)
{
    return rc == PAWL_EINDETERMINATE ||
           (rc == PAWL_ECONNECT && strncmp(pawl_error_detail(), "no reply", 8) == 0);
}

bool check_result(struct fixture *fx, int rc, int wanted)
{
    struct faults_seen seen = faults_status();

    if (rc == wanted)
        return true;
    /* OpenSSL reports a failed allocation during its verification as an untrusted certificate. */
    if (rc == PAWL_EADDRESS && seen.may_fail && strstr(seen.call, "OpenSSL") != NULL)
        return false;
    if (!fault_injected(fx) && (fx->short_timeouts || pawl_is_lost(rc) || is_unanswered(rc)) &&
        (is_fault_result(rc) || rc == PAWL_EBUSY)) {
        fx->slow = true;
        return false;
    }
    if (!fault_injected(fx) || !is_fault_result(rc))
        fail_msg("%s: %s (%s) instead of %s; %s() called from %#zx had failed", fx->key,
                 pawl_result_name(rc), pawl_error_detail(), pawl_result_name(wanted), seen.call,
                 seen.from);
    return false;
}

int check_duration(const struct fixture *fx, int64_t began_ms, int64_t ms, int rc, const char *call)
{
    int64_t took_ms = now_ms() - began_ms;

    if (took_ms > ms + slack_ms(LATE_MS))
        fail_msg("%s: %lld ms instead of at most %lld: %s", fx->key, (long long)took_ms,
                 (long long)ms, call);
    return rc;
}

/* ---- server state ---- */

bool lock_exists(const struct fixture *fx)
{
    bool is;

    faults_exempt(true);
    is = exists(fx->server, fx->key);
    faults_exempt(false);
    return is;
}

int holds_of(const struct fixture *fx, const char *owner)
{
    int count;

    faults_exempt(true);
    count = stored_holds(fx->server, fx->key, owner);
    faults_exempt(false);
    return count;
}

bool queued(const struct fixture *fx)
{
    bool is;

    faults_exempt(true);
    is = has_queue(fx->server, fx->key);
    faults_exempt(false);
    return is;
}

void check_held(struct fixture *fx, struct pawl_lock *lock, int count)
{
    int held = holds_of(fx, pawl_lock_owner(lock));
    uint64_t token;
    int rc;

    faults_exempt(true);
    token = stored_token(fx->server, fx->key);
    faults_exempt(false);
    rc = pawl_lock_check(lock); /* check last: if held now, it was held during the reads */
    if (rc != 0) {
        (void)check_result(fx, rc, 0);
        return;
    }
    if (outer_has_expired(fx))
        return;
    if (held != count || pawl_lock_hold_count(lock) != count || token != pawl_lock_token(lock))
        fail_msg("%s: the server has %d holds of token %llu; pawl reports %d of %llu; expected %d",
                 fx->key, held, (unsigned long long)token, pawl_lock_hold_count(lock),
                 (unsigned long long)pawl_lock_token(lock), count);
}

/* ---- calls ---- */

struct pawl_lock *checked_acquire(struct fixture *fx, struct pawl_client *client,
                                  const struct pawl_owner *owner, int64_t wait_ms)
{
    struct pawl_lock_options opts = lock_options(fx->lease_ms, wait_ms);
    struct pawl_lock *lock = NULL;
    int64_t limit_ms =
        wait_ms > 0 ? wait_ms : fx->opts.connect_timeout_ms + fx->opts.command_timeout_ms;
    int rc;

    opts.owner = owner;
    opts.flags = owner != NULL ? PAWL_NO_RENEW : 0; /* a re-entry without a request cannot fail */
    rc = TIMED(fx, limit_ms, pawl_lock_acquire(client, fx->key, &opts, &lock));
    if (!check_result(fx, rc, 0)) {
        assert_null(lock);
        return NULL;
    }
    assert_non_null(lock);
    return lock;
}

void checked_release(struct fixture *fx, struct pawl_lock *lock, struct pawl_lock *outer)
{
    char owner[PAWL_OWNER_TEXT_MAX + 1];
    int left = outer != NULL ? 1 : 0;
    int held, rc;

    if (lock == NULL)
        return;
    snprintf(owner, sizeof owner, "%s", pawl_lock_owner(lock));
    rc = TIMED(fx, fx->opts.release_timeout_ms, pawl_lock_release(lock));
    pawl_lock_free(lock);
    if (!check_result(fx, rc, left == 0 ? 0 : PAWL_STILL_HELD))
        return;
    held = holds_of(fx, owner);
    /* The outer lock is not renewed, so it can expire between the release and that read. */
    if (held == 0 && outer != NULL && pawl_lock_check(outer) == PAWL_ELOST_EXPIRED)
        return;
    if (held != left)
        fail_msg("%s: released, and the server has %d holds, not %d", fx->key, held, left);
}

void await_completion(const struct fixture *fx, struct done *done)
{
    const int64_t limit_ms = 3000;
    int64_t began_ms = now_ms();

    while (done->n == 0) {
        struct pollfd polled = { .fd = pawl_client_fd(fx->client), .events = POLLIN };

        (void)poll(&polled, 1, 50);
        assert_true(pawl_client_dispatch(fx->client, 0) >= 0);
        (void)check_duration(fx, began_ms, limit_ms, 0, "a completion");
    }
    assert_int_equal(done->n, 1);
}
