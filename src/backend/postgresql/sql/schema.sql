-- The schema in which pawl keeps its locks, for PostgreSQL 12 or later.
--
-- The first acquire runs this script if the schema is missing and its user may create it. Otherwise
-- run it as any user who may; it needs no superuser. Run it again to repair or upgrade the schema.
-- If that user has the privilege through a role, the role owns the schema, and all its members may
-- lock. Give other users access like this:
--
--     GRANT USAGE ON SCHEMA pawl TO app;
--     GRANT EXECUTE ON ALL ROUTINES IN SCHEMA pawl TO app;
--
-- A lock is a queue of rows in pawl.entry, in the order of their tokens. The rows at the front hold
-- the lock. A client learns that it holds the lock by listing the queue, or from a notification
-- that the previous holder's release sends. Six rules make this safe:
--
-- 1. Every request, except a renewal and pawl.peek(), runs in READ COMMITTED under an advisory lock
--    on its lock name. It therefore sees all earlier changes of the queue, and a new row always
--    joins the end.
-- 2. A lock passes on only when a row is deleted or downgraded to shared. Neither happens while a
--    transaction that has passed pawl.assert_held() for that row is open.
-- 3. A change that gives a waiter the lock is durable before anybody sees it. A new or updated row
--    is durable before its client gets the reply. Both also make all earlier changes durable.
-- 4. A promoted standby may lack recent changes. It adds no row and lets none expire until every
--    lease of the old primary has ended. This time is the recovery period.
-- 5. Tokens follow the clock, so they keep increasing if the counter is set back. What a client has
--    cached about a queue is valid only within an epoch, a period in which the server has lost no
--    commit. A token that would be out of order ends the epoch.
-- 6. A row that has not expired is deleted against its client's will only by the transaction that
--    would give it the lock, before anybody can see that grant. Only an operator may do otherwise.
--
-- Clients call only the routines whose names end in a version. A later release adds new ones beside
-- them, so that old and new clients can run together. It may rename other routines, but never
-- changes a body: an old dashboard looks for each body, and raises a critical alert if one is gone.

BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL client_min_messages = warning;
SET LOCAL search_path = pg_catalog, pg_temp;

---- Tables ----------------------------------------------------------------------------------------

DO $$
DECLARE
    owners      name[];
    other_owner regrole;
BEGIN
    -- Several clients may run this script at once, so serialize them. The advisory locks on lock
    -- names have the first key 1885435756, which is "pawl" in ASCII. The next number is for
    -- internal locks, with the second key 0 for this script, 1 for epochs and 2 for the counter.
    -- The number after that marks the connections of waiting clients (see pawl.is_disconnected()).
    SET LOCAL lock_timeout = '10s';
    PERFORM pg_advisory_xact_lock(1885435757, 0);
    -- A repair may have to lock a table. All clients wait behind it while it waits for that lock,
    -- so keep the wait short.
    SET LOCAL lock_timeout = '200ms';

    -- Logins that rotate, as those of Vault and AWS do, get their privileges from a shared role. If
    -- one of them owned the schema, the next could not lock, and DROP OWNED would delete held
    -- locks. So install as the role that entitles this user to install. Its members gain nothing,
    -- because each of them could have created the schema.
    WITH parent (owner, acl) AS ( -- of the installed routines, else the schema, else the database
        SELECT owner, acl FROM (
            SELECT 1, proowner, NULL::aclitem[] FROM pg_proc
            WHERE pronamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'pawl')
            UNION ALL SELECT 2, nspowner, nspacl FROM pg_namespace WHERE nspname = 'pawl'
            UNION ALL SELECT 3, datdba, datacl FROM pg_database WHERE datname = current_database()
        ) p (rank, owner, acl) ORDER BY rank LIMIT 1
    ), entitled AS (
        SELECT r.oid, rolname, r.oid = owner AS is_owner FROM parent, pg_roles r
        WHERE (r.oid = owner OR r.oid IN (SELECT grantee FROM aclexplode(acl)
                                          WHERE privilege_type = 'CREATE'))
          AND rolname !~ '^pg_' AND pg_has_role(r.oid, 'USAGE')
          -- Since PostgreSQL 16, a member may lack the right to SET ROLE.
          AND pg_has_role(session_user, r.oid,
                          CASE WHEN current_setting('server_version_num')::integer < 160000
                               THEN 'MEMBER' ELSE 'SET' END)
          -- An administrator must not run routines that a lesser role can replace (connect.sql).
          AND NOT EXISTS (
              SELECT FROM pg_roles admin
              WHERE (rolsuper OR rolcreaterole OR rolname ~ '^pg_.*_server_(files|program)$')
                AND pg_has_role(session_user, admin.oid, 'MEMBER')
                AND NOT pg_has_role(r.oid, admin.oid, 'MEMBER'))
    )
    -- Prefer the parent's owner, and then a grantee to the roles that it is a member of.
    SELECT array_agg(rolname ORDER BY rolname) INTO owners FROM entitled e
    WHERE is_owner OR NOT EXISTS (
        SELECT FROM entitled other
        WHERE other.is_owner OR other.oid <> e.oid AND pg_has_role(other.oid, e.oid, 'USAGE'));
    IF cardinality(owners) > 1 THEN
        RAISE 'both % and % could own the schema pawl; to choose one, run: % %',
              quote_ident(owners[1]), quote_ident(owners[2]),
              CASE WHEN to_regnamespace('pawl') IS NULL THEN 'CREATE SCHEMA pawl AUTHORIZATION'
                   ELSE 'ALTER SCHEMA pawl OWNER TO' END, quote_ident(owners[1])
        USING ERRCODE = '42501';
    ELSIF owners[1] <> current_user THEN
        PERFORM set_config('role', owners[1], true);
    END IF;

    -- CREATE SCHEMA IF NOT EXISTS would need the CREATE privilege even if the schema exists.
    IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'pawl') THEN
        CREATE SCHEMA pawl;
    END IF;

    -- Refuse to install if a user without this user's rights owns a part of the schema. The
    -- routines run with their owner's rights, so that other user could gain those rights by
    -- replacing the part.
    SELECT owner INTO other_owner FROM (
        SELECT nspowner FROM pg_namespace WHERE nspname = 'pawl'
        UNION SELECT proowner FROM pg_proc WHERE pronamespace = to_regnamespace('pawl')
        UNION SELECT typowner FROM pg_type WHERE typnamespace = to_regnamespace('pawl')) o (owner)
    WHERE NOT pg_has_role(owner, current_user, 'MEMBER');
    IF FOUND THEN
        RAISE 'the schema pawl belongs to the user %', other_owner USING ERRCODE = '42501';
    END IF;

    -- Do not overwrite the schema of a later release. The version is stored in the comment on a
    -- type and not in a table, because some tools empty all tables.
    IF substring(obj_description(to_regtype('pawl.batch'), 'pg_type')
                 FROM '^version ([0-9]+)$')::integer > 1 THEN
        RAISE 'the schema "pawl" belongs to a later release of pawl' USING ERRCODE = 'PW002';
    END IF;
