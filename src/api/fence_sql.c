/* The statements that fence a resource in a SQL database. Nothing is run here. The bindings get
 * them from this file, and a test compares docs/fencing.md with it. */
#include <inttypes.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <pawl.h>

#include "core/lock_name.h"
#include "core/result.h"
#include "engine/context.h"
#include "engine/handle.h"
#include "engine/lease.h"
#include "util/hex.h"

#define TABLE_SQL                                                                                  \
    "CREATE TABLE IF NOT EXISTS pawl_fence ("                                                      \
    "resource TEXT PRIMARY KEY, token BIGINT NOT NULL, owner TEXT NOT NULL)"

/* Stores a holder's fencing token for a resource, if it is higher than the stored token. An equal
 * token is accepted only from the same owner, because during a failover two primaries can give the
 * same token to different owners.
 * model: lease/claim */
#define CLAIM_SQL(a, b, c)                                                                         \
    "INSERT INTO pawl_fence (resource, token, owner) VALUES (" a ", " b ", " c ") "                \
    "ON CONFLICT (resource) DO UPDATE SET token = excluded.token, owner = excluded.owner "         \
    "WHERE excluded.token > pawl_fence.token "                                                     \
    "OR (excluded.token = pawl_fence.token AND excluded.owner = pawl_fence.owner)"

/* Checks that the resource still has this holder's token. It is an UPDATE and not a SELECT because
 * it must lock the row, so that no new holder can claim the resource between the check and the
 * commit. model: lease/write */
#define CHECK_SQL(a, b, c)                                                                         \
    "UPDATE pawl_fence SET token = token WHERE resource = " a " AND token = " b " AND owner = " c

/* Binary columns, because the default collation would treat names that differ in case as one. */
#define MYSQL_TABLE_SQL                                                                            \
    "CREATE TABLE IF NOT EXISTS pawl_fence (resource VARBINARY(512) PRIMARY KEY, "                 \
    "token BIGINT NOT NULL, owner VARBINARY(255) NOT NULL) ENGINE = InnoDB"

/* MySQL evaluates assignments from left to right. The owner must be assigned first, because its
 * condition compares with the old token. */
#define MYSQL_CLAIM_SQL                                                                            \
    "INSERT INTO pawl_fence (resource, token, owner) VALUES (@resource, @token, @owner) "          \
    "ON DUPLICATE KEY UPDATE owner = IF(@token > token, @owner, owner), "                          \
    "token = GREATEST(token, @token)"

/* The fencing check for MySQL. It uses SELECT FOR UPDATE, because drivers disagree on whether to
 * count a row that an UPDATE leaves unchanged. The SELECT also locks the row, and sees the latest
 * token even if the transaction has an older snapshot.
 *
 * From version 11.6.2, MariaDB by default raises an error if the row is newer than the snapshot. A
 * stale holder would get that error instead of a failed check. The first line disables this
 * behavior for the statement. All other servers read that line as a comment. */
#define MYSQL_CHECK_SQL                                                                            \
    "/*M!110602 SET STATEMENT innodb_snapshot_isolation = OFF FOR */ "                             \
    "SELECT 1 FROM pawl_fence WHERE resource = @resource AND token = @token AND owner = @owner "   \
    "FOR UPDATE"

/* The primary key is NONCLUSTERED because the key of a clustered index is limited to 900 bytes,
 * which is too short for a lock name. */
#define SQLSERVER_TABLE_SQL                                                                        \
    "IF OBJECT_ID(N'pawl_fence', N'U') IS NULL CREATE TABLE pawl_fence ("                          \
    "resource NVARCHAR(512) COLLATE Latin1_General_100_BIN2 PRIMARY KEY NONCLUSTERED, "            \
    "token BIGINT NOT NULL, owner NVARCHAR(255) COLLATE Latin1_General_100_BIN2 NOT NULL)"

/* HOLDLOCK keeps two concurrent claims of a new resource from both inserting a row. OUTPUT shows
 * success even if SET NOCOUNT hides the row count. MERGE requires the semicolon. */
#define SQLSERVER_CLAIM_SQL                                                                        \
    "MERGE pawl_fence WITH (HOLDLOCK) AS fence "                                                   \
    "USING (SELECT @resource AS resource) AS claim ON fence.resource = claim.resource "            \
    "WHEN MATCHED AND (@token > fence.token OR (@token = fence.token AND @owner = fence.owner)) "  \
    "THEN UPDATE SET token = @token, owner = @owner "                                              \
    "WHEN NOT MATCHED THEN INSERT (resource, token, owner) VALUES (@resource, @token, @owner) "    \
    "OUTPUT inserted.token;"

