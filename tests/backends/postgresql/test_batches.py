"""How batches of different clients meet in the server."""

import select
import threading
import time

import psycopg2
import pytest
from postgresql_helpers import (
    NO_DEADLINE_US,
    NO_WAIT,
    PATIENT,
    assert_prompt_handoff,
    await_sql,
    await_wait_event,
    check,
    request,
)

from cases import await_true
from pawl_cli import BUSY, pawl, try_lock
from proxy import Proxy


def test_new_name_does_not_make_the_next_name_of_its_batch_look_free(start, actor, connect):
    server = start()
    token = actor(server.url).hold("a").token
    requests = f"{request('create', 'new')}, {request('create', min_token=token)}"
    cursor = connect(server.url)
    cursor.execute(
        f"SELECT reply FROM pawl.current_epoch(),"
        f"pawl.run_batch(ARRAY[{requests}], {NO_DEADLINE_US}, first_token, 0, NULL)"
    )
    _, holder, *_ = cursor.fetchone()[0].splitlines()[2].split(";")
    assert int(holder.split()[1]) == token


def test_new_name_is_searched_once(start, connect):
    server = start()
    try_lock(server, code=0)
    cursor = connect(server.url)
    cursor.execute(
        f"SELECT pawl.run_batch(ARRAY[{request('create')}], {NO_DEADLINE_US}, 0, 0, NULL);"
        "SELECT idx_scan, n_tup_ins FROM pg_stat_xact_user_tables WHERE relname = 'entry'"
    )
    assert cursor.fetchone() == (1, 1)


@pytest.mark.parametrize("level", ["read committed", "repeatable read"])
def test_entry_that_commits_last_is_not_overtaken(start, actor, connect, level):
    server = start(settings={"default_transaction_isolation": level})
    client, slow = actor(f"{server.url}?command_timeout=10s"), connect(server.url)
    client.hold("first", key="other")
    # The commit must come while the request waits. A retry after 25 ms would have a new snapshot.
    server.sql("ALTER FUNCTION pawl.wait_for_name SET lock_timeout = '10s'")
    slow.execute(f"SELECT pawl.run_batch(ARRAY[{request('create')}], {NO_DEADLINE_US}, 0, 0, NULL)")
    client.acq("a", wait=1500)
    watcher = connect(server.url)

    def has_arrived():
        watcher.execute("SELECT FROM pg_locks WHERE NOT granted")
        return client.find("got", "a") or watcher.rowcount > 0

    await_true(has_arrived, "the second request")
    slow.connection.commit()
    assert client.got("a").result == "PAWL_EBUSY"


def test_requests_for_a_busy_name_back_off_and_delay_no_other(server, actor, connect):
    client, blocker = actor(server.url + PATIENT), connect(server.url)
    client.hold("first", key="other")
    blocker.execute(f"SELECT pawl.lock_names(ARRAY[{request('list')}])")
    client.acq("a")
    await_sql(
        server,
        """SELECT state = 'idle' AND state_change < now() - interval '150 ms'
        FROM pg_stat_activity WHERE application_name = 'pawl'""",
    )
    assert client.release("first") == client.acquire("b", key="free") == "PAWL_OK"
    blocker.connection.commit()
    assert client.got("a").result == "PAWL_OK"


def start_waiters(client, prefix, waits_ms):
    names = [f"{prefix}{i}" for i in range(len(waits_ms))]
    for name, wait_ms in zip(names, waits_ms):
        client.acq(name, wait=wait_ms)
    return names


def assert_mostly_busy(client, names):
    """A timeout is rightly an error if the machine stalls just then."""
    results = [client.got(name).result for name in names]
    assert results.count("PAWL_EBUSY") > len(results) / 2, results


def test_backoff_is_no_outage_for_a_queued_waiter(server, actor, connect):
    client, blocker = actor(server.url + PATIENT), connect(server.url)
    client.hold("holder")
    waiters = start_waiters(client, "queued", range(4000, 8000, 500))
    await_sql(server, "SELECT count(*) > 6 FROM pawl.entry")
    blocker.execute("SELECT pg_advisory_xact_lock(1885435756, hashtext(encode('k', 'hex')))")
    assert_mostly_busy(client, waiters)