END $$;

-- The source of fencing tokens. With a larger CACHE, sessions would draw tokens out of order.
CREATE SEQUENCE IF NOT EXISTS pawl.counter MAXVALUE 9007199254740991 CACHE 1;
-- pawl.flush() sets this sequence only to write a WAL record. Its value means nothing.
CREATE SEQUENCE IF NOT EXISTS pawl.flush_marker;

-- One row for each owner that holds a lock or waits for it. A renewal changes no indexed column, so
-- it is a cheap HOT update. vacuum_truncate is off, because shrinking the table would take an
-- exclusive lock on it and block all clients.
CREATE TABLE IF NOT EXISTS pawl.entry (
    token      bigint NOT NULL,      -- the fencing token, and the place in the queue
    version    bigint NOT NULL,      -- changes with every write; used for compare-and-swap
    -- '-infinity' means that the row was released or has expired, but keeps its place while a
    -- transaction that has passed pawl.assert_held() for it is open (rule 2).
    expires_at timestamptz NOT NULL,
    mode       integer NOT NULL,     -- 0: exclusive, 1: shared, 2: semaphore
    permits    integer NOT NULL,     -- the limit of a semaphore; otherwise 0
    name       bytea NOT NULL,       -- the lock name, including the client's prefix
    -- Identifies the owner; the same in all of its processes.
    id         text COLLATE "C" NOT NULL,
    -- The NOTIFY channels of the owner's clients, separated by spaces. NULL if the clients poll.
    channel    text COLLATE "C",
    value      bytea NOT NULL,       -- the owner and its holds, which only clients interpret
    -- No row ahead of this one has a lower token, so a search of the queue can start here.
    min_token  bigint NOT NULL DEFAULT 0,
    -- When the waiter gives up, after which a release may skip the row. Any update sets it to NULL.
    timeout_at timestamptz
) WITH (vacuum_truncate = false, autovacuum_vacuum_scale_factor = 0,
        autovacuum_vacuum_threshold = 1000);

-- The state that must survive a crash or a failover. It normally has one row, for the current epoch
-- (see pawl.epoch). Restoring a dump can add an older row, which has another key.
CREATE TABLE IF NOT EXISTS pawl.state (
    first_token    bigint PRIMARY KEY, -- the first token of the epoch that wrote this row
    history        text,               -- system id and timeline; a change reveals a promotion
    recovery_ms    bigint NOT NULL,    -- the longest recovery period of any client with a lease
    promoted_at    timestamptz,        -- when a client first noticed that a standby was promoted
    promoted_token bigint NOT NULL,    -- lower tokens and versions are from before the promotion
    lead_us        bigint NOT NULL     -- how far the tokens are ahead of the clock
);

-- The current epoch: a period in which the server has lost no commit. The table is unlogged, so it
-- is empty after a crash and on a promoted standby. The next request then begins a new epoch.
CREATE UNLOGGED TABLE IF NOT EXISTS pawl.epoch (
    first_token       bigint NOT NULL,      -- the epoch's first fencing token, and its id
    -- The table's file path and the server's start time when the epoch began. A restored dump or a
    -- copy of the database also has this row, although it has lost commits. One of these two values
    -- then differs, which makes the row invalid.
    file              text NOT NULL,
    server_started_at timestamptz NOT NULL,
    next_sweep_at     timestamptz NOT NULL,
    next_sweep_block  bigint NOT NULL
);

-- Hints where the search for a lock's queue can start. An old snapshot, as during pg_dump, keeps
-- deleted rows in the index ahead of the live ones, and stepping over them is slow. The hints only
-- save time, so any of them may be deleted.
CREATE UNLOGGED TABLE IF NOT EXISTS pawl.bound (
    epoch     bigint NOT NULL,
    min_token bigint NOT NULL, -- in this epoch, the queue has no lower token
    saved_at  timestamptz NOT NULL,
    name      bytea NOT NULL
) WITH (vacuum_truncate = false);

