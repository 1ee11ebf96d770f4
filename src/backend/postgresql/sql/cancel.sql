-- Cancels this user's pawl writes that are stuck, including those of clients that have exited.
--
-- While a synchronous standby is down, commits wait. A client then times out and connects again,
-- but its old server process keeps waiting, and such processes would use up max_connections.
-- Canceling also works behind a pooler. A client that still waits for a canceled write repeats it.
-- The pattern below recognizes schema.sql by its first line. A client works without this query if
-- the server refuses it.
--
-- $1: the minimum age of a write to cancel, as an interval. It is 90 % of the command timeout.
SELECT pg_catalog.pg_cancel_backend(pid) FROM pg_catalog.pg_stat_activity
WHERE usename OPERATOR(pg_catalog.=) current_user
  AND datname OPERATOR(pg_catalog.=) pg_catalog.current_database()
  AND state OPERATOR(pg_catalog.=) 'active'
  AND query OPERATOR(pg_catalog.~) '^(CALL pawl.run_|[A-Z ]+; SELECT pawl.(init|sweep)_|'
                                   '-- The schema in which pawl)'
  AND (wait_event OPERATOR(pg_catalog.=) 'SyncRep' OR wait_event_type OPERATOR(pg_catalog.=) 'Lock')
  AND pg_catalog.age(pg_catalog.now(), query_start) OPERATOR(pg_catalog.>) $1
