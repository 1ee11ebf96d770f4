-- The schema in which pawl keeps its locks, for PostgreSQL 12 or later.
--
-- The first acquire runs this script if the schema is missing and its user may create it. Otherwise
-- run it as any user who may; it needs no superuser. Run it again to repair or upgrade. Then:
--
--     GRANT USAGE ON SCHEMA pawl TO app;
--     GRANT EXECUTE ON ALL ROUTINES IN SCHEMA pawl TO app;
--
-- A lock is a queue of rows in pawl.entry, in the order of their tokens. The rows at the front hold
-- the lock. A client learns that from a list of the queue, or from the release that lets it in.
-- Five rules make this safe:
--
-- 1. Every request but a renewal or a peek runs under an advisory lock on its name, in READ
--    COMMITTED. So it sees all earlier changes of the queue, and a new row always joins the end.
-- 2. A lock passes on only when a row is deleted, and a row is never deleted while a transaction
--    that has passed pawl.assert_held() for it is open.
-- 3. A change that lets a waiter in is durable before anybody sees it. A new or updated row is
--    durable before its client gets the reply. Both make all earlier changes durable too.
-- 4. A promoted standby may lack recent changes. It adds no row and lets none expire until every
--    lease of the old primary has ended: the recovery period.
-- 5. Tokens follow the clock, so they keep increasing if the counter is set back. What a client
--    knows about a queue counts only within an epoch, and a token that is out of order ends that.
--
-- Clients call only the routines whose names end in a version. A later release adds new ones
-- beside them, so that old and new clients can run together.

BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL client_min_messages = warning;
SET LOCAL search_path = pg_catalog, pg_temp;

---- Tables ----------------------------------------------------------------------------------------

DO $$
DECLARE
    other_owner regrole;
BEGIN
    -- Several clients may start at once. The first key of pawl's advisory locks is "pawl" in ASCII
    -- for lock names. It is the next number for this script (0), epochs (1) and the counter (2).
    SET LOCAL lock_timeout = '10s';
    PERFORM pg_advisory_xact_lock(1885435757, 0);
    -- Only a repair locks a table. While it waits for that lock, all clients wait behind it.
    SET LOCAL lock_timeout = '200ms';

    -- IF NOT EXISTS would need the CREATE privilege even if the schema exists.
    IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'pawl') THEN
        CREATE SCHEMA pawl;
    END IF;

    -- The routines run with their owner's rights. Whoever owns something that they use could
    -- replace it, and so gain those rights.
    SELECT owner INTO other_owner FROM (
        SELECT nspowner FROM pg_namespace WHERE nspname = 'pawl'
        UNION SELECT proowner FROM pg_proc WHERE pronamespace = to_regnamespace('pawl')
        UNION SELECT typowner FROM pg_type WHERE typnamespace = to_regnamespace('pawl')) o (owner)
    WHERE NOT pg_has_role(owner, current_user, 'MEMBER');
    IF FOUND THEN
        RAISE 'the schema pawl belongs to the user %', other_owner USING ERRCODE = '42501';
    END IF;

    -- The version is not in a table, because tools empty tables.
    IF substring(obj_description(to_regtype('pawl.batch'), 'pg_type')
                 FROM '^version ([0-9]+)$')::integer > 1 THEN
        RAISE 'the schema "pawl" belongs to a later release of pawl' USING ERRCODE = 'PW002';
    END IF;
END $$;

-- Fencing tokens. With a cache, sessions would draw them out of order.
CREATE SEQUENCE IF NOT EXISTS pawl.counter MAXVALUE 9007199254740991 CACHE 1;
-- Its value means nothing: see pawl.flush().
CREATE SEQUENCE IF NOT EXISTS pawl.flush_marker;

-- One row for each owner that holds a lock or waits for it. No indexed column changes, so a renewal
-- is a HOT update. Truncating the table would take an exclusive lock on it.
CREATE TABLE IF NOT EXISTS pawl.entry (
    token      bigint NOT NULL,      -- the fencing token, and the place in the queue
    version    bigint NOT NULL,      -- changes with every write
    expires_at timestamptz NOT NULL, -- '-infinity': ended, but kept in place by rule 2
    mode       integer NOT NULL,     -- 0: exclusive, 1: shared, 2: semaphore
    permits    integer NOT NULL,     -- of a semaphore; otherwise 0
    name       bytea NOT NULL,       -- with the client's prefix
    id         text COLLATE "C" NOT NULL, -- the same for all processes of one owner
    channel    text COLLATE "C",     -- where its clients listen, with spaces between; NULL: they poll
    value      bytea NOT NULL,       -- the owner and its holds, which only clients interpret
    min_token  bigint NOT NULL DEFAULT 0, -- no row ahead of this one has a lower token
    timeout_at timestamptz           -- when its only waiter gives up; NULL after any update
) WITH (vacuum_truncate = false, autovacuum_vacuum_scale_factor = 0,
        autovacuum_vacuum_threshold = 1000);

-- What one epoch passes on to the next. A restore can add an older row, which has another key.
CREATE TABLE IF NOT EXISTS pawl.state (
    first_token    bigint PRIMARY KEY, -- of the epoch
    history        text,               -- see pawl.read_history()
    recovery_ms    bigint NOT NULL,    -- the longest recovery period of any client with a lease
    promoted_at    timestamptz,        -- when a client noticed the last promotion
    promoted_token bigint NOT NULL,    -- lower tokens and versions are from before it
    lead_us        bigint NOT NULL     -- how far the tokens are ahead of the clock
);

-- An epoch is a time in which the server has lost no commit. Because the table is unlogged, it is
-- empty after a crash and on a promoted standby.
CREATE UNLOGGED TABLE IF NOT EXISTS pawl.epoch (
    first_token       bigint NOT NULL,      -- also identifies the epoch
    -- A restored dump or a copy of the database has this row too, but has lost commits. It is in
    -- another file, or on another server.
    file              text NOT NULL,
    server_started_at timestamptz NOT NULL,
    next_sweep_at     timestamptz NOT NULL,
    next_sweep_block  bigint NOT NULL
);

