/* Decides which names a multi-key acquire requests and releases. multi_key_fsm.h has the rules. */
#include "core/multi_key_fsm.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "core/wait_policy.h"
#include "platform/libc.h"
#include "platform/platform.h"

/* A wait for a busy name up to this long is negligible. It costs less than releasing the acquire's
 * other names and queueing for them again. */
#define SHORT_WAIT_NS (10 * PAWLI_NS_PER_MS)
/* For how many round trips an acquire keeps the names that it holds while it waits for a busy name.
 * Each grant that is released unused has blocked its name for about two round trips. With a much
 * lower limit, popular names would spend most of their time on such unused grants. */
#define KEEP_ROUND_TRIPS 32
/* The longest time for which an acquire keeps its names while it waits for a busy one. On a slow or
 * distant store, KEEP_ROUND_TRIPS alone would block those names until other callers time out. */
#define KEEP_MAX_NS (500 * PAWLI_NS_PER_MS)
/* Replaces KEEP_ROUND_TRIPS if the client has no other waiter for the names. It is just enough for
 * a competing multi-key acquire to notice the conflict and release the name that this one needs. */
#define LONE_KEEP_ROUND_TRIPS 4
/* If a busy name has at least this many more waiters than each name that sorts before it, the
 * acquire releases those earlier names at once. */
#define CROWD_EXTRA_WAITERS 3
/* The time that two multi-key acquires need to resolve a conflict is RESOLVE_NS plus
 * RESOLVE_ROUND_TRIPS round trips. One finds a name busy and releases its own names, and the other
 * receives them. The values allow for a heavily loaded machine. */
#define RESOLVE_NS (40 * PAWLI_NS_PER_MS)
#define RESOLVE_ROUND_TRIPS 16
/* If a request gets no reply, an acquire releases its other names after SILENT_ROUND_TRIPS round
 * trips plus LONG_STALL_NS. On a sharded store, PAWLI_STALLED_NS replaces LONG_STALL_NS. */
#define SILENT_ROUND_TRIPS 4
#define LONG_STALL_NS (3000 * PAWLI_NS_PER_MS)
/* An acquire waits at least this many times before it falls back to sorted order. */
#define STARVING_ROUNDS_MIN 4

/* Bit masks of enum pawli_name_state, for testing a name against several states at once. */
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

/* Returns whether the acquire has started over so often that it should keep its names from now on.
 * If all its names have long queues, they are never free together, and it would never finish.
 *
 * If some of its waits were much shorter than others, it probably has only one hot name, and found
 * a quiet name busy by chance. Keeping the quiet name during a long wait would block that name's
 * other callers. Each doubling of the ratio between the longest and the shortest wait therefore
 * requires one more round. */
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

    /* A name that had to wait inside the client is already known to be busy. When its request is
     * finally sent, treat it as queued without waiting for the store's reply. */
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

/* Returns the lowest index from @first on whose name is in one of @states, or n_names if there is
 * none. */
static size_t find_name(const struct pawli_multi_key_fsm *fsm, size_t first, unsigned states)
{
    while (first < fsm->n_names && !is_in(&fsm->names[first], states))
        first++;
    return first;
}

/* Returns the index below @end of the name that has the most waiters. */
static size_t find_busiest(const struct pawli_multi_key_fsm *fsm, size_t end)
{
    size_t busiest = 0;

    for (size_t i = 1; i < end; i++)
        if (fsm->names[i].n_waiters > fsm->names[busiest].n_waiters)
            busiest = i;
    return busiest;
}

/* Returns how long an acquire keeps its names while the request for another name gets no reply.
 * With shards the limit is short, because one dead shard must not block the names on healthy
 * shards. Without shards the whole store has nearly always stalled, so a release would help
 * nobody. */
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
    /* Two acquires that request the same free names in parallel can each get some of them. Near the
     * wait timeout there is no time for one to release its share, so both would fail. Request the
     * names one by one then, so that one of the two succeeds. */
    bool is_near_timeout =
        now_ns + RESOLVE_NS + RESOLVE_ROUND_TRIPS * fsm->slowest_reply_ns > fsm->deadline_ns;

    if (fsm->n_held == 0 && !fsm->keeps_names)
        next = find_busiest(fsm, fsm->n_names);
    if (fsm->n_held == 0 || fsm->keeps_names || is_near_timeout)
        return request(next, next + 1);
    return request(next, fsm->n_names);
}

/* Chooses what to request when the name @admitted has finished waiting inside the client.
 *
 * Suppose that many acquires wait for name B, and all also need name A, which stays busy. If each
 * noticed that only after getting B, they would keep B occupied without any work. So in its first
 * round, an acquire first requests the names that sort before B. If A is busy, the acquire leaves
 * the queue of B and waits for A. */
static struct pawli_multi_key_action decide_admission(const struct pawli_multi_key_fsm *fsm,
                                                      size_t admitted, int64_t now_ns)
{
    if (fsm->n_rounds == 0 && is_in(&fsm->names[0], UNREQUESTED) && now_ns < fsm->deadline_ns)
        return request(0, admitted);
    return request(admitted, admitted + 1);
}

/* Returns how long the acquire may keep the names that sort before @busy while it waits for
 * @busy. */
static int64_t keep_limit_ns(const struct pawli_multi_key_fsm *fsm, size_t busy)
{
    int n_earlier = fsm->names[find_busiest(fsm, busy)].n_waiters;
    /* A client sees only its own waiters. If this acquire is the only one, the busy name may still
     * have many waiters in other processes, so keep the other names only briefly. */
    bool is_alone = n_earlier == 0 && fsm->names[busy].n_waiters <= 1;
    int64_t n_round_trips = is_alone ? LONE_KEEP_ROUND_TRIPS : KEEP_ROUND_TRIPS;

    /* If the busy name has clearly more waiters than the names that sort before it, release those
     * names at once. If each of its many waiters kept a quiet name for a while, the quiet name
     * would never be free. */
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
    /* After the wait timeout, only wait for the outstanding replies: they either complete the
     * acquire, or end it as busy. Releasing a name now could only make an acquire fail that would
     * have succeeded. */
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
