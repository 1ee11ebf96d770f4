/* Checks and reads many keys with plain commands, which cost a fraction of the inspect script, and
 * can be pipelined on every topology.
 *
 * The database may also be a cache with millions of hashes, whose values can be large or secret. So
 * HLEN and HKEYS first rule out hashes by their field names. A plain record without waiters is then
 * read directly. All other keys are left to the inspect script, and so is every key that gets an
 * unexpected reply, such as a redirect or a denial. */
#include "backend/redis/admin/candidates.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/redis/admin/admin.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/conn/resp.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/operations.h"
#include "core/lock_name.h"
#include "platform/libc.h"
#include "util/random.h"
#include "util/text.h"

/* How many keys share one pipelined batch. It is small because the client's lock requests use the
 * same connection, and wait behind the batch. */
#define BATCH_KEYS 250
#define MAX_FIELDS 512 /* HKEYS on a larger hash could block the server */

struct pawli_candidate {
    struct pawli_name *name;
    int64_t n_fields;  /* from HLEN; -1 if this server has not reported it */
    char *count_field; /* "<owner>:<hold id>" if the hash looks like a plain record, or NULL */
    bool is_ruled_out;
};

static void free_candidate(struct pawli_candidate *candidate)
{
    pawli_name_unref(candidate->name);
    free(candidate->count_field);
}

/* ---- Ruling out keys ---- */

static void on_field_count(void *arg, const redisReply *reply)
{
    struct pawli_candidate *candidate = arg;

    if (reply->type == REDIS_REPLY_INTEGER)
        candidate->n_fields = reply->integer;
    candidate->is_ruled_out =
        reply->type == REDIS_REPLY_ERROR && pawli_redis_caught_error(reply->str) == PAWL_EWRONGTYPE;
}

static void on_field_names(void *arg, const redisReply *reply)
{
    struct pawli_candidate *candidate = arg;
    const char *count_field = pawli_redis_find_count_field(reply);

    if (count_field != NULL) {
        candidate->count_field = strdup(count_field); /* without it, the script reads the lock */
        return;
    }
    for (size_t i = 0; i < reply->elements; i++)
        if (reply->element[i]->str == NULL || pawli_redis_is_lock_field(reply->element[i]->str))
            return;
    candidate->is_ruled_out = reply->elements > 0;
}

static int check_batch(struct pawli_candidates *candidates)
{
    struct pawli_session *session = candidates->session;
    struct pawli_candidate *items = candidates->items;
    size_t first = candidates->n_checked, end = candidates->len;

    for (size_t i = first; i < end; i++)
        if (strlen(items[i].name->text) == items[i].name->len) /* commands take C strings */
            PAWLI_QUEUE_COMMAND(session, on_field_count, &items[i], "HLEN", items[i].name->text);
    pawli_session_run_batch(session);
    for (size_t i = first; i < end; i++) {
        /* So far, only keys of other types are ruled out. A string may be a SET NX lock. */
        items[i].is_ruled_out &= (candidates->scan->flags & PAWL_LIST_AMBIGUOUS) == 0;
        if (items[i].n_fields > 0 && items[i].n_fields <= MAX_FIELDS)
            PAWLI_QUEUE_COMMAND(session, on_field_names, &items[i], "HKEYS", items[i].name->text);
    }
    pawli_session_run_batch(session);
    for (size_t i = first; i < end; i++) {
        if (items[i].is_ruled_out)
            free_candidate(&items[i]);
        else
            items[candidates->n_checked++] = items[i];
    }
    candidates->len = candidates->n_checked;
    return session->error;
}

int pawli_candidates_add(struct pawli_candidates *candidates, const char *name, size_t len)
{
    struct pawli_candidate next = { .n_fields = -1 };
    int rc;

    if (candidates->len == candidates->capacity) {
        size_t capacity = MAX(2 * candidates->capacity, BATCH_KEYS);
        struct pawli_candidate *grown = reallocarray(candidates->items, capacity, sizeof *grown);

        if (grown == NULL)
            return PAWL_ENOMEM;
        candidates->items = grown;
        candidates->capacity = capacity;
    }
    rc = pawli_name_new(candidates->session->admin->options->prefix, name, len, &next.name);
    if (rc < 0)
        return rc == PAWL_ENAME ? 0 : rc; /* A key with an invalid name is not a lock. */
    candidates->items[candidates->len++] = next;
    return candidates->len - candidates->n_checked == BATCH_KEYS ? check_batch(candidates) : 0;
}

static int compare_hashes(const void *a, const void *b)
{
    uint64_t x = ((const struct pawli_candidate *)a)->name->hash;
    uint64_t y = ((const struct pawli_candidate *)b)->name->hash;

    return (x > y) - (x < y);
}

int pawli_candidates_finish(struct pawli_candidates *candidates)
{
    struct pawli_candidate *items = candidates->items;
    int rc = check_batch(candidates);
    size_t n_unique = 1;

    if (rc < 0 || candidates->len == 0)
        return rc;
    qsort(items, candidates->len, sizeof *items, compare_hashes);
    for (size_t i = 1; i < candidates->len; i++) {
        if (pawli_name_equal(items[n_unique - 1].name, items[i].name))
            free_candidate(&items[i]);
        else
            items[n_unique++] = items[i];
    }
    candidates->n_checked = candidates->len = n_unique;
    return 0;
}