-- An old snapshot, as during pg_dump, keeps deleted rows in the index ahead of their queue. These
-- rows say where a search can start instead. They only save time, so any of them may be deleted.
CREATE UNLOGGED TABLE IF NOT EXISTS pawl.bound (
    epoch     bigint NOT NULL,
    min_token bigint NOT NULL, -- in this epoch, the queue has no lower token
    saved_at  timestamptz NOT NULL,
    name      bytea NOT NULL
) WITH (vacuum_truncate = false);

-- These statements have no IF NOT EXISTS, or would lock the table in spite of it.
DO $$
BEGIN
    IF to_regclass('pawl.entry_pkey') IS NULL THEN
        ALTER TABLE pawl.entry ADD PRIMARY KEY (name, token);
    END IF;
    -- Finds an owner in a long queue. It omits a row that began its queue, which stays the first.
    IF to_regclass('pawl.entry_owner') IS NULL THEN
        CREATE INDEX entry_owner ON pawl.entry (hashtext(id || encode(name, 'hex')), token)
        WHERE min_token <> token;
    END IF;
    -- These two are read backwards, which finds the live row before the dead ones.
    IF to_regclass('pawl.bound_latest') IS NULL THEN
        CREATE INDEX bound_latest ON pawl.bound (name, epoch, min_token);
    END IF;
    IF to_regclass('pawl.epoch_latest') IS NULL THEN
        CREATE INDEX epoch_latest ON pawl.epoch (first_token, next_sweep_at);
    END IF;

    IF to_regtype('pawl.request_v1') IS NULL THEN
        CREATE TYPE pawl.request_v1 AS (
            op        text,    -- read, list, inspect, peek, create, update, renew or remove
            name      bytea,
            min_token bigint,  -- from an earlier reply, or 0; as in pawl.bound
            lists     boolean, -- reply with a list of the queue
            id        text,
            token     bigint,  -- these two are of the row as the client knows it, or 0
            version   bigint,
            lease_ms  bigint,  -- 0 keeps the expiry
            mode      integer,
            permits   integer,
            value     bytea,
            wait_ms   bigint   -- left until the caller gives up; NULL if unlimited or not waiting
        );
    END IF;

    -- What the requests of one batch share.
    IF to_regtype('pawl.batch') IS NULL THEN
        CREATE TYPE pawl.batch AS (
            now            timestamptz,
            expired_until  timestamptz, -- now, or '-infinity' during a recovery period
            recovery_end   timestamptz, -- NULL outside a recovery period
            epoch          bigint,
            promoted_token bigint,
            lead_us        bigint,
            channel        text
        );
    END IF;
END $$;
COMMENT ON TYPE pawl.batch IS 'version 1';

-- Default privileges or GRANT ALL let others add triggers, which would run with the owner's rights.
DO $$
DECLARE
    command text;
