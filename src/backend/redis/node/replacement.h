/* Finds out quickly whether another server has taken over a node's address.
 *
 * In a managed failover, the old connections often go silent instead of closing. A holder would
 * notice that only at its command or connect timeout, when the new server's short wait is over. It
 * must not simply reconnect sooner, because its server may only be slow. So further connections,
 * the probes, ask which server has the address now. Each probe also keeps that server's short wait
 * running (lua/announce.lua), so that the node has time to log in. Runs on the event loop. */
#ifndef PAWLI_REDIS_NODE_REPLACEMENT_H
#define PAWLI_REDIS_NODE_REPLACEMENT_H

#include <stdbool.h>
#include <stddef.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/node/node.h"
#include "backend/redis/protocol/format.h"

/* A probe that has started during the outage may never get a reply, and one to a distant server
 * needs several call-in periods. So each period starts a new probe, and the earlier ones go on. */
#define PAWLI_REPLACEMENT_PROBES 6

struct pawli_replacement_probe {
    struct pawli_replacement *search; /* NULL while the probe is stopped */
    struct pawli_conn conn;
    /* The run id of the primary that has replied. Without INFO, the start of its short wait stands
     * in for that. Otherwise "". */
    char server_id[PAWLI_RUN_ID_SIZE];
};

/* Starts as zero. */
struct pawli_replacement {
    struct pawli_node *node;
    struct pawli_replacement_probe probes[PAWLI_REPLACEMENT_PROBES];
    size_t n_started;
    /* The last server to which a probe has sent the node. Without it, each probe would interrupt a
     * slow handshake with that server. */
    char followed_id[PAWLI_RUN_ID_SIZE];
};

/* Makes @node reach the server that has its address now. A node that is waiting to retry dials at
 * once. Otherwise, if @is_silent, starts a probe, which reconnects the node if it finds another
 * primary. Call it once per call-in period. @node must outlive the probes. */
void pawli_replacement_look(struct pawli_replacement *search, struct pawli_node *node,
                            bool is_silent);
/* Closes the connections of all probes. */
void pawli_replacement_stop(struct pawli_replacement *search);

#endif