-- Creates the missing indexes and types. It checks for them explicitly, because these statements
-- either have no IF NOT EXISTS, or would lock the table in spite of it.
DO $$
BEGIN
    IF to_regclass('pawl.entry_pkey') IS NULL THEN
        ALTER TABLE pawl.entry ADD PRIMARY KEY (name, token);
    END IF;
    -- This index finds an owner's row in a long queue. It omits a row that was created in an empty
    -- queue, because such a row is always found at the front.
    IF to_regclass('pawl.entry_owner') IS NULL THEN
        CREATE INDEX entry_owner ON pawl.entry (hashtext(id || encode(name, 'hex')), token)
        WHERE min_token <> token;
    END IF;
    -- The next two indexes are scanned backwards, which finds the newest row before the dead ones.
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
            min_token bigint,  -- where to start searching the queue; from an earlier reply, or 0
            lists     boolean, -- reply with a list of the queue
            id        text,
            token     bigint,  -- token and version of the row as the client knows it, or 0
            version   bigint,
            lease_ms  bigint,  -- the new lease; 0 leaves the row's expiry unchanged
            mode      integer,
            permits   integer,
            value     bytea,
            wait_ms   bigint   -- time until the waiter gives up; NULL if unlimited or not waiting
        );
    END IF;

    -- The time and server state that all requests of one batch use.
    IF to_regtype('pawl.batch') IS NULL THEN
        CREATE TYPE pawl.batch AS (
            now            timestamptz,
            -- Rows with expires_at up to this time have expired. It is `now`, or '-infinity' during
            -- the recovery period after a promotion, in which nothing may expire.
            expired_until  timestamptz,
            recovery_end   timestamptz, -- when new locks are granted after a promotion, or NULL
            epoch          bigint,
            promoted_token bigint,
            lead_us        bigint,
            channel        text
        );
    END IF;
END $$;
COMMENT ON TYPE pawl.batch IS 'version 1';

-- Revokes TRIGGER on pawl's tables. Default privileges or GRANT ALL would let other users add
-- triggers, which would run with the rights of the schema's owner.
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

-- Makes this transaction durable before others see it. It also enables warnings, because a warning
-- is the only sign that the wait for a synchronous standby was canceled. The result means nothing:
-- it lets callers use an assignment, which is much faster than PERFORM.
CREATE OR REPLACE FUNCTION pawl.commit_durably() RETURNS text
LANGUAGE sql AS $$
    SELECT set_config('synchronous_commit', 'on', true)
           || set_config('client_min_messages', 'warning', true)
$$;

-- Makes this transaction's commit wait until all earlier commits are durable. A commit waits only
-- if its transaction has written WAL, so the function sets a dummy sequence.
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

-- Advances the counter of fencing tokens, and returns a new token of at least `target`.
CREATE OR REPLACE FUNCTION pawl.raise_counter(target bigint) RETURNS bigint
LANGUAGE plpgsql AS $$
BEGIN
    -- Without this lock, a slow session's setval() could set the counter back. The exception below
    -- rolls the block back, which releases the lock at once but does not undo setval().
    PERFORM pg_advisory_xact_lock(1885435757, 2);
    -- Use setval() only for a distant target. Other sessions keep drawing tokens and could pass a
    -- near one, and setval() would then set the counter back.
    IF nextval('pawl.counter') < target - 5000 THEN
        PERFORM setval('pawl.counter', target);
    ELSE
        PERFORM nextval('pawl.counter') FROM generate_series(currval('pawl.counter'), target);
    END IF;
    RAISE SQLSTATE 'PW000';
EXCEPTION WHEN SQLSTATE 'PW000' THEN
    RETURN nextval('pawl.counter');
END $$;

-- Returns the current row of pawl.epoch, or no row if a new epoch must begin, as after a restart or
-- a restore. It is not a view, because replacing a view would make this script wait for pg_dump.
CREATE OR REPLACE FUNCTION pawl.current_epoch() RETURNS SETOF pawl.epoch
LANGUAGE sql STABLE AS $$
    SELECT * FROM pawl.epoch
    WHERE file = pg_relation_filepath('pawl.epoch')
      AND server_started_at = pg_postmaster_start_time()
    ORDER BY first_token DESC, next_sweep_at DESC LIMIT 1
$$;

-- Returns 'SYSTEM_IDENTIFIER/TIMELINE', which changes when a standby is promoted. Some managed
-- servers deny the functions that it needs, with various errors. If the timeline is unavailable, it
-- returns NULL, or raises an error if is_required is set.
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

-- Begins a new epoch (a period without lost commits), unless a valid one exists. That is needed on
-- first use, and after a restart, a crash, a promotion, a restore or a reset of the tables. After a
-- promotion it also starts the recovery period.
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
        RETURN; -- a valid epoch exists; another session may just have begun it
    END IF;

    -- An old primary may have issued tokens that this server has not seen. They followed the clock
    -- plus lead_us, so continuing from the current time plus lead_us stays above them.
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

-- Ends the current epoch. The next batch begins a new one with tokens above last_token, which makes
-- the clients confirm their locks.
CREATE OR REPLACE FUNCTION pawl.end_epoch(last_token bigint) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1885435757, 1), pawl.raise_counter(last_token);
    DELETE FROM pawl.epoch;
END $$;

-- Returns a new fencing token above last_token, and within 10 ms of the clock plus lead_us (rule
-- 5). If somebody has set the counter or the clock so that this is impossible, it ends the epoch
-- and returns NULL, and the request has to be repeated.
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

-- Returns when the recovery period after a promotion ends. Its length is the larger of this
-- client's setting (client_ms) and the longest setting of any client. Returns NULL if the period is
-- over, or if client_ms is 0.
CREATE OR REPLACE FUNCTION pawl.recovery_end(promoted_at timestamptz, longest_ms bigint,
                                             client_ms bigint, now timestamptz)
RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN client_ms > 0
           THEN nullif(greatest(promoted_at + greatest(longest_ms, client_ms) * interval '1 ms',
                                now), now) END
$$;

---- Requests --------------------------------------------------------------------------------------
-- The reply to a request is one line: STATUS MIN_TOKEN, and then ;ENTRY for each row that the
-- client needs. MIN_TOKEN says where later searches of the queue can start. STATUS is one of:
--
--     read       nothing was written
--     written    the row was created or updated
--     reordered  the row was downgraded or expires earlier, so waiters must list the queue again
--     deleted    the row was deleted; the entries are those of this client that now hold the lock
--     ended      the row was released, but keeps its place for an open transaction (rule 2)
--     changed    refused: the row is gone or has another version
--     recovering refused because of a promotion (rule 4)
--     again      nothing was done, and the client sends the request again

-- Formats a row for a reply, as ID TOKEN VERSION MODE PERMITS REMAINING_MS [VALUE]. REMAINING_MS is
-- 0 if the row was released or has expired, but still keeps its place.
CREATE OR REPLACE FUNCTION pawl.format_entry(e pawl.entry, b pawl.batch, with_value boolean)
RETURNS text LANGUAGE sql STABLE AS $$
    SELECT concat_ws(' ', e.id, e.token, e.version, e.mode, e.permits,
        CASE WHEN e.expires_at = '-infinity' THEN 0
        ELSE ceil(date_part('epoch', greatest(e.expires_at, b.recovery_end) - b.now) * 1e3)::bigint
        END,
        CASE WHEN with_value THEN encode(e.value, 'hex') END)
$$;

-- Returns a number above every token. As the end of a range of tokens, it means "no limit".
CREATE OR REPLACE FUNCTION pawl.no_token() RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$
    SELECT 9223372036854775807
$$;

CREATE OR REPLACE FUNCTION pawl.first_row(lock_name bytea, lower_bound bigint)
RETURNS SETOF pawl.entry LANGUAGE sql STABLE AS $$
    SELECT * FROM pawl.entry WHERE name = lock_name AND token >= lower_bound ORDER BY token LIMIT 1
$$;

-- Finds where a lock's queue begins, so that later searches can skip its deleted rows. Returns that
-- lower bound of the tokens, and whether the queue is empty. If the search is slow, or with
-- must_save, it saves the bound in pawl.bound for all clients. Saving needs the name's advisory
-- lock, or the bound could hide a row that is just being created.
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

    -- A request without an owner id, such as an inspection, must not save a bound: it only reads.
    IF r.id IS NOT NULL AND (must_save OR clock_timestamp() >= slow_at) THEN
        front := coalesce(front, nextval('pawl.counter'));
        DELETE FROM pawl.bound WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM pawl.bound WHERE name = r.name AND epoch = b.epoch AND min_token = saved
            FOR UPDATE SKIP LOCKED));
        INSERT INTO pawl.bound VALUES (b.epoch, front, b.now, r.name);
    END IF;
    lower_bound := greatest(front, saved, r.min_token);
END $$;

-- Given the first row of a queue, returns the token up to which rows hold the lock. It reads no
-- further than the first waiter.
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

-- Returns the token of the first row that a list of the queue omits, or pawl.no_token() if it omits
-- none. A list has the holders and the first 32 waiters.
CREATE OR REPLACE FUNCTION pawl.list_end(front pawl.entry) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    last_holder bigint := pawl.last_holder(front);
BEGIN
    RETURN coalesce((SELECT token FROM pawl.entry WHERE name = front.name AND token > last_holder
                     ORDER BY token OFFSET 32 LIMIT 1), pawl.no_token());
END $$;

-- Given the first row of a queue, returns whether all rows hold the lock and one more could join
-- them. It reads no further than the first waiter, or than a semaphore's limit.
CREATE OR REPLACE FUNCTION pawl.has_room(front pawl.entry) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
    IF front.mode = 1 THEN
        RETURN NOT EXISTS (SELECT FROM pawl.entry
                           WHERE name = front.name AND token > front.token AND mode <> 1);
    END IF;
    RETURN (SELECT count(*) FILTER (WHERE permits = front.permits) = count(*)
                   AND count(*) < front.permits
            FROM (SELECT permits FROM pawl.entry WHERE name = front.name AND token >= front.token
                  ORDER BY token LIMIT front.permits) queue);
END $$;

-- Returns the owner's row in the queue that begins with `front`, unless that row is marked as
-- ended. The name is compared with IS NOT DISTINCT FROM, which no index serves. With "=", the
-- planner could choose the primary key and read the whole queue.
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

-- Adds a client's NOTIFY channel to a row's list of channels. An owner can wait in several clients,
-- and each needs the notification of the grant. Only the 16 clients that wrote last are kept. Any
-- others notice the grant when they next list the queue.
CREATE OR REPLACE FUNCTION pawl.add_channel(channels text, added text) RETURNS text
LANGUAGE sql STABLE AS $$
    SELECT nullif(array_to_string(
        (added || array_remove(string_to_array(channels, ' '), added))[:16], ' '), '')
$$;

-- Notifies the other clients near the front of a queue that it has changed, so that they list it
-- again. The payload is the lock name in hexadecimal.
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

-- Reports that the row `e` has got the lock, unless it has expired. Each of the row's channels gets
-- a NOTIFY with "NAME ID TOKEN". If the row has only the calling client's channel, or if neither
-- has a channel, the function instead returns the row as a part of the reply.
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