BEGIN
    FOR command IN
        SELECT format('REVOKE TRIGGER ON %s FROM %s CASCADE', oid::regclass,
                      CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
        FROM pg_class, aclexplode(relacl)
        WHERE oid = ANY ('{pawl.entry, pawl.state, pawl.epoch, pawl.bound}'::regclass[])
          AND privilege_type = 'TRIGGER' AND grantee <> relowner
    LOOP
        EXECUTE command;
    END LOOP;
END $$;

---- Durability ------------------------------------------------------------------------------------

-- Makes this transaction durable before others see it. If the wait for a synchronous standby is
-- canceled, only a warning tells the client. The result means nothing, but an assignment is much
-- faster than PERFORM.
CREATE OR REPLACE FUNCTION pawl.commit_durably() RETURNS text
LANGUAGE sql AS $$
    SELECT set_config('synchronous_commit', 'on', true)
           || set_config('client_min_messages', 'warning', true)
$$;

-- Makes the commit wait until all earlier ones are durable. It only does if it has written WAL.
CREATE OR REPLACE FUNCTION pawl.flush() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM setval('pawl.flush_marker', 1), pawl.commit_durably();
END $$;

---- Tokens, crashes and promotions ----------------------------------------------------------------

CREATE OR REPLACE FUNCTION pawl.unix_us(moment timestamptz) RETURNS bigint
LANGUAGE sql STABLE AS $$
    SELECT (date_part('epoch', moment) * 1e6)::bigint
$$;

-- Returns a new token of at least `target`.
CREATE OR REPLACE FUNCTION pawl.raise_counter(target bigint) RETURNS bigint
LANGUAGE plpgsql AS $$
BEGIN
    -- Without the lock, a slow session could set the counter back. The rollback releases the lock
    -- at once, and does not undo setval().
    PERFORM pg_advisory_xact_lock(1885435757, 2);
    -- Other sessions draw tokens meanwhile, and could pass a target that is near.
    IF nextval('pawl.counter') < target - 5000 THEN
        PERFORM setval('pawl.counter', target);
    ELSE
        PERFORM nextval('pawl.counter') FROM generate_series(currval('pawl.counter'), target);
    END IF;
    RAISE SQLSTATE 'PW000';
EXCEPTION WHEN SQLSTATE 'PW000' THEN
    RETURN nextval('pawl.counter');
END $$;

-- The epoch of this server, or no row if none has begun. As a view, it would make the script
-- wait for pg_dump.
CREATE OR REPLACE FUNCTION pawl.current_epoch() RETURNS SETOF pawl.epoch
LANGUAGE sql STABLE AS $$
    SELECT * FROM pawl.epoch
    WHERE file = pg_relation_filepath('pawl.epoch')
      AND server_started_at = pg_postmaster_start_time()
    ORDER BY first_token DESC, next_sweep_at DESC LIMIT 1
$$;

-- SYSTEM_IDENTIFIER/TIMELINE, which changes with a promotion. Managed servers withhold these
-- functions, with various errors. Without the timeline the result is NULL, unless it is required.
CREATE OR REPLACE FUNCTION pawl.read_history(is_required boolean) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    timeline text;
BEGIN
    timeline := left(pg_walfile_name(pg_current_wal_lsn()), 8);
    RETURN (pg_control_system()).system_identifier || '/' || timeline;
EXCEPTION WHEN OTHERS THEN
    IF timeline IS NULL AND is_required THEN
        RAISE 'cannot detect a failover (%); set recovery_period=0, which is safe only if no '
              'failover loses commits, as with synchronous standbys', left(SQLERRM, 60)
        USING ERRCODE = 'PW003';
    END IF;
    RETURN '/' || timeline;
END $$;

-- Runs on first use, and after a restart, a crash, a promotion, a restore or a reset of the tables.
CREATE OR REPLACE FUNCTION pawl.begin_epoch(needs_history boolean) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    new_history text := pawl.read_history(needs_history);
    previous    pawl.state;
    new_token   bigint;
BEGIN
    PERFORM pg_advisory_xact_lock(1885435757, 1);
    PERFORM FROM pawl.current_epoch() JOIN pawl.state USING (first_token)
    WHERE history IS NOT NULL OR NOT needs_history;
    IF FOUND THEN
        RETURN; -- another session was first
    END IF;

    -- The old primary may have issued tokens that this server has not seen. They followed the clock
    -- with the same lead.
    SELECT * INTO previous FROM pawl.state ORDER BY first_token DESC LIMIT 1 FOR UPDATE;
    previous.lead_us := coalesce(previous.lead_us, 0);
    new_token := pawl.raise_counter(pawl.unix_us(clock_timestamp()) + previous.lead_us);
    IF previous.history <> new_history THEN
        previous.promoted_at := clock_timestamp();
        previous.promoted_token := new_token;
    END IF;

    DELETE FROM pawl.state;
    INSERT INTO pawl.state
    VALUES (new_token, new_history, coalesce(previous.recovery_ms, 0), previous.promoted_at,
            coalesce(previous.promoted_token, 0),
            greatest(previous.lead_us, new_token - pawl.unix_us(clock_timestamp())));
    DELETE FROM pawl.epoch;
    INSERT INTO pawl.epoch VALUES (new_token, pg_relation_filepath('pawl.epoch'),
                                   pg_postmaster_start_time(), clock_timestamp(), 0);
    PERFORM pawl.commit_durably();
END $$;

-- Makes the next batch begin an epoch, with tokens above this one.
CREATE OR REPLACE FUNCTION pawl.end_epoch(last_token bigint) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1885435757, 1), pawl.raise_counter(last_token);
    DELETE FROM pawl.epoch;
END $$;

-- Rule 5. Returns a token within 10 ms of the clock and its lead. If the counter or the clock has
-- been set so that this token would be out of order, ends the epoch and returns NULL.
CREATE OR REPLACE FUNCTION pawl.next_token(last_token bigint, lead_us bigint) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    token  bigint := nextval('pawl.counter');
    target bigint := pawl.unix_us(clock_timestamp()) + lead_us;
BEGIN
    IF token <= target + 10000 THEN
        IF token < target - 10000 THEN
            token := pawl.raise_counter(target);
        END IF;
        IF token > last_token THEN
            RETURN token;
        END IF;
    END IF;
    PERFORM pawl.end_epoch(last_token);
    RETURN NULL;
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
--     deleted    the row was deleted; the entries are those of this client that now hold the lock
--     ended      the row has ended, but keeps its place (rule 2)
--     changed    refused: the row is gone or has another version
--     recovering refused because of a promotion (rule 4)
--     again      nothing was done, and the client sends the request again

-- ID TOKEN VERSION MODE PERMITS REMAINING_MS [VALUE]. REMAINING_MS is 0 if the row has ended.
CREATE OR REPLACE FUNCTION pawl.format_entry(e pawl.entry, b pawl.batch, with_value boolean)
RETURNS text LANGUAGE sql STABLE AS $$
    SELECT concat_ws(' ', e.id, e.token, e.version, e.mode, e.permits,
        CASE WHEN e.expires_at = '-infinity' THEN 0
        ELSE ceil(date_part('epoch', greatest(e.expires_at, b.recovery_end) - b.now) * 1e3)::bigint
        END,
        CASE WHEN with_value THEN encode(e.value, 'hex') END)
$$;

-- Greater than every token.
CREATE OR REPLACE FUNCTION pawl.no_token() RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$
    SELECT 9223372036854775807
$$;

CREATE OR REPLACE FUNCTION pawl.first_row(lock_name bytea, lower_bound bigint)
RETURNS SETOF pawl.entry LANGUAGE sql STABLE AS $$
    SELECT * FROM pawl.entry WHERE name = lock_name AND token >= lower_bound ORDER BY token LIMIT 1
$$;

-- Returns a lower bound of the queue's tokens that has few deleted rows above it, and whether the
-- queue is empty. If the search is slow, or with must_save, it saves the bound for all clients.
-- That needs the advisory lock.
CREATE OR REPLACE FUNCTION pawl.search_queue(r pawl.request_v1, b pawl.batch, must_save boolean,
                                             OUT lower_bound bigint, OUT is_empty boolean)
LANGUAGE plpgsql AS $$
DECLARE
    slow_at timestamptz := clock_timestamp() + interval '2 ms';
    saved   bigint;
    front   bigint;