#define SQLSERVER_CHECK_SQL                                                                        \
    "UPDATE pawl_fence SET token = token OUTPUT inserted.token "                                   \
    "WHERE resource = @resource AND token = @token AND owner = @owner"

static const char *const statements[PAWL_SQL_SQLSERVER + 1][PAWL_SQL_CHECK + 1] = {
    [PAWL_SQL_SQLITE] = { [PAWL_SQL_TABLE] = TABLE_SQL,
                          [PAWL_SQL_CLAIM] = CLAIM_SQL("?1", "?2", "?3"),
                          [PAWL_SQL_CHECK] = CHECK_SQL("?1", "?2", "?3") },
    [PAWL_SQL_POSTGRESQL] = { [PAWL_SQL_TABLE] = TABLE_SQL,
                              [PAWL_SQL_CLAIM] = CLAIM_SQL("$1", "$2", "$3"),
                              [PAWL_SQL_CHECK] = CHECK_SQL("$1", "$2", "$3") },
    [PAWL_SQL_MYSQL] = { [PAWL_SQL_TABLE] = MYSQL_TABLE_SQL,
                         [PAWL_SQL_CLAIM] = MYSQL_CLAIM_SQL,
                         [PAWL_SQL_CHECK] = MYSQL_CHECK_SQL },
    [PAWL_SQL_SQLSERVER] = { [PAWL_SQL_TABLE] = SQLSERVER_TABLE_SQL,
                             [PAWL_SQL_CLAIM] = SQLSERVER_CLAIM_SQL,
                             [PAWL_SQL_CHECK] = SQLSERVER_CHECK_SQL },
};

const char *pawl_fence_sql(enum pawl_sql_dialect dialect, enum pawl_sql_statement statement)
{
    if ((unsigned)dialect > PAWL_SQL_SQLSERVER || (unsigned)statement > PAWL_SQL_CHECK)
        return NULL;
    return statements[dialect][statement];
}

/* Makes the lock check fail outside a transaction, where it would pass but protect nothing. Not
 * every driver knows whether a transaction is open, but PostgreSQL refuses a savepoint without
 * one. */
#define REQUIRE_TRANSACTION_SQL "SAVEPOINT pawl; RELEASE SAVEPOINT pawl; "

struct output {
    char *buf;
    size_t size;
    size_t len; /* length of the whole text, including what did not fit into buf */
};

__attribute__((format(printf, 2, 3))) static void print(struct output *out, const char *format, ...)
{
    size_t room = out->len < out->size ? out->size - out->len : 0;
    va_list args;

    va_start(args, format);
    out->len += (size_t)vsnprintf(room > 0 ? out->buf + out->len : NULL, room, format, args);
    va_end(args);
}

/* The SQL has the lock names in hexadecimal, so that neither the database's encoding nor a driver's
 * placeholder syntax can change them. */
int pawl_lock_assert_sql(const struct pawl_lock *lock, char *buf, size_t size)
{
    struct output out = { .buf = buf, .size = size };

    if (lock == NULL || (buf == NULL && size > 0))
        return pawli_fail(PAWL_EINVAL, "lock or buf is NULL");
    if ((lock->client->capabilities & PAWL_CAP_ASSERT_HELD) == 0)
        return pawli_fail(
            PAWL_ENOTSUP,
            "a transaction can check only a lock that is stored in its own PostgreSQL "
            "database, but this one is in %s; use a fencing token (docs/fencing.md), or in a test give pawl the test's database",
            lock->client->backend->name);
    print(&out, REQUIRE_TRANSACTION_SQL "SELECT ");
    for (size_t i = 0; i < lock->n_parts; i++) {
        const struct pawli_lease *lease = lock->parts[i]->lease;
        const struct pawli_name *name = lock->parts[i]->hold.name;
        char hex[2 * PAWL_NAME_MAX + 1];

        (void)pawli_hex_encode(hex, name->text, name->len);
        print(&out, "%spawl.assert_held(decode('%s', 'hex'), %" PRIu64 ")", i > 0 ? ", " : "", hex,
              lease->token);
    }
    return (int)out.len;
}
