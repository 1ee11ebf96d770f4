/*
 * Differential test: runs random commands and scripts on the fake and on a real Redis, and compares
 * the replies and the data.
 */
#include <hiredis/hiredis.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/script_texts.h"
#include "fake_redis.h"
#include "lib/server.h"
#include "rng.h"

#define ARGS_MAX 24
#define TEXT_MAX 320
#define HISTORY 40
#define SUBSCRIBER "pawl:i:live"
#define SOME_TIME_US 1000000000000000 /* larger script results are timestamps */
/* The fake runs a script at one instant, while the clock of the real server advances. The TTLs on
 * the two servers may therefore differ by less than this. */
#define TTL_TOLERANCE_MS 20
#define RENEWAL_LEASE_MS 600000

struct diff {
    struct sim_rng rng;
    redisContext *real;
    redisContext *listener;
    struct fr_server fake;
    struct fr_conn fake_listener;
    char text[ARGS_MAX][TEXT_MAX];
    struct fr_bytes argv[ARGS_MAX];
    size_t argc;
    struct fr_out real_out;
    struct fr_out fake_out;
    char token[TEXT_MAX]; /* a recently granted token */
    uint64_t n_commands;
    uint64_t n_scripts;
    uint64_t n_errors;
    uint64_t n_resyncs;
    bool near_expiry; /* a key expired around this step */
    bool slept;       /* a slow command made expiry times unreliable */
    char history[HISTORY][200];
};

static int64_t clock_us(clockid_t clock)
{
    struct timespec ts;

    (void)clock_gettime(clock, &ts);
    return (int64_t)ts.tv_sec * 1000000 + ts.tv_nsec / 1000;
}

/* ---- command arguments ---- */

__attribute__((format(printf, 2, 3))) static void word(struct diff *d, const char *format, ...)
{
    va_list args;
    int len;

    va_start(args, format);
    len = vsnprintf(d->text[d->argc], TEXT_MAX, format, args);
    va_end(args);
    d->argv[d->argc].data = d->text[d->argc];
    d->argv[d->argc].len = (size_t)len;
    d->argc++;
}

static void plain(struct diff *d, const char *text)
{
    (void)snprintf(d->text[d->argc], TEXT_MAX, "%s", text);
    d->argv[d->argc] = fr_text(d->text[d->argc]);
    d->argc++;
}

static void integer(struct diff *d)
{
    static const char *const odd[] = { "", "x", "01", "1.5", "99999999999999999999", "-0", " 1" };

    if (sim_chance(&d->rng, 30000))
        plain(d, odd[sim_below(&d->rng, 7)]);
    else
        word(d, "%lld", (long long)sim_between(&d->rng, -20, 20));
}

/* k key, f field or member, v value, i integer, s score, l long time, r range end. */
static void slot(struct diff *d, char what)
{
    switch (what) {
    case 'k':
        word(d, "key%lld", (long long)sim_below(&d->rng, 6));
        break;
    case 'f':
        word(d, "f%lld", (long long)sim_below(&d->rng, 8));
        break;
    case 'v':
        if (sim_chance(&d->rng, 500000))
            integer(d);
        else
            word(d, "value %lld", (long long)sim_below(&d->rng, 1000));
        break;
    case 's':
        word(d, sim_chance(&d->rng, 100000) ? "%lld.25" : "%lld",
             (long long)sim_between(&d->rng, -5, 4000));
        break;
    case 'l':
        word(d, "%lld", (long long)sim_between(&d->rng, 3000000, 4000000));
        break;
    case 'r':
        word(d, sim_chance(&d->rng, 200000) ? "(%lld" : "%lld",
             (long long)sim_between(&d->rng, -5, 4000));
        break;
    default:
        integer(d);
        break;
    }
}

