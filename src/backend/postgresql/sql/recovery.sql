-- Reads the milliseconds that are left of the recovery period after a promotion, without a write.
-- $1 is the client's recovery period. The user must be allowed to read pawl.state.
SELECT (pg_catalog.date_part(
            'epoch', pawl.recovery_end(promoted_at, recovery_ms, $1, pg_catalog.now())
                     - pg_catalog.now()) * 1000)::bigint AS recovery_left
FROM pawl.state ORDER BY first_token DESC LIMIT 1
