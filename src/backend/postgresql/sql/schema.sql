-- The schema in which pawl keeps its locks, for PostgreSQL 12 or later.
--
-- A client runs this script by itself if the schema is missing and its user may create it.
-- Otherwise run it once as any user who may; it needs no superuser, and can be run again. Then:
--
--     GRANT USAGE ON SCHEMA pawl TO app;
--     GRANT EXECUTE ON ALL ROUTINES IN SCHEMA pawl TO app;
--
-- A lock is a queue of rows in pawl.entry, in the order of their tokens. The rows at the front hold
-- the lock. Clients decide that from a list of the queue; the routines here only store the rows.
-- Four rules make this safe:
--
-- 1. A batch takes an advisory lock on each of its names first, and runs in READ COMMITTED. So it
--    sees all earlier changes of those queues, and a new row always joins the end of its queue.
-- 2. A lock passes on only when a row is deleted, and a row is never deleted while a transaction
--    that has passed pawl.assert_held() for it is open.
-- 3. Every change is durable before a client sees it, except a release that empties its queue.
-- 4. A promoted standby may lack recent changes. It adds no row and lets none expire until every
--    lease of the old primary has ended: the recovery period.
--
-- Clients call only the routines whose names end in a version. A later release adds new ones
-- beside them, so that old and new clients can run together.

BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL client_min_messages = warning;
SET LOCAL search_path = pg_catalog, pg_temp;

---- Tables ----------------------------------------------------------------------------------------

DO $$
BEGIN
    -- Several clients may start at once. The first key of pawl's advisory locks is "pawl" in ASCII
    -- for lock names, and the next number for everything else.
    PERFORM pg_advisory_xact_lock(1885435757, 0);

    -- IF NOT EXISTS would need the CREATE privilege even if the schema exists.
    IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'pawl') THEN
        CREATE SCHEMA pawl;
    END IF;
    IF to_regclass('pawl.state') IS NOT NULL THEN
        IF (SELECT schema_version FROM pawl.state) > 1 THEN
            RAISE 'the schema "pawl" belongs to a later release of pawl' USING ERRCODE = 'PW002';
        END IF;
        RETURN;
    END IF;

    -- Fencing tokens and row versions. With a cache, sessions would draw them out of order.
    CREATE SEQUENCE pawl.counter CACHE 1;

    -- One row for each owner that holds a lock or waits for it. There is no other index, so that a
    -- renewal is a HOT update. Truncating the table would take an exclusive lock on it.
    CREATE TABLE pawl.entry (
        token      bigint NOT NULL,      -- the fencing token, and the place in the queue
        version    bigint NOT NULL,      -- changes with every write
        expires_at timestamptz NOT NULL, -- '-infinity': ended, but kept in place by rule 2
        mode       integer NOT NULL,     -- 0: exclusive, 1: shared, 2: semaphore
        permits    integer NOT NULL,     -- of a semaphore; otherwise 0
        name       bytea NOT NULL,       -- with the client's prefix
        id         text COLLATE "C" NOT NULL, -- the same for all processes of one owner
        channel    text COLLATE "C",     -- where the client listens; NULL if it polls
        value      bytea NOT NULL,       -- the owner and its holds, which only clients interpret
        min_token  bigint NOT NULL DEFAULT 0, -- no row ahead of this one has a lower token
        PRIMARY KEY (name, token)
    ) WITH (vacuum_truncate = false, autovacuum_vacuum_scale_factor = 0,
            autovacuum_vacuum_threshold = 1000);

    -- One row. It has a key because a table without one cannot be updated once it is published.
    CREATE TABLE pawl.state (
        schema_version integer PRIMARY KEY,
        history        text,            -- the system identifier and timeline of the last epoch
        recovery_ms    bigint NOT NULL, -- the longest recovery period of any client with a lease
        promoted_at    timestamptz,     -- when a client noticed the last promotion
        promoted_token bigint NOT NULL  -- lower tokens and versions are from before it
    );
    INSERT INTO pawl.state VALUES (1, NULL, 0, NULL, 0);

    -- An epoch is a time in which the server has lost no commit. The table has one row. Because it
    -- is unlogged, it is empty after a crash and on a promoted standby.
    CREATE UNLOGGED TABLE pawl.epoch (
        first_token       bigint NOT NULL,      -- also identifies the epoch
        -- A restored dump or a copy of the database has this row too, but has lost commits. It is
        -- in another file, or on another server.
        file              text NOT NULL,
        server_started_at timestamptz NOT NULL,
        next_sweep_at     timestamptz NOT NULL
    );

    CREATE TYPE pawl.request_v1 AS (
        op        text,    -- read, list, inspect, create, update, renew or remove
        name      bytea,
        -- The client knows that the queue has no lower token. An old snapshot, as during pg_dump,
        -- keeps deleted rows in the index, and each request would have to step over all of them.
        min_token bigint,
        lists     boolean, -- reply with the whole queue
        id        text,
        token     bigint,  -- these two are of the row as the client knows it, or 0
        version   bigint,
        lease_ms  bigint,  -- 0 keeps the expiry
        mode      integer,
        permits   integer,
        value     bytea
    );

    -- What the requests of one batch share.
    CREATE TYPE pawl.batch AS (
        now            timestamptz,
        expired_until  timestamptz, -- now, or '-infinity' during a recovery period
        recovery_end   timestamptz, -- NULL outside a recovery period
        promoted_token bigint,
        channel        text
    );