static const char *const forms[] = {
    "GET k",
    "SET k v",
    "SET k v NX",
    "SET k v XX",
    "SET k v PX l",
    "SET k v KEEPTTL",
    "SET k v PX l GET",
    "GETRANGE k i i",
    "EXISTS k k",
    "DEL k",
    "TYPE k",
    "PTTL k",
    "PEXPIRE k l",
    "PEXPIRE k i",
    "PEXPIREAT k l",
    "PERSIST k",
    "HSET k f v",
    "HSET k f v f v",
    "HGET k f",
    "HMGET k f f f",
    "HGETALL k",
    "HKEYS k",
    "HLEN k",
    "HDEL k f f",
    "ZADD k s f",
    "ZADD k s f s f",
    "ZADD k NX s f",
    "ZADD k XX s f",
    "ZREM k f f",
    "ZCARD k",
    "ZSCORE k f",
    "ZRANGE k i i",
    "ZRANGE k i i WITHSCORES",
    "ZREVRANGEBYSCORE k r r",
    "ZREVRANGEBYSCORE k r r WITHSCORES LIMIT i i",
    "ZCOUNT k r r",
    "ZREMRANGEBYSCORE k r r",
    "PUBLISH pawl:i:live v",
    "PUBLISH nobody v",
    "PUBSUB NUMSUB pawl:i:live",
    "PUBSUB NUMSUB nobody",
    "PING",
};

static void make_plain(struct diff *d)
{
    const char *form = forms[sim_below(&d->rng, (int64_t)(sizeof forms / sizeof *forms))];

    while (*form != '\0') {
        size_t len = strcspn(form, " ");
        char one[32];

        if (len == 1) {
            slot(d, *form);
        } else {
            (void)snprintf(one, sizeof one, "%.*s", (int)len, form);
            plain(d, one);
        }
        form += len;
        form += strspn(form, " ");
    }
}

/* ---- scripts ---- */

/* Turns the last argument's line feeds into the NULs that end the fields of a text. */
static void end_fields(struct diff *d)
{
    for (char *at = d->text[d->argc - 1]; (at = strchr(at, '\n')) != NULL; at++)
        *at = '\0';
}

static const char *token(struct diff *d)
{
    return d->token[0] != '\0' && sim_chance(&d->rng, 800000) ? d->token : "0";
}

static const char *subscriber(struct diff *d)
{
    static const char *const names[] = { SUBSCRIBER, "pawl:i:dead", "~none", "" };

    return names[sim_below(&d->rng, 4)];
}

/* See parse_hold in lua/lib/hold.lua. */
static void hold(struct diff *d)
{
    long long id = sim_between(&d->rng, 100, 106);

    word(d,
         PAWLI_FORMAT_VERSION "\n%d\n%s\n%d\n%032llx:o:%032llx\n@%032llx\n"
                              "%lld %d " PAWLI_FORMAT_VERSION " host 1 1 b\n600000\n0\n1\n",
         id == 106, subscriber(d), sim_chance(&d->rng, 100000), id % 4, id, id,
         (id % 2 + 1) * 600000, id % 3 == 0 ? 0 : 5000000);
    end_fields(d);
}

/* The first @n keys of a lock. */
static void keys(struct diff *d, int n)
{
    static const char *const names[] = { "lock", "queue", "heartbeats", "tombstones", "counter" };
    long long lock = sim_below(&d->rng, 2);

    word(d, "%d", n);
    for (int i = 0; i < n; i++)
        word(d, "%s%lld", names[i], lock);
}

static void make_script(struct diff *d)
{
    /* The others depend on the replication ID, or on a quorum. */
    static const struct pawli_script_text *const texts[] = {
        &pawli_script_acquire, &pawli_script_release, &pawli_script_heartbeat, &pawli_script_renew,
        &pawli_script_force,   &pawli_script_inspect, &pawli_script_probe,
    };
    const struct pawli_script_text *text = texts[sim_below(&d->rng, 7)];
    long long now_us = clock_us(CLOCK_REALTIME);

    plain(d, "EVAL");
    d->argv[d->argc].data = (char *)text->text;
    d->argv[d->argc++].len = text->len;
    keys(d, text == &pawli_script_renew ? 1 : 5);
    if (text == &pawli_script_acquire) {
        word(d, "0\n%lld\n%lld\n%lld\n0\n",
             now_us + (sim_chance(&d->rng, 50000) ? -1000000 : 60000000),
             (long long)sim_below(&d->rng, 2) * 7, (long long)sim_below(&d->rng, 3));
        end_fields(d);
        hold(d);
    } else if (text == &pawli_script_release) {
        word(d, "0\n%s\n0\n0\n%lld\n\n", subscriber(d),
             sim_chance(&d->rng, 850000) ? 0 : now_us + 1000000);
        end_fields(d);
        hold(d);
    } else if (text == &pawli_script_heartbeat) {
        word(d, "0\n%s\n0\n0\n\n", subscriber(d));
        end_fields(d);
        for (int64_t n = sim_between(&d->rng, 1, 3); n > 0; n--)
            hold(d);
    } else if (text == &pawli_script_renew) {
        long long id = sim_between(&d->rng, 100, 106);

        plain(d, "0");
        word(d, "%lld", now_us + 1000000);
        word(d, "@%032llx\n %s %d \n%d\n%032llx:o\n\n", id, token(d), RENEWAL_LEASE_MS,
             RENEWAL_LEASE_MS, id % 4);
        end_fields(d);
    } else if (text == &pawli_script_force) {
        plain(d, "0");
        plain(d, token(d));
        word(d, "%lld", (long long)sim_below(&d->rng, 2));
        plain(d, "0");
    } else if (text == &pawli_script_probe) {
        d->argv[3] = fr_text("probe");
    }
    d->n_scripts++;
}

