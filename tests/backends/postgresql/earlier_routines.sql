-- Turns the schema into one that an earlier release has installed. Do not edit the routines.
DROP FUNCTION pawl.has_room, pawl.serve_request, pawl.find_new_holders;

CREATE OR REPLACE FUNCTION pawl.read_queue(r pawl.request_v1, b pawl.batch, expires_rows boolean)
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

CREATE OR REPLACE FUNCTION pawl.new_holders(deleted pawl.entry, front pawl.entry)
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
