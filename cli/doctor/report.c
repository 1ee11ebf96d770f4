#include "doctor/doctor.h"

#include <stdio.h>
#include <string.h>

static const struct {
    const char *json_name;
    const char *color;
    const char *label;
} levels[] = {
    [LEVEL_OK] = { "ok", "\033[32m", N_("ok") },
    [LEVEL_INFO] = { "info", "", N_("note") },
    [LEVEL_QUESTION] = { "question", "\033[36m", N_("check") },
    [LEVEL_SKIPPED] = { "not-permitted", "", N_("skipped") },
    [LEVEL_WARN] = { "warn", "\033[33m", N_("WARN") },
    [LEVEL_FAIL] = { "fail", "\033[31m", N_("FAIL") },
};

static struct {
    json_t *findings; /* NULL before the first one */
    json_t *last;
    const char *section;
    enum level worst;
    const char *headline; /* The finding that the user should start with. */
    bool keep_headline;
} report;

void report_section(const char *id, const char *title)
{
    report.section = id;
    if (!options.json)
        (void)printf("\n%s\n", title);
}

void report_add(enum level level, const char *id, const char *format, ...)
{
    bool color = use_color();
    const char *text;
    va_list ap;

    va_start(ap, format);
    text = format_text_va(format, ap);
    va_end(ap);
    if (level > report.worst) {
        report.worst = level;
        if (!report.keep_headline)
            report.headline = text;
    }
    if (report.findings == NULL)
        report.findings = json_array();
    report.last = json_pack("{s:s,s:s,s:s,s:o*,s:s}", "step", report.section, "id", id, "level",
                            levels[level].json_name, "seen", json_string(text), "advice", "");
    (void)json_array_append_new(report.findings, report.last);
    if (!options.json)
        (void)printf("  %s%s%s: %s\n", color ? levels[level].color : "",
                     i18n_translate(levels[level].label), color ? "\033[0m" : "", text);
}

void report_fix(const char *format, ...)
{
    const char *text;
    va_list ap;

    va_start(ap, format);
    text = format_text_va(format, ap);
    va_end(ap);
    (void)json_object_set_new(report.last, "advice", json_string(text));
    if (!options.json)
        (void)printf("      -> %s\n", text);
}

void report_keep_headline(void)
{
    report.keep_headline = report.worst >= LEVEL_WARN;
}

static const char *translate_finding(const struct pawl_finding *finding)
{
    const char *text = "", *rest = i18n_translate(finding->format), *slot;

    for (size_t i = 0; i < finding->n_args && (slot = strstr(rest, "%s")) != NULL; i++) {
        text = format_text("%s%.*s%s", text, (int)(slot - rest), rest, finding->args[i]);
        rest = slot + 2;
    }
    return format_text("%s%s", text, rest);
}

void report_add_store(const struct pawl_report *store)
{
    static const enum level level_of[] = {
        [PAWL_SEVERITY_OK] = LEVEL_OK,           [PAWL_SEVERITY_INFO] = LEVEL_INFO,
        [PAWL_SEVERITY_SKIPPED] = LEVEL_SKIPPED, [PAWL_SEVERITY_WARN] = LEVEL_WARN,
        [PAWL_SEVERITY_FAIL] = LEVEL_FAIL,
    };

    for (size_t i = 0; i < store->n_findings; i++) {
        const struct pawl_finding *finding = store->findings[i];

        if (i == 0 || strcmp(finding->server, store->findings[i - 1]->server) != 0)
            report_section("server", finding->server[0] == '\0'
                                         ? _("Store")
                                         : format_text(_("Server %s"), finding->server));
        report_add(level_of[finding->severity], finding->id, "%s", translate_finding(finding));
        (void)json_object_set_new(report.last, "server", json_string(finding->server));
        if (finding->fix[0] != '\0')
            report_fix("%s", i18n_translate(finding->fix));
    }
}

int report_finish(void)
{
    enum level worst = report.worst;

    if (options.json)
        json_print(
            json_pack("{s:s,s:O}", "worst", levels[worst].json_name, "findings", report.findings));
    else if (worst >= LEVEL_WARN)
        (void)printf(_("\nResult: %s; start with: %s\n"), i18n_translate(levels[worst].label),
                     report.headline);
    else if (worst == LEVEL_SKIPPED)
        (void)printf("\n%s\n", _("Result: no problem found, but some checks could not be run"));
    else
        (void)printf("\n%s\n", _("Result: all checks passed"));
    json_decref(report.findings);
    return worst == LEVEL_FAIL ? 2 : worst == LEVEL_WARN;
}
