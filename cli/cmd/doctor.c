/* pawl doctor: check the connection, optionally one lock, and the store. */
#include <string.h>

#include "cmd/commands.h"
#include "doctor/doctor.h"

static const struct {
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

static void report_error(int rc)
{
    report_add(LEVEL_FAIL, pawl_result_name(rc), "%s (%s)", result_text(rc), pawl_error_detail());
    if (rc == PAWL_ENOPERM)
        report_fix("%s", permission_hint());
    else if (rc == PAWL_ESECRET || pawl_result_class(rc) == PAWL_CLASS_DENIED)
        report_fix(_("check the credentials in the URL, --username and --password-file"));
    else if (rc == PAWL_ETLS)
        report_fix(_(
            "check --ca-file and --server-name, and --cert-file and --key-file if the server requires a client certificate"));
    else if (rc == PAWL_ENOTPRIMARY && strstr(pawl_error_detail(), "is a replica") != NULL)
        report_fix(_("use the primary's address, or list both addresses in the URL"));
    else if (pawl_result_class(rc) == PAWL_CLASS_UNAVAILABLE)
        report_fix(_("check the address, the firewall, and that the server is running"));
}

static void run_checks(const char *name, unsigned flags, bool has_symptom)
{
    struct pawl_client *client = NULL;
    struct pawl_report *store = NULL;
    int rc = client_open(&client);

    if (rc == 0)
        rc = pawl_diagnose(client, flags, &store);
    if (rc == 0)
        rc = client_probe(client);
    report_section("connect", _("Connection"));
    if (rc == 0)
        report_add(LEVEL_OK, "connected", _("connected and authenticated"));
    else
        report_error(rc);
    if (store != NULL && name != NULL) {
        doctor_check_lock(client, name, has_symptom);
        /* The user asked about this lock, so its problem comes before the store's. */
        report_keep_headline();
    }
    if (store != NULL)
        report_add_store(store);
    pawl_report_free(store);
    pawl_client_close(client);
}

static const char *find_causes(const char *symptom)
{
    for (size_t i = 0; i < sizeof symptoms / sizeof symptoms[0]; i++)
        if (strcmp(symptoms[i].name, symptom) == 0)
            return i18n_translate(symptoms[i].causes);
    exit_usage(_("--symptom must be stuck, oversold, twice or never, not '%s'"), symptom);
}

int command_doctor(int argc, char **argv)
{
    const char *symptom = NULL, *causes;
    bool production = false, read_only = false;
    const struct option_spec specs[] = {
        { "symptom", OPTION_STRING, .variable = &symptom },
        { "production", OPTION_FLAG, .variable = &production },
        { "read-only", OPTION_FLAG, .variable = &read_only },
        { 0 },
    };

    options_parse(argc, argv, specs);
    causes = symptom == NULL ? NULL : find_causes(symptom);
    if (argc - optind > 1)
        exit_usage(_("expected at most one lock name"));
    options_finish();
    if (symptom != NULL) {
        report_section("symptom", _("Symptom"));
        report_add(LEVEL_INFO, symptom, "%s", causes);
        report_fix(_("see docs/troubleshooting.md"));
    }
    run_checks(argc > optind ? argv[optind] : NULL,
               (production ? PAWL_DIAGNOSE_PRODUCTION : 0u) |
                   (read_only ? PAWL_DIAGNOSE_READ_ONLY : 0u),
               symptom != NULL);
    if (production) {
        report_section("questions", _("Manual checks"));
        for (size_t i = 0; i < sizeof questions / sizeof questions[0]; i++)
            report_add(LEVEL_QUESTION, "question", "%s", i18n_translate(questions[i]));
    }
    return report_finish();
}
