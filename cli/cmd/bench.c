/* pawl bench: how fast are acquire, release and handoff on this server, beside what it can do
 * raw. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "sys/clock.h"
#include "cmd/commands.h"
#include "output/exit_codes.h"
#include "output/lock_info.h"
#include "output/message.h"
#include "common/scan.h"
#include "common/store.h"
#include "output/i18n.h"

enum { OPT_SECONDS = OPT_OWN, OPT_LOCKS };

#define MOST 200000

struct bench {
    struct options *opt;
    int64_t for_ms; /* of each measurement */
    int64_t n_locks;
    struct store *store;
    struct pawl_client *client;
    struct pawl_client *other;
    json_t *results;
    int64_t *ns; /* of the first MOST */
    size_t n;
    size_t total; /* of all */
};

static void took(struct bench *b, int64_t begun)
{
    b->total++;
    if (b->n < MOST)
        b->ns[b->n++] = boot_ns() - begun;
}

static int by_size(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a;
    int64_t y = *(const int64_t *)b;

    return (x > y) - (x < y);
}

static double ms_at(const struct bench *b, size_t percent)
{
    return (double)b->ns[(b->n - 1) * percent / 100] / 1e6;
}

/* A bar for each doubling of the time, so that a second hump and a long tail are both seen. */
static void plot(const struct bench *b)
{
    int64_t upto = 1000;
    size_t at = 0;

    while (b->ns[0] > upto)
        upto *= 2;
    for (; at < b->n; upto *= 2) {
        size_t from = at;

        while (at < b->n && b->ns[at] <= upto)
            at++;
        (void)printf("    to %8.3f ms ", (double)upto / 1e6);
        for (size_t c = 0; c < ((at - from) * 50 + b->n - 1) / b->n; c++)
            (void)putchar('#');
        (void)putchar('\n');
    }
}

/* @took_ns: the time that all of them took together. */
static void report(struct bench *b, const char *id, const char *name, int64_t took_ns)
{
    double rate = (double)b->total / ((double)took_ns / 1e9);

    if (b->n == 0)
        return;
    qsort(b->ns, b->n, sizeof b->ns[0], by_size);
    if (b->opt->json) {
        json_t *o = json_pack("{s:s,s:I,s:f,s:f,s:f,s:f}", "what", id, "n", (json_int_t)b->total,
                              "per_second", rate, "p50_ms", ms_at(b, 50), "p99_ms", ms_at(b, 99),
                              "max_ms", ms_at(b, 100));

        (void)json_array_append_new(b->results, o);
    } else {
        (void)printf("%-36s %9.0f/s  P50 %.3f  P99 %.3f  max %.3f ms\n", name, rate, ms_at(b, 50),
                     ms_at(b, 99), ms_at(b, 100));
        plot(b);
    }
    b->n = 0;
    b->total = 0;
}

/* @once, which returns 0 or a failure, again and again until the time is over. */
static int measure(struct bench *b, const char *id, const char *name, int (*once)(struct bench *b))
{
    int64_t begun = boot_ns();
    int64_t end = begun + b->for_ms * MS;

    while (boot_ns() < end) {
        int64_t one = boot_ns();
        int rc = once(b);

        if (rc != 0)
            return rc;
        took(b, one);
    }
    report(b, id, name, boot_ns() - begun);
    return 0;
}

static int ping(struct bench *b)
{
    redisReply *r = store_command(b->store, "PING");

    freeReplyObject(r);
    return r == NULL ? PAWL_ECONNECT : 0;
}

static int set_and_delete(struct bench *b)
{
    const char *prefix = b->opt->prefix == NULL ? "" : b->opt->prefix;
    redisReply *r;

    freeReplyObject(store_command(b->store, "SET %spawl-bench:raw x NX PX 1000", prefix));
    r = store_command(b->store, "DEL %spawl-bench:raw", prefix);
    freeReplyObject(r);
    return r == NULL ? PAWL_ECONNECT : 0;
}

static int acquire_and_release(struct bench *b)
{
    struct pawl_lock *lock = NULL;
    int rc = pawl_lock_acquire(b->client, "pawl-bench:pair", 15, NULL, &lock);

    if (rc != PAWL_OK)
        return rc;
    rc = pawl_lock_release(lock);
    pawl_lock_free(lock);
    return rc < 0 ? rc : 0;
}

struct grant {
    size_t pending;
    int result;
    struct pawl_lock *lock;
};

static void granted(void *arg, int result, struct pawl_lock *lock)
{
    struct grant *g = arg;

    g->pending = 0;
    g->result = result;
    g->lock = lock;
}

