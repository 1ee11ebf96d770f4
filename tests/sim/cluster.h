/* Cluster runs: one shard of two nodes (quorum.h), with partitions, pauses and promotions. */
#ifndef SIM_CLUSTER_H
#define SIM_CLUSTER_H

#include "quorum.h"

/* Call it after sim_quorum_start(). */
void sim_cluster_start(struct sim_world *w);
void sim_cluster_url(const struct sim_world *w, char *url, size_t size);
/* Returns false if the fault is the same as in a Redlock run. */
bool sim_cluster_inject(struct sim_world *w, const struct sim_fault *fault);

#endif
