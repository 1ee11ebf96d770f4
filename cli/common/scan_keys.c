/* Which keys look like locks: SCAN, and a few questions about each, a page at a time. */
#include "common/scan.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A lock of another client has few owners; a hash with more fields is somebody's data. */
#define FOREIGN_FIELDS 8
/* Among what never expires: the shortest owner, and the longest value of a string. */
#define OWNER_LEAST 16
#define VALUE_MOST 64

static int add_row(struct scan *scan, const char *key, size_t len)
{
    struct scan_row *row;

    if (scan->n == scan->room) {
        size_t room = scan->room == 0 ? 64 : scan->room * 2;
        struct scan_row *more = reallocarray(scan->rows, room, sizeof *more);

        if (more == NULL)
            return PAWL_ENOMEM;
        scan->rows = more;
        scan->room = room;
    }
    row = &scan->rows[scan->n];
    memset(row, 0, sizeof *row);
    row->key = malloc(len + 1);
    if (row->key == NULL)
        return PAWL_ENOMEM;
    memcpy(row->key, key, len);
    row->key[len] = '\0';
    row->key_len = len;
    scan->n++;
    return 0;
}

/* The next reply of a pipeline. 0, or the failure: a broken connection or a missing right must not
 * look like "no locks". What was deleted or overwritten meanwhile is an error reply to skip. */
static int receive(struct store *s, redisReply **ret_reply, char *why, size_t why_len)
{
    *ret_reply = store_receive(s);
    if (*ret_reply == NULL)
        return PAWL_EINDETERMINATE;
    if (!store_is_error(*ret_reply, "NOPERM"))
        return 0;
    (void)store_text(*ret_reply, why, why_len);
    return PAWL_ENOPERM;
}

/* What a key looks like so far. */
struct candidate {
    const redisReply *key;
    enum { NO_LOCK, MAYBE_HASH, MAYBE_STRING, IS_LOCK } state;
    bool expires;
};

typedef void (*candidate_cb)(struct candidate *c, const redisReply *r, bool strings);

/* One command for each candidate of @state, all in one go. */
static int ask_each(struct store *s, struct candidate *list, size_t n, int state,
                    const char *command, candidate_cb cb, bool strings, char *why, size_t why_len)
{
    int rc = 0;
    /* An answer may change the state. */
    bool *asked = calloc(n + 1, sizeof *asked);

    if (asked == NULL)
        return PAWL_ENOMEM;
    for (size_t i = 0; i < n; i++) {
        asked[i] = (int)list[i].state == state;
        if (asked[i])
            (void)store_send(s, command, list[i].key->str, (size_t)list[i].key->len);
    }
    for (size_t i = 0; i < n; i++) {
        redisReply *r = NULL;
        int failure = asked[i] ? receive(s, &r, why, why_len) : 0;

        if (failure == 0 && asked[i])
            cb(&list[i], r, strings);
        rc = rc == 0 ? failure : rc;
        freeReplyObject(r);
    }
    free(asked);
    return rc;
}

static void take_type(struct candidate *c, const redisReply *r, bool strings)
{
    if (r->type == REDIS_REPLY_STATUS && strcmp(r->str, "hash") == 0)
        c->state = MAYBE_HASH;
    else if (r->type == REDIS_REPLY_STATUS && strcmp(r->str, "string") == 0 && strings)
        c->state = MAYBE_STRING;
}

static void take_fields(struct candidate *c, const redisReply *r, bool strings)
{
    (void)strings;
    if (r->type == REDIS_REPLY_ARRAY && r->elements == 2 &&
        r->element[0]->type == REDIS_REPLY_STRING && r->element[1]->type == REDIS_REPLY_STRING)
        c->state = IS_LOCK;
}

/* With long values it is somebody's data, which must not be fetched to find that out. */
static void take_encoding(struct candidate *c, const redisReply *r, bool strings)
{
    (void)strings;
    if (r->type != REDIS_REPLY_STRING || strcmp(r->str, "hashtable") == 0)
        c->state = NO_LOCK;
}

static void take_expiry(struct candidate *c, const redisReply *r, bool strings)
{
    (void)strings;
    c->expires = r->type == REDIS_REPLY_INTEGER && r->integer > 0;
}

