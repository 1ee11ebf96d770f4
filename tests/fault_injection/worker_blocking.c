/* Callers that block: plain holds, long ones, re-entry, one try; each with a visit at the judge. */
#include "worker.h"

#include <poll.h>
#include <string.h>
#include <unistd.h>

#include "events.h"
#include "section.h"

/* The same owner takes the lock again, and gives it back once. */
static void enter_again(struct caller *c, const char *op, const char *key,
                        const struct pawl_lock_options *o)
{
    struct pawl_lock *inner = NULL;
    int rc = pawl_lock_acquire(c->worker->client, key, strlen(key), o, &inner);
    int count = rc == 0 ? pawl_lock_hold_count(inner) : 0;

    event(boot_ns(), "in %s %s %llu %d", op, pawl_result_name(rc),
          (unsigned long long)(rc == 0 ? pawl_lock_token(inner) : 0), count);
    if (rc != 0)
        return;
    event(boot_ns(), "outof %s", op);
    rc = pawl_lock_release(inner);
    event(boot_ns(), "out %s %s", op, pawl_result_name(rc));
    pawl_lock_free(inner);
}

static void work(struct caller *c, const char *op, struct pawl_lock *lock, int64_t hold_ms)
{
    int64_t end_ns = boot_ns() + hold_ms * 1000000;

    while (note_check(op, lock) && boot_ns() < end_ns && !c->worker->stop)
        (void)poll(NULL, 0, hold_ms > 50 ? 50 : (int)hold_ms);
}

static void hold(struct caller *c, const char *op, const char *key, struct pawl_lock *lock,
                 const struct pawl_lock_options *o, int judge)
{
    unsigned hold_ms = holds_long(c) ? draw(c, 4 * (unsigned)c->worker->lease_ms) : draw(c, 30);
    struct section section;
    int rc;

    section_begin(&section, judge, key, pawl_lock_token(lock), pawl_lock_owner(lock));
    if (draw(c, 4) == 0)
        enter_again(c, op, key, o);
    work(c, op, lock, hold_ms);
    section_end(&section, note_check(op, lock));
    event(boot_ns(), "rel %s", op);
    rc = pawl_lock_release(lock);
    event(boot_ns(), "end %s %s", op, pawl_result_name(rc));
}

static void on_event(void *op, struct pawl_lock *lock, enum pawl_event what, int result)
{
    (void)lock;
    if (what == PAWL_EVENT_LOST)
        event(boot_ns(), "lost %s %s", (const char *)op, pawl_result_name(result));
}

static void one_round(struct caller *c, int judge)
{
    struct pawl_lock_options o = PAWL_LOCK_OPTIONS_INIT;
    struct pawl_owner *owner = NULL;
    struct pawl_lock *lock = NULL;
    char key[JUDGE_KEY_MAX];
    char op[64];
    int rc = pawl_owner_new(NULL, &owner);

    if (rc != 0)
        die(pawl_error_detail());
    name_op(c, op, sizeof op);
    pick_key(c, key, sizeof key);
    o.owner = owner;
    o.wait_ms = holds_long(c) ? 20000 : draw(c, 3) == 0 ? 0 : draw(c, 3000);
    o.on_event = on_event;
    o.on_event_arg = op;
    note_ask(op, key, o.wait_ms, pawl_owner_text(owner));
    rc = pawl_lock_acquire(c->worker->client, key, strlen(key), &o, &lock);
    note_got(op, rc, lock);
    if (rc == 0) {
        /* A second waiter of one owner is nothing that this world looks at. */
        o.on_event = NULL;
        hold(c, op, key, lock, &o, judge);
    }
    pawl_lock_free(lock);
    pawl_owner_free(owner);
    (void)poll(NULL, 0, 20 + (int)draw(c, 100));
}

void *call_blocking(void *caller)
{
    struct caller *c = caller;
    int judge = judge_connect(c->worker->judge);

    while (!c->worker->stop)
        one_round(c, judge);
    close(judge);
    return NULL;
}
