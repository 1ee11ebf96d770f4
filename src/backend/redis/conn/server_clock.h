/* Estimates the server's clock from timestamps in replies. Reads no clock itself. */
#ifndef PAWLI_REDIS_CONN_SERVER_CLOCK_H
#define PAWLI_REDIS_CONN_SERVER_CLOCK_H

#include <stdbool.h>
#include <stdint.h>

/* The offset (server time - CLOCK_BOOTTIME) is between low_us and high_us. */
struct pawli_server_clock {
    bool known;
    int64_t low_us;
    int64_t high_us;
    int64_t latest_us; /* highest server time seen; a lower bound for new fencing tokens */
};

/* Records a timestamp that the server took between @sent_ns and @received_ns. Returns the change
 * of the offset in milliseconds if it exceeds PAWLI_JUMP_MS in either direction, otherwise 0. */
#define PAWLI_JUMP_MS 50
int64_t pawli_server_clock_observe(struct pawli_server_clock *clock, int64_t server_us,
                                   int64_t sent_ns, int64_t received_ns);

/* Returns an upper bound of the server time at @at_ns + @more_ms, or 0 before the first sample. */
int64_t pawli_server_clock_us(const struct pawli_server_clock *clock, int64_t at_ns,
                              int64_t more_ms);

#endif
