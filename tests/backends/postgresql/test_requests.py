"""The routines of schema.sql, with requests in an exact order. The test plays the clients."""

import collections
import contextlib
import secrets
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from postgresql_helpers import NO_DEADLINE_US, NOT_HELD, check, check_fails

from cases import SOURCE, await_true
from stores.postgresql import PostgreSQL

pytestmark = pytest.mark.xdist_group("postgresql-requests")

SCRIPT = Path(SOURCE, "src/backend/postgresql/sql/schema.sql")
HOUR_MS = 3600000
EXCLUSIVE, SHARED, TWO_PERMITS, THREE_PERMITS = (0, 0), (1, 0), (2, 2), (2, 3)

Entry = collections.namedtuple("Entry", "id token version mode permits remaining_ms")
Reply = collections.namedtuple("Reply", "status min_token entries")


def new_entry(kind=EXCLUSIVE):
    return Entry(secrets.token_hex(16), 0, 0, *kind, 0)


def parse_reply(line):
    (status, min_token), *rows = (part.split() for part in line.split(";"))
    return Reply(status, int(min_token), [Entry(row[0], *map(int, row[1:6])) for row in rows])


class Session:
    """One connection. Only this class knows the routines' arguments and the tables."""

    def __init__(self, cursor):
        cursor.connection.autocommit = True
        self.cursor, self.epoch = cursor, 0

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
            "SELECT pawl.run_batch(%s::pawl.request_v1[], %s, %s, %s, NULL)",
            list(requests),
            NO_DEADLINE_US,
            self.epoch,
            HOUR_MS,
        ).splitlines()
        self.epoch = int(header.split()[1])
        return [parse_reply(line) for line in lines]

    def send(self, op, entry, lease_ms=HOUR_MS, min_token=0):
        (reply,) = self.run_batch(
            f"({op},k,{min_token},t,{entry.id},{entry.token},{entry.version},"
            f"{lease_ms},{entry.mode},{entry.permits},value)"
        )
        return reply

    def create(self, kind=EXCLUSIVE):
        return self.send("create", new_entry(kind)).entries[-1]

    def queue(self, min_token=0):
        return self.send("list", new_entry(), min_token=min_token).entries

    def init(self, recovery_ms=HOUR_MS):
        """Returns the rest of the recovery period in ms."""
        return self.sql("SELECT pawl.init_v1(0, false, %s)", recovery_ms)

    def expire(self, entry):
        self.sql(
            "UPDATE pawl.entry SET expires_at = clock_timestamp() WHERE token = %s", entry.token
        )

    def sweep(self):
        self.sql("UPDATE pawl.epoch SET next_sweep_at = '-infinity'")
        self.run_batch()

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


def test_repeated_create_finds_the_owners_entry(one):
    entry = one.create()
    reply = one.send("create", entry)
    assert (reply.status, tokens(reply.entries)) == ("read", [entry.token])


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


def test_entry_that_expires_while_its_renewal_is_blocked_stays_expired(one, other):
    entry = one.create()
    with ThreadPoolExecutor() as pool, other.transaction():
        other.queue()
        renewal = pool.submit(one.send, "renew", entry)
        other.await_blocked_session()
        other.expire(entry)
    assert renewal.result().status == "changed"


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
    holder, waiter = one.create(), one.create()
    assert is_flushed(one.send, "remove", holder)
    assert not is_flushed(one.send, "remove", waiter)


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
