/* The administrative calls on PostgreSQL: list, diagnose and init. They block the caller's thread,
 * and send one statement at a time. */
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
#include "backend/postgresql/errors.h"
#include "backend/postgresql/protocol.h"
#include "backend/postgresql/sql.h"
#include "backend/postgresql/store.h"
#include "platform/platform.h"
#include "util/glob.h"
#include "util/hex.h"
#include "util/list.h"
#include "util/printable.h"

#define PAGE_NAMES 1000
#define HEX_NAME_SIZE (2 * PAWL_NAME_MAX + 1)
#define SLOW_COMMIT_MS 100
#define MANY_DEAD_ROWS 100000
#define LARGE_TABLE_KB 51200
/* A table with more than this size per live row counts as bloated. It is several times what a row
 * and its index entries need. */
#define ROW_KB 2
#define OBJECT_NAME_SIZE 72
#define OLD_SNAPSHOT_TRANSACTIONS 100000

struct session {
    struct pawli_pg_statement statement;
    struct pawli_admin *admin;
    int64_t recovery_period_ms;
    bool has_table;
};

static void copy_settings(struct pawli_job *job, struct pawli_store *store)
{
    PAWLI_CONTAINER(job, struct session, statement.job)->recovery_period_ms = store->max_lease_ms;
    job->finish(job, 0, NULL);
}

/* Frees the rows of the last statement. Returns `result` unchanged. */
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

/* Runs a statement and waits for it. Its rows stay in s->statement until the next statement. */
static int run_statement(struct session *s, const char *sql, int n_params,
                         const char *const *params)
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

static bool is_true(const struct session *s, const char *column)
{
    return strcmp(text_of(s, column), "t") == 0;
}

/* Begins an administrative call, and checks that this user may use the schema. The login has
 * checked that already, but an untrusted user may have created the schema since then. */
static int session_open(struct session *s, struct pawli_admin *admin)
{
    int rc;

    *s = (struct session){ .statement.job.start = copy_settings, .admin = admin };
    rc = admin->run(admin, &s->statement.job);
    if (rc == 0)
        rc = run_statement(s, pawli_pg_connect_sql, 0, NULL);
    if (rc < 0)
        return rc;
    s->has_table = is_true(s, "has_table");
    return pawli_pg_check_access(s->statement.rows, admin->detail, sizeof admin->detail);
}

static bool contains(const char *text, const char *part, size_t len)
{
    while (*text != '\0' && strncmp(text, part, len) != 0)
        text++;
    return *text != '\0';
}

/* Returns true, and the object's name, if an object of the schema is missing or a routine's body
 * is neither that of schema.sql nor that of an earlier release. The session's last statement must
 * have been diagnose.sql. */
static bool find_defect(const struct session *s, char ret_name[OBJECT_NAME_SIZE])
{
    const char *at = pawli_pg_schema_sql;

    (void)snprintf(ret_name, OBJECT_NAME_SIZE, "%s", text_of(s, "missing"));
    while (ret_name[0] == '\0' && (at = strstr(at, "CREATE OR REPLACE")) != NULL) {
        const char *name = strstr(at, "pawl."), *body = strstr(at, "$$");

        at = strstr(body + 2, "$$") + 2;
        if (!contains(text_of(s, "routines"), body, (size_t)(at - body)) &&
            !contains(text_of(s, "earlier_routines"), name, strcspn(name, "(") + 1))
            (void)snprintf(ret_name, OBJECT_NAME_SIZE, "%.*s", (int)strcspn(name, "("), name);
    }
    return ret_name[0] != '\0';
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

    (void)pawli_hex_encode(hex_prefix, prefix, strlen(prefix));
    while (rc == 0 && s.has_table && n_names == PAGE_NAMES && !scan->truncated) {
        rc = run_statement(
            &s,
            "SELECT pawl.names_v1(pg_catalog.decode($1, 'hex'), pg_catalog.decode($2, 'hex'), $3)",
            3, params);
        n_names = rc == 0 && PQnfields(s.statement.rows) == 1 ? PQntuples(s.statement.rows) : 0;
        for (int i = 0; i < n_names && rc == 0 && !scan->truncated; i++) {
            char *name = PQgetvalue(s.statement.rows, i, 0);

            (void)snprintf(after, sizeof after, "%s", name);
            scan->truncated = n_scanned++ == scan->max_keys;
            rc = scan->truncated ? 0 : add_name(scan, name, strlen(prefix));
        }
    }
    if (rc == PAWL_EVERSION && s.has_table)
        (void)snprintf(admin->detail, sizeof admin->detail, PAWLI_PG_DAMAGED);
    return session_close(&s, rc);
}

