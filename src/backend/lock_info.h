/* Builds a struct pawl_lock_info. Backends fill in the numeric members directly. */
#ifndef PAWLI_BACKEND_LOCK_INFO_H
#define PAWLI_BACKEND_LOCK_INFO_H

#include <pawl_admin.h>

/* Returns an exclusive pawl lock without holders, or NULL if out of memory. */
struct pawl_lock_info *pawli_lock_info_new(const char *name, size_t name_len);

enum pawli_role { PAWLI_HOLDER, PAWLI_WAITER };

/* Appends an entry with the lock's mode and counts it in the total. `process` is the holder
 * info of a client, or "". Both strings are untrusted, and are copied in printable form. The
 * caller keeps to PAWL_INFO_LIST_MAX. Returns NULL if out of memory. */
struct pawl_owner_info *pawli_lock_info_add(struct pawl_lock_info *info, enum pawli_role role,
                                            const char *owner, size_t owner_len,
                                            const char *process);

/* Writes the detail of PAWL_EMODE. A limit is used only with PAWL_MODE_SEMAPHORE. */
void pawli_mode_conflict(enum pawl_mode mode, int limit, enum pawl_mode held_mode, int held_limit,
                         char *detail, size_t detail_len);

#endif
