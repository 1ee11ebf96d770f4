/* Stores the minimum hold time of a grant with one renewal. See min_hold.h. */
#include "engine/min_hold.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>

#include <pawl.h>

#include "backend/backend.h"
#include "engine/context.h"
#include "engine/lease.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"

struct request {
    struct pawli_renewal renewal;
    void (*done)(struct pawli_part *part, int result, const char *detail);
};

bool pawli_min_hold_outlasts_lease(const struct pawli_part *part)
{
    int64_t min_hold_ms = part->hold.min_hold_ms, cover_ms = part->client->store->crash_cover_ms;

    return min_hold_ms > 0 &&
           ((cover_ms != 0 && min_hold_ms > cover_ms) ||
            min_hold_ms * PAWLI_NS_PER_MS > pawli_lease_remaining_ns(part->lease));
}

/* The lease keeps the deadline of its grant, which is a moment earlier than that of this reply. */
static void on_reply(struct pawli_renewal *renewal, int result, int64_t sent_ns, int64_t ttl_ms,
                     const char *detail)
{
    struct request *request = PAWLI_CONTAINER(renewal, struct request, renewal);
    struct pawli_part *part = pawli_part_of(renewal->hold);

    (void)sent_ns;
    (void)ttl_ms;
    if (part->state == PAWLI_HOLD_GRANTED && pawl_is_lost(result))
        pawli_lease_lose(part, result);
    request->done(part, part->state != PAWLI_HOLD_GRANTED || pawl_is_lost(result) ? 0 : result,
                  detail);
    pawli_part_unref(part);
    free(request);
}

void pawli_min_hold_store(struct pawli_part *part,
                          void (*done)(struct pawli_part *part, int result, const char *detail))
{
    struct pawli_lease *lease = part->lease;
    struct request *request;
    int rc;

    if (!pawli_lease_is_live(lease)) {
        done(part, 0, NULL);
        return;
    }
    request = malloc(sizeof *request);
    if (request == NULL) {
        done(part, PAWL_ENOMEM, NULL);
        return;
    }
    request->done = done;
    request->renewal =
        (struct pawli_renewal){ .hold = &pawli_part_ref(part)->hold,
                                .holds = &lease->holds,
                                .valid_until_ns = pawli_boot_ns() + pawli_lease_remaining_ns(lease),
                                .token = lease->token,
                                .lease_ms = part->lease_ms,
                                .lifetime_change = lease->limit.lifetime_change,
                                .done = on_reply };
    /* If this request takes effect but its reply is lost, the acquire fails. Only the release then
     * removes the minimum hold, so it must be retried for that long. */
    lease->requested_until_ns =
        MAX(lease->requested_until_ns, pawli_after_ns(MAX(part->lease_ms, part->hold.min_hold_ms)));
    rc = part->client->backend->extend(part->client->store, &request->renewal);
    if (rc < 0)
        on_reply(&request->renewal, rc, 0, 0, NULL);
}