-- Deletes the expired rows of one lock. A transaction that has passed pawl.assert_held() holds FOR
-- KEY SHARE on its row. FOR UPDATE SKIP LOCKED skips such a row, so it is only marked as ended and
-- keeps its place (rule 2). Waiters need no notification, because they list the queue whenever a
-- row is due to expire.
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

-- Formats a list of the queue: the rows before list_end, and the caller's own row. One exclusive
-- placeholder with version 0 stands for all omitted rows. It shows one second of remaining time, so
-- that the client then lists again, in case an omitted row has expired.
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

-- The fast path of an acquire: inserts the first row of an empty queue with one statement. Returns
-- the reply, or NULL if the queue is not empty. With is_known_empty it does not search again,
-- because no row can appear while the caller has the name's advisory lock (rule 1).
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

-- Runs a read, list, inspect or create request, and returns its reply. With expires_rows, it first
-- deletes the lock's expired rows if it meets one.
CREATE OR REPLACE FUNCTION pawl.serve_request(r pawl.request_v1, b pawl.batch,
                                              expires_rows boolean)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    front       pawl.entry;
    own         pawl.entry;
    list_end    bigint;
    last_token  bigint;
    has_expired boolean;
    list        text;
    unused      boolean;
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

        -- Do not let a client adopt an unknown row of its owner from before a promotion. The old
        -- primary may have deleted that row and granted the lock to the next waiter, and the
        -- promotion may have lost the deletion.
        IF own.token <> r.token AND own.version < b.promoted_token THEN
            RETURN 'recovering 0';
        END IF;
        -- Start to LISTEN only if the client may have to wait, because every notification in the
        -- database wakes every listener. LISTEN takes effect before the advisory lock is released,
        -- so no release is missed. A list by a row at the front also counts: after a reconnect only
        -- the client's first waiter lists, and others may be waiting behind it. The lock on the
        -- channel lasts as long as the connection, and shows that the client is alive.
        IF b.channel IS NOT NULL AND (r.op = 'create' OR own.token > front.token
                                      OR (r.op = 'list' AND own.token IS NOT NULL)) THEN
            EXECUTE format('LISTEN %I', b.channel);
            unused := pg_try_advisory_lock(1885435758, hashtext(b.channel));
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

-- Like pawl.serve_request(). But if nobody waits, and a new row would not wait either, one holder
-- tells the client as much as all. The list then begins at the caller's own row. If the caller has
-- none, the list is the first row alone.
CREATE OR REPLACE FUNCTION pawl.read_queue(r pawl.request_v1, b pawl.batch, expires_rows boolean)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    front pawl.entry;
    own   pawl.entry;
    reply text;
BEGIN
    IF r.lists AND (r.op = 'list' OR r.op = 'create' AND r.mode <> 0) THEN
        SELECT * INTO front FROM pawl.first_row(r.name, r.min_token);
    END IF;
    IF (front.mode <> 0 AND front.expires_at > b.expired_until
        AND (r.op = 'list' OR (r.mode, r.permits) = (front.mode, front.permits))) IS NOT TRUE THEN
        RETURN pawl.serve_request(r, b, expires_rows);
    END IF;
    r.min_token := front.token;
    r.lists := NOT pawl.has_room(front);
    IF r.lists OR r.op = 'create' THEN
        RETURN pawl.serve_request(r, b, expires_rows);
    END IF;

    reply := pawl.serve_request(r, b, expires_rows);
    own := pawl.find_owner(front, r.id);
    IF own.token IS NULL THEN
        RETURN reply || ';' || pawl.format_entry(front, b, false);
    END IF;
    -- The rows behind the caller's may belong to other waiters of its client.
    r.min_token := own.token + 1;
    RETURN CASE WHEN reply NOT LIKE 'read %' THEN reply
                ELSE concat(reply, pawl.format_list(r, b, pawl.no_token(), own)) END;
END $$;

-- Lists the holders of a lock for a client's admission control. The result never grants a lock, so
-- the function need not wait for the name's advisory lock, which is busy under contention.
-- REMAINING_MS is always 1.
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

-- Runs an update or renew request: writes the row if it still has the version that the client
-- knows, and has not expired. A renew is an update by a client that already holds the lock.
CREATE OR REPLACE FUNCTION pawl.update_entry(r pawl.request_v1, b pawl.batch) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    previous pawl.entry;
    updated  pawl.entry;
BEGIN
    -- Lock the row. Neither a renewal nor pawl.sweep_v1() takes the advisory lock, so only the row
    -- lock keeps a sweep from deleting a row that is being renewed.
    SELECT * INTO previous FROM pawl.entry
    WHERE name = r.name AND token = r.token AND version = r.version
      AND expires_at > b.expired_until
    FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN 'changed 0';
    END IF;

    -- During the recovery period, only a holder may extend a row from before the promotion. A
    -- waiter's row may have expired on the old primary, which then granted the lock to a row that
    -- the promotion has lost. If that waiter could extend its row, it would become a second holder.
    IF b.recovery_end IS NOT NULL AND r.op <> 'renew' AND previous.version < b.promoted_token THEN
        RETURN 'recovering 0';
    END IF;

    -- Postpone a downgrade while a transaction that has passed pawl.assert_held() has the row
    -- locked. That transaction relies on the exclusive lock, so no reader may get in. The row stays
    -- exclusive until a later write.
    IF r.mode <> previous.mode THEN
        PERFORM FROM pawl.entry WHERE name = r.name AND token = r.token FOR UPDATE SKIP LOCKED;
        IF NOT FOUND THEN
            r.mode := previous.mode;
        END IF;
    END IF;

    -- A version must never repeat. A commit that was lost in a crash or failover may have used
    -- version + 1, but no version as high as b.epoch, the first token after that loss.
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