/* Two clients in turn: the one releases, the other waits; from the release to the grant. */
static int handoff(struct bench *b)
{
    struct pawl_client *clients[] = { b->client, b->other };
    struct pawl_lock *lock = NULL;
    int64_t end = boot_ns() + b->for_ms * MS;
    int64_t sum = 0; /* without the time in which the next one joins the queue */
    int rc = pawl_lock_acquire(b->client, "pawl-bench:hand", 15, NULL, &lock);

    for (size_t turn = 1; rc == PAWL_OK && boot_ns() < end; turn++) {
        struct grant g = { .pending = 1 };
        struct pawl_client *next = clients[turn % 2];
        struct pawl_lock_info *info = NULL;
        int64_t one;

        rc = pawl_lock_acquire_async(next, "pawl-bench:hand", 15, NULL, granted, &g, NULL);
        /* It waits when the store says so. */
        for (size_t seen = 0; rc == PAWL_OK && seen == 0;) {
            rc = pawl_inspect(next, "pawl-bench:hand", 15, &info);
            seen = rc == PAWL_OK ? info->n_waiters : 0;
            pawl_lock_info_free(info);
            info = NULL;
        }
        one = boot_ns();
        (void)pawl_lock_release_async(lock, NULL, NULL);
        client_wait(next, &g.pending, 0);
        sum += boot_ns() - one;
        took(b, one);
        pawl_lock_free(lock);
        lock = g.lock;
        rc = rc == PAWL_OK ? g.result : rc;
    }
    pawl_lock_free(lock);
    report(b, "handoff", _("handoff to a waiter"), sum);
    return rc;
}

struct many {
    struct bench *bench;
    int64_t begun;
    size_t *pending;
    struct pawl_lock *lock;
    int result;
};

static void many_granted(void *arg, int result, struct pawl_lock *lock)
{
    struct many *m = arg;

    m->lock = lock;
    m->result = result;
    (*m->pending)--;
    took(m->bench, m->begun);
}

static void many_released(void *arg, int result)
{
    (void)result;
    (*(size_t *)arg)--;
}

static int many(struct bench *b)
{
    struct many *all = calloc((size_t)b->n_locks, sizeof *all);
    size_t pending = 0;
    int64_t begun = boot_ns();
    int rc = all == NULL ? PAWL_ENOMEM : 0;

    for (int64_t i = 0; rc == 0 && i < b->n_locks; i++) {
        char key[64];
        int len = snprintf(key, sizeof key, "pawl-bench:many:%lld", (long long)i);

        all[i] = (struct many){ b, boot_ns(), &pending, NULL, 0 };
        pending++;
        rc =
            pawl_lock_acquire_async(b->client, key, (size_t)len, NULL, many_granted, &all[i], NULL);
        if (rc < 0)
            pending--;
        client_wait(b->client, &pending, 255);
    }
    client_wait(b->client, &pending, 0);
    report(b, "many", _("many locks taken and held"), boot_ns() - begun);
    for (int64_t i = 0; all != NULL && i < b->n_locks; i++) {
        rc = rc == 0 ? all[i].result : rc;
        /* A close waits for a second only: the rest would stay for a lease, and the next bench find
         * them busy. */
        if (pawl_lock_release_async(all[i].lock, many_released, &pending) == 0)
            pending++;
        pawl_lock_free(all[i].lock);
        client_wait(b->client, &pending, 255);
    }
    client_wait(b->client, &pending, 0);
    free(all);
    return rc;
}

static int bench(struct bench *b)
{
    struct eyes eyes = { .opt = b->opt };
    int rc = eyes_open(&eyes);
    int code;

    if (rc < 0) {
        print_error("%s", eyes.why);
        eyes_close(&eyes);
        return exit_code_for(rc);
    }
    b->store = eyes.store;
    b->client = eyes.client;
    b->ns = calloc(MOST, sizeof *b->ns);
    b->results = json_array();
    code = options_client(b->opt, &b->other);
    if (code == 0 && b->ns != NULL) {
        rc = measure(b, "ping", _("raw: one round trip"), ping);
        if (rc == 0)
            rc = measure(b, "set-del", _("raw: SET NX PX and DEL"), set_and_delete);
        if (rc == 0)
            rc = measure(b, "pair", _("acquire and release"), acquire_and_release);
        if (rc == 0)
            rc = handoff(b);
        if (rc == 0)
            rc = many(b);
        if (rc != 0)
            code = print_failure("bench", rc);
    }
    if (code == 0 && b->opt->json)
        (void)json_print(json_incref(b->results), 0);
    json_decref(b->results);
    free(b->ns);
    pawl_client_close(b->other);
    eyes_close(&eyes);
    return flush_output(code);
}

static int take_option(void *bench, int code, char *value)
{
    struct bench *b = bench;
    int64_t seconds = 0;
    int rc;

    if (code == OPT_LOCKS)
        return options_number(b->opt, "--locks", value, 1, 100000, &b->n_locks);
    rc = options_number(b->opt, "--seconds", value, 1, 60, &seconds);
    b->for_ms = seconds * 1000;
    return rc;
}

int command_bench(struct options *opt, int argc, char **argv)
{
    /* clang-format off */
    static const struct option longs[] = {
        COMMON_LONG,
        { "seconds", required_argument, NULL, OPT_SECONDS },
        { "locks", required_argument, NULL, OPT_LOCKS },
        { NULL, 0, NULL, 0 }
    };
    /* clang-format on */
    struct bench b = { .opt = opt, .for_ms = 2000, .n_locks = 1000 };
    int rc = options_parse(opt, argc, argv, longs, take_option, &b);

    if (rc != OPTIONS_DONE)
        return rc;
    if (argc > optind)
        return usage_error("bench", _("only options"));
    rc = options_finish(opt);
    if (rc != 0)
        return rc;
    if (!store_is_local(opt->url))
        print_error(
            _("WARNING: this is not a server on this machine; others there will feel the load"));
    return bench(&b);
}
