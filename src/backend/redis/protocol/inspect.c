/* Decodes the reply of inspect.lua. */
#include <ctype.h>
#include <limits.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/redis/conn/resp.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/operations.h"
#include "platform/libc.h"

/* Array indexes, as documented in inspect.lua. */
enum { NOW_US = 1, LAYOUT, MODE, LIMIT, N_HOLDERS, HOLDERS, N_WAITERS, WAITERS };
enum { OWNER, PROCESS, COUNT, TTL_MS, TOKEN, GRANTED_MS, LEASE_MS, LIFETIME_MS, REVOKED };
enum { WAITER_MODE = PROCESS + 1, REQUESTED_MS };

#define NUMBER_MAX (INT64_C(1) << 53)
#define MIN_CLIENT_ID_LEN 4

/* Returns element @i of @array as a number from 0 to @max. Any Redis client may have written the
 * data, so a missing or out-of-range value is returned as 0 and is not an error. */
static int64_t number_at(const redisReply *array, size_t i, int64_t max)
{
    long long number = 0;

    if (pawli_reply_has(array, i, REDIS_REPLY_INTEGER))
        number = array->element[i]->integer;
    else if (pawli_reply_has(array, i, REDIS_REPLY_STRING))
        number = strtoll(array->element[i]->str, NULL, 10);
    return number < 0 || number > max ? 0 : number;
}

static bool is_entry_list(const redisReply *reply, size_t index, size_t min_len)
{
    const redisReply *list;

    if (!pawli_reply_has(reply, index, REDIS_REPLY_ARRAY))
        return false;
    list = reply->element[index];
    for (size_t i = 0; i < list->elements; i++)
        if (!pawli_reply_has(list->element[i], OWNER, REDIS_REPLY_STRING) ||
            !pawli_reply_has(list->element[i], PROCESS, REDIS_REPLY_STRING))
            return false;
    return list->elements >= min_len && list->elements <= PAWL_INFO_LIST_MAX;
}

/* Redisson, and the locks that copy it, name an owner "<UUID>:<thread id>". A hash with any other
 * field is more likely application data, such as {"code": 482913} or {"sku:42": 3}. */
static bool looks_like_an_owner(const char *field)
{
    size_t len = strspn(field, "0123456789abcdefABCDEF-");
    bool has_letter = strspn(field, "0123456789-") < len;
    bool has_digit = strcspn(field, "0123456789") < len;

    return len >= MIN_CLIENT_ID_LEN && has_letter && has_digit && field[len] == ':' &&
           isdigit((unsigned char)field[len + 1]);
}

bool pawli_redis_is_lock_field(const char *field)
{
    return field[0] == '@' || looks_like_an_owner(field);
}

static bool add_holder(struct pawl_lock_info *info, const redisReply *entry, int64_t now_ms)
{
    const redisReply *owner = entry->element[OWNER];
    struct pawl_owner_info *holder = pawli_lock_info_add(info, PAWLI_HOLDER, owner->str, owner->len,
                                                         entry->element[PROCESS]->str);
    bool persistent =
        pawli_reply_has(entry, TTL_MS, REDIS_REPLY_INTEGER) && entry->element[TTL_MS]->integer < 0;
    int64_t lifetime_ms = number_at(entry, LIFETIME_MS, NUMBER_MAX);

    if (holder == NULL)
        return false;
    holder->count = number_at(entry, COUNT, NUMBER_MAX);
    holder->remaining_ms = persistent ? -1 : number_at(entry, TTL_MS, NUMBER_MAX);
    holder->token = (uint64_t)number_at(entry, TOKEN, NUMBER_MAX);
    holder->since_ms = number_at(entry, GRANTED_MS, NUMBER_MAX);
    holder->lease_ms = number_at(entry, LEASE_MS, NUMBER_MAX);
    holder->hard_deadline_ms = lifetime_ms == 0 ? 0 : holder->since_ms + lifetime_ms;
    holder->revoked = (int)number_at(entry, REVOKED, 1);
    if (info->kind == PAWL_KIND_PAWL) {
        /* The clock may have been set back, and the ledger may not know the time of the grant. */
        if (holder->since_ms > 0 || !info->evicted)
            holder->held_ms = MAX(now_ms - holder->since_ms, 0);
    } else if (!looks_like_an_owner(owner->str)) {
        info->kind = PAWL_KIND_AMBIGUOUS;
        /* The key may be application data and its value a secret, so do not show the real value. */
        holder->count = 1;
    }
    return true;
}

static bool add_waiter(struct pawl_lock_info *info, const redisReply *entry, int64_t now_ms)
{
    const redisReply *owner = entry->element[OWNER];
    struct pawl_owner_info *waiter = pawli_lock_info_add(info, PAWLI_WAITER, owner->str, owner->len,
                                                         entry->element[PROCESS]->str);

    if (waiter == NULL)
        return false;
    waiter->mode = (enum pawl_mode)number_at(entry, WAITER_MODE, PAWL_MODE_SEMAPHORE);
    waiter->waiting_ms = MAX(now_ms - number_at(entry, REQUESTED_MS, NUMBER_MAX), 0);
    return true;
}

static bool fill_info(struct pawl_lock_info *info, const redisReply *reply)
{
    const char *layout = reply->element[LAYOUT]->str;
    int64_t now_ms = number_at(reply, NOW_US, NUMBER_MAX) / 1000;
    size_t n_holders = (size_t)number_at(reply, N_HOLDERS, INT_MAX);
    size_t n_waiters = (size_t)number_at(reply, N_WAITERS, INT_MAX);

    info->evicted = strcmp(layout, "evicted") == 0;
    if (strcmp(layout, "pawl") != 0 && !info->evicted) {
        info->kind = strcmp(layout, "hash") == 0 ? PAWL_KIND_FOREIGN : PAWL_KIND_AMBIGUOUS;
        info->layout = info->kind == PAWL_KIND_FOREIGN ? "hash" : "string";
    }
    info->mode = (enum pawl_mode)number_at(reply, MODE, PAWL_MODE_SEMAPHORE);
    info->limit = (int)number_at(reply, LIMIT, INT_MAX);
    for (size_t i = 0; i < reply->element[HOLDERS]->elements; i++)
        if (!add_holder(info, reply->element[HOLDERS]->element[i], now_ms))
            return false;
    for (size_t i = 0; i < reply->element[WAITERS]->elements; i++)
        if (!add_waiter(info, reply->element[WAITERS]->element[i], now_ms))
            return false;
    info->n_holders = MAX(n_holders, info->holders_len);
    info->n_waiters = MAX(n_waiters, info->waiters_len);
    return true;
}

int pawli_redis_read_info(const redisReply *reply, const struct pawli_key *key,
                          struct pawl_lock_info **ret_info)
{
    struct pawl_lock_info *info;

    if (!pawli_reply_has(reply, LAYOUT, REDIS_REPLY_STRING) || !is_entry_list(reply, HOLDERS, 1) ||
        !is_entry_list(reply, WAITERS, 0))
        return PAWL_EPROTOCOL;
    info = pawli_lock_info_new(key->name + key->prefix_len, key->name_len - key->prefix_len);
    if (info == NULL || !fill_info(info, reply)) {
        pawl_lock_info_free(info);
        return PAWL_ENOMEM;
    }
    *ret_info = info;
    return 0;
}
