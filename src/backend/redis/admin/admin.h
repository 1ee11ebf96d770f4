/* The blocking functions of the Redis backend. See struct pawli_backend. */
#ifndef PAWLI_REDIS_ADMIN_ADMIN_H
#define PAWLI_REDIS_ADMIN_ADMIN_H

#include "backend/admin.h"

int pawli_redis_list(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_redis_diagnose(struct pawli_admin *admin, struct pawli_report *report);
int pawli_redis_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);

#endif