BEGIN
    SELECT min_token INTO saved FROM pawl.bound WHERE name = r.name AND epoch = b.epoch
    ORDER BY min_token DESC LIMIT 1;
    SELECT token INTO front FROM pawl.entry
    WHERE name = r.name AND token >= greatest(saved, r.min_token) ORDER BY token LIMIT 1;
    is_empty := NOT FOUND;

    -- A request without an owner only looks, and must create nothing.
    IF r.id IS NOT NULL AND (must_save OR clock_timestamp() >= slow_at) THEN
        front := coalesce(front, nextval('pawl.counter'));
        DELETE FROM pawl.bound WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM pawl.bound WHERE name = r.name AND epoch = b.epoch AND min_token = saved
            FOR UPDATE SKIP LOCKED));
        INSERT INTO pawl.bound VALUES (b.epoch, front, b.now, r.name);
    END IF;
    lower_bound := greatest(front, saved, r.min_token);
END $$;

-- The rows up to this token hold the lock. It reads no further than the first waiter.
CREATE OR REPLACE FUNCTION pawl.last_holder(front pawl.entry) RETURNS bigint
LANGUAGE plpgsql AS $$
BEGIN
    IF front.mode = 0 THEN
        RETURN front.token;
    END IF;
    RETURN coalesce((
        SELECT token - 1 FROM (
            SELECT token, mode, permits,
                   row_number() OVER (ORDER BY token ROWS UNBOUNDED PRECEDING) AS place
            FROM pawl.entry WHERE name = front.name AND token >= front.token) queue
        WHERE (mode, permits) <> (front.mode, front.permits) OR mode = 2 AND place > permits
        ORDER BY token LIMIT 1), pawl.no_token());
END $$;

-- A list has the holders and the first 32 waiters. Returns the token of the next row.
CREATE OR REPLACE FUNCTION pawl.list_end(front pawl.entry) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    last_holder bigint := pawl.last_holder(front);
BEGIN
    RETURN coalesce((SELECT token FROM pawl.entry WHERE name = front.name AND token > last_holder
                     ORDER BY token OFFSET 32 LIMIT 1), pawl.no_token());
END $$;

-- The owner's row, unless it has ended. The name is compared in a way that no index serves, or the
-- planner could choose to read the whole queue.
CREATE OR REPLACE FUNCTION pawl.find_owner(front pawl.entry, owner_id text, OUT own pawl.entry)
LANGUAGE plpgsql AS $$
BEGIN
    IF front.id = owner_id AND front.expires_at > '-infinity' THEN
        own := front;
        RETURN;
    END IF;
    SELECT * INTO own FROM pawl.entry
    WHERE hashtext(id || encode(name, 'hex')) = hashtext(owner_id || encode(front.name, 'hex'))
      AND token > front.token AND min_token <> token
      AND id = owner_id AND name IS NOT DISTINCT FROM front.name AND expires_at > '-infinity'
    ORDER BY token LIMIT 1;
END $$;

-- An owner can wait in several clients, and each must hear of the grant. Keeps the 16 that have
-- written last. The others notice a grant when they list the queue again.
CREATE OR REPLACE FUNCTION pawl.add_channel(channels text, added text) RETURNS text
LANGUAGE sql STABLE AS $$
    SELECT nullif(array_to_string(
        (added || array_remove(string_to_array(channels, ' '), added))[:16], ' '), '')
$$;

-- Sends "NAME" to the other clients near the front, which then list the queue.
CREATE OR REPLACE FUNCTION pawl.notify_queue(r pawl.request_v1, b pawl.batch) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    list_end bigint := (SELECT pawl.list_end(front) FROM pawl.first_row(r.name, r.min_token) front);
BEGIN
    PERFORM pawl.commit_durably();
    PERFORM pg_notify(listener, encode(r.name, 'hex'))
    FROM pawl.entry, unnest(string_to_array(channel, ' ')) listener
    WHERE name = r.name AND token >= r.min_token AND token < list_end
      AND listener <> coalesce(b.channel, '');
END $$;

-- Reports that a row now holds the lock: with "NAME ID TOKEN" to another client, or else in the
-- result, which is a part of the reply.
CREATE OR REPLACE FUNCTION pawl.hand_off(e pawl.entry, b pawl.batch) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    unused   text := pawl.commit_durably();
    listener text;
BEGIN
    IF e.expires_at <= b.expired_until THEN
        RETURN NULL;
    ELSIF e.channel IS NOT DISTINCT FROM b.channel THEN
        RETURN ';' || pawl.format_entry(e, b, false);
    ELSIF e.channel IS NOT NULL THEN
        FOREACH listener IN ARRAY string_to_array(e.channel, ' ') LOOP
            unused := pg_notify(listener, concat_ws(' ', encode(e.name, 'hex'), e.id, e.token));
        END LOOP;
    END IF;
    RETURN NULL;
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
    PERFORM pawl.commit_durably();
END $$;

-- The rows before list_end, and the owner's. An exclusive entry with version 0 stands for the rest.
-- It is due in a second, so that the client lists again in case one of those rows has expired.
CREATE OR REPLACE FUNCTION pawl.format_list(r pawl.request_v1, b pawl.batch, list_end bigint,
                                            own pawl.entry)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    list text;
BEGIN
    SELECT string_agg(';' || pawl.format_entry(e, b, r.op = 'inspect' OR token = own.token), ''
                      ORDER BY token)
    INTO list FROM pawl.entry e WHERE name = r.name AND token >= r.min_token AND token < list_end;
    IF list_end <> pawl.no_token() THEN
        list := format('%s;%s %s 0 0 0 1000', list, repeat('0', 32), list_end);
    END IF;
    IF own.token >= list_end THEN
        list := list || ';' || pawl.format_entry(own, b, true);
    END IF;
    RETURN list;
END $$;

