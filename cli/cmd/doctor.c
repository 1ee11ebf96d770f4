/* pawl doctor: check the connection, optionally one lock, and the store. */
#include <string.h>

#include "cmd/commands.h"
#include "common/client.h"
#include "doctor/checks.h"
#include "output/i18n.h"
#include "output/message.h"

static const struct symptom {
    const char *name;
    const char *causes;
} symptoms[] = {
    { "stuck",
      N_("The lock is never released. Common causes: no expiry, a dead or hung holder, a deadlock, or a nested call with a new owner.") },
    { "oversold",
      N_("Two holders overlapped, or a stale holder wrote. Common causes: a short lease, eviction, a restart, a failover, or no fencing at the resource.") },
    { "twice",
      N_("A request ran twice in sequence. A lock cannot prevent that: store an idempotency key in the same transaction as the effect.") },
    { "never",
      N_("A waiter never gets the lock. Common causes: a long queue, a long-running holder, missing channel permissions, or clients that bypass the queue.") },
};

/* A test compares these with docs/production-checklist.md. */
static const char *const questions[] = {
    N_("Does the resource check fencing tokens? The lock alone does not stop a paused holder."),
    N_("Is the lock released after the transaction commits, never inside it?"),
    N_("Is one owner created per request and passed down, instead of derived from a thread, user or trace id?"),
    N_("Does every acquire have a wait timeout, and is the work skipped when it fails?"),
    N_("Is the lease two to three times the longest pause you have seen, and the maximum hold above the longest job?"),
    N_("Does the work stop when the lock is lost (callback, descriptor, pawl_lock_check)?"),
    N_("Do lock names have a business prefix, with one lock per resource?"),
    N_("Do lost locks and failed renewals trigger alerts?"),
    N_("Has a failover been tested while locks were held?"),
    N_("Do long-running jobs survive a redeployment?"),
};

struct doctor {
    struct report report;
    const struct symptom *symptom;
    bool production;
    bool read_only;
};

static void report_error(struct report *report, int rc)
{
    report_add(report, LEVEL_FAIL, pawl_result_name(rc), "%s (%s)", result_text(rc),
               pawl_error_detail());
    if (rc == PAWL_ENOPERM)
        report_fix(report, "%s", permission_hint());
    else if (rc == PAWL_ESECRET || pawl_result_class(rc) == PAWL_CLASS_DENIED)
        report_fix(report, _("check the credentials in the URL, --username and --password-file"));
    else if (rc == PAWL_ETLS)
        report_fix(
            report,
            _("check --ca-file and --server-name, and --cert-file and --key-file if the server requires a client certificate"));
    else if (rc == PAWL_ENOTPRIMARY && strstr(pawl_error_detail(), "is a replica") != NULL)
        report_fix(report, _("use the primary's address, or list both addresses in the URL"));
    else if (pawl_result_class(rc) == PAWL_CLASS_UNAVAILABLE)
        report_fix(report, _("check the address, the firewall, and that the server is running"));
}

static void run_checks(struct doctor *d, const struct options *opt, const char *name)
{
    struct report *report = &d->report;
    struct pawl_client *client = NULL;
    struct pawl_report *store = NULL;
    unsigned flags = (d->production ? PAWL_DIAGNOSE_PRODUCTION : 0u) |
                     (d->read_only ? PAWL_DIAGNOSE_READ_ONLY : 0u);
    int rc = options_open(opt, &client);

    if (rc == 0)
        rc = pawl_diagnose(client, flags, &store);
    if (rc == 0)
        rc = client_probe(client);
    report_section(report, "connect", _("Connection"));
    if (rc == 0)
        report_add(report, LEVEL_OK, "connected", _("connected and authenticated"));
    else
        report_error(report, rc);
    if (store != NULL && name != NULL) {
        doctor_check_lock(report, opt, client, name, d->symptom != NULL);
        /* The user asked about this lock, so its problem comes before the store's. */
        report->keep_headline = report->worst >= LEVEL_WARN;
    }
    if (store != NULL)
        report_add_store(report, store);
    pawl_report_free(store);
    pawl_client_close(client);
}

static int apply_symptom(void *ret_symptom, const char *name)
{
    for (size_t i = 0; i < sizeof symptoms / sizeof symptoms[0]; i++) {
        *(const struct symptom **)ret_symptom = &symptoms[i];
        if (strcmp(symptoms[i].name, name) == 0)
            return 0;
    }
    return usage_error("doctor", _("--symptom must be stuck, oversold, twice or never, not '%s'"),
                       name);
}

int command_doctor(struct options *opt, int argc, char **argv)
{
    struct doctor d = { .symptom = NULL };
    const struct option_spec specs[] = {
        { "symptom", OPTION_STRING, &d.symptom, .apply = apply_symptom },
        { "production", OPTION_FLAG, .variable = &d.production },
        { "read-only", OPTION_FLAG, .variable = &d.read_only },
        { 0 },
    };
    int rc = options_parse(opt, argc, argv, specs);

    if (rc != OPTIONS_DONE)
        return rc;
    if (argc - optind > 1)
        return usage_error("doctor", _("expected at most one lock name"));
    rc = options_finish(opt);
    if (rc != 0)
        return rc;
    report_init(&d.report, opt->json);
    if (d.symptom != NULL) {
        report_section(&d.report, "symptom", _("Symptom"));
        report_add(&d.report, LEVEL_INFO, d.symptom->name, "%s", i18n_translate(d.symptom->causes));
        report_fix(&d.report, _("see docs/troubleshooting.md"));
    }
    run_checks(&d, opt, argc > optind ? argv[optind] : NULL);
    if (d.production) {
        report_section(&d.report, "questions", _("Manual checks"));
        for (size_t i = 0; i < sizeof questions / sizeof questions[0]; i++)
            report_add(&d.report, LEVEL_QUESTION, "question", "%s", i18n_translate(questions[i]));
    }
    return report_finish(&d.report);
}
