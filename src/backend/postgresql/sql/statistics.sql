-- Reads the statistics on standbys, old snapshots and table bloat for `pawl doctor`, and what
-- makes the server refuse grants. If the server refuses this query, those checks are skipped.
SET LOCAL search_path = pg_catalog, pg_temp;
-- synchronous_standby_names is "NAME, ..." or "[FIRST | ANY] COUNT (NAME, ...)". It is compared with
-- the standbys' names, because their sync_state is hidden from ordinary users.
WITH synchronous AS (
    SELECT coalesce(parts[1]::bigint, 1) AS n_required, coalesce(parts[2], setting) AS names
    FROM current_setting('synchronous_standby_names') setting,
         regexp_match(setting, '^[^("0-9]*([0-9]+)[[:space:]]*[(](.*)[)]') parts
    WHERE setting <> ''
), candidates AS (
    SELECT lower(coalesce(replace(parts[1], '""', '"'), parts[2])) AS name
    FROM synchronous, regexp_matches(names, '"((?:[^"]|"")*)"|([^[:space:],]+)', 'g') parts
)
SELECT
    current_setting('transaction_read_only')::boolean AND NOT pg_is_in_recovery() AS is_read_only,
    current_setting('synchronous_standby_names') AS synchronous_standbys,
    (SELECT has_table_privilege(oid, 'SELECT') FROM pg_class
     WHERE relname = 'state' AND relnamespace = to_regnamespace('pawl')) AS may_read_state,
    (SELECT count(*) FROM pg_stat_replication) AS n_standbys,
    (SELECT n_required FROM synchronous) >
        (SELECT count(*) FROM pg_stat_replication
         WHERE EXISTS (SELECT FROM candidates WHERE name IN ('*', lower(application_name))))
        AS lacks_standbys,
    (SELECT coalesce(max(age(backend_xmin)), 0) FROM pg_stat_activity
     WHERE datname = current_database() OR datname IS NULL) AS snapshot_age,
    coalesce(max(pg_stat_get_dead_tuples(oid)), 0) AS n_dead_rows,
    coalesce(max(pg_stat_get_live_tuples(oid)), 0) AS n_rows,
    coalesce(max(pg_total_relation_size(oid)), 0) / 1024 AS size_kb
FROM pg_class WHERE relname = 'entry' AND relnamespace = to_regnamespace('pawl')
