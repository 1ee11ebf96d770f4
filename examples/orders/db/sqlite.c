/* The SQLite driver. All instances share one file, so they must run on one host. */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <sqlite3.h>

#include "driver.h"
#include "support/log.h"

/* Anything that resembles a connection string is not taken as a file name. */
static bool sqlite_accepts(const char *location)
{
    if (strncmp(location, "sqlite:", 7) == 0)
        return location[7] != '\0' && location[7] != ':';
    return location[0] != '\0' && strpbrk(location, ":=") == NULL;
}

/* Retries every millisecond. SQLite's own handler backs off to 100 ms, which starves instances. */
static int on_busy(void *arg, int n_retries)
{
    const struct settings *settings = arg;

    (void)usleep(1000);
    return n_retries < settings->db_busy_ms;
}

/* Containers that mount only the file get separate write-ahead logs, and would lose orders. */
static bool is_mount_point(const char *path)
{
    struct statx st;

    return statx(AT_FDCWD, path, 0, 0, &st) == 0 &&
           (st.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
}

static int configure(sqlite3 *db, const struct settings *settings)
{
    char sql[128];
    int rc, n_retries = 0;

    (void)snprintf(
        sql, sizeof sql,
        "PRAGMA journal_mode=WAL; PRAGMA journal_size_limit=8388608; PRAGMA synchronous=%s",
        settings->db_sync);
    do /* the switch to WAL does not always call a busy handler */
        rc = sqlite3_exec(db, sql, NULL, NULL, NULL);
    while (rc == SQLITE_BUSY && on_busy((void *)settings, n_retries++));
    return rc == SQLITE_OK ? sqlite3_busy_handler(db, on_busy, (void *)settings) : rc;
}

static void *sqlite_connect(const struct settings *settings, bool create)
{
    const char *path = settings->db + (strncmp(settings->db, "sqlite:", 7) == 0 ? 7 : 0);
    int flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX | (create ? SQLITE_OPEN_CREATE : 0);
    sqlite3 *db = NULL;

    if (is_mount_point(path)) {
        log_line(LOG_ERROR, "sqlite: %s is a mount point; mount its directory instead", path);
        return NULL;
    }
    if (sqlite3_open_v2(path, &db, flags, NULL) != SQLITE_OK ||
        configure(db, settings) != SQLITE_OK) {
        log_line(LOG_ERROR, "sqlite: %s: %s", path, sqlite3_errmsg(db));
        (void)sqlite3_close(db);
        return NULL;
    }
    log_line(LOG_INFO, "sqlite: opened %s", sqlite3_db_filename(db, "main"));
    return db;
}

/* Writes to a deleted file would succeed, and be lost. */
static bool sqlite_is_reusable(void *db)
{
    int moved = 0;

    return sqlite3_file_control(db, "main", SQLITE_FCNTL_HAS_MOVED, &moved) == SQLITE_OK && !moved;
}

/* The connection's own list of statements serves as the cache. */
static sqlite3_stmt *prepare(sqlite3 *db, const char *sql)
{
    sqlite3_stmt *statement = NULL;

    while ((statement = sqlite3_next_stmt(db, statement)) != NULL)
        if (strcmp(sqlite3_sql(statement), sql) == 0)
            return statement;
    (void)sqlite3_prepare_v3(db, sql, -1, SQLITE_PREPARE_PERSISTENT, &statement, NULL);
    return statement;
}

static int sqlite_run(void *db, const char *sql, const char *const *params, int n_params,
                      struct db_row *ret_row)
{
    sqlite3_stmt *statement = prepare(db, sql);
    int rc = statement == NULL ? SQLITE_ERROR : SQLITE_OK;
    int rows = -1;

    for (int i = 0; i < n_params && rc == SQLITE_OK; i++)
        rc = sqlite3_bind_text(statement, i + 1, params[i], -1, SQLITE_STATIC);
    if (rc == SQLITE_OK)
        rc = sqlite3_step(statement);
    if (rc == SQLITE_ROW) {
        for (int i = 0; i < sqlite3_column_count(statement); i++)
            sqlite3_snprintf(ID_SIZE, ret_row->column[i], "%s", sqlite3_column_text(statement, i));
        rows = 1;
    } else if (rc == SQLITE_DONE) {
        rows = ret_row != NULL ? 0 : sqlite3_changes(db);
    } else {
        log_line(LOG_ERROR, "sqlite: %s", sqlite3_errmsg(db));
    }
    (void)sqlite3_reset(statement);
    return rows;
}

static void sqlite_close(void *db)
{
    for (sqlite3_stmt *statement; (statement = sqlite3_next_stmt(db, NULL)) != NULL;)
        (void)sqlite3_finalize(statement);
    (void)sqlite3_close(db);
}

const struct db_driver db_sqlite = {
    .dialect = PAWL_SQL_SQLITE,
    .single_writer = true,
    .begin = "BEGIN IMMEDIATE",
    .table_options = "WITHOUT ROWID",
    .accepts = sqlite_accepts,
    .connect = sqlite_connect,
    .is_reusable = sqlite_is_reusable,
    .run = sqlite_run,
    .close = sqlite_close,
};
