"""The routines of schema.sql, with requests in an exact order. The test plays the clients."""

import collections
import contextlib
import itertools
import random
import secrets
from concurrent.futures import ThreadPoolExecutor

import pytest
from postgresql_helpers import NO_DEADLINE_US, NOT_HELD, SCRIPT, check, check_fails, request

from cases import await_true
from stores.postgresql import PostgreSQL

pytestmark = pytest.mark.xdist_group("postgresql-requests")

HOUR_MS = 3600000
EXCLUSIVE, SHARED, TWO_PERMITS, THREE_PERMITS = (0, 0), (1, 0), (2, 2), (2, 3)

Entry = collections.namedtuple("Entry", "id token version mode permits remaining_ms")
Reply = collections.namedtuple("Reply", "status min_token entries")


def new_entry(kind=EXCLUSIVE):
    return Entry(secrets.token_hex(16), 0, 0, *kind, 0)


def format_request(op, entry, lease_ms=HOUR_MS, min_token=0, wait_ms=""):
    return (
        f"({op},k,{min_token},t,{entry.id},{entry.token},{entry.version},"
        f"{lease_ms},{entry.mode},{entry.permits},value,{wait_ms})"
    )


def parse_reply(line):
    (status, min_token), *rows = (part.split() for part in line.split(";"))
    return Reply(status, int(min_token), [Entry(row[0], *map(int, row[1:6])) for row in rows])


class Session:
    """One connection. Only this class knows the routines' arguments and the tables."""

    def __init__(self, cursor):
        cursor.connection.autocommit = True
        self.cursor, self.epoch, self.channel = cursor, 0, None
        self.recovery_ms = HOUR_MS

    def sql(self, text, *args):
        self.cursor.execute(text, args or None)
        return self.cursor.fetchone()[0] if self.cursor.description else None

    @contextlib.contextmanager
    def transaction(self):
        self.sql("BEGIN")
        try:
            yield
        finally:
            self.sql("COMMIT")

    def run_batch(self, *requests):
        header, *lines = self.sql(
            "SELECT reply FROM pawl.run_batch(%s::pawl.request_v1[], %s, %s, %s, %s)",
            list(requests),
            NO_DEADLINE_US,
            self.epoch,
            self.recovery_ms,
            self.channel,
        ).splitlines()
        self.epoch = int(header.split()[1])
        return [parse_reply(line) for line in lines]

    def send(self, op, entry, **options):
        (reply,) = self.run_batch(format_request(op, entry, **options))
        return reply

    def create(self, kind=EXCLUSIVE, **options):
        return self.send("create", new_entry(kind), **options).entries[-1]

    def create_overdue(self, kind):
        """A row whose wait timed out a second ago."""
        entry = self.create(kind, wait_ms=0)
        self.sql(
            "UPDATE pawl.entry SET timeout_at = timeout_at - interval '1 s' WHERE token = %s",
            entry.token,
        )
        return entry

    def queue(self, min_token=0):
        return self.send("list", new_entry(), min_token=min_token).entries

    def init(self, recovery_ms=HOUR_MS):
        """Returns the rest of the recovery period in ms."""
        return self.sql("SELECT pawl.init_v1(0, false, %s)", recovery_ms)

    def expire(self, entry):
        self.sql(
            "UPDATE pawl.entry SET expires_at = clock_timestamp() WHERE token = %s", entry.token
        )

    def count_rows_read(self, function):
        """Includes the dead rows that an index scan steps over."""
        total = """SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class
                   WHERE relnamespace = 'pawl'::regnamespace"""
        with self.transaction():
            before = self.sql(total)
            function()
            return self.sql(total) - before

    def add_dead_rows(self):
        """So many that stepping over them is slow."""
        self.sql("""INSERT INTO pawl.entry
            SELECT t, 0, now(), 0, 0, 'k', '', NULL, '', t FROM generate_series(1, 100000) t;
            DELETE FROM pawl.entry WHERE token <= 100000""")

    def sweep(self):
        self.sql("SELECT pawl.sweep_v1()")

    def simulate_promotion(self):
        self.sql("UPDATE pawl.state SET history = 'another'; DELETE FROM pawl.epoch")

    def await_blocked_session(self):
        await_true(lambda: self.sql("SELECT count(*) FROM pg_locks WHERE NOT granted"), "a wait")


@pytest.fixture(scope="module")
def server():
    with PostgreSQL(settings={"synchronous_commit": "off"}) as running:
        yield running


