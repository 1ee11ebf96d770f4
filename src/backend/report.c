/* Builds the report of pawl_diagnose(). */
#include <stdarg.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "platform/libc.h"
#include "util/printable.h"

#define MAX_ARGS 4
#define MAX_ARG_LEN 256
#define ARG_SIZE PAWLI_ESCAPED_SIZE(MAX_ARG_LEN)

struct finding {
    struct pawl_finding result;
    const char *args[MAX_ARGS];
    char arg_texts[MAX_ARGS][ARG_SIZE];
    char server[ARG_SIZE];
    char message[];
};

static const char *copy_escaped(char buf[ARG_SIZE], const char *text)
{
    (void)pawli_escape(buf, text, strnlen(text, MAX_ARG_LEN));
    return buf;
}

static bool is_refusal(enum pawl_severity severity, const char *id)
{
    if (strcmp(id, "permission") == 0 || strcmp(id, pawl_result_name(PAWL_ENOPERM)) == 0)
        return false;
    return severity == PAWL_SEVERITY_FAIL || strcmp(id, "recovering") == 0;
}

void pawli_report_add(struct pawli_report *report, enum pawl_severity severity, const char *id,
                      const char *fix, const char *format, ...)
{
    struct pawl_report *result = &report->result;
    struct finding *f;
    struct pawl_finding **grown;
    size_t n = 0;
    char *out;
    va_list ap;

    if (pawli_report_wants_refusals(report) && !is_refusal(severity, id))
        return;
    f = malloc(sizeof *f + strlen(format) + sizeof f->arg_texts);
    grown =
        f == NULL ? NULL : reallocarray(result->findings, result->n_findings + 1, sizeof *grown);
    if (grown == NULL) {
        free(f);
        report->out_of_memory = true;
        return;
    }
    out = f->message;
    va_start(ap, format);
    for (const char *in = format; *in != '\0';) {
        if (strncmp(in, "%s", 2) == 0 && n < MAX_ARGS) {
            f->args[n] = copy_escaped(f->arg_texts[n], va_arg(ap, const char *));
            out = stpcpy(out, f->args[n++]);
            in += 2;
        } else {
            *out++ = *in++;
        }
    }
    va_end(ap);
    *out = '\0';
    f->result = (struct pawl_finding){
        .severity = severity,
        .id = id,
        .server = copy_escaped(f->server, report->server),
        .message = f->message,
        .fix = fix == NULL || severity == PAWL_SEVERITY_OK ? "" : fix,
        .format = format,
        .n_args = n,
        .args = f->args,
    };
    result->findings = grown;
    result->findings[result->n_findings++] = &f->result;
    result->worst = MAX(result->worst, severity);
}

void pawli_report_unverified(struct pawli_report *report, const char *id, const char *setting)
{
    bool production = (report->flags & PAWL_DIAGNOSE_PRODUCTION) != 0;

    pawli_report_add(report, production ? PAWL_SEVERITY_WARN : PAWL_SEVERITY_SKIPPED, id, NULL,
                     N_("cannot check %s"), setting);
}

void pawli_report_history(struct pawli_report *report, const char *text)
{
    pawli_report_add(report, *text != '\0' ? PAWL_SEVERITY_OK : PAWL_SEVERITY_SKIPPED, "history",
                     NULL, "%s", text);
}

void pawli_report_no_login(struct pawli_report *report)
{
    if ((report->flags & PAWL_DIAGNOSE_PRODUCTION) != 0)
        pawli_report_add(
            report, PAWL_SEVERITY_WARN, "auth",
            N_("require a password for every user, and add it to the address of every client"),
            N_("the server requires no password: anybody who reaches it can delete locks"));
}

void pawli_report_clear(struct pawl_report *report)
{
    for (size_t i = 0; i < report->n_findings; i++)
        free(report->findings[i]);
    free(report->findings);
    *report = (struct pawl_report){ 0 };
}

void pawl_report_free(struct pawl_report *report)
{
    if (report != NULL)
        pawli_report_clear(report);
    free(report);
}
