/* The query and blocking functions of the Redlock backend. See struct pawli_backend. */
#ifndef PAWLI_REDLOCK_ADMIN_H
#define PAWLI_REDLOCK_ADMIN_H

#include "backend/backend.h"

int pawli_redlock_query(struct pawli_store *store, struct pawli_query *query);
int pawli_redlock_list(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_redlock_diagnose(struct pawli_admin *admin, struct pawli_report *report);
int pawli_redlock_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);

#endif