-- A create in an empty queue, which is the usual case, takes one statement. Otherwise returns NULL.
-- With is_known_empty, it does not search again: no row can appear under the advisory lock (rule 1).
CREATE OR REPLACE FUNCTION pawl.begin_queue(r pawl.request_v1, b pawl.batch, is_known_empty boolean)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    new_token bigint := pawl.next_token(r.min_token - 1, b.lead_us);
    lease_end timestamptz := b.now + r.lease_ms * interval '1 ms';
BEGIN
    IF new_token IS NULL THEN
        RETURN 'again 0';
    ELSIF is_known_empty THEN
        INSERT INTO pawl.entry
        VALUES (new_token, new_token, lease_end, r.mode, r.permits, r.name, r.id, b.channel, r.value,
                new_token);
    ELSE
        INSERT INTO pawl.entry
        SELECT new_token, new_token, lease_end, r.mode, r.permits, r.name, r.id, b.channel, r.value,
               new_token
        WHERE NOT EXISTS (SELECT FROM pawl.entry WHERE name = r.name AND token >= r.min_token);
    END IF;
    RETURN CASE WHEN FOUND THEN format('written %1$s;%2$s %1$s %1$s %3$s %4$s %5$s', new_token,
                                       r.id, r.mode, r.permits, r.lease_ms) END;
END $$;

-- read, list, inspect and create.
CREATE OR REPLACE FUNCTION pawl.read_queue(r pawl.request_v1, b pawl.batch, expires_rows boolean)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    front       pawl.entry;
    own         pawl.entry;
    list_end    bigint;
    last_token  bigint;
    has_expired boolean;
    list        text;
BEGIN
    SELECT * INTO front FROM pawl.first_row(r.name, r.min_token);
    IF FOUND THEN
        r.min_token := front.token;
        own := pawl.find_owner(front, r.id);
        IF r.lists THEN
            list_end := CASE r.op WHEN 'inspect' THEN pawl.no_token() ELSE pawl.list_end(front) END;
            has_expired := EXISTS (
                SELECT FROM pawl.entry WHERE name = r.name AND token >= front.token
                AND token < list_end AND expires_at <= b.expired_until);
        END IF;
        IF expires_rows AND (has_expired OR own.expires_at <= b.expired_until) THEN
            PERFORM pawl.delete_expired(r, b);
            RETURN pawl.read_queue(r, b, expires_rows => false);
        END IF;

        -- The old primary may have deleted this owner's row and granted the lock to the next in the
        -- queue, and the promotion may have brought the row back. The owner must not take it up.
        IF own.token <> r.token AND own.version < b.promoted_token THEN
            RETURN 'recovering 0';
        END IF;
        -- Every notification in the database wakes every listener, so a client listens only once it
        -- may have to wait. This takes effect before the advisory lock is released. After a
        -- reconnect only its first waiter lists, and may be at the front while the others wait.
        IF b.channel IS NOT NULL AND (r.op = 'create' OR own.token > front.token
                                      OR (r.op = 'list' AND own.token IS NOT NULL)) THEN
            EXECUTE format('LISTEN %I', b.channel);
        END IF;
        IF r.lists THEN
            list := pawl.format_list(r, b, list_end, own);
        END IF;
        IF r.op = 'create' THEN
            SELECT token INTO last_token FROM pawl.entry
            WHERE name = r.name AND token >= front.token ORDER BY token DESC LIMIT 1;
        END IF;
    END IF;

    IF r.op = 'create' AND own.token IS NULL THEN
        IF b.recovery_end IS NOT NULL THEN
            RETURN 'recovering 0';
        END IF;
        r.token := pawl.next_token(coalesce(last_token, r.min_token - 1), b.lead_us);
        IF r.token IS NULL THEN
            RETURN 'again 0';
        END IF;
        r.min_token := coalesce(front.token, r.token);
        INSERT INTO pawl.entry VALUES (r.token, r.token, b.now + r.lease_ms * interval '1 ms',
                                       r.mode, r.permits, r.name, r.id, b.channel, r.value,
                                       r.min_token, now() + r.wait_ms * interval '1 ms');
        RETURN format('written %1$s%2$s;%3$s %4$s %4$s %5$s %6$s %7$s', r.min_token, list,
                      r.id, r.token, r.mode, r.permits, r.lease_ms);
    END IF;
    IF NOT r.lists AND own.token IS NOT NULL THEN
        list := ';' || pawl.format_entry(own, b, true);
    END IF;
    RETURN concat('read ', r.min_token, list);
END $$;

-- Lists the holders for a client's admission control. No grant rests on it, so it need not wait for
-- the name's advisory lock, which a crowd keeps busy. REMAINING_MS is always 1.
CREATE OR REPLACE FUNCTION pawl.peek(r pawl.request_v1) RETURNS text
LANGUAGE plpgsql STABLE AS $$
DECLARE
    front       pawl.entry;
    last_holder bigint;
BEGIN
    SELECT * INTO front FROM pawl.first_row(r.name, r.min_token);
    last_holder := pawl.last_holder(front);
    RETURN concat('read 0', (
        SELECT string_agg(format(';%s %s %s %s %s 1', id, token, version, mode, permits), ''
                          ORDER BY token)
        FROM pawl.entry WHERE name = r.name AND token BETWEEN front.token AND last_holder));
END $$;

-- update, and renew, which is an update by a client that holds the lock.
CREATE OR REPLACE FUNCTION pawl.update_entry(r pawl.request_v1, b pawl.batch) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    previous pawl.entry;
    updated  pawl.entry;
