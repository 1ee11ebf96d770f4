/* Doctor: speed, slow scripts, clock, and the rights that are really granted. Writes only a probe
 * key that expires at once, and not with --read-only. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "doctor/doctor.h"
#include "common/permissions.h"
#include "output/i18n.h"

static int64_t now_us(clockid_t clock)
{
    struct timespec t;

    (void)clock_gettime(clock, &t);
    return (int64_t)t.tv_sec * 1000000 + t.tv_nsec / 1000;
}

static void check_latency(struct doctor *d)
{
    int64_t longest = 0;
    int64_t sum = 0;
    int n = 0;

    for (; n < 20; n++) {
        int64_t begun = now_us(CLOCK_MONOTONIC);
        redisReply *r = store_command(d->store, "TIME");
        int64_t took = now_us(CLOCK_MONOTONIC) - begun;

        if (r == NULL) {
            doctor_find(d, LEVEL_FAIL, "latency", _("is the server frozen, or the network cut?"),
                        _("no answer within the limit"));
            return;
        }
        freeReplyObject(r);
        sum += took;
        longest = took > longest ? took : longest;
    }
    doctor_find(d, longest > 100000 ? LEVEL_WARN : LEVEL_OK, "latency",
                longest > 100000 ? _("a lease should be at least a hundred times the latency")
                                 : NULL,
                _("a round trip takes %.2f ms, %.2f ms at most"), (double)sum / n / 1000,
                (double)longest / 1000);
}

static void check_slow_scripts(struct doctor *d)
{
    redisReply *r = store_command(d->store, "SLOWLOG GET 32");
    long long worst = 0;
    int n = 0;

    if (r == NULL || r->type != REDIS_REPLY_ARRAY) {
        doctor_find(d, LEVEL_REFUSED, "slow", NULL, _("SLOWLOG cannot be read"));
        freeReplyObject(r);
        return;
    }
    for (size_t i = 0; i < r->elements; i++) {
        const redisReply *took = store_at(store_at(r, i), 2);
        char command[16];

        (void)store_text(store_at(store_at(store_at(r, i), 3), 0), command, sizeof command);
        if (strncasecmp(command, "eval", 4) != 0 || took == NULL)
            continue;
        n++;
        worst = took->integer > worst ? took->integer : worst;
    }
    freeReplyObject(r);
    if (n > 0)
        doctor_find(d, worst > 100000 ? LEVEL_WARN : LEVEL_INFO, "slow",
                    _("SLOWLOG GET shows them: a script blocks everybody, renewals too"),
                    _("%d slow scripts in the log, the slowest %lld us"), n, worst);
    else
        doctor_find(d, LEVEL_OK, "slow", NULL, _("no slow scripts in the log"));
}

static void check_clock(struct doctor *d)
{
    redisReply *r = store_command(d->store, "TIME");
    int64_t server_us = store_time_us(r);
    int64_t off_ms;

    freeReplyObject(r);
    if (server_us < 0) {
        doctor_find(d, LEVEL_FAIL, "clock", _("pawl acl prints the rights that are needed"),
                    _("TIME is refused"));
        return;
    }
    off_ms = (server_us - now_us(CLOCK_REALTIME)) / 1000;
    doctor_find(d, llabs(off_ms) > 1000 ? LEVEL_WARN : LEVEL_OK, "clock",
                llabs(off_ms) > 1000
                    ? _("NTP on both, slewing: a step of the server's clock forward ends leases "
                        "early; tokens rise with it, and logs are compared by it")
                    : NULL,
                off_ms < 0 ? _("the server's clock is %lld ms behind ours")
                           : _("the server's clock is %lld ms ahead of ours"),
                llabs(off_ms));
}

void doctor_speed(struct doctor *d)
{
    check_latency(d);
    check_slow_scripts(d);
    check_clock(d);
}

/* @probe in words, %s being @key, "%20" a blank inside a word. */
static redisReply *try_probe(struct doctor *d, const char *probe, const char *key)
{
    char words[8][128];
    const char *argv[8];
    size_t lens[8];
    int n = 0;

    for (const char *at = probe; *at != '\0' && n < 8; n++) {
        size_t used = 0;

        while (*at != '\0' && *at != ' ' && used < 100) {
            if (strncmp(at, "%s", 2) == 0) {
                used += (size_t)snprintf(words[n] + used, sizeof words[n] - used, "%s", key);
                used = used < 100 ? used : 100;
                at += 2;
            } else if (strncmp(at, "%20", 3) == 0) {
                words[n][used++] = ' ';
                at += 3;
            } else {
                words[n][used++] = *at++;
            }
        }
        words[n][used] = '\0';
        argv[n] = words[n];
        lens[n] = used;
        at += *at == ' ';
    }
    return store_argv(d->store, n, argv, lens);
}

