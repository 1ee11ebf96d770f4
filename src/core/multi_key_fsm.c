#include "core/multi_key_fsm.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "core/wait_policy.h"
#include "platform/libc.h"
#include "platform/platform.h"

/* A wait this short costs less than losing the place in a queue. */
#define SHORT_WAIT_NS (10 * PAWLI_NS_PER_MS)
/* An abandoned grant has blocked its name for about two round trips without any work. If acquires
 * gave up much sooner than this, such grants would use up the capacity of busy names. */
#define KEEP_ROUND_TRIPS 32
/* The limit of that time on a distant or slow store, where other callers would time out. */
#define KEEP_MAX_NS (500 * PAWLI_NS_PER_MS)
/* Enough for another acquire to apply rule 2 and hand the name off. */
#define LONE_KEEP_ROUND_TRIPS 4
#define CROWD_EXTRA_WAITERS 3
/* Enough to find a name busy, release another, and get a handoff, on a busy machine too. */
#define RESOLVE_NS (40 * PAWLI_NS_PER_MS)
#define RESOLVE_ROUND_TRIPS 16
#define SILENT_ROUND_TRIPS 4
#define LONG_STALL_NS (3000 * PAWLI_NS_PER_MS)
#define STARVING_ROUNDS_MIN 4

/* Sets of states. */
#define UNREQUESTED (1u << PAWLI_NAME_UNREQUESTED)
#define REQUESTED (1u << PAWLI_NAME_REQUESTED)
#define ADMITTED (1u << PAWLI_NAME_ADMITTED)
#define BUSY ((1u << PAWLI_NAME_QUEUED) | (1u << PAWLI_NAME_DEFERRED) | ADMITTED)
#define ACTIVE (~UNREQUESTED)

static bool is_in(const struct pawli_multi_key_name *name, unsigned states)
{
    return (states & (1u << name->state)) != 0;
}

/* ---- History ---- */

/* Names that all have long queues are never free together. But if some waits were much shorter, the
 * acquire has one crowded name and bad luck with an ordinary one. Keeping that name would block all
 * its other callers, so each doubling of the ratio between the waits takes one more round. */
static bool is_starving(const struct pawli_multi_key_fsm *fsm)
{
    int n_rounds_needed = STARVING_ROUNDS_MIN;

    for (int64_t ratio = fsm->longest_wait_ns / fsm->shortest_wait_ns; ratio > 1; ratio /= 2)
        n_rounds_needed++;
    return fsm->n_rounds >= n_rounds_needed;
}

static void record_round(struct pawli_multi_key_fsm *fsm, int64_t waited_ns)
{
    waited_ns = MAX(waited_ns, SHORT_WAIT_NS);
    if (fsm->n_rounds++ == 0 || waited_ns < fsm->shortest_wait_ns)
        fsm->shortest_wait_ns = waited_ns;
    fsm->longest_wait_ns = MAX(fsm->longest_wait_ns, waited_ns);
    fsm->keeps_names |= is_starving(fsm);
}

static void record_reply(struct pawli_multi_key_fsm *fsm, int64_t reply_ns)
{
    if (fsm->fastest_reply_ns == 0 || reply_ns < fsm->fastest_reply_ns)
        fsm->fastest_reply_ns = reply_ns;
    fsm->slowest_reply_ns = MAX(fsm->slowest_reply_ns, reply_ns);
}

void pawli_multi_key_fsm_update(struct pawli_multi_key_fsm *fsm, size_t index,
                                enum pawli_name_state state, int64_t now_ns)
{
    struct pawli_multi_key_name *name = &fsm->names[index];

    /* An admitted name is known to be busy before the store replies. */
    if (state == PAWLI_NAME_REQUESTED && is_in(name, BUSY))
        state = PAWLI_NAME_QUEUED;
    if (state == name->state)
        return;
    if (name->state == PAWLI_NAME_UNREQUESTED)
        name->requested_ns = now_ns;
    if (name->state == PAWLI_NAME_REQUESTED && state != PAWLI_NAME_UNREQUESTED)
        record_reply(fsm, now_ns - name->requested_ns);
    if (state == PAWLI_NAME_HELD && fsm->n_held == 0 && is_in(name, BUSY))
        record_round(fsm, now_ns - name->requested_ns);
    fsm->n_held += state == PAWLI_NAME_HELD;
    fsm->n_held -= name->state == PAWLI_NAME_HELD;
    fsm->changed_ns = now_ns;
    name->state = state;
}

/* ---- Decisions ---- */

/* Returns the first name from `first` on that is in one of the states, or n_names. */
static size_t find_name(const struct pawli_multi_key_fsm *fsm, size_t first, unsigned states)
{
    while (first < fsm->n_names && !is_in(&fsm->names[first], states))
        first++;
    return first;
}

/* Returns the name before `end` that has the most waiters. */
static size_t find_busiest(const struct pawli_multi_key_fsm *fsm, size_t end)
{
    size_t busiest = 0;

    for (size_t i = 1; i < end; i++)
        if (fsm->names[i].n_waiters > fsm->names[busiest].n_waiters)
            busiest = i;
    return busiest;
}

