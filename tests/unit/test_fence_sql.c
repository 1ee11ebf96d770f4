/* Runs the SQL fencing statements on SQLite, which also accepts the PostgreSQL dialect. */
#include "unit.h"

#include <pawl.h>
#include <sqlite3.h>

static void every_dialect_has_every_statement(void **state)
{
    static const char *const last_parameter[] = { "?3", "$3", "@owner", "@owner" };

    (void)state;
    for (int dialect = PAWL_SQL_SQLITE; dialect <= PAWL_SQL_SQLSERVER; dialect++) {
        for (int statement = PAWL_SQL_TABLE; statement <= PAWL_SQL_CHECK; statement++) {
            const char *text =
                pawl_fence_sql((enum pawl_sql_dialect)dialect, (enum pawl_sql_statement)statement);

            assert_non_null(text);
            assert_non_null(strstr(text, "pawl_fence"));
            assert_int_equal(strstr(text, last_parameter[dialect]) != NULL,
                             statement != PAWL_SQL_TABLE);
        }
    }
}

static void unknown_dialect_or_statement_is_rejected(void **state)
{
    (void)state;
    assert_null(pawl_fence_sql((enum pawl_sql_dialect)4, PAWL_SQL_TABLE));
    assert_null(pawl_fence_sql((enum pawl_sql_dialect) - 1, PAWL_SQL_TABLE));
    assert_null(pawl_fence_sql(PAWL_SQL_SQLITE, (enum pawl_sql_statement)3));
    assert_null(pawl_fence_sql(PAWL_SQL_SQLITE, (enum pawl_sql_statement) - 1));
}

struct base {
    sqlite3 *db;
    enum pawl_sql_dialect dialect;
};

/* Returns the number of changed rows. */
static int run(const struct base *base, enum pawl_sql_statement which, int64_t token,
               const char *owner)
{
    sqlite3_stmt *statement;
    const char *text = pawl_fence_sql(base->dialect, which);

    assert_int_equal(sqlite3_prepare_v2(base->db, text, -1, &statement, NULL), SQLITE_OK);
    if (which != PAWL_SQL_TABLE) {
        sqlite3_bind_text(statement, 1, "stock", -1, SQLITE_STATIC);
        sqlite3_bind_int64(statement, 2, token);
        sqlite3_bind_text(statement, 3, owner, -1, SQLITE_STATIC);
    }
    assert_int_equal(sqlite3_step(statement), SQLITE_DONE);
    sqlite3_finalize(statement);
    return sqlite3_changes(base->db);
}

static void a_stale_holder_neither_claims_nor_writes(void **state)
{
    const int64_t old = INT64_C(1795968769366486);
    struct base base;

    (void)state;
    for (int dialect = PAWL_SQL_SQLITE; dialect <= PAWL_SQL_POSTGRESQL; dialect++) {
        base.dialect = (enum pawl_sql_dialect)dialect;
        assert_int_equal(sqlite3_open(":memory:", &base.db), SQLITE_OK);
        (void)run(&base, PAWL_SQL_TABLE, 0, NULL);
        assert_int_equal(run(&base, PAWL_SQL_CLAIM, old, "a"), 1);
        assert_int_equal(run(&base, PAWL_SQL_CLAIM, old, "a"), 1); /* again, in another section */
        assert_int_equal(run(&base, PAWL_SQL_CLAIM, old, "b"), 0); /* two stores gave one token */
        assert_int_equal(run(&base, PAWL_SQL_CHECK, old, "a"), 1);
        assert_int_equal(run(&base, PAWL_SQL_CLAIM, old + 1, "b"), 1);
        assert_int_equal(run(&base, PAWL_SQL_CHECK, old, "a"), 0);
        assert_int_equal(run(&base, PAWL_SQL_CLAIM, old, "a"), 0);
        assert_int_equal(run(&base, PAWL_SQL_CHECK, old + 1, "b"), 1);
        sqlite3_close(base.db);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_dialect_has_every_statement),
        cmocka_unit_test(unknown_dialect_or_statement_is_rejected),
        cmocka_unit_test(a_stale_holder_neither_claims_nor_writes),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