@pytest.fixture
def one(server, connect):
    session = Session(connect(server.url))
    session.sql("DROP SCHEMA IF EXISTS pawl CASCADE")
    session.sql(SCRIPT.read_text())
    return session


@pytest.fixture
def other(server, connect):
    return Session(connect(server.url))


@pytest.fixture
def application(server, connect):
    return connect(server.url)


def tokens(entries):
    return [entry.token for entry in entries]


# ---- Queues


def test_new_entry_joins_the_end_and_sees_those_ahead(one, other):
    ahead = [one.create(), other.create(), one.create()]
    assert tokens(other.send("create", new_entry()).entries[:-1]) == tokens(ahead)


def test_sessions_draw_tokens_in_order(one, other):
    """A create would hide a fault here whenever it moves the counter up to the clock."""
    drawn = [session.sql("SELECT pawl.raise_counter(0)") for session in [one, other] * 3]
    assert drawn == sorted(drawn)


def test_repeated_create_finds_the_owners_entry(one):
    queue = [one.create(), one.create()]
    for entry in queue:
        reply = one.send("create", entry)
        assert (reply.status, tokens(reply.entries)) == ("read", tokens(queue))


def test_owner_of_an_expired_entry_queues_again(one):
    expired, successor = one.create(), one.create()
    one.expire(expired)
    assert [entry.id for entry in one.send("create", expired).entries] == [successor.id, expired.id]


@pytest.mark.parametrize("op", ["renew", "remove"])
def test_write_with_an_old_version_is_refused(one, op):
    old = one.create()
    (current,) = one.send("update", old).entries
    assert one.send(op, old).status == "changed"
    assert one.send("renew", current).status == "written"


@pytest.mark.parametrize("op", ["renew", "remove"])
def test_write_to_an_expired_entry_is_refused(one, op):
    entry = one.create()
    one.expire(entry)
    assert one.send(op, entry).status == "changed"


def test_expiry_of_a_waiter_leaves_the_holder_its_entry(one):
    holder = one.create()
    one.expire(one.create())
    assert tokens(one.queue()) == [holder.token]
    assert one.send("renew", holder).status == "written"


def test_update_without_a_lease_keeps_the_expiry(one):
    (entry,) = one.send("update", one.create(), lease_ms=0).entries
    assert HOUR_MS / 2 < entry.remaining_ms <= HOUR_MS


@pytest.mark.parametrize("op", ["read", "create", "remove"])
def test_lower_bound_of_a_reply_hides_no_entry(one, op):
    *_, last = (one.create() for _ in range(3))
    reply = one.send(op, new_entry() if op == "create" else last)
    assert tokens(one.queue(reply.min_token)) == tokens(one.queue())


def test_entry_that_expires_after_its_batch_has_begun_stays_expired(one, other):
    entry = one.create()
    with one.transaction():
        other.expire(entry)
        assert one.send("renew", entry).status == "changed"


def test_renewal_that_a_sweep_overtakes_is_refused(one, other):
    entry = one.create()
    with ThreadPoolExecutor() as pool, other.transaction():
        other.expire(entry)
        other.sweep()
        renewal = pool.submit(one.send, "renew", entry)
        other.await_blocked_session()
    assert renewal.result().status == "changed"


def test_writes_that_others_rely_on_are_flushed(one):
    def is_flushed(function, *args):
        with one.transaction():
            function(*args)
            return one.sql("SHOW synchronous_commit") == "on"

    assert is_flushed(one.run_batch)  # begins the epoch
    assert is_flushed(one.init)
    holder, waiter, last = (one.create() for _ in range(3))
    assert not is_flushed(one.send, "remove", last)
    assert is_flushed(one.send, "remove", holder)
    assert not is_flushed(one.send, "remove", waiter)
    assert is_flushed(one.create)
    for delete in (one.queue, one.sweep):
        one.expire(one.create())
        assert is_flushed(delete)
    assert is_flushed(one.send, "update", one.create()._replace(mode=1))


def test_batch_that_has_waited_for_a_name_flushes_after_its_commit(one, other):
    one.create()
    with other.transaction():
        other.queue()
        reply = one.sql(
            f"CALL pawl.run_v1(ARRAY[{request('create')}, {request('create', 'free')}], "
            f"{NO_DEADLINE_US}, 0, 0, NULL, NULL)"
        )
    assert [parse_reply(line).status for line in reply.splitlines()[1:]] == ["again", "written"]
    assert one.sql("SELECT is_called FROM pawl.flush_marker")


