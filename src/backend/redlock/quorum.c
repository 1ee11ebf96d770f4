#include "backend/redlock/quorum.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/redis/node/node.h"
#include "backend/redis/protocol/keys.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/map.h"

/* Nodes can fail in different ways. A permanent error of one misconfigured node would end a wait
 * that the other nodes could still serve, so temporary errors take precedence. */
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

bool pawli_tally_add(struct pawli_tally *tally, const struct pawli_voter *voter, int code,
                     uint64_t value, const char *detail)
{
    const struct pawli_quorum *quorum = voter->quorum;
    struct pawli_outcome *outcome = tally->outcomes;
    const struct pawli_outcome *end = outcome + tally->n_outcomes;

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

    if (tally->n_errors++ == 0 || pawli_quorum_blocked_by(quorum, outcome->votes) ||
        (error_rank(code) > error_rank(tally->error) &&
         !pawli_quorum_blocked_by(quorum, pawli_tally_count(tally, tally->error)))) {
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
    if (quorum->last_token < (uint64_t)sorted_us[n / 2])
        quorum->last_token = (uint64_t)sorted_us[n / 2];
    quorum->last_token += increment;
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
