-- Returns the primary's system identifier and timeline. Each promotion begins a higher timeline of
-- the same system, so a client can recognize an old primary. A client works without this query if
-- the server refuses it.
SELECT system_identifier,
       pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8) AS timeline
FROM pg_catalog.pg_control_system()
