/* The blocking functions of the ZooKeeper backend. See struct pawli_backend. */
#ifndef PAWLI_BACKEND_ZOOKEEPER_ADMIN_H
#define PAWLI_BACKEND_ZOOKEEPER_ADMIN_H

#include "backend/admin.h"

int pawli_zk_list(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_zk_diagnose(struct pawli_admin *admin, struct pawli_report *report);
int pawli_zk_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);

#endif