END $$;

---- Crashes and promotions ------------------------------------------------------------------------

CREATE OR REPLACE FUNCTION pawl.unix_us(moment timestamptz) RETURNS bigint
LANGUAGE sql STABLE AS $$
    SELECT (date_part('epoch', moment) * 1e6)::bigint
$$;

-- The epoch of this server, or no row if none has begun.
CREATE OR REPLACE VIEW pawl.current_epoch AS
    SELECT * FROM pawl.epoch
    WHERE file = pg_relation_filepath('pawl.epoch')
      AND server_started_at = pg_postmaster_start_time();

-- Runs on first use, and after a restart, a crash, a promotion or a restore.
CREATE OR REPLACE FUNCTION pawl.begin_epoch() RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    old_history text;
    new_history text := (pg_control_system()).system_identifier || '/'
                        || left(pg_walfile_name(pg_current_wal_lsn()), 8);
    new_token   bigint;
BEGIN
    SELECT history INTO old_history FROM pawl.state FOR UPDATE;
    IF EXISTS (SELECT FROM pawl.current_epoch) THEN
        RETURN; -- another session was first
    END IF;

    -- The old primary may have issued tokens that this server has not seen. The counter grows more
    -- slowly than the clock in microseconds, so the clock is beyond them. If a token offset has put
    -- the counter ahead of the clock, a margin has to cover them.
    new_token := nextval('pawl.counter');
    IF new_token < pawl.unix_us(clock_timestamp()) THEN
        new_token := pawl.unix_us(clock_timestamp());
    ELSIF old_history <> new_history THEN
        new_token := new_token + 1000000000;
    END IF;
    PERFORM setval('pawl.counter', new_token);

    IF old_history <> new_history THEN
        UPDATE pawl.state SET promoted_at = clock_timestamp(), promoted_token = new_token;
    END IF;
    UPDATE pawl.state SET history = new_history;
    DELETE FROM pawl.epoch;
    INSERT INTO pawl.epoch VALUES (new_token, pg_relation_filepath('pawl.epoch'),
                                   pg_postmaster_start_time(), clock_timestamp());
END $$;

-- The end of the recovery period for a client with this setting, or NULL if it is over.
CREATE OR REPLACE FUNCTION pawl.recovery_end(promoted_at timestamptz, longest_ms bigint,
                                             client_ms bigint, now timestamptz)
RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN client_ms > 0
           THEN nullif(greatest(promoted_at + greatest(longest_ms, client_ms) * interval '1 ms',
                                now), now) END
$$;

---- Requests --------------------------------------------------------------------------------------
-- Each returns one line: STATUS MIN_TOKEN, and then ;ENTRY for each row that the client needs.
--
--     read       nothing was written
--     written    the row was created or updated
--     reordered  the same, and waiters must list the queue again
--     deleted    the row was deleted, and others remain
--     emptied    the last row was deleted
--     ended      the row has ended, but keeps its place (rule 2)
--     changed    refused: the row is gone or has another version
--     recovering refused because of a promotion (rule 4)

