/* Builds the report of pawl_diagnose(). */
#ifndef PAWLI_BACKEND_REPORT_H
#define PAWLI_BACKEND_REPORT_H

#include <stdbool.h>

#include <pawl_admin.h>

/* Marks a text for the CLI's translation catalog. */
#define N_(text) text

/* Formats a number as an argument of pawli_report_add(). Valid until the end of the block. */
#define PAWLI_NUMBER_SIZE 24
#define PAWLI_NUMBER(n) pawli_format_number((long long)(n), (char[PAWLI_NUMBER_SIZE]){ 0 })
const char *pawli_format_number(long long number, char *buf);

struct pawli_report {
    struct pawl_report result;
    unsigned flags;     /* PAWL_DIAGNOSE_* */
    char server[280];   /* Copied into each finding. The backend sets it. */
    bool out_of_memory; /* A finding was dropped, so pawl_diagnose() fails. */
};

/* Adds a finding. `id`, `fix` (may be NULL; dropped if the severity is OK) and `format` are static
 * strings. The format may contain only %s, at most four times. Its arguments may be untrusted. */
void pawli_report_add(struct pawli_report *report, enum pawl_severity severity, const char *id,
                      const char *fix, const char *format, ...)
    __attribute__((format(printf, 5, 6)));

/* Reports a safety check that could not be run. In production mode this is a warning. */
void pawli_report_unverified(struct pawli_report *report, const char *id, const char *setting);

#endif
