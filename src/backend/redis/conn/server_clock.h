/* Estimates the server's clock from the timestamps in its replies. These functions read no clock
 * themselves: the caller passes in all local times. */
#ifndef PAWLI_REDIS_CONN_SERVER_CLOCK_H
#define PAWLI_REDIS_CONN_SERVER_CLOCK_H

#include <stdbool.h>
#include <stdint.h>

/* What is known about the server's clock. Its offset from the local clock (server time minus
 * pawli_boot_ns()) lies between low_us and high_us. */
struct pawli_server_clock {
    bool known;
    int64_t low_us;
    int64_t high_us;
    int64_t latest_us; /* highest server time seen; a lower bound for new fencing tokens */
};

/* Records a timestamp that the server took between the local times @sent_ns and @received_ns. If it
 * shows that the server's clock has jumped by more than PAWLI_JUMP_MS in either direction, returns
 * the jump in milliseconds. Otherwise returns 0. */
#define PAWLI_JUMP_MS 50
int64_t pawli_server_clock_observe(struct pawli_server_clock *clock, int64_t server_us,
                                   int64_t sent_ns, int64_t received_ns);

/* Returns the latest time that the server's clock can show @more_ms after the local time @at_ns.
 * Returns 0 if no timestamp has been recorded yet. */
int64_t pawli_server_clock_us(const struct pawli_server_clock *clock, int64_t at_ns,
                              int64_t more_ms);

#endif