-- ID TOKEN VERSION MODE PERMITS REMAINING_MS [VALUE]. REMAINING_MS is 0 if the row has ended.
CREATE OR REPLACE FUNCTION pawl.format_entry(e pawl.entry, b pawl.batch, with_value boolean)
RETURNS text LANGUAGE sql STABLE AS $$
    SELECT concat_ws(' ', e.id, e.token, e.version, e.mode, e.permits,
        CASE WHEN e.expires_at = '-infinity' THEN 0
        ELSE ceil(date_part('epoch', greatest(e.expires_at, b.recovery_end) - b.now) * 1e3)::bigint
        END,
        CASE WHEN with_value THEN encode(e.value, 'hex') END)
$$;

-- Sends "NAME ID TOKEN" for a deleted row, or "NAME" for another change. Commits that notify wait
-- for each other across the whole server, so only other clients in this queue are notified.
CREATE OR REPLACE FUNCTION pawl.notify_queue(r pawl.request_v1, b pawl.batch, deleted boolean)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_notify(channel, encode(r.name, 'hex')
                      || CASE WHEN deleted THEN concat(' ', r.id, ' ', r.token) ELSE '' END)
    FROM (SELECT DISTINCT channel FROM pawl.entry WHERE name = r.name AND token >= r.min_token) c
    WHERE channel <> coalesce(b.channel, '');
END $$;

-- A transaction that has checked a row holds FOR KEY SHARE on it. FOR UPDATE conflicts with that,
-- so SKIP LOCKED leaves such a row alone (rule 2). Waiters list again when a row is due, and need
-- no notification.
CREATE OR REPLACE FUNCTION pawl.delete_expired(r pawl.request_v1, b pawl.batch) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM pawl.entry WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM pawl.entry
        WHERE name = r.name AND token >= r.min_token AND expires_at <= b.expired_until
        FOR UPDATE SKIP LOCKED));
    UPDATE pawl.entry SET expires_at = '-infinity'
    WHERE name = r.name AND token >= r.min_token
      AND expires_at <= b.expired_until AND expires_at > '-infinity';
END $$;

-- read, list, inspect and create.
CREATE OR REPLACE FUNCTION pawl.read_queue(r pawl.request_v1, b pawl.batch) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    status      text := 'read';
    first_token bigint;
    has_expired boolean;
    own_token   bigint;
    own_version bigint;
BEGIN
    SELECT min(token), bool_or(expires_at <= b.expired_until),
           min(token) FILTER (WHERE id = r.id AND expires_at > b.expired_until),
           min(version) FILTER (WHERE id = r.id AND expires_at > b.expired_until)
    INTO first_token, has_expired, own_token, own_version
    FROM pawl.entry WHERE name = r.name AND token >= r.min_token;

    -- The old primary may have deleted this owner's row and granted the lock to the next in the
    -- queue, and the promotion may have brought the row back. The owner must not take it up again.
    IF own_token <> r.token AND own_version < b.promoted_token THEN
        RETURN 'recovering 0';
    END IF;
    IF has_expired THEN
        PERFORM pawl.delete_expired(r, b);
    END IF;
    IF r.op = 'create' AND own_token IS NULL THEN
        IF b.recovery_end IS NOT NULL THEN
            RETURN 'recovering 0';
        END IF;
        status := 'written';
        own_token := nextval('pawl.counter');
        INSERT INTO pawl.entry VALUES (own_token, own_token, b.now + r.lease_ms * interval '1 ms',
                                       r.mode, r.permits, r.name, r.id, b.channel, r.value,
                                       coalesce(first_token, own_token));
    END IF;

    RETURN concat(status, ' ', coalesce(first_token, own_token, r.min_token), (
        SELECT string_agg(';' || pawl.format_entry(e, b, r.op = 'inspect' OR token = own_token), ''
                          ORDER BY token)
        FROM pawl.entry e
        WHERE name = r.name AND token >= r.min_token AND (r.lists OR token = own_token)));
END $$;

-- Most queues have no expired row and none of this owner, and then an INSERT is enough.
CREATE OR REPLACE FUNCTION pawl.create_entry(r pawl.request_v1, b pawl.batch) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    new_token   bigint := nextval('pawl.counter');
    first_token bigint;
    rows_ahead  text;