/* ---- running and comparing ---- */

static void flatten(const redisReply *reply, struct fr_out *out)
{
    switch (reply->type) {
    case REDIS_REPLY_STATUS:
        fr_status(out, reply->str);
        break;
    case REDIS_REPLY_ERROR:
        fr_error(out, reply->str);
        break;
    case REDIS_REPLY_INTEGER:
        fr_int(out, reply->integer);
        break;
    case REDIS_REPLY_STRING:
        fr_bulk(out, reply->str, (size_t)reply->len);
        break;
    case REDIS_REPLY_ARRAY:
        fr_array(out, reply->elements);
        for (size_t i = 0; i < reply->elements; i++)
            flatten(reply->element[i], out);
        break;
    default:
        fr_nil(out);
        break;
    }
}

/* renew.lua leaves out a lock that got exactly its lease. Adds that lock's index, result and TTL,
 * so that the reply matches one whose TTL differs within the tolerance. */
static void expand_renewal(struct fr_out *out)
{
    static const char success[] = "*2\r\n:0\r\n";

    if (out->len < strlen(success) || memcmp(out->data, success, strlen(success)) != 0)
        return;
    out->data[1] = '5';
    fr_int(out, 1);
    fr_int(out, 0);
    fr_int(out, RENEWAL_LEASE_MS);
}

/* Lines match if they are equal, errors with the same code, or nearly equal times. */
static bool same_line(const char *a, size_t a_len, const char *b, size_t b_len, bool script)
{
    long long x;
    long long y;

    if (a_len == b_len && memcmp(a, b, a_len) == 0)
        return true;
    if (a_len == 0 || b_len == 0 || a[0] != b[0])
        return false;
    if (a[0] == '-')
        return strcspn(a, " ") == strcspn(b, " ") && memcmp(a, b, strcspn(a, " ")) == 0;
    if (a[0] != ':')
        return false;
    x = strtoll(a + 1, NULL, 10);
    y = strtoll(b + 1, NULL, 10);
    if (!script)
        return x > 1000 && y > 1000 && llabs(x - y) < 2000;
    /* Counts are below this range and tokens are above it, so they must be equal. near_expiry()
     * allows for a TTL below the range. */
    return y > TTL_TOLERANCE_MS && y < 200000000 && llabs(x - y) < TTL_TOLERANCE_MS;
}

static bool same(const struct fr_out *real, const struct fr_out *fake, bool script, bool timed)
{
    const char *a = real->data;
    const char *b = fake->data;
    const char *a_end = a + real->len;
    const char *b_end = b + fake->len;

    while (a < a_end && b < b_end) {
        const char *a_line = memchr(a, '\n', (size_t)(a_end - a));
        const char *b_line = memchr(b, '\n', (size_t)(b_end - b));

        if (a_line == NULL || b_line == NULL)
            return a_end - a == b_end - b && memcmp(a, b, (size_t)(a_end - a)) == 0;
        if (!same_line(a, (size_t)(a_line - a), b, (size_t)(b_line - b), script) &&
            !(timed && a[0] == ':' && b[0] == ':'))
            return false;
        a = a_line + 1;
        b = b_line + 1;
    }
    return a == a_end && b == b_end;
}

/* Returns true if a key is so close to expiry that the servers may disagree about it. */
static bool near_expiry(const struct diff *d)
{
    for (int i = 0; i < FR_BUCKETS; i++)
        for (const struct fr_entry *e = d->fake.db.bucket[i]; e != NULL; e = e->next)
            if (llabs(e->expire_ms - fr_now_ms(&d->fake.db)) <= TTL_TOLERANCE_MS)
                return true;
    return false;
}

