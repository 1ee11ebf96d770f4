/* See redis_format.h. */
#include "lib/redis_format.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#define COUNTER_PREFIX "pawl:f:"
#define MARKER "pawl:r:{0}"
#define DEFAULT_MARKER MARKER ":default"
/* Starts a script whose first argument is a lock name. */
#define FIND_QUEUE "local queue = redis.call('KEYS', 'pawl:q:*:' .. ARGV[1])[1] "

/* Starts a script that reads the only holder of KEYS[1], in either form of the record. */
#define FIND_HOLDER                                                                                \
    "local fields, grant, holds = redis.call('HGETALL', KEYS[1]), '0', '' "                        \
    "for i = 1, #fields, 2 do local id = fields[i]:match('^@(%x+)$') "                             \
    "if id or fields[i]:find('^@o ') then "                                                        \
    "grant = fields[i + 1]:gsub(id and '^%d+ ' or '^', '') holds = id and id .. ':' or grant:match('\\n(.-)\\n') end end "

int stored_holds(struct server *s, const char *name, const char *owner)
{
    return (int)server_int(s, "EVAL %s 1 %s %s",
                           FIND_HOLDER "local id = holds:match('^%x*') "
                                       "local count = redis.call('HMGET', KEYS[1], ARGV[1], "
                                       "ARGV[1] .. ':' .. id) "
                                       "return (count[1] or count[2] or 0) + 0",
                           name, owner);
}

uint64_t stored_token(struct server *s, const char *name)
{
    return (uint64_t)server_int(s, "EVAL %s 1 %s", FIND_HOLDER "return grant:match('%d+')", name);
}

char *stored_hold_id(struct server *s, const char *name)
{
    char id[64];

    server_text(s, id, sizeof id, "EVAL %s 1 %s", FIND_HOLDER "return holds:match('^%x*')", name);
    assert_int_equal(strlen(id), 32);
    return strdup(id);
}

void write_lock(struct server *s, const char *name, int64_t granted_ms, int64_t max_lifetime_ms)
{
    char grant[80];

    (void)snprintf(grant, sizeof grant, "%lld000 1 1 %lld v2 ", (long long)granted_ms,
                   (long long)max_lifetime_ms);
    server_do(s, "HSET %s owner:1d 1 @1d %s", name, grant);
}

void end_lifetime(struct server *s, const char *name)
{
    server_do(s, "EVAL %s 1 %s",
              FIND_HOLDER "redis.call('HSET', KEYS[1], '@' .. holds:match('^%x*'), "
                          "'1000 ' .. grant:match('%d+') .. ' 30000 1 v2 ')",
              name);
    server_do(s, "PERSIST %s", name);
}

bool has_queue(struct server *s, const char *name)
{
    return server_int(s, "EVAL %s 0 %s", FIND_QUEUE "return queue and 1 or 0", name) == 1;
}

long long n_queued(struct server *s, const char *name)
{
    return server_int(s, "EVAL %s 0 %s",
                      FIND_QUEUE "return queue and redis.call('ZCARD', queue) or 0", name);
}

bool has_heartbeat(struct server *s, const char *name)
{
    return server_int(s, "EVAL %s 0 %s", "return #redis.call('KEYS', 'pawl:h:*:' .. ARGV[1])",
                      name) > 0;
}

bool has_tombstone(struct server *s, const char *name)
{
    return server_int(s, "EVAL %s 0 %s", "return #redis.call('KEYS', 'pawl:x:*:' .. ARGV[1])",
                      name) > 0;
}

void add_waiters(struct server *s, const char *name, int n)
{
    server_do(s, "EVAL %s 0 %s %d",
              FIND_QUEUE
              "for i = 1, ARGV[2] do redis.call('ZADD', queue, i + 1, struct.pack('ssssssssss', "
              "'v2', 0, 'nobody', 0, 'owner:' .. i, '@' .. i, '1000 0 v2 who', 1000, 0, 0)) end "
              "local us = (redis.call('TIME')[1] + 60) * 1000000 "
              "redis.call('ZADD', (queue:gsub(':q:', ':h:')), us, 'nobody')",
              name, n);
}

bool is_token_counter(const char *key)
{
    return strstr(key, COUNTER_PREFIX) != NULL;
}

void delete_token_counters(struct server *s)
{
    server_do(s, "EVAL %s 0 %s",
              "for _, key in ipairs(redis.call('KEYS', ARGV[1])) do redis.call('DEL', key) end",
              COUNTER_PREFIX "*");
}

bool is_default_marker(const char *key)
{
    return strstr(key, DEFAULT_MARKER) != NULL;
}

void skip_first_wait(struct server *s)
{
    freeReplyObject(server_command(
        s, "EVAL %s 1 " DEFAULT_MARKER,
        "local info = redis.call('INFO') redis.call('HSET', KEYS[1], 'replid', "
        "info:match('master_replid:(%w+)'), 'process', info:match('run_id:(%w+)') .. ' 0')"));
}

bool has_recovery_marker(struct server *s)
{
    return server_int(s, "EXISTS " MARKER) == 1;
}

void outdate_recovery_marker(struct server *s)
{
    server_do(s, "HSET " MARKER " replid old process old");
}