BEGIN
    INSERT INTO pawl.entry
    SELECT new_token, new_token, b.now + r.lease_ms * interval '1 ms',
           r.mode, r.permits, r.name, r.id, b.channel, r.value, coalesce(min(token), new_token)
    FROM pawl.entry WHERE name = r.name AND token >= r.min_token
    HAVING b.recovery_end IS NULL
       AND count(*) FILTER (WHERE id = r.id OR expires_at <= b.expired_until) = 0
    RETURNING min_token INTO first_token;
    IF NOT FOUND THEN
        RETURN pawl.read_queue(r, b);
    END IF;

    IF r.lists AND first_token <> new_token THEN
        SELECT string_agg(';' || pawl.format_entry(e, b, false), '' ORDER BY token) INTO rows_ahead
        FROM pawl.entry e WHERE name = r.name AND token >= first_token AND token < new_token;
    END IF;
    RETURN format('written %1$s%2$s;%3$s %4$s %4$s %5$s %6$s %7$s',
                  first_token, rows_ahead, r.id, new_token, r.mode, r.permits, r.lease_ms);
END $$;

-- update, and renew, which is an update by a client that holds the lock.
CREATE OR REPLACE FUNCTION pawl.update_entry(r pawl.request_v1, b pawl.batch) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    previous pawl.entry;
    updated  pawl.entry;
BEGIN
    SELECT * INTO previous FROM pawl.entry
    WHERE name = r.name AND token = r.token AND version = r.version
      AND expires_at > b.expired_until;
    IF NOT FOUND THEN
        RETURN 'changed 0';
    END IF;

    -- A waiter's row may have expired on the old primary, which then granted the lock to a row that
    -- the promotion has lost. If the waiter could extend its row, it would be a second holder.
    IF b.recovery_end IS NOT NULL AND r.op <> 'renew' AND previous.version < b.promoted_token THEN
        RETURN 'recovering 0';
    END IF;

    -- A downgrade would admit readers while a transaction relies on the exclusive lock. The row
    -- then stays exclusive until a later write.
    IF r.mode <> previous.mode THEN
        PERFORM FROM pawl.entry WHERE name = r.name AND token = r.token FOR UPDATE SKIP LOCKED;
        IF NOT FOUND THEN
            r.mode := previous.mode;
        END IF;
    END IF;

    UPDATE pawl.entry
    SET version = nextval('pawl.counter'), mode = r.mode, value = r.value,
        expires_at = CASE r.lease_ms WHEN 0 THEN expires_at
                     ELSE b.now + r.lease_ms * interval '1 ms' END,
        channel = CASE r.lease_ms WHEN 0 THEN channel ELSE b.channel END
    WHERE name = r.name AND token = r.token
    RETURNING * INTO updated;
    IF NOT FOUND THEN
        RETURN 'changed 0'; -- it has just expired, and another session's sweep has deleted it
    END IF;

    IF updated.mode <> previous.mode OR updated.expires_at < previous.expires_at THEN
        PERFORM pawl.notify_queue(r, b, deleted => false);
        RETURN 'reordered 0;' || pawl.format_entry(updated, b, false);
    END IF;
    RETURN 'written 0;' || pawl.format_entry(updated, b, false);
END $$;

CREATE OR REPLACE FUNCTION pawl.remove_entry(r pawl.request_v1, b pawl.batch) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    first_token bigint;
BEGIN
    DELETE FROM pawl.entry WHERE ctid = (
        SELECT ctid FROM pawl.entry
        WHERE name = r.name AND token = r.token AND version = r.version
          AND expires_at > b.expired_until
        FOR UPDATE SKIP LOCKED)
    RETURNING (SELECT token FROM pawl.entry
               WHERE name = r.name AND token >= r.min_token AND token <> r.token
               ORDER BY token LIMIT 1)
    INTO first_token;
    IF FOUND AND first_token IS NULL THEN
        RETURN concat('emptied ', r.token + 1);
    ELSIF FOUND THEN
        PERFORM pawl.notify_queue(r, b, deleted => true);
        RETURN concat('deleted ', first_token);
    END IF;

    -- If the row is unchanged, a transaction that has checked it is still open (rule 2).
    UPDATE pawl.entry SET expires_at = '-infinity'
    WHERE name = r.name AND token = r.token AND version = r.version
      AND expires_at > b.expired_until;
    IF NOT FOUND THEN
        RETURN 'changed 0';
    END IF;
    PERFORM pawl.notify_queue(r, b, deleted => false);
    RETURN 'ended 0';
END $$;

---- Batches ---------------------------------------------------------------------------------------

