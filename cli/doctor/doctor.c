/* pawl doctor: options, findings and the order of the steps. The looking is in doctor_*.c. */
#include "doctor/doctor.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cmd/commands.h"
#include "output/lock_info.h"
#include "output/message.h"
#include "output/printable.h"
#include "common/scan.h"
#include "output/i18n.h"

enum { OPT_SYMPTOM = OPT_OWN, OPT_PRODUCTION, OPT_READ_ONLY };

static const struct {
    const char *name;
    const char *colour;
    const char *mark;
} levels[] = {
    [LEVEL_OK] = { "ok", "\033[32m", N_("ok") },
    [LEVEL_INFO] = { "info", "", N_("note") },
    [LEVEL_QUESTION] = { "question", "\033[36m", N_("ask") },
    [LEVEL_REFUSED] = { "not-permitted", "", N_("not permitted here") },
    [LEVEL_WARN] = { "warn", "\033[33m", N_("WARN") },
    [LEVEL_FAIL] = { "fail", "\033[31m", N_("FAIL") },
};

void doctor_step(struct doctor *d, const char *id, const char *title)
{
    d->step = id;
    if (!d->opt->json)
        (void)printf("\n%s\n", title);
}

void doctor_find(struct doctor *d, enum level level, const char *id, const char *advice,
                 const char *fmt, ...)
{
    char text[2048];
    bool colour;
    va_list ap;

    va_start(ap, fmt);
    (void)vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    if (level > d->worst) {
        d->worst = level;
        if (!d->first_stays)
            (void)snprintf(d->first, sizeof d->first, "%s", text);
    }
    if (d->opt->json) {
        (void)json_array_append_new(d->findings,
                                    json_pack("{s:s,s:s,s:s,s:s,s:s}", "step", d->step, "id", id,
                                              "level", levels[level].name, "seen", text, "advice",
                                              advice == NULL ? "" : advice));
        return;
    }
    colour = use_color(STDOUT_FILENO);
    (void)printf("  %s%s%s: %s\n", colour ? levels[level].colour : "",
                 i18n_translate(levels[level].mark), colour ? "\033[0m" : "", text);
    if (advice != NULL && advice[0] != '\0')
        (void)printf("      -> %s\n", advice);
}

enum level doctor_unverified(const struct doctor *d)
{
    return d->production ? LEVEL_WARN : LEVEL_REFUSED;
}

const char *doctor_info(const struct doctor *d, const char *field)
{
    static char value[256];
    size_t len = strlen(field);

    value[0] = '\0';
    for (const char *at = d->info; at != NULL && *at != '\0';
         at += strcspn(at, "\n"), at += *at == '\n') {
        if (strncmp(at, field, len) == 0 && at[len] == ':') {
            (void)printable(at + len + 1, strcspn(at + len + 1, "\r\n"), value, sizeof value);
            break;
        }
    }
    return value;
}

long long doctor_info_number(const struct doctor *d, const char *field)
{
    long long number = strtoll(doctor_info(d, field), NULL, 10);

    /* More than any server has, and far from an overflow in what is reckoned with it. */
    return number < 0 ? 0 : number > 1000000000000000 ? 1000000000000000 : number;
}

int doctor_config(struct doctor *d, const char *name, char *value, size_t len)
{
    redisReply *r = store_command(d->store, "CONFIG GET %s", name);
    int rc = -1;

    if (store_at(r, 1) != NULL) {
        (void)store_text(store_at(r, 1), value, len);
        rc = 0;
    }
    freeReplyObject(r);
    return rc;
}

/* What the symptom usually is, before looking. */
static void tell_symptom(struct doctor *d)
{
    static const struct {
        const char *name;
        const char *text;
    } symptoms[] = {
        { "stuck", N_("stuck: a lock that nobody gives back. Look below at: no expiry, a dead "
                      "process, a holder that hangs, a cycle, a process waiting for itself.") },
        { "oversold", N_("oversold: two were in at once, or a late one wrote. Look below at: lease "
                         "against the work, eviction, no AOF, failover, several owners; and at "
                         "the resource: does it claim by the fencing token?") },
        { "twice", N_("twice: the same request was done twice, one after the other. A lock does "
                      "not prevent that; a record of what is done, kept with the effect, does.") },
        { "never", N_("never: a waiter that is never granted. Look below at: the queue, a holder "
                      "that is renewed for hours, rights on channels, other clients that "
                      "overtake.") },
    };

    if (d->symptom == NULL)
        return;
    doctor_step(d, "symptom", _("1. The symptom"));
    for (size_t i = 0; i < sizeof symptoms / sizeof symptoms[0]; i++)
        if (strcmp(symptoms[i].name, d->symptom) == 0)
            doctor_find(d, LEVEL_INFO, symptoms[i].name,
                        _("docs/troubleshooting.md has the whole list"), "%s",
                        i18n_translate(symptoms[i].text));
}

static void read_info(struct doctor *d)
{
    redisReply *r = store_command(d->store, "INFO");

    d->info = strdup(r != NULL && r->type != REDIS_REPLY_ERROR && r->str != NULL ? r->str : "");
    freeReplyObject(r);
}

