-- The first query on a connection. It works on a standby and without the schema.
-- $1: half of the client's command timeout, in milliseconds.
SELECT
    pg_is_in_recovery() OR current_setting('transaction_read_only')::boolean AS is_read_only,
    current_setting('server_version_num') AS version,
    pg_backend_pid() AS pid,
    (date_part('epoch', clock_timestamp()) * 1e6)::bigint AS now_us,
    quote_ident(current_user) AS role,

    -- NULL if the schema is missing.
    (SELECT has_schema_privilege(n.oid, 'USAGE') AND has_function_privilege(p.oid, 'EXECUTE')
     FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
     WHERE n.nspname = 'pawl' AND p.proname = 'run_v1') AS may_run,

    -- While a synchronous standby is down, commits wait. A client then times out and connects
    -- again, but its old server process does not notice, and they would use up max_connections.
    -- So cancel pawl's writes that are stuck, also those of clients that have exited. This works
    -- through a pooler, and a client that still waits for one of them repeats it. The last pattern
    -- is the beginning of schema.sql.
    (SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity
     WHERE usename = current_user AND datname = current_database()
       AND state = 'active'
       AND query ~ '^(CALL pawl.run_|SELECT pawl.init_|-- The schema in which pawl)'
       AND (wait_event = 'SyncRep' OR wait_event_type = 'Lock')
       AND query_start < now() - $1::bigint * interval '1 ms') AS n_canceled