-- Requests delete the expired rows of their own names. This deletes those of names that nobody uses
-- again: 1,000 rows once a minute, or with every batch while there are more.
CREATE OR REPLACE FUNCTION pawl.sweep(b pawl.batch) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    max_rows CONSTANT integer := 1000;
    n_rows   integer;
BEGIN
    IF NOT pg_try_advisory_xact_lock(1885435757, 1) THEN
        RETURN;
    END IF;
    DELETE FROM pawl.entry WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM pawl.entry WHERE expires_at <= b.expired_until
        LIMIT max_rows FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS n_rows = ROW_COUNT;
    IF n_rows < max_rows THEN
        UPDATE pawl.epoch SET next_sweep_at = b.now + interval '1 minute';
    END IF;
END $$;

-- Returns the line NOW_US EPOCH PROMOTED_TOKEN RECOVERY_LEFT_MS, and one line for each
-- request. After the deadline it runs no request, and returns only the first line.
--
-- The table is often empty when it is analyzed, and the planner would then choose to scan it.
CREATE OR REPLACE FUNCTION pawl.run_batch(requests pawl.request_v1[], deadline_us bigint,
                                          client_epoch bigint, client_recovery_ms bigint,
                                          client_channel text)
RETURNS text LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '5s' SET jit = off
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    r          pawl.request_v1;
    b          pawl.batch;
    server     record;
    reply      text;
    replies    text[];
    must_flush boolean := false;
BEGIN
    -- Rule 1. The keys are sorted, so that batches cannot deadlock.
    PERFORM pg_advisory_xact_lock(1885435756, key)
    FROM (SELECT hashtext(encode(name, 'hex')) AS key FROM unnest(requests) ORDER BY key) keys;

    LOOP
        SELECT * INTO server FROM pawl.current_epoch, pawl.state;
        EXIT WHEN FOUND;
        PERFORM pawl.begin_epoch();
        must_flush := true;
    END LOOP;

    b.now := clock_timestamp();
    b.recovery_end := pawl.recovery_end(server.promoted_at, server.recovery_ms,
                                        client_recovery_ms, b.now);
    b := (b.now, CASE WHEN b.recovery_end IS NULL THEN b.now ELSE '-infinity' END,
          b.recovery_end, server.promoted_token, client_channel);
    replies := ARRAY[concat_ws(' ', pawl.unix_us(b.now), server.first_token, server.promoted_token,
        coalesce(ceil(date_part('epoch', b.recovery_end - b.now) * 1e3)::bigint, 0))];

    -- A client that has given up on a batch reads its rows again on a new connection. If the batch
    -- ran after that, it would leave rows that nobody releases.
    IF pawl.unix_us(b.now) >= deadline_us THEN
        requests := '{}';
    END IF;

    -- A client's leases are at most as long as its recovery period. Clients with a shorter period
    -- must wait for those leases too.
    IF client_recovery_ms > server.recovery_ms THEN
        UPDATE pawl.state SET recovery_ms = greatest(recovery_ms, client_recovery_ms)
        WHERE EXISTS (SELECT FROM unnest(requests) WHERE op IN ('create', 'update', 'renew'));
    END IF;

    FOREACH r IN ARRAY requests LOOP
        -- A crash or a promotion can bring deleted rows back, below what the client has seen.
        IF client_epoch <> server.first_token THEN
            r.min_token := 0;
        END IF;
        IF r.op = 'create' THEN
            reply := pawl.create_entry(r, b);
        ELSIF r.op = 'remove' THEN
            reply := pawl.remove_entry(r, b);
        ELSIF r.op IN ('update', 'renew') THEN
            reply := pawl.update_entry(r, b);
        ELSE
            reply := pawl.read_queue(r, b);
        END IF;
        replies := replies || reply;
        must_flush := must_flush OR NOT starts_with(reply, 'emptied');
    END LOOP;

    IF b.now >= server.next_sweep_at THEN
        PERFORM pawl.sweep(b);
    END IF;

    -- Rule 3. If a crash undoes a release that nobody was waiting for, the lock only stays busy
    -- until its lease ends. The next grant flushes that release too.
    reply := set_config('synchronous_commit', CASE WHEN must_flush THEN 'on' ELSE 'off' END, true);
    -- If the wait for a synchronous standby is canceled, only a warning tells the client.
    reply := set_config('client_min_messages', 'warning', true);
    RETURN array_to_string(replies, E'\n');
END $$;

