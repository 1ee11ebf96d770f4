-- While a synchronous standby is down, commits wait. A client then times out and connects again,
-- but its old server process does not notice, and they would use up max_connections. So cancel
-- pawl's writes that are stuck, also those of clients that have exited. This works behind a pooler,
-- and a client that still waits for one of them repeats it. A server may refuse this query.
-- $1: most of the client's command timeout, as an interval.
SELECT pg_catalog.pg_cancel_backend(pid) FROM pg_catalog.pg_stat_activity
WHERE usename OPERATOR(pg_catalog.=) current_user
  AND datname OPERATOR(pg_catalog.=) pg_catalog.current_database()
  AND state OPERATOR(pg_catalog.=) 'active'
  AND query OPERATOR(pg_catalog.~) '^(CALL pawl.run_|[A-Z ]+; SELECT pawl.(init|sweep)_|'
                                   '-- The schema in which pawl)'
  AND (wait_event OPERATOR(pg_catalog.=) 'SyncRep' OR wait_event_type OPERATOR(pg_catalog.=) 'Lock')
  AND pg_catalog.age(pg_catalog.now(), query_start) OPERATOR(pg_catalog.>) $1
