/* Reading replies to raw commands. A server, or what stands before it, may answer anything: every
 * reader takes any reply and gives nothing where there is nothing. */
#include <stdlib.h>
#include <string.h>

#include "output/printable.h"
#include "common/store.h"

#define ELEMENTS_MAX 1000000

#if HIREDIS_MAJOR >= 1
typedef size_t array_len;
#else
typedef int array_len;
#endif

/* hiredis' own way to make an array, the same for every reader. */
static void *(*make_array)(const redisReadTask *task, array_len len);

/* It makes room for as many elements as an array claims to have. */
static void *make_small_array(const redisReadTask *task, array_len len)
{
    return len > ELEMENTS_MAX ? NULL : make_array(task, len);
}

redisReader *store_reader(void)
{
    static redisReplyObjectFunctions functions;
    redisReader *reader = redisReaderCreate();

    if (reader == NULL)
        return NULL;
    if (make_array == NULL) {
        functions = *reader->fn;
        make_array = functions.createArray;
        functions.createArray = make_small_array;
    }
    reader->fn = &functions;
    return reader;
}

static bool has_text(const redisReply *r)
{
    return r != NULL && r->str != NULL &&
           (r->type == REDIS_REPLY_STRING || r->type == REDIS_REPLY_STATUS ||
            r->type == REDIS_REPLY_ERROR);
}

const redisReply *store_at(const redisReply *r, size_t i)
{
    return r != NULL && r->type == REDIS_REPLY_ARRAY && i < r->elements ? r->element[i] : NULL;
}

const char *store_text(const redisReply *r, char *buf, size_t len)
{
    return printable(has_text(r) ? r->str : "", has_text(r) ? (size_t)r->len : 0, buf, len);
}

bool store_is_error(const redisReply *r, const char *prefix)
{
    return has_text(r) && r->type == REDIS_REPLY_ERROR &&
           strncmp(r->str, prefix, strlen(prefix)) == 0;
}

static int64_t number(const redisReply *r)
{
    return has_text(r) ? strtoll(r->str, NULL, 10) : -1;
}

int64_t store_time_us(const redisReply *r)
{
    int64_t seconds = number(store_at(r, 0));
    int64_t us = number(store_at(r, 1));

    /* Any clock that is not absurd, and no overflow. */
    if (seconds < 0 || seconds > INT64_C(100000000000) || us < 0 || us > 999999)
        return -1;
    return seconds * 1000000 + us;
}