def holders_of(queue):
    def kind(entry):
        return entry.mode, entry.permits

    alike = list(itertools.takewhile(lambda entry: kind(entry) == kind(queue[0]), queue))
    return alike if not queue or kind(queue[0]) == SHARED else alike[: queue[0].permits or 1]


@pytest.mark.parametrize(
    "kinds",
    [[EXCLUSIVE, SHARED, SHARED], [TWO_PERMITS] * 4 + [THREE_PERMITS, SHARED]],
    ids=["read-write", "semaphore"],
)
def test_removal_reports_exactly_the_new_holders(one, kinds):
    rng = random.Random(1)
    queue = [one.create(rng.choice(kinds)) for _ in range(5)]
    for _ in range(150):
        before = holders_of(queue)
        reply = one.send("remove", queue.pop(rng.randrange(len(queue))))
        assert tokens(reply.entries) == tokens(e for e in holders_of(queue) if e not in before)
        queue.append(one.create(rng.choice(kinds)))


def test_expired_waiter_is_not_reported_as_a_holder(one):
    holder = one.create()
    one.expire(one.create())
    assert one.send("remove", holder).entries == []


def test_new_connection_listens_although_its_first_waiter_has_the_lock(one, other):
    one.channel = other.channel = "client"
    first, _ = one.create(), one.create()
    other.send("list", first)
    assert other.sql("SELECT count(*) FROM pg_listening_channels()") == 1


def test_only_waiters_listen_and_only_the_next_is_notified(one, other):
    one.channel = "holder"
    holder = one.create()
    assert one.sql("SELECT count(*) FROM pg_listening_channels()") == 0
    for other.channel in ("next", "last"):
        other.create()
    one.send("remove", holder)
    other.sql("NOTIFY last, 'end'")
    received = other.cursor.connection.notifies
    assert [n.channel for n in received if n.payload != "end"] == ["next"]


@pytest.mark.parametrize("kind", [EXCLUSIVE, SHARED, TWO_PERMITS], ids=str)
def test_requests_read_few_rows_of_a_long_queue(one, kind):
    one.sql("ANALYZE pawl.entry")
    holder = one.create(kind)
    mode, permits = EXCLUSIVE if kind == SHARED else kind
    one.sql(f"""INSERT INTO pawl.entry
        SELECT nextval('pawl.counter'), 1, now() + '1 hour', {mode}, {permits}, 'k', md5(n::text),
               NULL, ''
        FROM generate_series(1, 3000) n""")
    rows_read = """SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class
                   WHERE relname LIKE 'entry%'"""
    with one.transaction():
        before = one.sql(rows_read)
        last = one.create(kind)
        *_, omitted, own = one.send("list", last).entries
        assert (omitted.version, own.token) == (0, last.token)
        assert one.send("remove", last).status == one.send("remove", holder).status == "deleted"
        assert one.sql(rows_read) - before < 500


@pytest.mark.parametrize("kind", [SHARED, (2, 400)], ids=str)
def test_joining_and_leaving_many_holders_reads_them_once(one, kind):
    for _ in range(300):
        one.create(kind)
    replies = []
    rows_read = one.count_rows_read(lambda: replies.append(one.send("create", new_entry(kind))))
    [own] = replies[0].entries
    assert rows_read < 350
    assert one.count_rows_read(lambda: one.send("remove", own)) < 350


@pytest.mark.parametrize("kind", [EXCLUSIVE, SHARED, TWO_PERMITS, THREE_PERMITS], ids=str)
@pytest.mark.parametrize("held", [SHARED, THREE_PERMITS], ids=str)
def test_list_omits_holders_only_while_another_could_join(one, held, kind):
    queue = [one.create(held), one.create(held)]
    assert tokens(one.queue()) == tokens(queue[:1])
    for place, own in enumerate(queue):
        assert tokens(one.send("list", own).entries) == tokens(queue[place:])
    *ahead, added = one.send("create", new_entry(kind)).entries
    assert tokens(ahead) == tokens([] if kind == held else queue)
    assert tokens(one.queue()) == tokens(queue[:1] if kind == held == SHARED else [*queue, added])
    assert tokens(one.send("inspect", new_entry()).entries) == tokens([*queue, added])


def test_every_client_of_a_waiting_owner_is_notified(one, other):
    holder = one.create()
    other.channel = "first"
    waiter = other.create()
    other.channel = "second"
    other.send("create", waiter)
    other.send("update", waiter)
    one.send("remove", holder)
    other.sql("NOTIFY first, 'end'")
    received = other.cursor.connection.notifies
    assert {n.channel for n in received if n.payload != "end"} == {"first", "second"}


