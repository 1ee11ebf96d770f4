/* Tells a dead connection from a slow server, as after a NAT has forgotten the connection. A probe
 * opens a second connection to the same address, and sends a greeting. If the server replies there
 * while the first connection stays silent, the first has died. A slow server would reply on the
 * first connection earlier. All functions run on the event loop. */
#ifndef PAWLI_NET_PROBE_H
#define PAWLI_NET_PROBE_H

#include <stddef.h>
#include <stdint.h>

#include "net/dialer.h"

struct pawli_probe;

struct pawli_probe_protocol {
    const char *greeting; /* any bytes to which the server replies */
    size_t greeting_len;
    void (*on_start)(void *arg); /* optional */
    void (*on_reply)(void *arg); /* may stop the probe */
};

/* Schedules a probe of the address to which @first has connected. Stop it when a reply arrives on
 * that connection, or when it is closed. Returns NULL if there is no memory. */
struct pawli_probe *pawli_probe_schedule(const struct pawli_dialer *first, int64_t at_ns,
                                         const struct pawli_probe_protocol *protocol, void *arg);
/* Frees *@probe unless it is NULL, and sets it to NULL. */
void pawli_probe_stop(struct pawli_probe **probe);

#endif