static void take_length(struct candidate *c, const redisReply *r, bool strings)
{
    (void)strings;
    if (r->type != REDIS_REPLY_INTEGER || r->integer > (c->expires ? FOREIGN_FIELDS : 1))
        c->state = NO_LOCK;
}

static bool is_count(const redisReply *value)
{
    return value->type == REDIS_REPLY_STRING && value->len > 0 && value->len < 10 &&
           strspn(value->str, "0123456789") == value->len && value->str[0] != '0';
}

/* A read-write lock of Redisson's says which of both it is. */
static bool is_mode(const redisReply *field, const redisReply *value)
{
    return field->type == REDIS_REPLY_STRING && value->type == REDIS_REPLY_STRING &&
           strcmp(field->str, "mode") == 0 &&
           (strcmp(value->str, "read") == 0 || strcmp(value->str, "write") == 0);
}

/* Owners and counts. Without an expiry, where somebody's data may look the same, only one owner
 * with a name as long as a random one. */
static void take_owners(struct candidate *c, const redisReply *r, bool strings)
{
    bool lock = r->type == REDIS_REPLY_ARRAY && r->elements > 0 && r->elements % 2 == 0 &&
                (c->expires || (r->elements == 2 && r->element[0]->type == REDIS_REPLY_STRING &&
                                r->element[0]->len >= OWNER_LEAST));

    (void)strings;
    for (size_t i = 1; lock && i < r->elements; i += 2)
        lock = is_count(r->element[i]) ||
               (r->elements > 2 && is_mode(r->element[i - 1], r->element[i]));
    c->state = lock ? IS_LOCK : NO_LOCK;
}

static void take_value(struct candidate *c, const redisReply *r, bool strings)
{
    (void)strings;
    c->state =
        r->type == REDIS_REPLY_STRING && (c->expires || r->len <= VALUE_MOST) ? IS_LOCK : NO_LOCK;
}

/* A counter, queue or claim of pawl's, under whatever prefix: "pawl:f:{tag}" and so on. Deleted as
 * a stuck lock it would take the fencing tokens back. */
static bool is_companion(const char *name)
{
    for (name = strstr(name, "pawl:"); name != NULL; name = strstr(name + 1, "pawl:"))
        if (name[5] != '\0' && strchr("fqc", name[5]) != NULL && strncmp(name + 6, ":{", 2) == 0)
            return true;
    return false;
}

static int take_page(struct scan *scan, struct store *s, const redisReply *keys, size_t prefix_len,
                     char *why, size_t why_len)
{
    static const struct {
        int state;
        const char *command;
        candidate_cb cb;
    } steps[] = {
        { NO_LOCK, "TYPE %b", take_type },
        { MAYBE_HASH, "HMGET %b @t @w", take_fields },
        { MAYBE_HASH, "PTTL %b", take_expiry },
        { MAYBE_HASH, "HLEN %b", take_length },
        { MAYBE_HASH, "OBJECT ENCODING %b", take_encoding },
        { MAYBE_HASH, "HGETALL %b", take_owners },
        { MAYBE_STRING, "PTTL %b", take_expiry },
        { MAYBE_STRING, "GETRANGE %b 0 128", take_value },
    };
    struct candidate *list = calloc(keys->elements + 1, sizeof *list);
    size_t n = 0;
    int rc = list == NULL ? PAWL_ENOMEM : 0;

    for (size_t i = 0; list != NULL && i < keys->elements; i++) {
        const redisReply *key = keys->element[i];

        if (key->type == REDIS_REPLY_STRING && (size_t)key->len > prefix_len &&
            strncmp(key->str + prefix_len, "pawl:", 5) != 0 && !is_companion(key->str))
            list[n++] = (struct candidate){ key, scan->strings ? NO_LOCK : MAYBE_HASH, false };
    }
    for (size_t i = 0; rc == 0 && i < sizeof steps / sizeof steps[0]; i++)
        rc = ask_each(s, list, n, steps[i].state, steps[i].command, steps[i].cb, scan->strings, why,
                      why_len);
    for (size_t i = 0; rc == 0 && i < n; i++)
        if (list[i].state == IS_LOCK)
            rc =
                add_row(scan, list[i].key->str + prefix_len, (size_t)list[i].key->len - prefix_len);
    free(list);
    return rc;
}