-- The entry point of clients. It commits before it replies: a client that stopped reading a long
-- reply would otherwise keep the advisory locks, and block the other clients.
CREATE OR REPLACE PROCEDURE pawl.run_v1(requests pawl.request_v1[], deadline_us bigint,
                                        epoch bigint, recovery_ms bigint, channel text,
                                        INOUT reply text)
LANGUAGE plpgsql AS $$
BEGIN
    -- At a higher level the snapshot would be older than the advisory locks (rule 1).
    IF pg_catalog.current_setting('transaction_isolation') <> 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    reply := pawl.run_batch(requests, deadline_us, epoch, recovery_ms, channel);
    COMMIT;
END $$;

---- The check for applications --------------------------------------------------------------------

-- Whether the rows ahead leave room for this one.
CREATE OR REPLACE FUNCTION pawl.is_at_front(e pawl.entry) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT count(*) = 0
           OR bool_and(mode = e.mode AND permits = e.permits)
              AND (e.mode = 1 OR count(*) < e.permits)
    FROM pawl.entry WHERE name = e.name AND token >= e.min_token AND token < e.token
$$;

-- Raises SQLSTATE PW001 unless the grant with this token still exists. Until the calling
-- transaction ends, the lock then passes to nobody else, even if it is released or expires.
-- The name includes the client's prefix.
CREATE OR REPLACE FUNCTION pawl.assert_held(name bytea, token bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off AS $$
DECLARE
    e pawl.entry;
BEGIN
    -- FOR KEY SHARE prevents the deletion of the row, but not its renewal. A promotion can bring
    -- back a row that had expired, while its successor is already working. So the row must not have
    -- expired before this transaction began.
    SELECT * INTO e FROM pawl.entry own
    WHERE own.name = assert_held.name AND own.token = assert_held.token
      AND own.expires_at > now()
    FOR KEY SHARE;

    -- A waiter has a row too, so a snapshot from before the grant can see it, and would miss the
    -- previous holder's writes. And a promotion can bring back that holder's row, ahead of it.
    IF NOT FOUND OR NOT pawl.is_at_front(e) THEN
        RAISE 'pawl: the lock "%" is no longer held with token %', encode(name, 'escape'), token
        USING ERRCODE = 'PW001';
    END IF;

    -- A process that freezes now would keep the lock for as long as its connection lasts.
    IF current_setting('idle_in_transaction_session_timeout') = '0' THEN
        PERFORM set_config('idle_in_transaction_session_timeout', '30s', true);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION pawl.assert_held(name text, token bigint) RETURNS void
LANGUAGE sql AS $$
    SELECT pawl.assert_held(pg_catalog.convert_to(name, 'UTF8'), token)
$$;

---- Administration --------------------------------------------------------------------------------

-- The next lock names that begin with a prefix, in hexadecimal.
CREATE OR REPLACE FUNCTION pawl.names_v1(prefix bytea, after bytea, max_names integer)
RETURNS SETOF text LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT encode(name, 'hex') FROM pawl.entry
    WHERE name > greatest(prefix, after) AND substr(name, 1, length(prefix)) = prefix
    GROUP BY name ORDER BY name LIMIT max_names
$$;

-- Makes all new tokens greater than token_offset, and ends a recovery period if forced. Returns
-- what is left of that period. It always commits a write, which `pawl doctor` times.
CREATE OR REPLACE FUNCTION pawl.init_v1(token_offset bigint, force boolean, client_ms bigint)
RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    ends_at timestamptz;
BEGIN
    PERFORM set_config('synchronous_commit', 'on', true);
    PERFORM pawl.begin_epoch();
    -- Other sessions draw numbers meanwhile. The margin keeps this from setting the counter back.
    IF nextval('pawl.counter') <= token_offset THEN
        PERFORM setval('pawl.counter', token_offset + 1000000);
    END IF;
    UPDATE pawl.state SET promoted_at = CASE WHEN NOT force THEN promoted_at END,
                          recovery_ms = CASE WHEN force THEN 0 ELSE recovery_ms END
    RETURNING pawl.recovery_end(promoted_at, recovery_ms, client_ms, now()) INTO ends_at;
    RETURN coalesce(ceil(date_part('epoch', ends_at - now()) * 1e3), 0);
END $$;

REVOKE ALL ON ALL ROUTINES IN SCHEMA pawl FROM PUBLIC;
COMMIT;