int pawli_pg_find_traces(struct pawli_admin *admin, struct pawli_scan *scan)
{
    struct session s;
    int rc = session_open(&s, admin);

    if (rc == 0 && s.has_table)
        scan->traces = pawli_traces_of_used_store(admin);
    return session_close(&s, rc);
}

/* ---- Init ---- */

/* Adds advice on fixing the schema to the session's error detail. Returns `error` unchanged. */
static int explain_schema_error(struct session *s, int error)
{
    char cause[sizeof s->admin->detail];

    memcpy(cause, s->admin->detail, sizeof cause);
    pawli_pg_explain_schema_error(error, cause, s->admin->detail, sizeof s->admin->detail);
    return error;
}

static int install_schema(struct session *s)
{
    char name[OBJECT_NAME_SIZE];
    int rc = run_statement(s, pawli_pg_diagnose_sql, 0, NULL);
    bool is_complete;

    if (rc < 0)
        return rc;
    is_complete = !find_defect(s, name);
    rc = run_statement(s, pawli_pg_schema_sql, 0, NULL);
    /* If the schema is complete, ignore that this user may not run the script. A user who does not
     * own the schema may still use `pawl init` to raise the tokens or end a recovery period. */
    if (rc == 0 || (rc == PAWL_ENOPERM && is_complete))
        return 0;
    return explain_schema_error(s, rc);
}