def test_peek_lists_the_holders_while_the_name_is_busy(one, other):
    *holders, _ = (one.create(TWO_PERMITS) for _ in range(3))
    with other.transaction():
        other.queue()
        assert tokens(one.send("peek", new_entry()._replace(id="")).entries) == tokens(holders)


# ---- Waiters that cannot take the lock


def test_release_skips_waiters_that_have_timed_out(one):
    holder, late, _, patient = (one.create(wait_ms=ms) for ms in (0, 0, 0, HOUR_MS))
    assert tokens(one.send("remove", holder).entries) == tokens(one.queue()) == [patient.token]
    assert one.send("remove", late, wait_ms=0).status == "deleted"


@pytest.mark.parametrize("kind", [SHARED, TWO_PERMITS], ids=str)
def test_release_gives_other_waiters_time_to_remove_their_rows(one, kind):
    """The requests of one batch run at the same time, however slow the machine is."""
    holder, late = one.create(), new_entry(kind)
    one.run_batch(format_request("create", late, wait_ms=0), format_request("remove", holder))
    assert [entry.id for entry in one.queue()] == [late.id]


@pytest.mark.parametrize("kind", [SHARED, TWO_PERMITS], ids=str)
def test_release_skips_other_waiters_a_second_after_their_timeout(one, kind):
    holder, _, patient = one.create(), one.create_overdue(kind), one.create()
    assert tokens(one.send("remove", holder).entries) == tokens(one.queue()) == [patient.token]


@pytest.mark.parametrize("kind", [SHARED, TWO_PERMITS], ids=str)
def test_release_skips_no_other_holder(one, kind):
    first, second = (one.create_overdue(kind) for _ in range(2))
    one.send("remove", first)
    assert tokens(one.queue()) == [second.token]


def test_leaving_waiter_skips_no_holder(one):
    first, holder, waiter = one.create(SHARED), one.create_overdue(SHARED), one.create()
    one.send("remove", first)
    one.send("remove", waiter, wait_ms=0)
    assert tokens(one.queue()) == [holder.token]


def test_release_skips_no_waiter_that_its_owner_has_joined_again(one):
    holder, waiter = one.create(), one.create(wait_ms=0)
    one.send("update", waiter)
    assert tokens(one.send("remove", holder).entries) == [waiter.token]


def test_release_skips_nobody_during_a_recovery(one):
    """The old primary's clock was ahead, so the waiter's token seems to be from the new epoch."""
    holder, waiter = one.create(), one.create(wait_ms=0)
    one.sql("UPDATE pawl.entry SET token = token + 1e10 WHERE token = %s", waiter.token)
    one.simulate_promotion()
    one.send("remove", holder)
    assert [entry.id for entry in one.queue()] == [waiter.id]


@pytest.fixture
def create_disconnected(one):
    """A function that creates the row of a client that has no lock on its channel."""

    def create(kind=EXCLUSIVE):
        entry = one.create(kind)
        one.sql("UPDATE pawl.entry SET channel = 'gone' WHERE token = %s", entry.token)
        return entry

    return create


@pytest.mark.parametrize(
    "kinds",
    [[EXCLUSIVE, SHARED, SHARED], [TWO_PERMITS] * 4 + [THREE_PERMITS, SHARED]],
    ids=["read-write", "semaphore"],
)
def test_removal_skips_only_disconnected_rows_that_would_get_the_lock(
    one, create_disconnected, kinds
):
    rng, queue, disconnected = random.Random(1), [], set()
    for _ in range(150):
        while len(queue) < 7:
            is_disconnected = rng.random() < 0.5
            queue.append(
                (create_disconnected if is_disconnected else one.create)(rng.choice(kinds))
            )
            if is_disconnected:
                disconnected.add(queue[-1])
        before = set(holders_of(queue))
        reply = one.send("remove", queue.pop(rng.randrange(len(queue))))
        while skipped := (set(holders_of(queue)) - before) & disconnected:
            queue = [entry for entry in queue if entry not in skipped]
        assert tokens(one.send("inspect", new_entry()).entries) == tokens(queue)
        assert tokens(reply.entries) == tokens(e for e in holders_of(queue) if e not in before)


def test_repeated_release_after_a_promotion_leaves_the_true_holder(one, create_disconnected):
    """The old primary had run the release, and the holder is just reconnecting."""
    released, holder = one.create(), create_disconnected()
    one.simulate_promotion()
    one.recovery_ms = 0
    one.send("remove", released)
    assert tokens(one.queue()) == [holder.token]