BEGIN
    -- A renewal and a sweep have no advisory lock, so the row's lock decides who is first.
    SELECT * INTO previous FROM pawl.entry
    WHERE name = r.name AND token = r.token AND version = r.version
      AND expires_at > b.expired_until
    FOR NO KEY UPDATE;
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

    -- A lost commit may have used the next version, but none as high as this epoch's first token.
    UPDATE pawl.entry
    SET version = greatest(version, b.epoch) + 1, mode = r.mode, value = r.value, timeout_at = NULL,
        expires_at = CASE r.lease_ms WHEN 0 THEN expires_at
                     ELSE b.now + r.lease_ms * interval '1 ms' END,
        channel = CASE r.lease_ms WHEN 0 THEN channel ELSE pawl.add_channel(channel, b.channel) END
    WHERE name = r.name AND token = r.token
    RETURNING * INTO updated;

    IF updated.mode <> previous.mode OR updated.expires_at < previous.expires_at THEN
        r.min_token := greatest(r.min_token, updated.min_token);
        PERFORM pawl.notify_queue(r, b);
        RETURN 'reordered 0;' || pawl.format_entry(updated, b, false);
    END IF;
    RETURN 'written 0;' || pawl.format_entry(updated, b, false);
END $$;

-- Hands the lock to the rows that had to wait only for the deleted one.
CREATE OR REPLACE FUNCTION pawl.admit_waiters(deleted pawl.entry, front pawl.entry, b pawl.batch)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    is_same_kind boolean := deleted.mode = front.mode AND deleted.permits = front.permits;
    last_holder  bigint;
BEGIN
    IF front.mode = 0 THEN
        RETURN CASE WHEN deleted.token < front.token THEN pawl.hand_off(front, b) END;
    ELSIF front.mode = 1 AND is_same_kind THEN
        RETURN NULL;
    END IF;
    -- If a permit was returned, only the row that gets the last permit is new.
    last_holder := pawl.last_holder(front);
    RETURN (SELECT string_agg(pawl.hand_off(e, b), '') FROM (
                SELECT e FROM pawl.entry e
                WHERE name = front.name AND token BETWEEN front.token AND last_holder
                ORDER BY token OFFSET CASE WHEN is_same_kind THEN front.permits - 1 END) holders
            WHERE (e).token > deleted.token);
END $$;

-- In a crowd, the first waiters have often timed out, and their removals are still on the way.
-- Handing the lock to each in turn can take so long that no waiter gets it in time. This deletes
-- them, and returns the new first row. Once the lock has come too late for one waiter, it also
-- skips those that are about to time out. None of these rows may ever have held the lock.
CREATE OR REPLACE FUNCTION pawl.skip_timed_out(INOUT front pawl.entry, b pawl.batch, is_late boolean)
LANGUAGE plpgsql AS $$
DECLARE
    successor pawl.entry;
BEGIN
    -- After a promotion, a row that waits here may have held the lock on the old primary (rule 4).
    WHILE front.timeout_at <= b.expired_until + is_late::integer * interval '100 ms' LOOP
        SELECT * INTO successor FROM pawl.first_row(front.name, front.token + 1);
        -- A waiter that has time left yields only to one that has time left too.
        EXIT WHEN front.timeout_at > b.now AND (NOT FOUND OR successor.timeout_at <= b.now);
        DELETE FROM pawl.entry WHERE ctid = (
            SELECT ctid FROM pawl.entry WHERE name = front.name AND token = front.token
            FOR UPDATE SKIP LOCKED);
        EXIT WHEN NOT FOUND;
        front := successor;
        is_late := true;
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION pawl.remove_entry(r pawl.request_v1, b pawl.batch) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    deleted    pawl.entry;
    front      pawl.entry;
    has_others boolean;
BEGIN
    DELETE FROM pawl.entry WHERE ctid = (
        SELECT ctid FROM pawl.entry
        WHERE name = r.name AND token = r.token AND version = r.version
          AND expires_at > b.expired_until
        FOR UPDATE SKIP LOCKED)
    RETURNING token, mode, permits, EXISTS (
        SELECT FROM pawl.entry WHERE name = r.name AND token >= r.min_token AND token <> r.token)
    INTO deleted.token, deleted.mode, deleted.permits, has_others;
    IF FOUND THEN
        IF has_others THEN
            SELECT * INTO front FROM pawl.first_row(r.name, r.min_token);
        END IF;
        -- No row behind an exclusive one has held the lock.
        IF deleted.mode = 0 AND deleted.token < front.token THEN
            front := pawl.skip_timed_out(front, b, is_late => (r.wait_ms = 0) IS TRUE);
        END IF;
        IF front.token IS NULL THEN
            RETURN concat('deleted ', r.token + 1);
        END IF;
        RETURN concat('deleted ', front.token, pawl.admit_waiters(deleted, front, b));
    END IF;

    -- A waiter that was skipped needs no further request to learn that its row is gone.
    IF r.wait_ms = 0 AND NOT EXISTS (SELECT FROM pawl.entry WHERE name = r.name AND token = r.token)
    THEN
        RETURN 'deleted 0';
    END IF;

    -- If the row is unchanged, a transaction that has checked it is still open (rule 2).
    UPDATE pawl.entry SET expires_at = '-infinity'
    WHERE name = r.name AND token = r.token AND version = r.version
      AND expires_at > b.expired_until;
    IF NOT FOUND THEN
        RETURN 'changed 0';
    END IF;
    PERFORM pawl.notify_queue(r, b);
    RETURN 'ended 0';
END $$;

---- Batches ---------------------------------------------------------------------------------------

-- Requests delete the expired rows of their own names. This deletes those of names that nobody uses
-- again, in 256 blocks of the table. A range of the index could have any number of dead rows.
CREATE OR REPLACE FUNCTION pawl.sweep_v1() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' SET jit = off
SET enable_seqscan = off AS $$
DECLARE
    n_blocks    bigint := pg_relation_size('pawl.entry') / current_setting('block_size')::bigint;
    first_block bigint;
    end_block   bigint;
