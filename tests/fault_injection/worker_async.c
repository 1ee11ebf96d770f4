/* A caller on an event loop: several acquires in flight, some canceled at any moment. */
#include "worker.h"

#include <poll.h>
#include <string.h>
#include <unistd.h>

#include "events.h"
#include "section.h"

#define N_SLOTS 6

enum state { IDLE, ASKED, HELD, RELEASING };

struct slot {
    struct caller *caller;
    int judge;
    enum state state;
    int64_t due_ns; /* idle: ask then; asked: cancel then, 0: never; held: release then */
    uint64_t id;
    struct pawl_lock *lock;
    struct section section;
    char key[JUDGE_KEY_MAX];
    char op[64];
};

static int64_t in_ms(unsigned ms)
{
    return boot_ns() + (int64_t)ms * 1000000;
}

static void rest(struct slot *s)
{
    s->state = IDLE;
    s->due_ns = in_ms(20 + draw(s->caller, 150));
}

static void on_answer(void *arg, int result, struct pawl_lock *lock)
{
    struct slot *s = arg;

    note_got(s->op, result, lock);
    if (result != 0) {
        rest(s);
        return;
    }
    s->lock = lock;
    s->state = HELD;
    s->due_ns = in_ms(draw(s->caller, 40));
    section_begin(&s->section, s->judge, s->key, pawl_lock_token(lock), pawl_lock_owner(lock));
}

static void ask(struct slot *s)
{
    struct pawl_lock_options o = PAWL_LOCK_OPTIONS_INIT;
    struct pawl_owner *owner = NULL;

    if (pawl_owner_new(NULL, &owner) != 0)
        die(pawl_error_detail());
    name_op(s->caller, s->op, sizeof s->op);
    pick_key(s->caller, s->key, sizeof s->key);
    o.owner = owner;
    o.wait_ms = draw(s->caller, 3000);
    s->state = ASKED;
    s->due_ns = draw(s->caller, 3) == 0 ? in_ms(draw(s->caller, 300)) : 0;
    note_ask(s->op, s->key, o.wait_ms, pawl_owner_text(owner));
    if (pawl_lock_acquire_async(s->caller->worker->client, s->key, strlen(s->key), &o, on_answer, s,
                                &s->id) != 0)
        die(pawl_error_detail());
    pawl_owner_free(owner);
}

static void on_released(void *arg, int result)
{
    struct slot *s = arg;

    event(boot_ns(), "end %s %s", s->op, pawl_result_name(result));
    pawl_lock_free(s->lock);
    s->lock = NULL;
    rest(s);
}

static void release(struct slot *s)
{
    section_end(&s->section, note_check(s->op, s->lock));
    s->state = RELEASING;
    s->due_ns = 0;
    event(boot_ns(), "rel %s", s->op);
    if (pawl_lock_release_async(s->lock, on_released, s) != 0)
        die(pawl_error_detail());
}

static void on_time(struct slot *s)
{
    s->due_ns = 0;
    if (s->state == ASKED)
        (void)pawl_cancel(s->caller->worker->client, s->id);
    else if (s->state == HELD)
        release(s);
    else if (s->state == IDLE && !s->caller->worker->stop)
        ask(s);
}

void *call_async(void *caller)
{
    struct caller *c = caller;
    struct slot slots[N_SLOTS];
    struct pollfd fd = { .fd = pawl_client_fd(c->worker->client), .events = POLLIN };
    bool busy = true;

    for (size_t i = 0; i < N_SLOTS; i++) {
        slots[i] = (struct slot){ .caller = c, .judge = judge_connect(c->worker->judge) };
        rest(&slots[i]);
    }
    while (busy || !c->worker->stop) {
        (void)poll(&fd, 1, 5);
        if (pawl_client_dispatch(c->worker->client) < 0)
            die(pawl_error_detail());
        busy = false;
        for (size_t i = 0; i < N_SLOTS; i++) {
            if (slots[i].due_ns != 0 && slots[i].due_ns <= boot_ns())
                on_time(&slots[i]);
            busy = busy || slots[i].state != IDLE;
        }
    }
    for (size_t i = 0; i < N_SLOTS; i++)
        close(slots[i].judge);
    return NULL;
}
