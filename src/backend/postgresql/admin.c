/* List, diagnose and init. They block, and send one statement at a time. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <libpq-fe.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/postgresql/connection.h"
#include "backend/postgresql/protocol.h"
#include "backend/postgresql/sql.h"
#include "backend/postgresql/store.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/glob.h"
#include "util/list.h"
#include "util/printable.h"

#define PAGE_NAMES 1000
#define HEX_NAME_SIZE (2 * PAWL_NAME_MAX + 1)
#define SLOW_COMMIT_MS 100
#define MANY_DEAD_ROWS 100000
#define OLD_SNAPSHOT_TRANSACTIONS 100000

struct session {
    struct pawli_pg_statement statement;
    struct pawli_admin *admin;
    int64_t recovery_period_ms;
};

static void copy_settings(struct pawli_job *job, struct pawli_store *store)
{
    PAWLI_CONTAINER(job, struct session, statement.job)->recovery_period_ms = store->max_lease_ms;
    job->finish(job, 0, NULL);
}

static int session_open(struct session *s, struct pawli_admin *admin)
{
    *s = (struct session){ .statement.job.start = copy_settings, .admin = admin };
    return admin->run(admin, &s->statement.job);
}

/* Returns `result`. */
static int session_close(struct session *s, int result)
{
    PQclear(s->statement.rows);
    return result;
}

static void queue_statement(struct pawli_job *job, struct pawli_store *store)
{
    pawli_list_append(&pawli_pg_store_of(store)->statements,
                      &PAWLI_CONTAINER(job, struct pawli_pg_statement, job)->link);
}

/* The rows are valid until the next statement. */
static int run(struct session *s, const char *sql, int n_params, const char *const *params)
{
    PQclear(s->statement.rows);
    s->statement = (struct pawli_pg_statement){
        .job.start = queue_statement, .sql = sql, .n_params = n_params, .params = params
    };
    return s->admin->run(s->admin, &s->statement.job);
}

static const char *text_of(const struct session *s, const char *column)
{
    return pawli_pg_column(s->statement.rows, column);
}

static int64_t number_of(const struct session *s, const char *column)
{
    return strtoll(text_of(s, column), NULL, 10);
}

/* ---- List ---- */

static int add_name(struct pawli_scan *scan, char *name, size_t prefix_len)
{
    size_t len;

    if (!pawli_pg_unhex(name, &len) || len <= prefix_len || len > PAWL_NAME_MAX)
        return PAWL_EPROTOCOL;
    if (!pawli_glob_match(scan->pattern, name + prefix_len))
        return 0;
    return scan->add(scan, name + prefix_len, len - prefix_len);
}

int pawli_pg_list(struct pawli_admin *admin, struct pawli_scan *scan)
{
    const char *prefix = admin->options->prefix != NULL ? admin->options->prefix : "";
    char hex_prefix[HEX_NAME_SIZE], after[HEX_NAME_SIZE] = "";
    const char *params[] = { hex_prefix, after, PAWLI_DECIMAL(PAGE_NAMES) };
    size_t n_scanned = 0;
    int n_names = PAGE_NAMES;
    struct session s;
    int rc = session_open(&s, admin);

    (void)pawli_pg_hex(hex_prefix, prefix, strlen(prefix));
    while (rc == 0 && n_names == PAGE_NAMES && !scan->truncated) {
        rc = run(&s, "SELECT pawl.names_v1(decode($1, 'hex'), decode($2, 'hex'), $3)", 3, params);
        n_names = rc == 0 && PQnfields(s.statement.rows) == 1 ? PQntuples(s.statement.rows) : 0;
        for (int i = 0; i < n_names && rc == 0 && !scan->truncated; i++) {
            char *name = PQgetvalue(s.statement.rows, i, 0);

            (void)snprintf(after, sizeof after, "%s", name);
            scan->truncated = n_scanned++ == scan->max_keys;
            rc = scan->truncated ? 0 : add_name(scan, name, strlen(prefix));
        }
    }
    return session_close(&s, rc);
}

/* ---- Init ---- */

/* The connection has created the schema if it was missing. */
static int run_init(struct session *s, uint64_t token_offset, bool force)
{
    const char *params[] = { PAWLI_DECIMAL(token_offset), force ? "t" : "f",
                             PAWLI_DECIMAL(s->recovery_period_ms) };

    return run(s, "SELECT pawl.init_v1($1, $2, $3) AS recovery_left", 3, params);
}

static int64_t recovery_left_s(const struct session *s)
{
    int64_t left_ms = number_of(s, "recovery_left");

    return left_ms > 0 ? (left_ms - 1) / 1000 + 1 : 0;
}

int pawli_pg_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags)
{
    struct session s;
    int rc = session_open(&s, admin);

    if (rc == 0)
        rc = run_init(&s, token_offset, (flags & PAWL_INIT_FORCE) != 0);
    if (rc == 0 && recovery_left_s(&s) > 0) {
        (void)snprintf(admin->detail, sizeof admin->detail,
                       "the server was promoted, and its recovery period lasts another %lld s",
                       (long long)recovery_left_s(&s));
        rc = PAWL_ENOTREADY;
    }
    return session_close(&s, rc);
}

/* ---- Diagnose ---- */