def test_release_skips_no_waiter_with_one_connected_client(one, other, create_disconnected):
    holder, waiter = one.create(), create_disconnected()
    other.channel = "second"
    other.send("create", waiter)
    other.send("update", waiter)
    one.send("remove", holder)
    assert tokens(one.queue()) == [waiter.token]


def test_release_skips_no_waiter_of_its_own_client(one):
    one.channel = "own"
    holder, waiter = one.create(), one.create()
    assert tokens(one.send("remove", holder).entries) == [waiter.token]


def test_waiter_that_was_skipped_by_mistake_is_notified(one, other, create_disconnected):
    holder, _ = one.create(), create_disconnected()
    other.sql("LISTEN gone")
    one.send("remove", holder)
    other.sql("NOTIFY gone, 'end'")
    assert [n.payload for n in other.cursor.connection.notifies] == [b"k".hex(), "end"]


def test_connection_keeps_one_advisory_lock_however_often_it_waits(one):
    one.channel = "own"
    for _ in range(20):
        one.create()
    own_locks = (
        "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()"
    )
    assert one.sql(own_locks) == 1


# ---- Old snapshots


@pytest.fixture
def old_snapshot(one, application):
    one.run_batch()
    application.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")


@pytest.mark.usefixtures("old_snapshot")
@pytest.mark.parametrize("n_queued", [0, 2])
def test_only_one_client_steps_over_dead_rows(one, other, n_queued):
    queue = [one.create() for _ in range(n_queued)]
    one.add_dead_rows()
    one.sql("DELETE FROM pawl.bound")
    one.queue()
    assert other.count_rows_read(lambda: other.send("remove", other.create())) < 100
    assert tokens(other.queue()) == tokens(queue)


@pytest.mark.usefixtures("old_snapshot")
def test_running_client_spares_a_new_one_the_dead_rows(one, other):
    holder = one.create()
    one.add_dead_rows()
    one.sql("DELETE FROM pawl.bound; SELECT setseed(0)")
    one.run_batch(*[f"(create,k,{holder.token},f,{holder.id},0,0,1,0,0,value,)"] * 3000)
    assert other.count_rows_read(other.create) < 100


@pytest.mark.usefixtures("old_snapshot")
def test_batch_steps_over_no_rows_that_sweeps_have_left(one):
    one.sql("UPDATE pawl.epoch SET next_sweep_at = next_sweep_at + '1 s';" * 1000)
    blocks = "SELECT pg_stat_get_xact_blocks_fetched('pawl.epoch'::regclass)"
    with one.transaction():
        before = one.sql(blocks)
        one.run_batch()
        assert one.sql(blocks) - before < 5


@pytest.mark.usefixtures("old_snapshot")
def test_bound_is_saved_only_under_the_advisory_lock(one, other):
    """Without that lock, the bound would hide a row that is not committed yet."""
    one.add_dead_rows()
    with other.transaction():
        other.run_batch()
        holder = other.create(min_token=other.epoch)
        assert one.send("list", new_entry()).status == "again"
        one.send("peek", new_entry()._replace(id=""))
    assert tokens(one.queue()) == [holder.token]


def test_saved_bound_of_an_earlier_epoch_hides_no_entry(one):
    entry = one.create()
    one.sql("INSERT INTO pawl.bound VALUES (%s, %s, now(), 'k')", one.epoch, entry.token + 1)
    one.simulate_promotion()
    assert tokens(one.queue()) == [entry.token]


def test_sweep_deletes_old_bounds(one):
    one.run_batch()
    one.sql("INSERT INTO pawl.bound VALUES (0, 1, now(), 'new'), (0, 2, '2000-01-01', 'old')")
    one.sweep()
    assert one.sql("SELECT array_agg(min_token) FROM pawl.bound") == [1]


# ---- The check


@pytest.mark.parametrize(
    "holders, waiter",
    [
        pytest.param([TWO_PERMITS] * 2, TWO_PERMITS, id="no permit is left"),
        pytest.param([TWO_PERMITS], THREE_PERMITS, id="another limit"),
        pytest.param([EXCLUSIVE], SHARED, id="a reader behind a writer"),
        pytest.param([SHARED] * 2, EXCLUSIVE, id="a writer behind readers"),
    ],
)
def test_check_fails_for_a_waiter(one, application, holders, waiter):
    for kind in holders:
        check(application, one.create(kind).token)
    assert check_fails(application, one.create(waiter).token) == NOT_HELD