-- Returns the rows that hold the lock now that the row `deleted` is gone, and did not hold it
-- before. `front` is the first row that is left.
CREATE OR REPLACE FUNCTION pawl.find_new_holders(deleted pawl.entry, front pawl.entry)
RETURNS pawl.entry[] LANGUAGE plpgsql AS $$
DECLARE
    is_same_kind boolean;
    last_holder  bigint;
BEGIN
    IF front.mode = 0 THEN
        RETURN CASE WHEN deleted.token < front.token THEN ARRAY[front] END;
    END IF;
    is_same_kind := deleted.mode = front.mode AND deleted.permits = front.permits;
    IF front.token IS NULL OR front.mode = 1 AND is_same_kind THEN
        RETURN NULL;
    END IF;
    -- If a semaphore's holder has left, only the row that moves up to the last permit is new.
    last_holder := pawl.last_holder(front);
    RETURN ARRAY(SELECT e FROM (
                     SELECT e FROM pawl.entry e
                     WHERE name = front.name AND token BETWEEN front.token AND last_holder
                     ORDER BY token OFFSET CASE WHEN is_same_kind THEN front.permits - 1 END) holders
                 WHERE (e).token > deleted.token);
END $$;

-- Like pawl.find_new_holders(), but faster if a permit was released and nobody waits for it.
CREATE OR REPLACE FUNCTION pawl.new_holders(deleted pawl.entry, front pawl.entry)
RETURNS pawl.entry[] LANGUAGE plpgsql AS $$
BEGIN
    IF front.mode = 2 AND deleted.permits = front.permits THEN
        PERFORM FROM pawl.entry WHERE name = front.name AND token >= front.token
        OFFSET front.permits - 1 LIMIT 1;
        IF NOT FOUND THEN
            RETURN NULL;
        END IF;
    END IF;
    RETURN pawl.find_new_holders(deleted, front);
END $$;

-- Returns whether all clients in a row's list of channels have lost their connections. From its
-- first wait on, a connection has an advisory lock on its channel. A row without a channel, as from
-- behind a pooler, counts as connected. The result is wrong for a client that is reconnecting.
CREATE OR REPLACE FUNCTION pawl.is_disconnected(channels text, own_channel text) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    listener text;
BEGIN
    IF channels IS NULL THEN
        RETURN false;
    END IF;
    FOREACH listener IN ARRAY string_to_array(channels, ' ') LOOP
        -- A session can always get a lock that it already has, so the lock says nothing about the
        -- calling client. The lock is shared, so that two such checks do not see each other.
        IF listener = own_channel
           OR NOT pg_try_advisory_xact_lock_shared(1885435758, hashtext(listener)) THEN
            RETURN false;
        END IF;
    END LOOP;
    RETURN true;
END $$;

-- Returns whether a waiter gives up before it could use the lock. Under heavy contention the
-- removals of waiters that have timed out are often still on the way, and handing the lock to each
-- of them can take so long that no waiter gets it in time. Once the lock has come too late for one
-- waiter (is_late), 100 ms are not enough either, provided that the next waiter needs the place.
CREATE OR REPLACE FUNCTION pawl.is_too_late(e pawl.entry, b pawl.batch, is_late boolean)
RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    -- Readers and the waiters of a semaphore get time to remove their own rows. Under overload,
    -- skipping them at once lowers the grant rate and delays refusals by seconds. A row that stays
    -- longer belongs to a client that is frozen, or has died unnoticed.
    IF e.mode <> 0 THEN
        RETURN e.timeout_at <= b.now - interval '1 s';
    END IF;
    IF is_late AND e.timeout_at > b.now AND e.timeout_at <= b.now + interval '100 ms' THEN
        RETURN EXISTS (SELECT FROM pawl.first_row(e.name, e.token + 1)
                       WHERE timeout_at IS NULL OR timeout_at > b.now);
    END IF;
    RETURN e.timeout_at <= b.now;
END $$;

-- Deletes a waiter's row if the waiter cannot take the lock, because it is disconnected or has
-- timed out. Returns whether it did. The row must be one to which this transaction would give the
-- lock (rule 6). A waiter that is skipped by mistake then only has to queue again.
CREATE OR REPLACE FUNCTION pawl.skip_waiter(e pawl.entry, b pawl.batch, is_late boolean)
RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    is_disconnected boolean;
BEGIN
    -- A promotion or a restore can bring back a row that was released. A row of an earlier epoch
    -- that waits behind it may then be the true holder, which must keep its place (rule 4).
    IF e.token < b.epoch OR b.recovery_end IS NOT NULL THEN
        RETURN false;
    END IF;
    is_disconnected := pawl.is_disconnected(e.channel, b.channel);
    IF (is_disconnected OR pawl.is_too_late(e, b, is_late)) IS NOT TRUE THEN
        RETURN false;
    END IF;
    -- A live client can lack the lock on its channel, if its previous connection still had that
    -- lock. Make it list the queue, or it would wait up to 5 s for a lock that may be free.
    IF is_disconnected THEN
        PERFORM pg_notify(listener, encode(e.name, 'hex'))
        FROM unnest(string_to_array(e.channel, ' ')) listener;
    END IF;
    DELETE FROM pawl.entry WHERE ctid = (
        SELECT ctid FROM pawl.entry WHERE name = e.name AND token = e.token FOR UPDATE SKIP LOCKED);
    RETURN FOUND;
END $$;