BEGIN
    SELECT next_sweep_block, next_sweep_block + 256 INTO first_block, end_block
    FROM pawl.current_epoch() JOIN pawl.state USING (first_token)
    WHERE pawl.recovery_end(promoted_at, recovery_ms, recovery_ms, now()) IS NULL;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    DELETE FROM pawl.entry WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM pawl.entry
        WHERE ctid >= format('(%s,0)', first_block)::tid AND ctid < format('(%s,0)', end_block)::tid
          AND expires_at <= clock_timestamp()
        FOR UPDATE SKIP LOCKED));
    IF end_block < n_blocks THEN
        UPDATE pawl.epoch SET next_sweep_block = end_block, next_sweep_at = now() + interval '1 s';
    ELSE
        UPDATE pawl.epoch SET next_sweep_block = 0;
        DELETE FROM pawl.bound WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM pawl.bound WHERE saved_at < now() - interval '1 day'
            FOR UPDATE SKIP LOCKED));
    END IF;
    PERFORM pawl.commit_durably();
END $$;

CREATE OR REPLACE FUNCTION pawl.wait_for_name(key integer) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '25ms' AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1885435756, key);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END $$;

-- Rule 1. A name that stays busy must not delay the requests for other names, so this waits only
-- briefly. Returns the names that it has not locked, or NULL if it did not even have to wait.
CREATE OR REPLACE FUNCTION pawl.lock_names(requests pawl.request_v1[]) RETURNS bytea[]
LANGUAGE plpgsql AS $$
DECLARE
    wanted     record;
    busy_names bytea[];
    wait_until timestamptz;
BEGIN
    IF cardinality(requests) = 1 AND (requests[1].op IN ('renew', 'peek') OR
       pg_try_advisory_xact_lock(1885435756, hashtext(encode(requests[1].name, 'hex')))) THEN
        RETURN NULL;
    END IF;
    -- The keys are sorted, so that batches do not wait for each other in a circle.
    FOR wanted IN SELECT name, hashtext(encode(name, 'hex')) AS key FROM unnest(requests)
                  WHERE op NOT IN ('renew', 'peek') ORDER BY key LOOP
        CONTINUE WHEN pg_try_advisory_xact_lock(1885435756, wanted.key);
        busy_names := coalesce(busy_names, '{}');
        wait_until := coalesce(wait_until, clock_timestamp() + interval '25 ms');
        IF clock_timestamp() >= wait_until OR NOT pawl.wait_for_name(wanted.key) THEN
            busy_names := busy_names || wanted.name;
        END IF;
    END LOOP;
    RETURN busy_names;
END $$;

-- The reply is the line NOW_US EPOCH PROMOTED_TOKEN RECOVERY_LEFT_MS MUST_SWEEP, and one line for
-- each request. After the deadline no request runs, and only the first is sent. With must_flush,
-- the caller has to call pawl.flush() after the commit.
--
-- The table is often empty when it is analyzed, and the planner would then choose to scan it. The
-- lock timeout is below the default deadlock_timeout, so that an application's TRUNCATE wins.
CREATE OR REPLACE FUNCTION pawl.run_batch(requests pawl.request_v1[], deadline_us bigint,
                                          client_epoch bigint, client_recovery_ms bigint,
                                          client_channel text,
                                          OUT reply text, OUT must_flush boolean)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '900ms' SET jit = off
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    -- If a crash undoes a release that let nobody in, the row only stays until its lease ends.
    unused     text := set_config('synchronous_commit', 'off', true);
    busy_names bytea[] := pawl.lock_names(requests);
    r          pawl.request_v1;
    b          pawl.batch;
    server     record;
    replies    text[];
    must_sweep integer;
    must_save  boolean;
    queue      record;
    is_empty   boolean;
BEGIN
    SELECT * INTO server FROM pawl.current_epoch() JOIN pawl.state USING (first_token);
    IF NOT FOUND OR server.history IS NULL AND client_recovery_ms > 0 THEN
        PERFORM pawl.begin_epoch(client_recovery_ms > 0);
        SELECT * INTO STRICT server FROM pawl.current_epoch() JOIN pawl.state USING (first_token)
        LIMIT 1;
    END IF;

    b.now := clock_timestamp();
    b.recovery_end := pawl.recovery_end(server.promoted_at, server.recovery_ms,
                                        client_recovery_ms, b.now);
    b := (b.now, CASE WHEN b.recovery_end IS NULL THEN b.now ELSE '-infinity' END, b.recovery_end,
          server.first_token, server.promoted_token, server.lead_us, client_channel);

    -- A client that has given up on a batch reads its rows again on a new connection. If the batch
    -- ran after that, it would leave rows that nobody releases.
    IF pawl.unix_us(b.now) >= deadline_us THEN
        requests := '{}';
    END IF;

    -- A client's leases are at most as long as its recovery period. Clients with a shorter period
    -- must wait for those leases too. A create that a recovery refuses gets no lease, so it must not
    -- prolong that recovery. A renewal shows that a lease existed, even if it is refused.
    IF client_recovery_ms > server.recovery_ms THEN
        UPDATE pawl.state SET recovery_ms = greatest(recovery_ms, client_recovery_ms)
        WHERE EXISTS (SELECT FROM unnest(requests)
                      WHERE op IN ('update', 'renew') AND lease_ms > 0
                         OR op = 'create' AND b.recovery_end IS NULL);
    END IF;

    FOREACH r IN ARRAY requests LOOP
        -- A crash or a promotion can bring deleted rows back, below what the client has seen.
        IF client_epoch <> server.first_token THEN
            r.min_token := 0;
        END IF;
        -- A bound from the last 10 s is good enough. But the clients that have one must save it
        -- now and then, or a new client would have to step over all the rows that they leave.
        must_save := r.op = 'create' AND r.min_token > 0 AND random() < 0.002;
        IF (must_save OR r.min_token < pawl.unix_us(b.now) + b.lead_us - 10000000)
           AND r.op <> 'renew' AND (r.op = 'peek' OR (r.name = ANY (busy_names)) IS NOT TRUE) THEN
            queue := pawl.search_queue(r, b, must_save);
            r.min_token := queue.lower_bound;
            is_empty := queue.is_empty;
        ELSE
            is_empty := NULL; -- unknown
        END IF;

        IF r.op = 'peek' THEN
            reply := pawl.peek(r);
        ELSIF r.name = ANY (busy_names) AND r.op <> 'renew' THEN
            reply := 'again 0';
        ELSIF r.op = 'remove' THEN
            reply := pawl.remove_entry(r, b);
        ELSIF r.op IN ('update', 'renew') THEN
            reply := pawl.update_entry(r, b);
        ELSE
            reply := coalesce(CASE WHEN r.op = 'create' AND b.recovery_end IS NULL
                                   THEN pawl.begin_queue(r, b, is_empty IS TRUE) END,
                              pawl.read_queue(r, b, expires_rows => true));
            IF reply = 'again 0' THEN -- the epoch has ended
                busy_names := ARRAY(SELECT name FROM unnest(requests));
            END IF;
        END IF;
        replies := replies || reply;
        must_flush := must_flush OR starts_with(reply, 'written');
    END LOOP;

    -- One client is asked to sweep. If it fails, the next is asked a minute later.
    IF b.now >= server.next_sweep_at THEN
        UPDATE pawl.epoch SET next_sweep_at = b.now + interval '1 minute' WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM pawl.epoch WHERE next_sweep_at <= b.now FOR UPDATE SKIP LOCKED));
        must_sweep := FOUND::integer;
    END IF;

    -- Rule 3. A durable commit keeps the advisory locks during its flush. If other clients want the
    -- same names, it is better to flush afterwards, together with them.
    IF must_flush AND (busy_names IS NULL OR current_setting('synchronous_commit') = 'on') THEN
        unused := pawl.commit_durably();
        must_flush := false;
    END IF;
    reply := array_to_string(concat_ws(' ', pawl.unix_us(b.now), b.epoch, b.promoted_token,
        coalesce(ceil(date_part('epoch', b.recovery_end - b.now) * 1e3)::bigint, 0),
        coalesce(must_sweep, 0)) || replies, E'\n');