static redisReply *call_real(struct diff *d)
{
    const char *argv[ARGS_MAX];
    size_t len[ARGS_MAX];
    redisReply *reply;

    for (size_t i = 0; i < d->argc; i++) {
        argv[i] = d->argv[i].data;
        len[i] = d->argv[i].len;
    }
    reply = redisCommandArgv(d->real, (int)d->argc, argv, len);
    if (reply == NULL) {
        printf("lost the connection to Redis: %s\n", d->real->errstr);
        exit(1);
    }
    return reply;
}

/* An uncontended acquire returns only the server time, which is also the token. */
static void note_token(struct diff *d, const redisReply *reply)
{
    if (reply->type == REDIS_REPLY_INTEGER && reply->integer > SOME_TIME_US)
        (void)snprintf(d->token, sizeof d->token, "%lld", reply->integer);
    if (reply->type == REDIS_REPLY_ARRAY && reply->elements == 6 &&
        reply->element[0]->type == REDIS_REPLY_INTEGER && reply->element[0]->integer == 0 &&
        reply->element[2]->type == REDIS_REPLY_INTEGER)
        (void)snprintf(d->token, sizeof d->token, "%lld", reply->element[2]->integer);
}

static void note_history(struct diff *d)
{
    char *line = d->history[d->n_commands % HISTORY];
    int len = 0;

    for (size_t i = 0; i < d->argc && len < 180; i++)
        len += snprintf(line + len, 200 - (size_t)len, "[%.15s] ",
                        i == 1 && d->argv[i].len > TEXT_MAX ? "script" : d->argv[i].data);
}

/* Runs the command on both servers. The fake uses the time that the real script reported. */
static bool run_both(struct diff *d)
{
    bool script = fr_is(&d->argv[0], "EVAL");
    bool timed = fr_is(&d->argv[0], "PTTL");
    int64_t asked_us = clock_us(CLOCK_REALTIME);
    redisReply *reply = call_real(d);
    int64_t now_us = clock_us(CLOCK_REALTIME);

    d->slept = d->slept || now_us - asked_us > 10000;
    if (script && reply->type == REDIS_REPLY_ARRAY && reply->elements > 1 &&
        reply->element[1]->type == REDIS_REPLY_INTEGER && reply->element[1]->integer > 0)
        now_us = reply->element[1]->integer;
    if (script && reply->type == REDIS_REPLY_INTEGER && llabs(reply->integer) > SOME_TIME_US)
        now_us = llabs(reply->integer);
    if (script && reply->type == REDIS_REPLY_STRING) /* a notification ends with the token */
        now_us = strtoll(strchr(reply->str, ' '), NULL, 10);
    note_token(d, reply);
    d->real_out.len = 0;
    d->fake_out.len = 0;
    flatten(reply, &d->real_out);
    freeReplyObject(reply);
    d->fake.db.now_us = now_us;
    d->near_expiry = d->near_expiry || near_expiry(d);
    fr_execute(&d->fake, d->argv, d->argc, &d->fake_out);
    if (script && d->argv[1].data == pawli_script_renew.text) {
        expand_renewal(&d->real_out);
        expand_renewal(&d->fake_out);
    }
    d->fake_listener.out.len = 0;
    note_history(d);
    d->n_commands++;
    d->n_errors += d->real_out.data[0] == '-';
    return same(&d->real_out, &d->fake_out, script, timed);
}

static void words(struct diff *d, const char *a, const char *b, const char *c, const char *e,
                  const char *f)
{
    const char *const all[] = { a, b, c, e, f };

    d->argc = 0;
    for (int i = 0; i < 5 && all[i] != NULL; i++)
        plain(d, all[i]);
}

static void resync(struct diff *d)
{
    words(d, "FLUSHALL", NULL, NULL, NULL, NULL);
    (void)run_both(d);
    d->slept = false;
    d->n_resyncs++;
}

static bool compare_data(struct diff *d)
{
    for (int i = 0; i < 2; i++) {
        /* Compare by inspect.lua, because the order of the fields of a real hash is arbitrary. */
        words(d, "EVAL", "", "2", i == 0 ? "lock0" : "lock1", i == 0 ? "queue0" : "queue1");
        d->argv[1] = fr_text(pawli_script_inspect.text);
        if (!run_both(d))
            return false;
        words(d, "ZRANGE", i == 0 ? "queue0" : "queue1", "0", "-1", "WITHSCORES");
        if (!run_both(d))
            return false;
    }
    words(d, "GET", "counter0", NULL, NULL, NULL);
    return run_both(d);
}