def test_backoff_is_no_outage_for_a_crowd_that_has_seen_the_lock_busy(server, actor, connect):
    """The queued waiters leave, and those that take their places cannot join the queue."""
    client, blocker = actor(server.url), connect(server.url)
    client.hold("holder")
    queued = start_waiters(client, "queued", [60000] * 16)
    start_waiters(client, "next", [60000] * 16)
    crowd = start_waiters(client, "crowd", range(4000, 8000, 500))
    start_waiters(client, "newest", [60000] * 16)
    assert client.acquire("probe", wait=1) == "PAWL_EBUSY"
    blocker.execute("SELECT pg_advisory_xact_lock(1885435756, hashtext(encode('k', 'hex')))")
    for name in queued:
        client.cancel(name)
    # A queue that stays closed is an outage for later callers.
    assert client.acquire("later", wait=1) == "PAWL_ENOTREADY"
    assert_mostly_busy(client, crowd)


class RecordingProxy(Proxy):
    requests = b""

    def change(self, _number, to_server, data):
        if to_server:
            self.requests += data
        return data


def test_refused_create_is_not_repeated_after_its_waiter_has_left(server, actor, connect):
    with RecordingProxy(server.port) as proxy:
        client = actor(server.url_of(proxy) + PATIENT + "&sslmode=disable")
        client.hold("first", key="other")
        blocker = connect(server.url)
        blocker.execute(f"SELECT pawl.lock_names(ARRAY[{request('list')}])")
        proxy.requests = b""
        client.acq("gone")
        await_true(lambda: b"(create," in proxy.requests, "the first attempt")
        assert client.cancel("gone") == "PAWL_ECANCELED"
        client.hold("second", key="free")  # No earlier batch is running after this.
        proxy.requests = b""
        blocker.connection.commit()
        assert client.acquire("next") == "PAWL_OK"
        assert b"(remove," not in proxy.requests


def test_dead_rows_are_read_only_once(server, actor, connect):
    """An old snapshot, as during pg_dump, keeps deleted rows in the index."""
    n_dead, n_locks = 100000, 50
    try_lock(server, code=0)
    connect(server.url).execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    server.sql(f"""INSERT INTO pawl.entry
        SELECT nextval('pawl.counter'), 0, now(), 0, 0, 'k', '', NULL, ''
        FROM generate_series(1, {n_dead})""")
    server.sql("TRUNCATE pawl.epoch; DELETE FROM pawl.entry")
    client = actor(f"{server.url}?command_timeout=10s")
    cursor = connect(server.url, application_name="pawl")
    for i in range(n_locks):
        assert client.acquire(str(i), wait=NO_WAIT if i % 2 else 5000) == "PAWL_OK"
        check(cursor, client.got(str(i)).token)
        cursor.connection.commit()
        client.release(str(i))
    cursor.connection.close()
    client.kill()  # A server process reports its statistics when it exits.
    statistics = "FROM pg_stat_user_indexes WHERE indexrelname = 'entry_pkey'"
    await_sql(server, f"SELECT idx_scan > {2 * n_locks} {statistics}")
    await_sql(server, "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pawl'", "0")
    assert int(server.sql(f"SELECT idx_tup_read {statistics}")) < 3 * n_dead
    assert (
        int(server.sql("SELECT seq_tup_read FROM pg_stat_user_tables WHERE relname = 'entry'"))
        < 3 * n_dead
    )


@pytest.mark.slow
def test_lower_bound_of_one_name_hides_no_holder_of_another(server, actor):
    """With this many names, some share a slot in the client's cache."""
    holder, client = (actor(f"{server.url}?command_timeout=20s") for _ in range(2))
    holder.hold_many(200, lease=30000)
    for i in reversed(range(200)):
        client.hold(f"free{i}", key=f"free{i}")
        assert client.acquire(f"held{i}", key=f"k{i}", wait=NO_WAIT) == "PAWL_EBUSY"


def test_client_that_stops_reading_a_long_reply_blocks_nobody(server):
    try_lock(server, code=0)
    server.sql("""INSERT INTO pawl.entry
        SELECT nextval('pawl.counter'), n, now() + '1 hour', 0, 0, 'k', md5(n::text), NULL,
               repeat('x', 1000)::bytea
        FROM generate_series(1, 500) n""")
    frozen = psycopg2.connect(server.url, async_=True)
    while frozen.poll() != psycopg2.extensions.POLL_OK:
        select.select([frozen], [], [], 0.01)
    cursor = frozen.cursor()
    cursor.execute(
        f"CALL pawl.run_v1(array_fill({request('inspect')}, '{{20}}'), "
        f"{NO_DEADLINE_US}, 0, 0, NULL, NULL)"
    )
    await_wait_event(server, "ClientWrite")
    try_lock(server, code=BUSY)
    frozen.close()


class DelayingProxy(Proxy):
    """Holds back the first request that creates an entry, until `resume` is set."""

    def __init__(self, target):
        self.resume, self.delayed = threading.Event(), None
        super().__init__(target)

    def change(self, number, to_server, data):
        if to_server and self.delayed is None and b"(create," in data:
            self.delayed = number
            self.resume.wait()
        return data