/* ---- Reading plain records ---- */

struct reading {
    const struct pawli_candidate *candidate;
    const int64_t *now_ms; /* the server's time; -1 if it is unknown */
    bool has_no_queue;
    char grant_field[PAWLI_ID_LEN + sizeof "@"];
    struct pawli_key *key; /* only in a cluster */
    int64_t ttl_ms;
    struct pawl_lock_info *info; /* NULL if the script must read the lock */
};

static void on_time(void *arg, const redisReply *reply)
{
    int64_t seconds, micros;

    if (!pawli_reply_has(reply, 0, REDIS_REPLY_STRING) ||
        !pawli_reply_has(reply, 1, REDIS_REPLY_STRING))
        return;
    seconds = pawli_text_parse_number(reply->element[0]->str, UINT32_MAX);
    micros = pawli_text_parse_number(reply->element[1]->str, 999999);
    if (seconds >= 0 && micros >= 0)
        *(int64_t *)arg = seconds * 1000 + micros / 1000;
}

static void on_queue_count(void *arg, const redisReply *reply)
{
    struct reading *reading = arg;

    reading->has_no_queue = reply->type == REDIS_REPLY_INTEGER && reply->integer == 0;
}

static void on_ttl(void *arg, const redisReply *reply)
{
    struct reading *reading = arg;

    reading->ttl_ms = reply->type == REDIS_REPLY_INTEGER ? reply->integer : -1;
}

static void on_values(void *arg, const redisReply *reply)
{
    struct reading *reading = arg;
    const struct pawli_candidate *candidate = reading->candidate;

    if (reading->has_no_queue && *reading->now_ms >= 0)
        reading->info = pawli_redis_read_plain_record(candidate->name, candidate->count_field,
                                                      reply, reading->ttl_ms, *reading->now_ms);
}

static void queue_reading(struct pawli_session *session, struct reading *reading)
{
    const char *lock = reading->candidate->name->text, *count = reading->candidate->count_field;

    /* While a slot migrates, the lock's queue may be on another node, where the scan for queues has
     * not seen it. The node then redirects a command for any key that it lacks. */
    if (session->is_cluster) {
        reading->key = pawli_key_from_name(reading->candidate->name);
        if (reading->key == NULL)
            return;
        PAWLI_QUEUE_COMMAND(session, on_queue_count, reading, "EXISTS", reading->key->queue);
    }
    (void)stpcpy(stpcpy(reading->grant_field, "@"), count + strlen(count) - PAWLI_ID_LEN);
    /* The lock can pass to another holder between any two commands. HKEYS has found the hold id
     * before PTTL runs. If HMGET still finds it afterwards, the TTL belongs to that hold. */
    PAWLI_QUEUE_COMMAND(session, on_ttl, reading, "PTTL", lock);
    PAWLI_QUEUE_COMMAND(session, on_values, reading, "HMGET", lock, count, reading->grant_field);
}

static int report(struct pawli_scan *scan, const struct reading *reading)
{
    const struct pawli_name *name = reading->candidate->name;

    if (reading->info != NULL)
        return scan->add_info(scan, reading->info);
    return (reading->has_no_queue ? scan->add_without_waiters : scan->add)(
        scan, name->text + name->prefix_len, name->len - name->prefix_len);
}

static int report_batch(struct pawli_candidates *candidates, size_t first,
                        const bool *slots_with_queue)
{
    struct pawli_session *session = candidates->session;
    size_t n = MIN(candidates->len - first, BATCH_KEYS);
    struct reading readings[BATCH_KEYS];
    int64_t now_ms = -1;
    int rc;

    for (size_t i = 0; i < n; i++) {
        const struct pawli_candidate *candidate = &candidates->items[first + i];
        const struct pawli_name *name = candidate->name;

        /* A key for which HLEN has failed may belong to another node, and so may its queue. */
        readings[i] = (struct reading){
            .candidate = candidate,
            .now_ms = &now_ms,
            .has_no_queue = slots_with_queue != NULL && candidate->n_fields > 0 &&
                            !slots_with_queue[pawli_slot(name->text, name->len)],
        };
        if (!readings[i].has_no_queue || candidate->count_field == NULL)
            continue;
        if (session->batch == NULL)
            PAWLI_QUEUE_COMMAND(session, on_time, &now_ms, "TIME");
        queue_reading(session, &readings[i]);
    }
    pawli_session_run_batch(session);
    rc = session->error;
    for (size_t i = 0; i < n; i++) {
        free(readings[i].key);
        if (rc == 0)
            rc = report(candidates->scan, &readings[i]);
        else
            pawl_lock_info_free(readings[i].info);
    }
    return rc;
}

int pawli_candidates_report(struct pawli_candidates *candidates, const bool *slots_with_queue)
{
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < candidates->len; i += BATCH_KEYS)
        rc = report_batch(candidates, i, slots_with_queue);
    return rc;
}

void pawli_candidates_destroy(struct pawli_candidates *candidates)
{
    for (size_t i = 0; i < candidates->len; i++)
        free_candidate(&candidates->items[i]);
    free(candidates->items);
}