static void check_durability(const struct session *s, struct pawli_report *report)
{
    bool production = (report->flags & PAWL_DIAGNOSE_PRODUCTION) != 0;
    enum pawl_severity unsafe = production ? PAWL_SEVERITY_FAIL : PAWL_SEVERITY_WARN;
    const char *synchronous = text_of(s, "synchronous_standbys");

    if (strcmp(text_of(s, "has_fsync"), "t") == 0)
        pawli_report_add(report, PAWL_SEVERITY_OK, "fsync", NULL, N_("fsync is on"));
    else
        pawli_report_add(report, unsafe, "fsync", N_("set fsync = on"),
                         N_("fsync is off: a crash of the host can lose held locks"));

    if (synchronous[0] != '\0')
        pawli_report_add(report, PAWL_SEVERITY_INFO, "standbys", NULL,
                         N_("grants wait for the synchronous standbys %s; connected standbys: %s"),
                         synchronous, text_of(s, "n_standbys"));
    if (s->recovery_period_ms > 0)
        pawli_report_add(report, PAWL_SEVERITY_INFO, "guarantee", NULL,
                         N_("no double grant after a crash, or after a failover if the old primary "
                            "stops serving; new locks then wait %s ms"),
                         PAWLI_DECIMAL(s->recovery_period_ms));
    else if (synchronous[0] == '\0' && number_of(s, "n_standbys") > 0)
        pawli_report_add(report, unsafe, "guarantee",
                         N_("remove recovery_period=0, or set synchronous_standby_names"),
                         N_("recovery_period is off and the standbys are asynchronous: a failover "
                            "can cause a double grant"));
    else
        pawli_report_add(report, PAWL_SEVERITY_INFO, "guarantee", NULL,
                         N_("recovery_period is off: a failover is safe only to a synchronous "
                            "standby"));
}

static void check_vacuum(const struct session *s, struct pawli_report *report)
{
    bool is_old = number_of(s, "snapshot_age") >= OLD_SNAPSHOT_TRANSACTIONS;
    bool has_many = number_of(s, "n_dead_rows") >= MANY_DEAD_ROWS;

    pawli_report_add(report, is_old ? PAWL_SEVERITY_WARN : PAWL_SEVERITY_OK, "snapshot",
                     N_("end the long transaction; see backend_xmin in pg_stat_activity"),
                     N_("the oldest snapshot is %s transactions old"), text_of(s, "snapshot_age"));
    pawli_report_add(report, has_many ? PAWL_SEVERITY_WARN : PAWL_SEVERITY_OK, "dead-rows",
                     N_("check that autovacuum runs and that no old snapshot holds it back"),
                     N_("dead rows in pawl.entry: %s"), text_of(s, "n_dead_rows"));
}

static void check_commit(struct session *s, struct pawli_report *report)
{
    int64_t start_ns = pawli_boot_ns();
    int rc = run_init(s, 0, false);
    int64_t took_ms = (pawli_boot_ns() - start_ns) / PAWLI_NS_PER_MS + 1;

    if (rc < 0) {
        pawli_report_add(report, PAWL_SEVERITY_FAIL, "write",
                         N_("check the disk and the synchronous standbys"),
                         N_("a commit failed: %s"), s->admin->detail);
        return;
    }
    pawli_report_add(report, took_ms > SLOW_COMMIT_MS ? PAWL_SEVERITY_WARN : PAWL_SEVERITY_OK,
                     "write", N_("check the disk and the synchronous standbys"),
                     N_("a commit took %s ms"), PAWLI_DECIMAL(took_ms));
    if (recovery_left_s(s) > 0)
        pawli_report_add(report, PAWL_SEVERITY_WARN, "recovery", NULL,
                         N_("the server was promoted, and grants no locks for another %s s"),
                         PAWLI_DECIMAL(recovery_left_s(s)));
}

/* A connection exists only to a primary of a supported version, on which the user may run this
 * release's routines. Anything else is reported as its error. */
int pawli_pg_diagnose(struct pawli_admin *admin, struct pawli_report *report)
{
    struct session s;
    int rc = session_open(&s, admin);

    if (rc == 0)
        rc = run(&s, pawli_pg_diagnose_sql, 0, NULL);
    if (rc < 0)
        return session_close(&s, rc);
    pawli_report_add(report, PAWL_SEVERITY_OK, "version", NULL, "PostgreSQL %s",
                     text_of(&s, "version"));
    pawli_report_add(report, PAWL_SEVERITY_OK, "schema", NULL,
                     N_("the primary has version 1 of the schema pawl, and this user may use it"));
    if (s.statement.lacks_tls)
        pawli_report_add(report, PAWL_SEVERITY_WARN, "tls",
                         N_("turn on ssl in the server, and use sslmode=verify-full"),
                         N_("the connection has fallen back to clear text"));
    if (s.statement.is_trusted)
        pawli_report_no_login(report);
    if (s.statement.has_pooler)
        pawli_report_add(report, PAWL_SEVERITY_INFO, "pooler", NULL,
                         N_("the connection goes through a pooler, so waiters poll"));
    check_durability(&s, report);
    check_vacuum(&s, report);
    if ((report->flags & PAWL_DIAGNOSE_READ_ONLY) == 0)
        check_commit(&s, report);
    return session_close(&s, 0);
}