/* A shard that is down must not stop the names on the others. Without shards, silence is nearly
 * always a stall of the whole store, in which a release would help nobody. */
static int64_t silence_limit_ns(const struct pawli_multi_key_fsm *fsm)
{
    return (fsm->has_shards ? PAWLI_STALLED_NS : LONG_STALL_NS) +
           SILENT_ROUND_TRIPS * fsm->slowest_reply_ns;
}

static struct pawli_multi_key_action request(size_t first, size_t end)
{
    return (struct pawli_multi_key_action){ .kind = PAWLI_MULTI_KEY_REQUEST,
                                            .first = first,
                                            .end = end };
}

static struct pawli_multi_key_action abandon(const struct pawli_multi_key_fsm *fsm, size_t first,
                                             size_t except, int64_t due_ns)
{
    return (struct pawli_multi_key_action){ .kind = PAWLI_MULTI_KEY_ABANDON,
                                            .first = first,
                                            .end = fsm->n_names,
                                            .except = except,
                                            .due_ns = due_ns };
}

static struct pawli_multi_key_action decide_request(const struct pawli_multi_key_fsm *fsm,
                                                    int64_t now_ns)
{
    size_t next = find_name(fsm, 0, UNREQUESTED);
    /* Two acquires that request free names together can each get some. Without the time to apply
     * rule 2, both would fail where one of two tries succeeds. */
    bool is_near_timeout =
        now_ns + RESOLVE_NS + RESOLVE_ROUND_TRIPS * fsm->slowest_reply_ns > fsm->deadline_ns;

    if (fsm->n_held == 0 && !fsm->keeps_names)
        next = find_busiest(fsm, fsm->n_names);
    if (fsm->n_held == 0 || fsm->keeps_names || is_near_timeout)
        return request(next, next + 1);
    return request(next, fsm->n_names);
}

/* A whole crowd may need another name that stays busy. If each acquire found that out only after
 * its grant, the crowd would occupy a name that none of them can use. So in its first round, an
 * admitted acquire requests its earlier names first. If one is busy, rule 2 makes it wait there. */
static struct pawli_multi_key_action decide_admission(const struct pawli_multi_key_fsm *fsm,
                                                      size_t admitted, int64_t now_ns)
{
    if (fsm->n_rounds == 0 && is_in(&fsm->names[0], UNREQUESTED) && now_ns < fsm->deadline_ns)
        return request(0, admitted);
    return request(admitted, admitted + 1);
}

/* How long the acquire may keep earlier names while it waits for a busy one. */
static int64_t keep_limit_ns(const struct pawli_multi_key_fsm *fsm, size_t busy)
{
    int n_earlier = fsm->names[find_busiest(fsm, busy)].n_waiters;
    /* A client that has no other waiter cannot see a crowd, which may consist of many such clients.
     */
    bool is_alone = n_earlier == 0 && fsm->names[busy].n_waiters <= 1;
    int64_t n_round_trips = is_alone ? LONE_KEEP_ROUND_TRIPS : KEEP_ROUND_TRIPS;

    /* The busy name has clearly more waiters than the earlier ones. If each acquire in such a crowd
     * kept an ordinary name for a while, that name would never be free. */
    if (fsm->names[busy].state == PAWLI_NAME_DEFERRED ||
        fsm->names[busy].n_waiters >= n_earlier + CROWD_EXTRA_WAITERS)
        return 0;
    return MIN(SHORT_WAIT_NS + n_round_trips * fsm->fastest_reply_ns, KEEP_MAX_NS);
}

struct pawli_multi_key_action pawli_multi_key_fsm_decide(const struct pawli_multi_key_fsm *fsm,
                                                         int64_t now_ns)
{
    const struct pawli_multi_key_action wait = { .kind = PAWLI_MULTI_KEY_WAIT,
                                                 .due_ns = PAWLI_NEVER };
    const size_t none = fsm->n_names;
    size_t busy = find_name(fsm, 0, BUSY);
    size_t silent = find_name(fsm, 0, REQUESTED);
    size_t admitted = find_name(fsm, 0, ADMITTED);

    if (admitted != none && (admitted == busy || now_ns >= fsm->deadline_ns))
        return decide_admission(fsm, admitted, now_ns);
    if (busy == none && silent == none)
        return decide_request(fsm, now_ns);
    /* After the wait timeout, the next reply that shows a busy name ends the acquire. Abandoning a
     * name could then only change a grant into a failure. */
    if (now_ns >= fsm->deadline_ns)
        return wait;
    if (busy != none && find_name(fsm, busy + 1, ACTIVE) != none)
        return abandon(fsm, busy, busy, now_ns);
    if (fsm->keeps_names || fsm->n_held == 0)
        return wait;
    if (busy == none)
        return abandon(fsm, 0, silent, fsm->changed_ns + silence_limit_ns(fsm));
    return abandon(fsm, 0, busy, fsm->changed_ns + keep_limit_ns(fsm, busy));
}
