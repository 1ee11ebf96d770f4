/* Counts the replies of the Redlock nodes, detects slow nodes, and chooses fencing tokens. */
#include "backend/redlock/quorum.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/redis/conn/pipeline.h"
#include "backend/redis/node/node.h"
#include "backend/redis/protocol/keys.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/map.h"

/* A node's reply is late if it takes longer than 1.5 times the majority's round trip, plus this
 * allowance for jitter. */
#define JITTER_NS PAWLI_NS_PER_MS
/* A node counts as slow once the delays of its late replies add up to this time. The limit is high
 * enough that one short stall on a busy machine does not reach it. */
#define LAG_LIMIT_NS (250 * PAWLI_NS_PER_MS)

void pawli_voter_record_vote(struct pawli_voter *voter, int64_t sent_ns, int64_t majority_ns)
{
    int64_t now_ns = pawli_boot_ns();
    int64_t due_ns = majority_ns + (majority_ns - sent_ns) / 2 + JITTER_NS;

    if (majority_ns == 0 || now_ns <= due_ns)
        voter->lag_ns -= voter->lag_ns / 4;
    else /* count a stall only once, however many replies it has delayed */
        voter->lag_ns += now_ns - MAX(majority_ns, voter->voted_ns);
    voter->lag_ns = MIN(voter->lag_ns, 4 * LAG_LIMIT_NS);
    voter->voted_ns = now_ns;
}

static int64_t reply_time_ns(const struct pawli_voter *voter)
{
    return pawli_pipeline_reply_time_ns(&pawli_voter_node(voter)->pipeline);
}

bool pawli_voter_lags(const struct pawli_voter *voter)
{
    const struct pawli_quorum *quorum = voter->quorum;
    int64_t much_faster_ns = (reply_time_ns(voter) - LAG_LIMIT_NS) / 2;
    size_t n_much_faster = 0;

    /* lag_ns grows only when a reply arrives, so it misses a node that hangs. Detect that case by
     * counting the nodes whose current reply time is much shorter. */
    for (size_t i = 0; i < quorum->n_voters && much_faster_ns > 0; i++)
        n_much_faster += reply_time_ns(&quorum->voters[i]) < much_faster_ns;
    return voter->lag_ns >= LAG_LIMIT_NS || n_much_faster >= quorum->majority;
}

/* Ranks the errors of different nodes; the highest rank is reported. Temporary errors rank above
 * permanent ones, because the permanent error of one misconfigured node would end a wait that the
 * other nodes could still serve. */
static int error_rank(int code)
{
    switch (pawl_result_class(code)) {
    case PAWL_CLASS_INDETERMINATE:
        return 3;
    case PAWL_CLASS_RETRYABLE:
        return 2;
    case PAWL_CLASS_UNAVAILABLE:
        return 1;
    default:
        return 0;
    }
}

uint64_t pawli_tally_holder(uint64_t token, const char *owner)
{
    uint64_t hash = pawli_hash(PAWLI_HASH_START, &token, sizeof token);

    return owner != NULL ? pawli_hash(hash, owner, strlen(owner)) : token;
}

bool pawli_tally_add(struct pawli_tally *tally, const struct pawli_voter *voter, int code,
                     uint64_t value, const char *detail)
{
    const struct pawli_quorum *quorum = voter->quorum;
    struct pawli_outcome *outcome = tally->outcomes;
    const struct pawli_outcome *end = outcome + tally->n_outcomes;
    bool is_first_error, is_decisive, outranks_previous;

    if (voter->rejected != NULL) {
        code = PAWL_EURL;
        detail = voter->rejected;
    }
    while (outcome < end && (outcome->code != code || outcome->value != value))
        outcome++;
    if (outcome == end)
        tally->outcomes[tally->n_outcomes++] = (struct pawli_outcome){ code, value, 0 };
    outcome->votes++;
    tally->n_replies++;
    if (!pawli_is_error(code))
        return outcome->votes == quorum->majority;

    is_first_error = tally->n_errors++ == 0;
    is_decisive = pawli_quorum_blocked_by(quorum, outcome->votes);
    outranks_previous = error_rank(code) > error_rank(tally->error) &&
                        !pawli_quorum_blocked_by(quorum, pawli_tally_count(tally, tally->error));
    if (is_first_error || is_decisive || outranks_previous) {
        tally->error = code;
        (void)snprintf(tally->detail, sizeof tally->detail,
                       "no majority of %zu nodes; node %td: %s", quorum->n_voters,
                       voter - quorum->voters + 1, detail != NULL ? detail : pawl_strerror(code));
    }
    return false;
}

size_t pawli_tally_count(const struct pawli_tally *tally, int code)
{
    size_t count = 0;

    for (size_t i = 0; i < tally->n_outcomes; i++)
        if (tally->outcomes[i].code == code)
            count += tally->outcomes[i].votes;
    return count;
}

struct pawli_outcome pawli_tally_most_common(const struct pawli_tally *tally, int code)
{
    struct pawli_outcome best = { .code = code };

    for (size_t i = 0; i < tally->n_outcomes; i++)
        if (tally->outcomes[i].code == code && tally->outcomes[i].votes > best.votes)
            best = tally->outcomes[i];
    return best;
}

uint64_t pawli_quorum_next_token(struct pawli_quorum *quorum, uint64_t increment)
{
    int64_t now_ns = pawli_boot_ns();
    int64_t sorted_us[PAWLI_QUORUM_MAX] = { 0 };
    size_t n = 0;

    for (size_t i = 0; i < quorum->n_voters; i++) {
        int64_t time_us = pawli_node_server_us(pawli_voter_node(&quorum->voters[i]), now_ns);
        size_t at;

        if (time_us <= 0)
            continue;
        for (at = n++; at > 0 && sorted_us[at - 1] > time_us; at--)
            sorted_us[at] = sorted_us[at - 1];
        sorted_us[at] = time_us;
    }
    if (n < quorum->majority)
        return 0;
    quorum->last_token = MAX(quorum->last_token, (uint64_t)sorted_us[n / 2]) + increment;
    return quorum->last_token;
}

struct pawli_name *pawli_gate_name(const struct pawli_name *lock_name)
{
    static const char suffix[] = ":" PAWLI_QUEUE_STEM "{gate}";
    struct pawli_name *name = malloc(sizeof *name + lock_name->len + sizeof suffix);

    if (name == NULL)
        return NULL;
    *name = (struct pawli_name){ .refs = 1,
                                 .prefix_len = lock_name->prefix_len,
                                 .len = lock_name->len + strlen(suffix) };
    memcpy(mempcpy(name->text, lock_name->text, lock_name->len), suffix, sizeof suffix);
    name->hash = pawli_hash(PAWLI_HASH_START, name->text, name->len);
    return name;
}
