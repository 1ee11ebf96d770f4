-- Identifies a primary's history. Each promotion begins a higher timeline of the same system. A
-- client works without this query if the server refuses it.
SELECT system_identifier,
       pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8) AS timeline
FROM pg_catalog.pg_control_system()