END $$;

-- The entry point of clients. It commits before it replies: a client that stopped reading a long
-- reply would otherwise keep the advisory locks, and block the other clients. A procedure that
-- commits cannot set its search_path, so every name in it has a schema.
CREATE OR REPLACE PROCEDURE pawl.run_v1(requests pawl.request_v1[], deadline_us bigint,
                                        epoch bigint, recovery_ms bigint, channel text,
                                        INOUT reply text)
LANGUAGE plpgsql AS $$
DECLARE
    batch pg_catalog.record;
BEGIN
    -- At a higher level the snapshot would be older than the advisory locks (rule 1).
    IF pg_catalog.current_setting('transaction_isolation')
       OPERATOR(pg_catalog.<>) 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    batch := pawl.run_batch(requests, deadline_us, epoch, recovery_ms, channel);
    COMMIT;
    IF batch.must_flush THEN
        PERFORM pawl.flush();
        COMMIT;
    END IF;
    reply := batch.reply;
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
RETURNS SETOF text LANGUAGE sql STABLE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off AS $$
    SELECT encode(name, 'hex') FROM (
        SELECT name FROM pawl.entry WHERE name > greatest(prefix, after)
        GROUP BY name ORDER BY name LIMIT max_names) page
    WHERE substr(name, 1, length(prefix)) = prefix ORDER BY name
$$;

-- What `pawl doctor` reports about the state. It changes nothing.
CREATE OR REPLACE FUNCTION pawl.status_v1(client_ms bigint, OUT longest_period bigint,
                                          OUT has_history boolean, OUT was_reset boolean,
                                          OUT lead_s bigint)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN client_ms > 0 THEN greatest(max(recovery_ms), client_ms) ELSE 0 END,
           pawl.read_history(false) IS NOT NULL,
           count(*) <> 1 OR max(first_token) > (SELECT last_value FROM pawl.counter),
           greatest(max(lead_us), (SELECT last_value FROM pawl.counter) - pawl.unix_us(now()), 0)
           / 1000000
    FROM pawl.state
$$;

-- Makes all new tokens greater than token_offset, and ends a recovery period if forced. Returns
-- what is left of that period. The client reports any time left as a refusal, so the tokens then
-- stay as they are. It always commits a write, which `pawl doctor` times.
CREATE OR REPLACE FUNCTION pawl.init_v1(token_offset bigint, force boolean, client_ms bigint)
RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '900ms' AS $$
DECLARE
    ends_at timestamptz;
BEGIN
    PERFORM pawl.flush();
    PERFORM pawl.begin_epoch(client_ms > 0);
    PERFORM FROM pawl.current_epoch() JOIN pawl.state USING (first_token)
    WHERE NOT force AND pawl.recovery_end(promoted_at, recovery_ms, client_ms, now()) IS NOT NULL;
    IF FOUND THEN
        token_offset := 0;
    END IF;
    IF pawl.next_token(token_offset, (SELECT max(lead_us) FROM pawl.state)) IS NULL THEN
        PERFORM pawl.begin_epoch(client_ms > 0);
    END IF;
    DELETE FROM pawl.state WHERE first_token NOT IN (SELECT first_token FROM pawl.current_epoch());
    UPDATE pawl.state SET promoted_at = CASE WHEN NOT force THEN promoted_at END,
                          recovery_ms = CASE WHEN force THEN 0 ELSE recovery_ms END
    RETURNING pawl.recovery_end(promoted_at, recovery_ms, client_ms, now()) INTO ends_at;
    RETURN coalesce(ceil(date_part('epoch', ends_at - now()) * 1e3), 0);
END $$;

REVOKE ALL ON ALL ROUTINES IN SCHEMA pawl FROM PUBLIC;
COMMIT;