int scan_by_key(const void *a, const void *b)
{
    const struct scan_row *x = a;
    const struct scan_row *y = b;
    size_t least = x->key_len < y->key_len ? x->key_len : y->key_len;
    int order = memcmp(x->key, y->key, least);

    return order != 0 ? order : (x->key_len > y->key_len) - (x->key_len < y->key_len);
}

/* SCAN may name a key twice. */
static void drop_doubles(struct scan *scan)
{
    size_t n = 0;

    if (scan->n < 2)
        return;
    qsort(scan->rows, scan->n, sizeof scan->rows[0], scan_by_key);
    for (size_t i = 0; i < scan->n; i++) {
        if (n > 0 && scan_by_key(&scan->rows[n - 1], &scan->rows[i]) == 0)
            free(scan->rows[i].key);
        else
            scan->rows[n++] = scan->rows[i];
    }
    scan->n = n;
}

/* The glob for SCAN: the prefix literally, then the pattern. NULL without memory. */
static char *glob_of(const char *prefix, const char *pattern)
{
    char *glob = malloc(strlen(prefix) * 2 + strlen(pattern) + 1);
    char *to = glob;

    if (glob == NULL)
        return NULL;
    for (; *prefix != '\0'; prefix++) {
        if (strchr("*?[]\\^", *prefix) != NULL)
            *to++ = '\\';
        *to++ = *prefix;
    }
    memcpy(to, pattern, strlen(pattern) + 1);
    return glob;
}

int scan_name(struct scan *scan, struct store *s, const struct options *o, const char *name,
              char *why, size_t why_len)
{
    const char *prefix = o->prefix == NULL ? "" : o->prefix;
    size_t len = strlen(prefix) + strlen(name);
    char *key = malloc(len + 1);
    redisReply one = { .type = REDIS_REPLY_STRING, .str = key, .len = len };
    redisReply *list[] = { &one };
    redisReply page = { .type = REDIS_REPLY_ARRAY, .elements = 1, .element = list };
    int rc = PAWL_ENOMEM;

    if (key != NULL) {
        (void)snprintf(key, len + 1, "%s%s", prefix, name);
        rc = take_page(scan, s, &page, strlen(prefix), why, why_len);
    }
    free(key);
    return rc;
}

#define PAGE_KEYS 1000 /* as in COUNT */

int scan_keys(struct scan *scan, struct store *s, const struct options *o, const char *pattern,
              char *why, size_t why_len)
{
    const char *prefix = o->prefix == NULL ? "" : o->prefix;
    char *glob = glob_of(prefix, pattern);
    char cursor[32] = "0";
    size_t looked = 0;
    int rc = glob == NULL ? PAWL_ENOMEM : 0;

    while (rc == 0 && !scan->cut) {
        redisReply *r = store_command(s,
                                      scan->strings ? "SCAN %s MATCH %s COUNT 1000"
                                                    : "SCAN %s MATCH %s COUNT 1000 TYPE hash",
                                      cursor, glob);

        if (r == NULL) {
            rc = PAWL_EINDETERMINATE;
        } else if (store_at(r, 1) == NULL || store_at(r, 1)->type != REDIS_REPLY_ARRAY) {
            /* A refusal, or no answer to SCAN at all. */
            rc = store_is_error(r, "NOPERM") ? PAWL_ENOPERM : PAWL_ESERVER;
            (void)store_text(r, why, why_len);
        } else {
            (void)store_text(store_at(r, 0), cursor, sizeof cursor);
            rc = take_page(scan, s, store_at(r, 1), strlen(prefix), why, why_len);
        }
        freeReplyObject(r);
        if (strcmp(cursor, "0") == 0)
            break;
        looked += PAGE_KEYS;
        scan->cut = scan->most_keys != 0 && looked >= scan->most_keys;
    }
    free(glob);
    drop_doubles(scan);
    return rc;
}