def test_batch_that_arrives_after_its_timeout_leaves_no_entry(server, actor):
    server.sql("ALTER FUNCTION pg_terminate_backend RENAME TO withheld")  # or the batch never runs
    with DelayingProxy(server.port) as proxy:
        client = actor(f"{server.url_of(proxy)}?command_timeout=300ms&sslmode=disable")
        assert client.acquire("a") == "PAWL_OK"
        client.release("a")
        proxy.resume.set()
        await_sql(
            server, "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pawl'", "1"
        )
        assert proxy.delayed is not None
        try_lock(server, code=0)


class FailingProxy(Proxy):
    """Replaces the reply to each write with `failure`. None closes the connection."""

    failure = None

    def change(self, _number, to_server, data):
        return self.failure if not to_server and b"\nwritten " in data else data


def error_message(sqlstate):
    """ErrorResponse and ReadyForQuery, in PostgreSQL's protocol."""
    fields = f"SERROR\0C{sqlstate}\0Mfailed\0\0".encode()
    return b"E" + (4 + len(fields)).to_bytes(4, "big") + fields + b"Z\0\0\0\5I"


@pytest.mark.parametrize(
    "failure", [None, b"", error_message("57014")], ids=["closed", "silent", "canceled"]
)
@pytest.mark.slow
def test_acquire_that_fails_after_its_commit_leaves_no_entry(server, actor, failure):
    url = f"{server.url}?connect_timeout=20s&command_timeout=20s"
    pawl(url, "init", code=0)
    with FailingProxy(server.port) as proxy:
        proxy.failure = failure
        client = actor(f"{server.url_of(proxy)}?sslmode=disable&recovery_period=1h")
        await_true(lambda: client.query("inspect", "k")[0] == "PAWL_ENOTLOCKED", "the connection")
        assert client.acquire("a", lease=3600000, wait=NO_WAIT) in (
            "PAWL_EINDETERMINATE",
            "PAWL_EPARTIAL",
        )
        assert actor(url).acquire("b") == "PAWL_OK"


def test_late_reading_of_the_servers_clock_fails_no_request(server, actor, connect):
    """The client reads a reply long after it was sent, so its next deadline is too early."""
    client = actor(f"{server.url}?command_timeout=1s")
    client.hold("first", key="other")
    blocker = connect(server.url)
    blocker.execute("LOCK pawl.entry")
    client.acq("a")
    await_wait_event(server, "relation")
    client.stop()
    blocker.connection.commit()
    time.sleep(2)
    client.resume()
    assert client.got("a").result == "PAWL_OK"
    assert client.acquire("b", key="free", wait=NO_WAIT) == "PAWL_OK"


def test_waiter_is_notified_and_does_not_poll(server, actor):
    def release_when_idle(name):
        await_sql(
            server,
            """SELECT count(*) = 2 FROM pg_stat_activity
            WHERE application_name = 'pawl' AND state = 'idle'
              AND state_change < now() - interval '1 s'""",
        )
        holder.release(name)

    holder, waiter = actor(server.url), actor(server.url)
    assert_prompt_handoff(holder, waiter, release_when_idle)


def test_release_during_a_waiters_reconnect_wakes_it(server, actor):
    def release_unnoticed(name):
        proxy.partitioned = True
        holder.release(name)
        holder.query("inspect", "k")
        proxy.cut()
        proxy.partitioned = False

    with Proxy(server.port) as proxy:
        holder, waiter = actor(server.url), actor(server.url_of(proxy))
        assert_prompt_handoff(holder, waiter, release_unnoticed)


def test_sweep_deletes_the_expired_rows_of_unused_names(server, actor):
    client = actor(server.url)
    client.hold("a")
    client.query("inspect", "k")  # follows the first sweep
    server.sql("""INSERT INTO pawl.entry
        SELECT n, n, now(), 0, 0, n::text::bytea, md5(''), NULL, repeat('x', 1000)::bytea
        FROM generate_series(1, 2500) n""")
    n_left = server.sql("SELECT pawl.sweep_v1(); SELECT count(*) FROM pawl.entry")
    assert 1 < int(n_left) < 2501

    def is_swept():
        client.query("inspect", "k")
        return server.sql("SELECT count(*) FROM pawl.entry") == "1"

    await_true(is_swept, "the sweep of the remaining blocks")
    assert server.sql("SELECT next_sweep_block FROM pawl.epoch") == "0"


def test_verify_finds_no_overlap(any_server):
    assert (
        "overlaps: 0   tokens out of order: 0"
        in pawl(any_server, "verify", "--seconds", "1", "k").out
    )