-- After a row was deleted, reports the grant to each row that gets the lock as a result, or skips
-- that row, which in turn can give the lock to further rows. Returns the calling client's new
-- holders, for the reply.
CREATE OR REPLACE FUNCTION pawl.admit_waiters(deleted pawl.entry, front pawl.entry, b pawl.batch,
                                              is_late boolean)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    waiters pawl.entry[] := pawl.new_holders(deleted, front);
    waiter  pawl.entry;
    further pawl.entry[];
    grants  text;
BEGIN
    WHILE cardinality(waiters) > 0 LOOP
        further := NULL;
        FOREACH waiter IN ARRAY waiters LOOP
            IF pawl.skip_waiter(waiter, b, is_late) THEN
                is_late := is_late OR (waiter.timeout_at <= b.now) IS TRUE;
                SELECT * INTO front FROM pawl.first_row(front.name, front.token);
                further := further || pawl.new_holders(waiter, front);
            ELSE
                grants := concat(grants, pawl.hand_off(waiter, b));
            END IF;
        END LOOP;
        waiters := further;
    END LOOP;
    RETURN grants;
END $$;

-- Runs a remove request, for a release or a waiter that gives up. Deletes the row if it is
-- unchanged, and hands the lock to the next waiters.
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
        IF front.token IS NULL THEN
            RETURN concat('deleted ', r.token + 1);
        END IF;
        RETURN concat('deleted ', front.token,
                      pawl.admit_waiters(deleted, front, b, is_late => (r.wait_ms = 0) IS TRUE));
    END IF;

    -- pawl.skip_waiter() may already have deleted the row of a waiter that has timed out. Report
    -- success, which saves the client a read.
    IF r.wait_ms = 0 AND NOT EXISTS (SELECT FROM pawl.entry WHERE name = r.name AND token = r.token)
    THEN
        RETURN 'deleted 0';
    END IF;

    -- The row could not be deleted. If it is unchanged, a transaction that has passed
    -- pawl.assert_held() still has it locked. Mark it as ended, and leave it in place (rule 2).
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

-- Deletes the expired rows of locks that nobody uses again; a request deletes only those of its own
-- lock. To limit its work, each call covers 256 blocks of the table, although PostgreSQL 12 and 13
-- still read all blocks. A range of the index would be no limit, because it can have any number of
-- dead rows.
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

-- Waits up to 25 ms for the advisory lock of a lock name, and returns whether it got that lock.
CREATE OR REPLACE FUNCTION pawl.wait_for_name(key integer) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '25ms' AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1885435756, key);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END $$;

-- Takes the advisory locks on the names in a batch (rule 1). It waits only briefly, because one
-- busy name must not delay the requests for other names. Returns the names that it could not lock.
-- The result is an empty array if it got all locks after waiting, and NULL if it did not have to
-- wait.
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
    -- Take the advisory locks in sorted order, so that two batches cannot deadlock.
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

-- Runs a batch of requests. The reply has the header line NOW_US EPOCH PROMOTED_TOKEN
-- RECOVERY_LEFT_MS MUST_SWEEP, and then one line for each request. After deadline_us no request
-- runs, and the reply has only the header. If must_flush is true, the caller has to call
-- pawl.flush() after the commit.
--
-- Sequential scans are disabled, because the table is often empty when it is analyzed, and the
-- planner would then prefer them. lock_timeout is below the default deadlock_timeout, so that in a
-- deadlock with an application's TRUNCATE, the batch fails and not the application.
CREATE OR REPLACE FUNCTION pawl.run_batch(requests pawl.request_v1[], deadline_us bigint,
                                          client_epoch bigint, client_recovery_ms bigint,
                                          client_channel text,
                                          OUT reply text, OUT must_flush boolean)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '900ms' SET jit = off
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    -- Commit asynchronously, unless a request needs durability. If a crash undoes a release that
    -- gave nobody the lock, the row merely stays until its lease ends.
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

    -- Run nothing after the client's deadline. The client has then given up on the batch, and reads
    -- its rows on a new connection. Rows that were created after that read would never be released.
    IF pawl.unix_us(b.now) >= deadline_us THEN
        requests := '{}';
    END IF;

    -- Remember the longest recovery period of any client that has a lease. A client's leases can be
    -- as long as its period, so after a promotion all clients must wait that long. A create that is
    -- refused during a recovery gets no lease, so it must not prolong that recovery. A renewal
    -- counts even if it is refused, because it shows that a lease existed.
    IF client_recovery_ms > server.recovery_ms THEN
        UPDATE pawl.state SET recovery_ms = greatest(recovery_ms, client_recovery_ms)
        WHERE EXISTS (SELECT FROM unnest(requests)
                      WHERE op IN ('update', 'renew') AND lease_ms > 0
                         OR op = 'create' AND b.recovery_end IS NULL);
    END IF;

    FOREACH r IN ARRAY requests LOOP
        -- Ignore a search hint from an earlier epoch. A crash or a promotion can bring back deleted
        -- rows with tokens below the client's min_token.
        IF client_epoch <> server.first_token THEN
            r.min_token := 0;
        END IF;
        -- Search for the start of the queue only if the client's min_token is over 10 s old. About
        -- one create in 500 also searches, and saves the result for all clients. Without that, a
        -- new client would have to step over all the rows that the active clients have deleted.
        must_save := r.op = 'create' AND r.min_token > 0 AND random() < 0.002;
        IF (must_save OR r.min_token < pawl.unix_us(b.now) + b.lead_us - 10000000)
           AND r.op <> 'renew' AND (r.op = 'peek' OR (r.name = ANY (busy_names)) IS NOT TRUE) THEN
            queue := pawl.search_queue(r, b, must_save);
            r.min_token := queue.lower_bound;
            is_empty := queue.is_empty;
        ELSE
            is_empty := NULL; -- the queue was not searched, so it may or may not be empty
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
            -- pawl.next_token() has ended the epoch. Treat all names as busy, so that the client
            -- repeats the remaining requests in the new epoch.
            IF reply = 'again 0' THEN
                busy_names := ARRAY(SELECT name FROM unnest(requests));
            END IF;
        END IF;
        replies := replies || reply;
        must_flush := must_flush OR starts_with(reply, 'written');
    END LOOP;

    -- When a cleanup of expired rows is due, ask exactly one client to call pawl.sweep_v1(). If
    -- that client fails to do so, a client is asked again a minute later.
    IF b.now >= server.next_sweep_at THEN
        UPDATE pawl.epoch SET next_sweep_at = b.now + interval '1 minute' WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM pawl.epoch WHERE next_sweep_at <= b.now FOR UPDATE SKIP LOCKED));
        must_sweep := FOUND::integer;
    END IF;

    -- Written rows must be durable before the reply (rule 3). A durable commit keeps the advisory
    -- locks during its WAL flush. If other clients want the same names, it is faster to commit
    -- asynchronously and leave must_flush set, so that the caller flushes after the locks are
    -- released.
    IF must_flush AND (busy_names IS NULL OR current_setting('synchronous_commit') = 'on') THEN
        unused := pawl.commit_durably();
        must_flush := false;
    END IF;
    reply := array_to_string(concat_ws(' ', pawl.unix_us(b.now), b.epoch, b.promoted_token,
        coalesce(ceil(date_part('epoch', b.recovery_end - b.now) * 1e3)::bigint, 0),
        coalesce(must_sweep, 0)) || replies, E'\n');
