/* Finds out quickly whether another server has taken over a node's address.
 *
 * In a managed failover, the old connections often go silent instead of closing. A holder would
 * notice that only at its command or connect timeout, when the new server's short wait is over. It
 * must not simply reconnect sooner, because its server may only be slow. So a second connection
 * asks which server has the address now. Runs on the event loop. */
#ifndef PAWLI_REDIS_NODE_REPLACEMENT_H
#define PAWLI_REDIS_NODE_REPLACEMENT_H

#include <stdbool.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/node/node.h"
#include "backend/redis/protocol/format.h"

/* Starts as zero. */
struct pawli_replacement_probe {
    struct pawli_node *node; /* NULL while the probe is stopped */
    struct pawli_conn conn;
    char run_id[PAWLI_RUN_ID_SIZE]; /* of the primary that has replied, or "" */
    /* The last server to which the probe has sent the node. Without it, each probe would interrupt
     * a slow handshake with that server. */
    char followed_run_id[PAWLI_RUN_ID_SIZE];
};

/* Makes @node reach the server that has its address now. A node that is waiting to retry dials at
 * once. Otherwise, if @is_silent, starts the stopped @probe, which reconnects the node if it finds
 * another primary. @node must outlive the probe. */
void pawli_replacement_look(struct pawli_replacement_probe *probe, struct pawli_node *node,
                            bool is_silent);
/* Closes the probe's connection, if it has one. */
void pawli_replacement_probe_stop(struct pawli_replacement_probe *probe);

#endif