def test_check_fails_for_a_waiter_that_has_replaced_an_expired_one(one, application):
    one.create()
    one.expire(one.create())
    assert check_fails(application, one.create().token) == NOT_HELD


def test_checked_entry_keeps_its_place_when_it_expires(one, application):
    entry = one.create()
    check(application, entry.token)
    one.expire(entry)
    one.sweep()
    assert one.queue() == [entry._replace(remaining_ms=0)]
    assert check_fails(application, entry.token) == NOT_HELD
    assert one.queue() == []


def test_checked_entry_keeps_its_place_when_it_is_removed(one, application):
    entry = one.create()
    check(application, entry.token)
    assert one.send("remove", entry).status == "ended"
    assert one.queue() == [entry._replace(remaining_ms=0)]


# ---- Epochs


def test_two_sessions_begin_one_epoch(one, other):
    """The second would set the counter while the first already draws tokens."""
    with ThreadPoolExecutor() as pool, other.transaction():
        other.run_batch()
        batch = pool.submit(one.run_batch)
        other.await_blocked_session()
    batch.result()
    assert one.epoch == other.epoch


def test_lower_bound_from_an_earlier_epoch_hides_no_entry(one):
    entry = one.create()
    one.simulate_promotion()
    assert tokens(one.queue(min_token=entry.token + 1)) == [entry.token]


def test_lower_bound_above_the_counter_hides_no_entry(one):
    holder = one.create()
    assert one.send("create", new_entry(), min_token=2**52).status == "again"
    ahead, new = one.send("create", new_entry(), min_token=2**52).entries
    assert ahead.token == holder.token and new.token >= 2**52


def test_new_entry_joins_behind_restored_ones_with_higher_tokens(one):
    one.create()
    one.sql("UPDATE pawl.entry SET token = %s WHERE token = %s", 2**52, one.create().token)
    assert one.send("create", new_entry()).status == "again"
    assert one.create().token > 2**52


def test_counter_that_is_set_forward_and_back_lowers_no_token(one):
    one.run_batch()
    one.sql("SELECT setval('pawl.counter', %s)", 2**52)
    assert one.send("create", new_entry()).status == "again"
    entry = one.create()
    one.send("remove", entry)
    one.sql("ALTER SEQUENCE pawl.counter RESTART")
    assert one.create().token > entry.token


def test_new_epoch_keeps_the_lead_of_the_tokens_over_the_clock(one):
    one.sql("SELECT pawl.init_v1(%s, false, %s)", 2**52, HOUR_MS)
    one.sql("ALTER SEQUENCE pawl.counter RESTART; DELETE FROM pawl.epoch")
    assert one.create().token > 2**52


def test_version_of_a_lost_commit_is_not_used_again(one):
    entry = one.create()
    one.sql("BEGIN")
    (lost,) = one.send("renew", entry).entries
    one.sql("ROLLBACK; DELETE FROM pawl.epoch")
    assert one.send("renew", entry).entries[0].version > lost.version


def test_recovery_adds_no_entry_and_lets_none_expire(one):
    entry = one.create()
    one.expire(entry)
    one.simulate_promotion()
    assert one.send("create", new_entry()).status == "recovering"
    one.sweep()
    (kept,) = one.queue()
    assert kept.token == entry.token and kept.remaining_ms > HOUR_MS / 2


def test_init_notices_a_promotion_and_does_not_shorten_the_recovery(one):
    one.create()
    one.simulate_promotion()
    assert one.init(recovery_ms=1000) > HOUR_MS / 2


def test_only_a_client_that_had_a_lease_prolongs_the_recovery(one, other):
    entry = one.create()
    one.simulate_promotion()
    other.recovery_ms = 2 * HOUR_MS
    assert other.send("create", new_entry()).status == "recovering"
    assert other.send("update", entry, lease_ms=0).status == "recovering"
    assert one.init() <= HOUR_MS
    assert other.send("renew", new_entry()).status == "changed"
    assert one.init() > HOUR_MS


def test_init_that_a_recovery_refuses_raises_no_token(one):
    one.create()
    one.simulate_promotion()
    assert one.sql("SELECT pawl.init_v1(%s, false, %s)", 2**52, HOUR_MS) > 0
    assert one.sql("SELECT pawl.init_v1(%s, true, %s)", 2**52 - 2**40, HOUR_MS) == 0
    assert 2**52 - 2**40 < one.create().token < 2**52