static bool is_denied(const redisReply *r)
{
    return store_is_error(r, "NOPERM") || store_is_error(r, "ERR unknown command") ||
           store_is_error(r, "ERR unknown subcommand");
}

/* On a connection of its own: who may subscribe need not have the right to leave again. */
static redisReply *try_subscribe(struct doctor *d, const char *prefix)
{
    struct store *store = NULL;
    redisReply *r = NULL;
    char why[256];

    if (store_open(d->opt, &store, why, sizeof why) < 0)
        return NULL;
    r = store_command(store, "SUBSCRIBE %spawl:i:doctor", prefix);
    store_close(store);
    return r;
}

/* Try each; the refused ones, in words, by what is lost without them. */
static void try_all(struct doctor *d, const char *prefix, char missing[N_LOSSES][512])
{
    for (size_t i = 0; i < n_rights; i++) {
        bool channel = rights[i].probe != NULL && strstr(rights[i].probe, "PUBLISH") != NULL;
        char *list = missing[rights[i].loss];
        char key[128];
        redisReply *r;

        if (rights[i].probe == NULL)
            continue;
        (void)snprintf(key, sizeof key, channel ? "%s" : "%s{pawl-doctor}", prefix);
        r = strcmp(rights[i].acl, "+subscribe") == 0 ? try_subscribe(d, prefix)
                                                     : try_probe(d, rights[i].probe, key);
        if (r == NULL || is_denied(r))
            (void)snprintf(list + strlen(list), 512 - strlen(list), "%s%s",
                           list[0] == '\0' ? "" : ", ", rights[i].acl + 1);
        freeReplyObject(r);
    }
}

/* A release says so on the lock's channel, and a refusal there keeps no release from success. */
static bool may_wake_redisson(struct doctor *d)
{
    redisReply *r;
    bool may;

    if (!d->opt->redisson)
        return true;
    r = store_command(d->store, "PUBLISH redisson_lock__channel:{pawl-doctor} x");
    may = r != NULL && !is_denied(r);
    freeReplyObject(r);
    if (!may)
        doctor_find(d, LEVEL_WARN, "redisson",
                    _("pawl acl --redisson prints the line that grants it"),
                    _("no right to the channels of Redisson; without it: its waiters sleep until "
                      "the lease would end"));
    return may;
}

void doctor_rights(struct doctor *d)
{
    const char *prefix = d->opt->prefix == NULL ? "" : d->opt->prefix;
    char missing[N_LOSSES][512] = { "" };
    bool good;

    if (d->read_only) {
        doctor_find(d, doctor_unverified(d), "rights", NULL,
                    _("rights are not tried: --read-only"));
        return;
    }
    try_all(d, prefix, missing);
    freeReplyObject(store_command(d->store, "DEL %s{pawl-doctor}", prefix));
    good = may_wake_redisson(d);
    for (int loss = 0; loss < N_LOSSES; loss++) {
        if (missing[loss][0] == '\0')
            continue;
        good = good && loss == LOSS_SIGHT;
        doctor_find(d,
                    loss == LOSS_ALL     ? LEVEL_FAIL
                    : loss == LOSS_SIGHT ? LEVEL_REFUSED
                                         : LEVEL_WARN,
                    "right", _("pawl acl prints the line that grants it"),
                    _("no right to %s; without it: %s"), missing[loss],
                    i18n_translate(loss_text[loss]));
    }
    if (good)
        doctor_find(d, LEVEL_OK, "rights", NULL, _("all rights that locks need are granted"));
}

void doctor_questions(struct doctor *d)
{
    static const char *const questions[] = {
        N_("Does the resource refuse a stale writer (claim by fencing token, then write if still "
           "mine)? The lock alone does not stop a paused holder."),
        N_("Is the lock released after the transaction commits, never inside it?"),
        N_("Is one owner made per request and passed down, never taken from a thread, a user or a "
           "trace alone?"),
        N_("Does every acquire have a wait limit, and is its refusal handled by not doing the "
           "work?"),
        N_("Is the lease two to three times the longest pause you have seen, and the maximum hold "
           "above the longest job?"),
        N_("Does the work stop when the lock is lost (callback, descriptor, pawl_lock_check)?"),
        N_("Do lock names begin with a business prefix, one lock per thing and not one for all?"),
        N_("Are lost locks and failed renewals counted and alarmed on?"),
        N_("Has a failover been tried while locks were held?"),
        N_("Are hours-long jobs safe across a redeploy?"),
    };

    doctor_step(d, "questions", _("What no tool can see"));
    for (size_t i = 0; i < sizeof questions / sizeof questions[0]; i++)
        doctor_find(d, LEVEL_QUESTION, "question", NULL, "%s", i18n_translate(questions[i]));
}
