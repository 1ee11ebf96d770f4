-- What `pawl doctor` checks. Every user may read these.
SELECT
    split_part(current_setting('server_version'), ' ', 1) AS version,
    current_setting('fsync')::boolean AS has_fsync,
    current_setting('synchronous_standby_names') AS synchronous_standbys,
    (SELECT count(*) FROM pg_stat_replication) AS n_standbys,
    (SELECT coalesce(max(age(backend_xmin)), 0) FROM pg_stat_activity
     WHERE datname = current_database() OR datname IS NULL) AS snapshot_age,
    pg_stat_get_dead_tuples('pawl.entry'::regclass) AS n_dead_rows
