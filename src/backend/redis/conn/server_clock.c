/* Narrows down the offset of the server's clock with each reply. See server_clock.h. */
#include "backend/redis/conn/server_clock.h"

#include <stdbool.h>
#include <stdint.h>

#include "platform/libc.h"

#define DAY_US INT64_C(86400000000)

int64_t pawli_server_clock_observe(struct pawli_server_clock *clock, int64_t server_us,
                                   int64_t sent_ns, int64_t received_ns)
{
    const int64_t jump_us = PAWLI_JUMP_MS * 1000;
    /* The server read its clock after we sent the request and before we received the reply. That
     * gives a lower and an upper bound for the offset between the clocks. */
    int64_t low_us = server_us - received_ns / 1000;
    int64_t high_us = server_us - sent_ns / 1000;
    int64_t gap_us = 0;

    /* Keep the highest server time seen, which the scripts use as a minimum for new fencing tokens.
     * They ignore a minimum that is over a day ahead of their clock, so replace such a value. */
    if (server_us > clock->latest_us || clock->latest_us - server_us > DAY_US)
        clock->latest_us = server_us;
    if (clock->known && low_us > clock->high_us)
        gap_us = low_us - clock->high_us;
    else if (clock->known && high_us < clock->low_us)
        gap_us = high_us - clock->low_us;
    if (!clock->known || gap_us != 0) {
        /* This is the first sample, or it contradicts the known bounds because a clock has jumped
         * or drifted. Start again from this sample's bounds. */
        clock->known = true;
        clock->low_us = low_us;
        clock->high_us = high_us;
    } else {
        clock->low_us = MAX(low_us, clock->low_us);
        clock->high_us = MIN(high_us, clock->high_us);
    }
    return gap_us > jump_us || gap_us < -jump_us ? gap_us / 1000 : 0;
}

int64_t pawli_server_clock_us(const struct pawli_server_clock *clock, int64_t at_ns,
                              int64_t more_ms)
{
    return clock->known ? at_ns / 1000 + clock->high_us + more_ms * 1000 : 0;
}