END $$;

-- The procedure that clients call with each batch of requests. It commits before it replies: a
-- client that stopped reading a long reply would otherwise keep the advisory locks, and block the
-- other clients. A procedure that commits cannot set its search_path, so every name in it is
-- qualified with a schema.
CREATE OR REPLACE PROCEDURE pawl.run_v1(requests pawl.request_v1[], deadline_us bigint,
                                        epoch bigint, recovery_ms bigint, channel text,
                                        INOUT reply text)
LANGUAGE plpgsql AS $$
DECLARE
    batch pg_catalog.record;
BEGIN
    -- Switch to READ COMMITTED. At a higher level the snapshot would be taken before the advisory
    -- locks, and could miss the row of a client that has just got the lock (rule 1).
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

-- Returns whether the row holds its lock: it is the first of its queue, or shares the lock with all
-- rows ahead of it, as a reader or within a semaphore's limit.
CREATE OR REPLACE FUNCTION pawl.is_at_front(e pawl.entry) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT count(*) = 0
           OR bool_and(mode = e.mode AND permits = e.permits)
              AND (e.mode = 1 OR count(*) < e.permits)
    FROM pawl.entry WHERE name = e.name AND token >= e.min_token AND token < e.token
$$;

-- Applications call this inside a transaction that a lock protects. It raises SQLSTATE PW001 unless
-- the lock is still held with this token. After a successful check, the lock passes to nobody else
-- until the transaction ends, even if it is released or expires. The name includes the client's
-- prefix.
CREATE OR REPLACE FUNCTION pawl.assert_held(name bytea, token bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off AS $$
DECLARE
    e pawl.entry;
BEGIN
    -- FOR KEY SHARE prevents the deletion of the row, but not its renewal. The row must also not
    -- have expired before this transaction began, because a promotion can bring back an expired row
    -- while the next holder is already working.
    SELECT * INTO e FROM pawl.entry own
    WHERE own.name = assert_held.name AND own.token = assert_held.token
      AND own.expires_at > now()
    FOR KEY SHARE;

    -- The row must also be at the front of its queue. A snapshot from before the grant sees the row
    -- as a waiter, and would miss the previous holder's writes. A promotion can also bring back the
    -- previous holder's row, and only one of the two may pass this check.
    IF NOT FOUND OR NOT pawl.is_at_front(e) THEN
        RAISE 'pawl: the lock "%" is no longer held with token %', encode(name, 'escape'), token
        USING ERRCODE = 'PW001';
    END IF;

    -- Limit the transaction's idle time if no limit is set. An application that freezes inside the
    -- transaction would otherwise keep the lock for as long as its connection lasts.
    IF current_setting('idle_in_transaction_session_timeout') = '0' THEN
        PERFORM set_config('idle_in_transaction_session_timeout', '30s', true);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION pawl.assert_held(name text, token bigint) RETURNS void
LANGUAGE sql AS $$
    SELECT pawl.assert_held(pg_catalog.convert_to(name, 'UTF8'), token)
$$;

---- Administration --------------------------------------------------------------------------------

-- Returns one page of lock names for `pawl ls`, in hexadecimal: up to max_names that begin with
-- `prefix` and sort after `after`.
CREATE OR REPLACE FUNCTION pawl.names_v1(prefix bytea, after bytea, max_names integer)
RETURNS SETOF text LANGUAGE sql STABLE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off AS $$
    SELECT encode(name, 'hex') FROM (
        SELECT name FROM pawl.entry WHERE name > greatest(prefix, after)
        GROUP BY name ORDER BY name LIMIT max_names) page
    WHERE substr(name, 1, length(prefix)) = prefix ORDER BY name
$$;

-- Returns what `pawl doctor` reports about pawl.state and the token counter. It changes nothing.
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

-- Implements `pawl init`: makes all new tokens greater than token_offset, and with `force` ends the
-- recovery period after a promotion. Returns the milliseconds that are left of that period. If any
-- are left, the offset is not applied, and the client reports an error. The function always writes,
-- so `pawl doctor` uses it to measure the time of a commit.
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
