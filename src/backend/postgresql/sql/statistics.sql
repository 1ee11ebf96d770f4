-- Reads the statistics on standbys, old snapshots and table bloat for `pawl doctor`. If the server
-- refuses this query, those checks are skipped.
SET LOCAL search_path = pg_catalog, pg_temp;
SELECT
    (SELECT count(*) FROM pg_stat_replication) AS n_standbys,
    (SELECT coalesce(max(age(backend_xmin)), 0) FROM pg_stat_activity
     WHERE datname = current_database() OR datname IS NULL) AS snapshot_age,
    coalesce(max(pg_stat_get_dead_tuples(oid)), 0) AS n_dead_rows,
    coalesce(max(pg_stat_get_live_tuples(oid)), 0) AS n_rows,
    coalesce(max(pg_total_relation_size(oid)), 0) / 1024 AS size_kb
FROM pg_class WHERE relname = 'entry' AND relnamespace = to_regnamespace('pawl')
