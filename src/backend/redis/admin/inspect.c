/* INSPECT answers into struct pawl_lock_info: one allocation, printable texts. Any client may have
 * written what stands there, so nothing is trusted. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backend/redis/lock/replies.h"
#include "util/utf8.h"

#define TEXT_MAX 256

/* One allocation: this, then the waiters, then all texts, which have room for what the reply holds:
 * somebody may look at 100,000 locks at once. */
struct info {
    struct pawl_lock_info pub;
    struct pawl_waiter_info *waiters;
    char *end; /* of the texts so far */
};

/* Add a text, printable; see text_room(). */
static const char *add_text(struct info *info, const char *from, size_t len)
{
    char *to = info->end;
    const char *text = to;
    size_t i = 0;

    if (len > TEXT_MAX)
        len = TEXT_MAX;
    while (i < len) {
        uint32_t point = 0;
        size_t n = pawli_utf8_read(from + i, len - i, &point);

        if (n > 0 && !pawli_utf8_is_control(point)) {
            memcpy(to, from + i, n);
            to += n;
            i += n;
        } else {
            to += snprintf(to, 5, "\\x%02x", (unsigned char)from[i]);
            i++;
        }
    }
    *to = '\0';
    info->end = to + 1;
    return text;
}

/* Each byte may become \xNN, and one value holds two texts, each with its end. */
static size_t text_room(const redisReply *reply)
{
    size_t room = 0;

    if (reply->type == REDIS_REPLY_STRING)
        return 4 * (reply->len < TEXT_MAX ? reply->len : TEXT_MAX) + 2;
    for (size_t i = 0; reply->type == REDIS_REPLY_ARRAY && i < reply->elements; i++)
        room += text_room(reply->element[i]);
    return room;
}

/* "token since lease most", each a number. */
static void read_terms(struct pawl_lock_info *pub, const redisReply *value, int64_t now_ms)
{
    long long since;
    long long lease;
    long long most;
    long long token;
    char excess;

    /* The field widths keep each number, and sums of them, within int64_t. */
    if (sscanf(value->str, "%18lld%*[ ]%18lld%*[ ]%18lld%*[ ]%18lld%c", &token, &since, &lease,
               &most, &excess) != 4 ||
        token < 0 || since < 0 || lease < 0 || most < 0)
        return;
    pub->kind = PAWL_KIND_PAWL;
    pub->token = (uint64_t)token;
    pub->since_ms = since;
    pub->held_ms = now_ms > since ? now_ms - since : 0; /* its clock may have been set back */
    pub->lease_ms = lease;
    pub->hard_deadline_ms = most == 0 ? 0 : since + most;
}

static int64_t number(const redisReply *value)
{
    char *end;
    long long n;

    errno = 0;
    n = strtoll(value->str, &end, 10);
    return errno != 0 || *end != '\0' || n < 0 ? 0 : n;
}

/* Cut off the text up to the next blank; returns the rest. */
static char *cut(char *text)
{
    char *blank = strchr(text, ' ');

    if (blank == NULL)
        return text + strlen(text);
    *blank = '\0';
    return blank + 1;
}

/* "host pid start boot"; anything else becomes the host. */
struct who {
    char text[TEXT_MAX + 1];
    const char *pid;
    const char *start;
    const char *boot;
};

static void split_who(const redisReply *value, struct who *ret_who)
{
    size_t len = value->len < TEXT_MAX ? value->len : TEXT_MAX;
    char *rest = ret_who->text;

    memcpy(ret_who->text, value->str, len);
    ret_who->text[len] = '\0';
    rest = cut(rest);
    ret_who->pid = rest;
    rest = cut(rest);
    ret_who->start = rest;
    rest = cut(rest);
    ret_who->boot = rest;
    (void)cut(rest);
}

static void read_who(struct info *info, const redisReply *value)
{
    struct who who = { .pid = NULL };

    split_who(value, &who);
    info->pub.host = add_text(info, who.text, strlen(who.text));
    info->pub.pid = strtoll(who.pid, NULL, 10);
    info->pub.process_start = strtoll(who.start, NULL, 10);
    info->pub.boot_id = add_text(info, who.boot, strlen(who.boot));
}

static void read_field(struct info *info, const redisReply *field, const redisReply *value,
                       int64_t now_ms)
{
    struct pawl_lock_info *pub = &info->pub;

    if (field->len == 0 || field->str[0] != '@') {
        pub->owner = add_text(info, field->str, field->len);
        pub->count = number(value);
        return;
    }
    if (field->len != 2)
        return;
    switch (field->str[1]) {
    case 't':
        read_terms(pub, value, now_ms);
        break;
    case 'r':
        pub->revoked = 1;
        break;
    case 'w':
        read_who(info, value);
        break;
    default:
        break;
    }
}