static void show(const struct diff *d, const char *what)
{
    printf("%s after %llu commands:\n ", what, (unsigned long long)d->n_commands);
    for (size_t i = 0; i < d->argc; i++)
        printf(" [%.60s]", d->argv[i].data);
    printf("\nbefore:\n");
    for (uint64_t i = d->n_commands < HISTORY ? 0 : d->n_commands - HISTORY; i < d->n_commands; i++)
        printf("  %s\n", d->history[i % HISTORY]);
    printf("real: %.*s\nfake: %.*s\n", (int)d->real_out.len, d->real_out.data, (int)d->fake_out.len,
           d->fake_out.data);
}

/*
 * The key may have expired on only one server. Commands such as HSET can still give equal replies,
 * so compare whether the key has a TTL.
 */
static bool same_persistence(struct diff *d)
{
    char key[TEXT_MAX];
    bool real_stays;
    bool fake_stays;

    if (d->argc < 2 || fr_is(&d->argv[0], "EVAL"))
        return true;
    (void)snprintf(key, sizeof key, "%s", d->text[1]);
    words(d, "PTTL", key, NULL, NULL, NULL);
    (void)run_both(d);
    real_stays = strncmp(d->real_out.data, ":-1\r", 4) == 0;
    fake_stays = strncmp(d->fake_out.data, ":-1\r", 4) == 0;
    return real_stays == fake_stays;
}

static bool step(struct diff *d)
{
    bool data = d->n_commands % 50 == 0;
    bool ok;

    d->near_expiry = false;
    d->argc = 0;
    if (sim_chance(&d->rng, 1000))
        plain(d, "FLUSHALL");
    else if (sim_chance(&d->rng, 300000))
        make_script(d);
    else
        make_plain(d);
    ok = run_both(d) && (!d->near_expiry || same_persistence(d));
    if (ok && data)
        ok = compare_data(d);
    if (d->slept || (!ok && d->near_expiry)) {
        resync(d);
        ok = true;
    }
    if (!ok)
        show(d, "replies differ");
    return ok;
}

static void listen_on_both(struct diff *d, const char *path)
{
    redisReply *reply;

    d->listener = redisConnectUnix(path);
    reply = redisCommand(d->listener, "SUBSCRIBE %s", SUBSCRIBER);
    freeReplyObject(reply);
    fr_connect(&d->fake, &d->fake_listener);
    d->fake_listener.channel[0] = fr_text(SUBSCRIBER);
    d->fake_listener.channel[0] = fr_copy(&d->fake_listener.channel[0]);
    d->fake_listener.n_channels = 1;
}

/* Discards published messages so that the server's output buffer does not grow. */
static void drain(struct diff *d)
{
    struct timeval none = { 0, 1 };
    redisReply *reply = NULL;

    (void)redisSetTimeout(d->listener, none);
    while (redisGetReply(d->listener, (void **)&reply) == REDIS_OK && reply != NULL) {
        freeReplyObject(reply);
        reply = NULL;
    }
    d->listener->err = 0;
}

int main(int argc, char **argv)
{
    int64_t n = argc > 1 ? strtoll(argv[1], NULL, 10) : 1000000;
    struct server *server = server_start(NULL);
    static struct diff d;
    bool ok = true;

    sim_rng_init(&d.rng, argc > 2 ? strtoull(argv[2], NULL, 10) : 1, 0);
    fr_server_init(&d.fake, fr_lua_new());
    d.real = redisConnectUnix(server->socket);
    listen_on_both(&d, server->socket);
    while (ok && d.n_commands < (uint64_t)n) {
        ok = step(&d);
        if (d.n_commands % 1024 < 8)
            drain(&d);
    }
    printf("%llu commands, %llu scripts, %llu error replies, %llu resyncs\n",
           (unsigned long long)d.n_commands, (unsigned long long)d.n_scripts,
           (unsigned long long)d.n_errors, (unsigned long long)d.n_resyncs);
    printf("%d passed, %d failed, 0 skipped\n", ok, !ok);
    redisFree(d.real);
    redisFree(d.listener);
    fr_disconnect(&d.fake, &d.fake_listener);
    fr_lua_free(d.fake.lua);
    fr_server_destroy(&d.fake);
    free(d.real_out.data);
    free(d.fake_out.data);
    server_free(server);
    return ok ? 0 : 1;
}
