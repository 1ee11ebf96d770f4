/* Describes a lock, from the reply of inspect.lua or from a plain record. */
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
#include "backend/lifetime.h"
#include "backend/redis/conn/resp.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/operations.h"
#include "core/lock_name.h"
#include "platform/libc.h"
#include "util/random.h"
#include "util/text.h"

/* Array indexes, as documented in inspect.lua. */
enum { NOW_US = 1, LAYOUT, MODE, LIMIT, N_HOLDERS, HOLDERS, N_WAITERS, WAITERS };
enum { OWNER, PROCESS, COUNT, TTL_MS, TOKEN, GRANTED_MS, LEASE_MS, LIFETIME_MS, REVOKED };
enum { WAITER_MODE = PROCESS + 1, REQUESTED_MS };

#define NUMBER_MAX (INT64_C(1) << 53)
#define MIN_CLIENT_ID_LEN 4
#define MAX_TEXT 256 /* inspect.lua cuts a longer owner or holder info */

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

static bool add_holder(struct pawl_lock_info *info, const redisReply *entry, int64_t now_ms,
                       bool has_waiters)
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
    pawli_lifetime_describe(holder, lifetime_ms, has_waiters);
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
        if (!add_holder(info, reply->element[HOLDERS]->element[i], now_ms, n_waiters > 0))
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

/* ---- The plain record (lua/lib/record.lua), which a listing reads without the script ---- */

static bool is_text(const redisReply *array, size_t i)
{
    return pawli_reply_has(array, i, REDIS_REPLY_STRING) &&
           strlen(array->element[i]->str) == array->element[i]->len;
}

const char *pawli_redis_find_count_field(const redisReply *fields)
{
    const redisReply *grant, *count;
    size_t grant_at;

    if (fields->elements != 2 || !is_text(fields, 0) || !is_text(fields, 1))
        return NULL;
    grant_at = fields->element[0]->str[0] == '@' ? 0 : 1;
    grant = fields->element[grant_at];
    count = fields->element[1 - grant_at];
    if (grant->str[0] != '@' || grant->len != 1 + PAWLI_ID_LEN || count->len <= grant->len ||
        count->len - grant->len > MAX_TEXT)
        return NULL;
    return strcmp(count->str + count->len - PAWLI_ID_LEN, grant->str + 1) == 0 ? count->str : NULL;
}

/* Reads a number and the space after it, and advances *@text. Returns false for other text. */
static bool take_number(const char **text, int64_t *ret_number)
{
    const char *at = *text;

    for (*ret_number = 0; *at >= '0' && *at <= '9' && *ret_number <= NUMBER_MAX; at++)
        *ret_number = *ret_number * 10 + (*at - '0');
    if (at == *text || *at != ' ' || *ret_number > NUMBER_MAX)
        return false;
    *text = at + 1;
    return true;
}

struct pawl_lock_info *pawli_redis_read_plain_record(const struct pawli_name *name,
                                                     const char *count_field,
                                                     const redisReply *values, int64_t ttl_ms,
                                                     int64_t now_ms)
{
    static const char version[] = PAWLI_FORMAT_VERSION " ";
    int64_t count, granted_us, token, lease_ms, lifetime_ms;
    struct pawl_owner_info *holder = NULL;
    struct pawl_lock_info *info;
    const char *rest;

    if (!is_text(values, 0) || !is_text(values, 1) || ttl_ms < 0 || ttl_ms > NUMBER_MAX)
        return NULL;
    count = pawli_text_parse_number(values->element[0]->str, INT_MAX);
    rest = values->element[1]->str;
    if (count < 0 || !take_number(&rest, &granted_us) || !take_number(&rest, &token) ||
        !take_number(&rest, &lease_ms) || !take_number(&rest, &lifetime_ms) ||
        strncmp(rest, version, strlen(version)) != 0)
        return NULL;
    rest += strlen(version);
    if (strlen(rest) > MAX_TEXT || strchr(rest, '\n') != NULL)
        return NULL;
    info = pawli_lock_info_new(name->text + name->prefix_len, name->len - name->prefix_len);
    if (info != NULL)
        holder = pawli_lock_info_add(info, PAWLI_HOLDER, count_field,
                                     strlen(count_field) - PAWLI_ID_LEN - 1, rest);
    if (holder == NULL) {
        pawl_lock_info_free(info);
        return NULL;
    }
    holder->count = count;
    holder->remaining_ms = ttl_ms;
    holder->token = (uint64_t)token;
    holder->since_ms = granted_us / 1000;
    holder->lease_ms = lease_ms;
    pawli_lifetime_describe(holder, lifetime_ms, false);
    holder->held_ms = MAX(now_ms - holder->since_ms, 0);
    return info;
}
