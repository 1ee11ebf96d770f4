-- Reads the server's settings and the state of the schema, for `pawl doctor` and before an
-- installation. It needs no privileges.
SET LOCAL search_path = pg_catalog, pg_temp;
WITH relations AS (
    SELECT relname FROM pg_class WHERE relnamespace = to_regnamespace('pawl')
)
SELECT
    split_part(current_setting('server_version'), ' ', 1) AS version,
    current_setting('fsync')::boolean AS has_fsync,
    current_setting('transaction_read_only')::boolean AS is_read_only,
    current_setting('synchronous_standby_names') AS synchronous_standbys,
    coalesce(has_schema_privilege(to_regnamespace('pawl'), 'CREATE'),
             has_database_privilege(current_database(), 'CREATE')) AS may_create,
    (SELECT min(pubname::text) FROM pg_publication WHERE puballtables) AS publication,
    (SELECT count(*) = 2 FROM relations WHERE relname IN ('entry', 'state')) AS has_logged_tables,
    (SELECT 'pawl.' || name
     FROM unnest('{entry, state, epoch, bound, counter, flush_marker, entry_pkey, entry_owner,
                   bound_latest, epoch_latest, request_v1, batch}'::text[]) name
     WHERE name NOT IN (TABLE relations) LIMIT 1) AS missing,
    -- An earlier release lacks the shortcuts for many holders, and has the general routines under
    -- their names. That is only slower, so `pawl doctor` must not report it as damage.
    (SELECT 'pawl.read_queue() pawl.new_holders() pawl.has_room()' FROM pg_proc
     WHERE pronamespace = to_regnamespace('pawl') AND proname IN ('read_queue', 'new_holders')
       AND encode(sha256(convert_to(replace(prosrc, E'\r', ''), 'UTF8')), 'hex') IN (
           '0eac469bd2e9bfcacf1c5d32779ed4643547eeea297124b7c304de6a4e227a34',
           'd7dbbee65beced39ca95d31cd7c6c27d61032f234058e8344499c42fe0a3206e')
     HAVING count(*) = 2) AS earlier_routines,
    (SELECT string_agg('$$' || replace(prosrc, E'\r', '') || '$$', '') FROM pg_proc
     WHERE pronamespace = to_regnamespace('pawl')) AS routines