static int run_init(struct session *s, uint64_t token_offset, bool force)
{
    char sql[192];
    int rc;

    (void)snprintf(sql, sizeof sql,
                   PAWLI_PG_READ_COMMITTED "SELECT pawl.init_v1(%s, %s, %s) AS recovery_left",
                   PAWLI_DECIMAL(token_offset), force ? "true" : "false",
                   PAWLI_DECIMAL(s->recovery_period_ms));
    rc = run_statement(s, sql, 0, NULL);
    s->statement.sql = NULL;
    return rc == PAWL_EVERSION ? explain_schema_error(s, rc) : rc;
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
        rc = install_schema(&s);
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

/* Reports on the schema and on publications that would replicate it. Returns whether the schema is
 * complete. */
static bool check_schema(const struct session *s, struct pawli_report *report)
{
    const char *publication = text_of(s, "publication");
    char name[OBJECT_NAME_SIZE];
    bool is_complete = !find_defect(s, name);

    if (is_complete)
        pawli_report_add(
            report, PAWL_SEVERITY_OK, "schema", NULL,
            N_("the primary has version 1 of the schema pawl, and this user may use it"));
    else if (s->has_table || text_of(s, "routines")[0] != '\0')
        pawli_report_add(report, PAWL_SEVERITY_FAIL, "schema",
                         N_("run `pawl init` of the latest release as the owner of the schema"),
                         N_("%s is missing, or differs from this release"), name);
    else if (is_true(s, "may_create"))
        pawli_report_add(
            report, PAWL_SEVERITY_INFO, "schema", NULL,
            N_("the schema pawl does not exist yet; the first acquire or `pawl init` creates it"));
    else
        pawli_report_add(report, PAWL_SEVERITY_FAIL, "schema",
                         N_("run `pawl init` as a user who may"),
                         N_("the schema pawl does not exist, and this user may not create it"));

    if (publication[0] != '\0')
        pawli_report_add(
            report, is_true(s, "has_logged_tables") ? PAWL_SEVERITY_WARN : PAWL_SEVERITY_FAIL,
            "publication",
            N_("publish only the application's tables, or run `pawl init` on each subscriber first, and then here"),
            N_("the publication %s covers all tables: a subscriber that lacks pawl's stops replicating"),
            publication);
    return is_complete;
}

/* Reports on the table pawl.state and the token counter. Returns whether the server can grant
 * locks. Raises s->recovery_period_ms, unless it is 0, to the longest period that any client has
 * used on the server. */
static bool check_state(struct session *s, struct pawli_report *report)
{
    const char *params[] = { PAWLI_DECIMAL(s->recovery_period_ms) };
    int rc = run_statement(
        s, "SELECT *, pg_catalog.pg_is_in_recovery() AS is_standby FROM pawl.status_v1($1)", 1,
        params);

    if (rc < 0) {
        pawli_report_add(report, PAWL_SEVERITY_FAIL, rc == PAWL_ENOPERM ? "permission" : "state",
                         N_("run `pawl init` of the latest release as the owner of the schema"),
                         N_("cannot read pawl.state: %s"), s->admin->detail);
        return false;
    }
    s->recovery_period_ms = number_of(s, "longest_period");
    /* A standby has no current timeline, and its counter is not the primary's. */
    if (is_true(s, "is_standby")) {
        pawli_report_add(
            report, PAWL_SEVERITY_WARN, "standby-reads",
            N_("give pawl the primary's address, or turn off load balancing for this database"),
            N_("a pooler has sent a read to a standby: pawl.state and the timeline were not checked, and lists of locks can be outdated"));
        return true;
    }
    if (is_true(s, "was_reset"))
        pawli_report_add(
            report, PAWL_SEVERITY_WARN, "state",
            N_("run `pawl init`; after a move from another store, repeat its --token-offset"),
            N_("pawl.state or pawl.counter is unused, or was reset or restored"));
    if (number_of(s, "lead_s") > 0)
        pawli_report_add(report, PAWL_SEVERITY_INFO, "tokens", NULL,
                         N_("tokens are %s s ahead of the server's clock"), text_of(s, "lead_s"));
    if (s->recovery_period_ms == 0 || is_true(s, "has_history"))
        return true;
    pawli_report_add(
        report, PAWL_SEVERITY_FAIL, "timeline",
        N_("grant EXECUTE on pg_current_wal_lsn and pg_walfile_name to the owner of the schema pawl, or set recovery_period=0 if no failover can lose commits"),
        N_("the server withholds its timeline, so a failover cannot be detected"));
    return false;
}

static void check_durability(const struct session *s, int64_t n_standbys,
                             struct pawli_report *report)
{
    bool production = (report->flags & PAWL_DIAGNOSE_PRODUCTION) != 0;
    enum pawl_severity unsafe = production ? PAWL_SEVERITY_FAIL : PAWL_SEVERITY_WARN;
    const char *synchronous = text_of(s, "synchronous_standbys");

    if (is_true(s, "has_fsync"))
        pawli_report_add(report, PAWL_SEVERITY_OK, "fsync", NULL, N_("fsync is on"));
    else
        pawli_report_add(report, unsafe, "fsync", N_("set fsync = on"),
                         N_("fsync is off: a crash of the host can lose held locks"));

    if (synchronous[0] != '\0')
        pawli_report_add(report, PAWL_SEVERITY_INFO, "standbys", NULL,
                         N_("grants wait for the synchronous standbys %s; connected standbys: %s"),
                         synchronous, n_standbys < 0 ? "?" : PAWLI_DECIMAL(n_standbys));
    if (s->recovery_period_ms > 0)
        pawli_report_add(report, PAWL_SEVERITY_INFO, "guarantee", NULL,
                         N_("no double grant after a crash, or after a failover if the old primary "
                            "stops serving; new locks then wait %s ms"),
                         PAWLI_DECIMAL(s->recovery_period_ms));
    else if (synchronous[0] == '\0' && n_standbys > 0)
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
    bool is_bloated = number_of(s, "size_kb") >= LARGE_TABLE_KB &&
                      number_of(s, "size_kb") / ROW_KB > number_of(s, "n_rows");

    pawli_report_add(report, is_old ? PAWL_SEVERITY_WARN : PAWL_SEVERITY_OK, "snapshot",
                     N_("end the long transaction; see backend_xmin in pg_stat_activity"),
                     N_("the oldest snapshot is %s transactions old"), text_of(s, "snapshot_age"));
    pawli_report_add(report, has_many ? PAWL_SEVERITY_WARN : PAWL_SEVERITY_OK, "dead-rows",
                     N_("check that autovacuum runs and that no old snapshot holds it back"),
                     N_("dead rows in pawl.entry: %s"), text_of(s, "n_dead_rows"));
    pawli_report_add(
        report, is_bloated ? PAWL_SEVERITY_WARN : PAWL_SEVERITY_OK, "size",
        N_("free the space: SET lock_timeout = '200ms', and then VACUUM FULL pawl.entry"),
        N_("the size of pawl.entry and its indexes is %s kB"), text_of(s, "size_kb"));
}

/* Replaces check_commit() in a diagnosis that must not write. */
static void check_write_settings(const struct session *s, bool lacks_standbys,
                                 struct pawli_report *report)
{
    if (is_true(s, "is_read_only"))
        pawli_report_add(report, PAWL_SEVERITY_FAIL, "write", NULL,
                         N_("the server refuses to write: %s"), "transaction_read_only = on");
    else if (lacks_standbys)
        pawli_report_add(
            report, PAWL_SEVERITY_FAIL, "write", NULL,
            N_("grants wait for the synchronous standbys %s, but too few are connected"),
            text_of(s, "synchronous_standbys"));
}

static void report_recovery(const struct session *s, const char *id, struct pawli_report *report)
{
    if (recovery_left_s(s) > 0)
        pawli_report_add(report, PAWL_SEVERITY_WARN, id, NULL,
                         N_("the server was promoted, and grants no locks for another %s s"),
                         PAWLI_DECIMAL(recovery_left_s(s)));
}

/* No routine of the schema reveals a recovery period without a write. So only a user who may read
 * pawl.state, such as the schema's owner, sees that period. */
static int find_refusals(struct session *s, struct pawli_report *report)
{
    const char *params[] = { PAWLI_DECIMAL(s->recovery_period_ms) };
    int rc = run_statement(s, pawli_pg_statistics_sql, 0, NULL);

    if (rc < 0)
        return rc;
    check_write_settings(s, is_true(s, "lacks_standbys"), report);
    if (is_true(s, "may_read_state") && run_statement(s, pawli_pg_recovery_sql, 1, params) == 0)
        report_recovery(s, "recovering", report);
    return 0;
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
    report_recovery(s, "recovery", report);
}

/* Reports the server's start time, which differs after a failover or a restore of its files, and
 * the file of pawl.entry, which differs after a restore of a dump. */
static int report_history(struct session *s, struct pawli_report *report)
{
    int rc = run_statement(
        s,
        "SELECT pg_catalog.concat_ws(' ', pg_catalog.date_part('epoch', "
        "pg_catalog.pg_postmaster_start_time())::numeric, "
        "pg_catalog.pg_relation_filepath(pg_catalog.to_regclass('pawl.entry'))) AS history, "
        "pg_catalog.pg_is_in_recovery() AS is_standby",
        0, NULL);

    if (rc == 0)
        pawli_report_history(report, is_true(s, "is_standby") ? "" : text_of(s, "history"));
    return rc;
}

/* Runs the checks of `pawl doctor`. A standby, an unsupported version and a lack of permissions
 * need no check here: the connection fails in those cases, and this function returns its error. */
int pawli_pg_diagnose(struct pawli_admin *admin, struct pawli_report *report)
{
    struct session s, other;
    int64_t n_standbys = -1;
    bool can_grant, lacks_standbys = false;
    int rc = session_open(&s, admin);

    if (rc == 0 && pawli_report_wants_history(report))
        return session_close(&s, report_history(&s, report));
    if (rc == 0 && pawli_report_wants_refusals(report))
        return session_close(&s, find_refusals(&s, report));
    if (rc == 0)
        rc = run_statement(&s, pawli_pg_diagnose_sql, 0, NULL);
    if (rc < 0)
        return session_close(&s, rc);
    pawli_report_add(report, PAWL_SEVERITY_OK, "version", NULL, "PostgreSQL %s",
                     text_of(&s, "version"));
    if (s.statement.lacks_tls)
        pawli_report_add(report, PAWL_SEVERITY_WARN, "tls",
                         N_("turn on ssl in the server, and use sslmode=verify-full"),
                         N_("the connection has fallen back to clear text"));
    if (s.statement.lacks_authentication)
        pawli_report_no_login(report);
    if (s.statement.has_pooler)
        pawli_report_add(
            report, PAWL_SEVERITY_WARN, "pooler",
            N_("give pawl a direct address or a pool of its own; if it has one, ignore this warning"),
            N_("the connection goes through a pooler: locking inside transactions deadlocks a pool that pawl shares with them"));

    /* Use a second struct session for the next queries, so that `s` keeps the rows of
     * diagnose.sql. */
    other = (struct session){ .admin = admin, .recovery_period_ms = s.recovery_period_ms };
    can_grant = check_schema(&s, report) && s.has_table && check_state(&other, report);
    s.recovery_period_ms = other.recovery_period_ms;
    if (run_statement(&other, pawli_pg_statistics_sql, 0, NULL) == 0) {
        n_standbys = number_of(&other, "n_standbys");
        lacks_standbys = is_true(&other, "lacks_standbys");
        check_vacuum(&other, report);
    } else {
        pawli_report_add(report, PAWL_SEVERITY_INFO, "statistics", NULL,
                         N_("standbys, snapshots and the table's size were not checked: %s"),
                         admin->detail);
    }
    PQclear(other.statement.rows);
    check_durability(&s, n_standbys, report);
    if ((report->flags & PAWL_DIAGNOSE_READ_ONLY) != 0)
        check_write_settings(&s, lacks_standbys, report);
    else if (can_grant)
        check_commit(&s, report);
    return session_close(&s, 0);
}
