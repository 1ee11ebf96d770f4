-- Returns the id of this server process, and terminates the processes of the client's stalled
-- connections, whose ids are in $1. A pid can be reused, so an id includes the start time. A client
-- works without this query if the server refuses it.
SELECT
    pg_catalog.min(id) FILTER (WHERE pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid()) AS own,
    pg_catalog.string_agg(CASE WHEN pg_catalog.pg_terminate_backend(pid) THEN id END, ' ')
        FILTER (WHERE id OPERATOR(pg_catalog.=) ANY (pg_catalog.string_to_array($1, ' '))) AS alive
FROM pg_catalog.pg_stat_get_activity(NULL),
     pg_catalog.concat(pid, '@', pg_catalog.date_part('epoch', backend_start)) AS id
WHERE backend_start IS NOT NULL
