/* Describes a lock's holders: in the result of pawl_inspect(), and in messages about conflicts. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "platform/libc.h"
#include "util/printable.h"

/* When a release passes a lock to a waiter, the new holder may start with a short provisional
 * lease. For this long after a grant, such a low TTL is not reported as a missed renewal. */
#define HANDOFF_MS 2000
#define HANDOFF_TOLERANCE_MS 50

struct pawl_lock_info *pawli_lock_info_new(const char *name, size_t name_len)
{
    struct pawl_lock_info *info = calloc(1, sizeof *info + name_len + 1);

    if (info == NULL)
        return NULL;
    info->name = memcpy(info + 1, name, name_len);
    info->name_len = name_len;
    info->kind = PAWL_KIND_PAWL;
    info->layout = "pawl";
    info->mode = PAWL_MODE_EXCLUSIVE;
    info->limit = 1;
    return info;
}

struct pawl_owner_info *pawli_lock_info_add(struct pawl_lock_info *info, enum pawli_role role,
                                            const char *owner, size_t owner_len,
                                            const char *process)
{
    struct pawl_owner_info ***array = role == PAWLI_HOLDER ? &info->holders : &info->waiters;
    size_t *len = role == PAWLI_HOLDER ? &info->holders_len : &info->waiters_len;
    struct pawl_owner_info **grown = reallocarray(*array, *len + 1, sizeof *grown);
    struct pawl_owner_info *entry;
    char host[256] = "", pid[32] = "", start[32] = "", boot_id[32] = "", renewal[8] = "";
    char *text;

    if (grown == NULL)
        return NULL;
    *array = grown;
    (void)sscanf(process, "%255s %31s %31s %31s %7s", host, pid, start, boot_id, renewal);
    entry = calloc(1, sizeof *entry + PAWLI_ESCAPED_SIZE(owner_len) +
                          PAWLI_ESCAPED_SIZE(strlen(host)) + PAWLI_ESCAPED_SIZE(strlen(boot_id)));
    if (entry == NULL)
        return NULL;
    entry->owner = text = (char *)(entry + 1);
    entry->host = text = pawli_escape(text, owner, owner_len);
    entry->boot_id = text = pawli_escape(text, host, strlen(host));
    (void)pawli_escape(text, boot_id, strlen(boot_id));
    entry->pid = strtoll(pid, NULL, 10);
    entry->process_start = strtoll(start, NULL, 10);
    entry->fixed_lease = strcmp(renewal, PAWLI_FIXED_LEASE) == 0;
    entry->mode = info->mode;
    entry->held_ms = -1;
    grown[(*len)++] = entry;
    info->n_holders += role == PAWLI_HOLDER;
    info->n_waiters += role == PAWLI_WAITER;
    return entry;
}

void pawl_lock_info_free(struct pawl_lock_info *info)
{
    if (info == NULL)
        return;
    for (size_t i = 0; i < info->holders_len; i++)
        free(info->holders[i]);
    for (size_t i = 0; i < info->waiters_len; i++)
        free(info->waiters[i]);
    free(info->holders);
    free(info->waiters);
    free(info);
}

/* Returns whether the holder has missed a renewal. One is due after a third of the lease, and
 * another tenth of the lease is allowed for delays. */
static bool is_renewal_overdue(const struct pawl_owner_info *holder)
{
    int64_t idle_ms = holder->lease_ms - holder->remaining_ms;

    if (holder->held_ms <= HANDOFF_MS && idle_ms > holder->held_ms + HANDOFF_TOLERANCE_MS)
        return false;
    return idle_ms > holder->lease_ms / 3 + holder->lease_ms / 10;
}

enum pawl_holder_state pawl_holder_state(const struct pawl_lock_info *info,
                                         const struct pawl_owner_info *holder)
{
    int64_t to_deadline_ms = holder->hard_deadline_ms - holder->since_ms - holder->held_ms;

    if (holder->remaining_ms < 0)
        return PAWL_HOLDER_NO_EXPIRY;
    if (info->limit > 0 && info->n_holders > (size_t)info->limit)
        return PAWL_HOLDER_CORRUPT;
    if (info->kind != PAWL_KIND_PAWL)
        return PAWL_HOLDER_FOREIGN;
    if (info->evicted && holder->token == 0)
        return PAWL_HOLDER_EVICTED;
    if (holder->in_transaction)
        return PAWL_HOLDER_IN_TRANSACTION;
    if (holder->count == 0 && holder->owner[0] != '\0')
        return PAWL_HOLDER_MIN_HOLD;
    if (holder->revoked)
        return PAWL_HOLDER_REVOKED;
    if (holder->fixed_lease)
        return PAWL_HOLDER_FIXED_LEASE;
    if (holder->hard_deadline_ms > 0 && to_deadline_ms <= holder->lease_ms)
        return PAWL_HOLDER_ENDING;
    return is_renewal_overdue(holder) ? PAWL_HOLDER_LATE : PAWL_HOLDER_HEALTHY;
}

const char *pawli_foreign_detail(bool expires)
{
    return expires
               ? "the key is not a pawl lock: it is another client's lock, or application data"
               : "the key is not a pawl lock and has no expiry: it stays busy until it is deleted";
}

static const char *describe_mode(enum pawl_mode mode, int limit, char *buf, size_t size)
{
    if (mode != PAWL_MODE_SEMAPHORE)
        return mode == PAWL_MODE_SHARED ? "a shared lock" : "an exclusive lock";
    (void)snprintf(buf, size, "a semaphore with limit %d", limit);
    return buf;
}

void pawli_mode_conflict(enum pawl_mode mode, int limit, enum pawl_mode held_mode, int held_limit,
                         char *detail, size_t detail_len)
{
    char requested[40], held[40];

    (void)snprintf(detail, detail_len, "requested %s, but the name is held as %s",
                   describe_mode(mode, limit, requested, sizeof requested),
                   describe_mode(held_mode, held_limit, held, sizeof held));
}