static const char *connect_advice(int rc)
{
    if (rc == PAWL_EAUTH || rc == PAWL_ESECRET)
        return _("user and password: --username, --password-file, or in the URL");
    if (pawl_result_class(rc) == PAWL_CLASS_USAGE)
        return NULL; /* nothing was asked of any server, and the failure names its rule */
    if (rc == PAWL_ETLS)
        return _("--ca-file: who signed the server's certificate; --server-name: the name in it; "
                 "--cert-file and --key-file: ours, if it asks for one");
    if (rc == PAWL_ENOTREADY)
        return _("redis-cli SCRIPT KILL ends the script, unless it has written");
    if (rc == PAWL_ESERVER)
        return _("it answers nothing else: the server's log and redis-cli CLIENT LIST say more");
    return _("is the server up, is the address right, does a firewall drop it?");
}

/* Or is there one answer to everything, as while a script runs or at maxclients? What that would
 * look like in the other steps is not so. */
static bool answers(struct store *store)
{
    redisReply *r = store_command(store, "TIME");
    bool good = store_time_us(r) >= 0 || store_is_error(r, "NOPERM") ||
                store_is_error(r, "ERR unknown command");

    freeReplyObject(r);
    return good;
}

/* The library's word on why, which is the fuller one; it may also be that the server is there, and
 * of no use to pawl. Then the other steps say more. */
static void connect_all(struct doctor *d)
{
    char why[512];
    char store_why[512];
    int rc = options_open(d->opt, &d->client);
    int store_rc;

    if (rc == 0)
        rc = client_try(d->client);
    (void)snprintf(why, sizeof why, "%s", rc < 0 ? pawl_error_detail() : "");
    store_rc = store_open(d->opt, &d->store, store_why, sizeof store_why);
    doctor_step(d, "connect", _("The connection"));
    if (store_rc == 0 && rc < 0 && !answers(d->store)) {
        store_close(d->store);
        store_rc = rc;
    }
    if (store_rc < 0) {
        d->store = NULL;
        rc = rc < 0 ? rc : store_rc;
        doctor_find(d, LEVEL_FAIL, pawl_result_name(rc), connect_advice(rc), "%s (%s)",
                    result_text(rc), why[0] != '\0' ? why : store_why);
        return;
    }
    read_info(d);
    doctor_find(d, LEVEL_OK, "connected", NULL, _("connected and logged in"));
    if (rc == 0 && !d->read_only)
        doctor_writes(d);
    if (rc == 0)
        return;
    doctor_find(d, LEVEL_FAIL, pawl_result_name(rc),
                rc == PAWL_ENOPERM
                    ? permission_hint()
                    : _("pawl cannot use this server as it is; the steps below say more"),
                "%s (%s)", result_text(rc), why);
    pawl_client_close(d->client);
    d->client = NULL;
}

static int examine(struct doctor *d)
{
    static const int codes[] = { [LEVEL_WARN] = 1, [LEVEL_FAIL] = 2 };

    d->findings = json_array();
    tell_symptom(d);
    connect_all(d);
    if (d->store != NULL) {
        if (d->key != NULL && d->client != NULL)
            doctor_lock(d);
        /* Who asks about a lock begins with it, whatever else the server lacks. */
        d->first_stays = d->worst >= LEVEL_WARN;
        doctor_server(d);
        doctor_speed(d);
        doctor_rights(d);
    }
    if (d->production)
        doctor_questions(d);
    if (d->opt->json) {
        (void)json_print(
            json_pack("{s:s,s:O}", "worst", levels[d->worst].name, "findings", d->findings), 0);
    } else if (d->worst >= LEVEL_WARN) {
        (void)printf(_("\nResult: %s; begin with: %s\n"), i18n_translate(levels[d->worst].mark),
                     d->first);
    } else if (d->worst == LEVEL_REFUSED) {
        (void)printf("\n%s\n", _("Result: no problem found, but some checks could not be run"));
    } else {
        (void)printf("\n%s\n", _("Result: all well"));
    }
    json_decref(d->findings);
    pawl_client_close(d->client);
    store_close(d->store);
    free(d->info);
    return flush_output(d->worst >= LEVEL_WARN ? codes[d->worst] : 0);
}

static int take_option(void *doctor, int code, char *value)
{
    struct doctor *d = doctor;

    if (code == OPT_SYMPTOM)
        d->symptom = value;
    d->production = d->production || code == OPT_PRODUCTION;
    d->read_only = d->read_only || code == OPT_READ_ONLY;
    return 0;
}

int command_doctor(struct options *opt, int argc, char **argv)
{
    /* clang-format off */
    static const struct option longs[] = {
        COMMON_LONG,
        { "symptom", required_argument, NULL, OPT_SYMPTOM },
        { "production", no_argument, NULL, OPT_PRODUCTION },
        { "read-only", no_argument, NULL, OPT_READ_ONLY },
        { NULL, 0, NULL, 0 }
    };
    /* clang-format on */
    struct doctor d = { .opt = opt };
    int rc = options_parse(opt, argc, argv, longs, take_option, &d);

    if (rc != OPTIONS_DONE)
        return rc;
    if (d.symptom != NULL && strcmp(d.symptom, "stuck") != 0 &&
        strcmp(d.symptom, "oversold") != 0 && strcmp(d.symptom, "twice") != 0 &&
        strcmp(d.symptom, "never") != 0)
        return usage_error("doctor", _("--symptom is stuck, oversold, twice or never, not '%s'"),
                           d.symptom);
    if (argc - optind > 1)
        return usage_error("doctor", _("one lock name at most"));
    d.key = argc > optind ? argv[optind] : NULL;
    rc = options_finish(opt);
    return rc != 0 ? rc : examine(&d);
}
