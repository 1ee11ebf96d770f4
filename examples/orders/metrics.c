/* Exports the service's counters and pawl_client_stats(). */
#include "metrics.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void describe(FILE *out, const char *name, const char *type, const char *help)
{
    fprintf(out, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, type);
}

static void scalar(FILE *out, const char *name, uint64_t value, const char *help)
{
    describe(out, name, strstr(name, "_total") != NULL ? "counter" : "gauge", help);
    fprintf(out, "%s %" PRIu64 "\n", name, value);
}

static void histogram(FILE *out, const char *name, const struct pawl_hist *hist, const char *help)
{
    uint64_t count = 0;

    describe(out, name, "histogram", help);
    for (int i = 0; i < PAWL_HIST_BUCKETS - 1; i++) {
        count += hist->bucket[i];
        fprintf(out, "%s_bucket{le=\"%g\"} %" PRIu64 "\n", name,
                (double)pawl_hist_bound_ms(i) / 1000, count);
    }
    fprintf(out, "%s_bucket{le=\"+Inf\"} %" PRIu64 "\n", name, hist->count);
    fprintf(out, "%s_sum %.3f\n", name, (double)hist->sum_ms / 1000);
    fprintf(out, "%s_count %" PRIu64 "\n", name, hist->count);
}

static void losses(FILE *out, const char *reason, uint64_t count)
{
    fprintf(out, "pawl_client_losses_total{reason=\"%s\"} %" PRIu64 "\n", reason, count);
}

static void print_client(FILE *out, const struct pawl_stats *s)
{
    scalar(out, "pawl_client_acquires_total", s->acquires, "Successful acquires.");
    scalar(out, "pawl_client_reentries_total", s->reentries, "Acquires by the current owner.");
    scalar(out, "pawl_client_canceled_total", s->canceled, "Canceled waits.");
    scalar(out, "pawl_client_failed_total", s->failed, "Acquires that returned an error.");
    scalar(out, "pawl_client_releases_total", s->releases, "Releases.");
    scalar(out, "pawl_client_renewals_total", s->renewals, "Successful renewals.");
    scalar(out, "pawl_client_late_renewals_total", s->late_renewals,
           "Renewals after half the lease.");
    scalar(out, "pawl_client_failed_renewals_total", s->failed_renewals, "Failed renewals.");
    scalar(out, "pawl_client_connects_total", s->connects, "Connections to the lock store.");
    scalar(out, "pawl_client_commands_total", s->commands, "Requests to the lock store.");
    scalar(out, "pawl_client_held", s->held, "Current holds.");
    scalar(out, "pawl_client_waiting", s->waiting, "Current waits.");
    describe(out, "pawl_client_losses_total", "counter", "Lost holds by reason.");
    losses(out, "taken", s->lost_taken);
    losses(out, "expired", s->lost_expired);
    losses(out, "unreachable", s->lost_unreachable);
    losses(out, "max_hold", s->lost_max_hold);
    losses(out, "revoked", s->lost_revoked);
    histogram(out, "pawl_client_wait_seconds", &s->wait_ms, "Time from acquire to grant.");
    histogram(out, "pawl_client_hold_seconds", &s->hold_ms, "Time from grant to release or loss.");
}

char *metrics_format(struct app *app)
{
    struct pawl_stats stats = { .size = sizeof stats };
    char *text = NULL;
    size_t len;
    FILE *out = open_memstream(&text, &len);

    if (out == NULL)
        return NULL;
    describe(out, "pawl_orders_info", "gauge", "Version and instance name.");
    fprintf(out, "pawl_orders_info{version=\"%s\",instance_name=\"%s\"} 1\n", pawl_version(),
            app->settings.instance);
    /* Zeros are included so that increase() sees the first event. */
    describe(out, "pawl_orders_submits_total", "counter", "Submissions by outcome.");
    for (int i = 0; i < N_OUTCOMES; i++)
        fprintf(out, "pawl_orders_submits_total{outcome=\"%s\"} %llu\n", outcomes[i].code,
                atomic_load(&app->n_submits[i]));
    scalar(out, "pawl_orders_requests", app->n_requests, "API requests in progress.");
    scalar(out, "pawl_orders_waiting", app->n_waiting, "Submissions waiting for a lock.");
    scalar(out, "pawl_orders_holds_past_expected_total", app->n_slow_holds,
           "Critical sections longer than --expected-hold-ms.");
    if (pawl_client_stats(app->pawl, &stats) == PAWL_OK)
        print_client(out, &stats);
    if (fclose(out) == 0)
        return text;
    free(text);
    return NULL;
}
