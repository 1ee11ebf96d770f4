/* Redlock runs: independent servers replace the single one. */
#ifndef SIM_QUORUM_H
#define SIM_QUORUM_H

#include "check.h"

#define SIM_NODES_MAX 5
#define SIM_FIRST_PORT 7000

struct sim_node {
    struct fr_server server;
    struct sim_clock clock;
    int64_t down_until_ns;
    int64_t recovering_until_ns; /* it lost its data, and grants nothing before this time */
    int64_t blocked_until_ns[SIM_CLIENTS_MAX][2]; /* to and from the node */
};

/* Turns a failover plan into a Redlock plan. */
void sim_plan_add_quorum(struct sim_plan *plan);
/* Turns a failover plan into one for SIM_CLUSTER or SIM_SENTINEL. */
void sim_plan_add_replicas(struct sim_plan *plan, enum sim_store store);
void sim_quorum_start(struct sim_world *w, struct fr_lua *lua);
void sim_quorum_url(const struct sim_world *w, char *url, size_t size);
struct sim_node *sim_node_at_port(int port);
/* Returns the data of node @index, or that of the single server if the run has no nodes. */
const struct fr_db *sim_server_db(struct sim_world *w, int index);
/* Executes the complete commands of a connection. */
void sim_node_serve(struct sim_world *w, struct sim_node *node, struct fr_conn *conn);
/* Returns false if the fault does not concern the nodes. */
bool sim_quorum_inject(struct sim_world *w, const struct sim_fault *fault);
/* Checks that a majority protects the handle until its deadline. */
void sim_quorum_check_held(struct sim_world *w, const struct sim_handle *handle);
void sim_node_restart_empty(struct sim_world *w, struct sim_node *node,
                            const struct sim_fault *fault, unsigned replid);

#endif