static bool is(const redisReply *array, size_t i, int type)
{
    return i < array->elements && array->element[i]->type == type;
}

static int read_hash(struct info *info, const redisReply *reply)
{
    size_t i;

    if (!is(reply, 4, REDIS_REPLY_INTEGER) || !is(reply, 5, REDIS_REPLY_INTEGER) ||
        reply->element[5]->integer < 0 || reply->elements % 2 != 1)
        return PAWL_EPROTOCOL;
    info->pub.kind = PAWL_KIND_HASH;
    info->pub.n_owners = reply->element[5]->integer;
    for (i = 6; i + 2 < reply->elements; i += 2) {
        if (!is(reply, i, REDIS_REPLY_STRING) || !is(reply, i + 1, REDIS_REPLY_STRING))
            return PAWL_EPROTOCOL;
        read_field(info, reply->element[i], reply->element[i + 1],
                   reply->element[1]->integer / 1000);
    }
    return 0;
}

static int read_string(struct info *info, const redisReply *reply)
{
    if (!is(reply, 4, REDIS_REPLY_STRING))
        return PAWL_EPROTOCOL;
    info->pub.kind = PAWL_KIND_STRING;
    info->pub.count = 1;
    info->pub.n_owners = 1;
    info->pub.owner = add_text(info, reply->element[4]->str, reply->element[4]->len);
    return 0;
}

static int read_waiters(struct info *info, const redisReply *array, int64_t now_ms)
{
    size_t n = array->elements / 3;

    for (size_t i = 0; i < n; i++) {
        struct pawl_waiter_info *waiter = &info->waiters[i];
        struct who who = { .pid = NULL };

        if (!is(array, 3 * i + 1, REDIS_REPLY_STRING) ||
            !is(array, 3 * i + 2, REDIS_REPLY_STRING) || !is(array, 3 * i + 3, REDIS_REPLY_STRING))
            return PAWL_EPROTOCOL;
        split_who(array->element[3 * i + 3], &who);
        waiter->owner =
            add_text(info, array->element[3 * i + 2]->str, array->element[3 * i + 2]->len);
        waiter->host = add_text(info, who.text, strlen(who.text));
        waiter->boot_id = add_text(info, who.boot, strlen(who.boot));
        waiter->pid = strtoll(who.pid, NULL, 10);
        waiter->process_start = strtoll(who.start, NULL, 10);
        waiter->waiting_ms = now_ms - number(array->element[3 * i + 1]);
        if (waiter->waiting_ms < 0)
            waiter->waiting_ms = 0; /* "asked" is the client's estimate of our clock */
    }
    info->pub.waiters = info->waiters;
    info->pub.n_listed = n;
    return 0;
}

static struct info *info_new(size_t n_waiters, size_t room)
{
    struct info *info =
        calloc(1, sizeof *info + n_waiters * sizeof(struct pawl_waiter_info) + room);

    if (info == NULL)
        return NULL;
    info->waiters = (struct pawl_waiter_info *)(info + 1);
    info->end = (char *)(info->waiters + n_waiters);
    info->pub.size = sizeof info->pub;
    info->pub.owner = "";
    info->pub.host = "";
    info->pub.boot_id = "";
    info->pub.held_ms = -1;
    return info;
}

int pawli_redis_read_info(const redisReply *reply, struct pawl_lock_info **ret_info)
{
    const redisReply *waiters;
    struct info *info;
    int64_t n_waiters;
    int rc;

    if (!is(reply, 2, REDIS_REPLY_STRING) || !is(reply, 3, REDIS_REPLY_INTEGER) ||
        !is(reply, reply->elements - 1, REDIS_REPLY_ARRAY))
        return PAWL_EPROTOCOL;
    waiters = reply->element[reply->elements - 1];
    if (!is(waiters, 0, REDIS_REPLY_INTEGER) || waiters->elements % 3 != 1)
        return PAWL_EPROTOCOL;
    info = info_new(waiters->elements / 3, text_room(reply));
    if (info == NULL)
        return PAWL_ENOMEM;
    info->pub.remaining_ms = reply->element[3]->integer;
    /* A queue that somebody else wrote into may count less than it lists. */
    n_waiters = waiters->element[0]->integer;
    info->pub.n_waiters = waiters->elements / 3;
    if (n_waiters > (int64_t)info->pub.n_waiters)
        info->pub.n_waiters = (size_t)n_waiters;
    rc = strcmp(reply->element[2]->str, "hash") == 0 ? read_hash(info, reply)
                                                     : read_string(info, reply);
    if (rc == 0)
        rc = read_waiters(info, waiters, reply->element[1]->integer / 1000);
    if (rc < 0) {
        free(info);
        return rc;
    }
    *ret_info = &info->pub;
    return 0;
}
