/* The SQL scripts in the folder sql/, which the build embeds as strings. */
#ifndef PAWLI_BACKEND_POSTGRESQL_SQL_H
#define PAWLI_BACKEND_POSTGRESQL_SQL_H

extern const char pawli_pg_connect_sql[], pawli_pg_diagnose_sql[], pawli_pg_schema_sql[];
extern const char pawli_pg_processes_sql[], pawli_pg_timeline_sql[];
extern const char pawli_pg_cancel_sql[], pawli_pg_recovery_sql[], pawli_pg_statistics_sql[];

/* A prefix for a statement that must see the latest commits, whatever the server's default
 * isolation level is. */
#define PAWLI_PG_READ_COMMITTED "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; "

#endif
