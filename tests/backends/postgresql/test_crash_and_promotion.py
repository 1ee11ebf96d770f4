"""Restarts, crashes, synchronous standbys and promotions."""

import contextlib
import os
import shutil
import signal
import time

import pytest
from postgresql_helpers import (
    NO_WAIT,
    NOT_HELD,
    assert_keeps_waiting,
    await_sql,
    await_wait_event,
    check,
    check_fails,
    configure,
    pause_past_lease,
)

from cases import await_true
from pawl_cli import BUSY, pawl, try_lock

LAZY = {"synchronous_commit": "off", "wal_writer_delay": "10s", "bgwriter_delay": "10s"}
HOUR_MS = 3600000


def end_connections(server):
    server.sql(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'pawl'"
    )


def restart(server):
    server.primary().terminate()
    server.servers[0].start()


def crash(server):
    server.primary().restart()


@pytest.mark.slow
@pytest.mark.parametrize("event", [end_connections, restart, crash])
def test_lock_survives_and_grants_go_on(start, actor, event):
    server = start(settings=LAZY)
    holder = actor(server.url)
    token = holder.hold("a", lease=18000).token
    event(server)
    try_lock(server, code=BUSY)
    assert int(try_lock(server, "other", code=0).out) > token
    await_sql(server, f"SELECT version > {token} FROM pawl.entry WHERE name = 'k'")
    assert holder.check("a") == "PAWL_OK"
    assert holder.release("a") == "PAWL_OK"


def test_release_that_a_crash_has_undone_is_seen_by_every_client(start, actor):
    """Otherwise the client that released would get the lock, and later the old owner too."""
    server = start(settings=LAZY)
    client = actor(server.url)
    client.hold("a")
    client.release("a")
    crash(server)
    if server.sql("SELECT count(*) FROM pawl.entry") == "0":
        pytest.skip("the server happened to flush the release")
    for name in ("b", "c"):
        assert client.acquire(name, wait=1500) == "PAWL_EBUSY"


def test_dump_that_is_restored_on_the_same_server_begins_an_epoch(server, actor):
    """The counter goes back. A client would then overlook rows below the tokens that it has seen."""
    client = actor(server.url)
    client.hold("first", key="other")
    dump = server.home / "pawl.dump"
    server.run("pg_dump", "--format=custom", "--file", dump, server.url)
    for i in range(5):
        token = client.hold(str(i)).token
        client.release(str(i))
    server.run("pg_restore", "--clean", "--single-transaction", "--dbname", server.url, dump)
    new_token = actor(server.url).hold("a").token
    assert client.acquire("b", wait=NO_WAIT) == "PAWL_EBUSY"
    assert new_token > int(server.sql("SELECT first_token FROM pawl.epoch")) > token


@pytest.mark.slow
def test_dump_that_is_restored_on_another_server_begins_a_recovery(start, actor):
    old, new = start(), start(is_copy=False)
    actor(old.url).hold("a", key="other")
    old.run("pg_dump", "--format=custom", "--file", old.home / "pawl.dump", old.url)
    new.run("pg_restore", "--dbname", new.url, old.home / "pawl.dump")
    assert "recovery_period" in try_lock(f"{new.url}?command_timeout=20s").err


@pytest.mark.slow
def test_copy_of_a_stopped_server_repeats_no_token(server, actor):
    primary, copy = server.primary(), server.home / "copy"
    actor(server.url).hold("a", key="other")
    primary.terminate()
    server.run(shutil.which("cp"), "-a", primary.data, copy)
    primary.start()
    token = actor(server.url).hold("a").token
    primary.kill()
    shutil.rmtree(primary.data)
    copy.rename(primary.data)
    primary.start()
    assert actor(server.url).hold("a").token > token
    # The copy has lost commits, so clients must forget what they know about its queues.
    assert int(server.sql("SELECT first_token FROM pawl.epoch")) > token


@pytest.mark.slow
def test_crash_of_one_server_process_begins_an_epoch(server, actor, connect):
    """The server can then lose commits, but keeps its start time."""
    client = actor(server.url)
    client.hold("a", key="other")
    epoch = server.sql("SELECT first_token FROM pawl.epoch")
    os.kill(connect(server.url).connection.get_backend_pid(), signal.SIGKILL)
    await_true(lambda: "reinitializing" in server.primary().log.read_text(), "the restart")
    assert client.acquire("b") == "PAWL_OK"
    assert server.sql("SELECT first_token FROM pawl.epoch") != epoch


@pytest.mark.slow
def test_lease_is_no_longer_than_the_recovery_period(server, actor):
    actor(f"{server.url}?recovery_period=1m").hold("a", lease=HOUR_MS)
    assert server.sql("SELECT expires_at <= now() + '1 minute' FROM pawl.entry") == "t"


# ---- A synchronous standby that is down


def lose_synchronous_standby(server):
    configure(server, "synchronous_standby_names", "absent")
    server.sql("CHECKPOINT")  # The checkpointer publishes that setting.


def count_stuck(server):
    return int(
        server.sql(
            "SELECT count(*) FROM pg_stat_activity "
            "WHERE wait_event = 'SyncRep' OR wait_event_type = 'Lock'"
        )
    )


def test_server_processes_do_not_pile_up(any_server, actor):
    client = actor(f"{any_server.url}?command_timeout=200ms")
    assert client.acquire("first", key="other") == "PAWL_OK"
    lose_synchronous_standby(any_server)
    client.acq("a", wait=2500)
    counts = []
    while not client.find("got", "a"):
        counts.append(count_stuck(any_server))
    assert client.got("a").result == "PAWL_EINDETERMINATE"
    assert 1 <= max(counts) <= 2
    configure(any_server, "synchronous_standby_names", "")
    assert client.acquire("b") == "PAWL_OK"


def test_server_processes_of_clients_that_have_exited_do_not_pile_up(server, actor):
    """The first client exits before its timeout, at which it would end its own server process."""
    first = actor(f"{server.url}?command_timeout=20s")
    first.hold("first", key="other")
    lose_synchronous_standby(server)
    first.acq("a")
    query = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query ~ '^CALL'"
    pid = await_true(lambda: server.sql(query), "a stuck commit")
    first.kill()
    actor(f"{server.url}?command_timeout=200ms", "ready_ms=0").acq("b", key="next")
    await_sql(server, f"SELECT count(*) = 0 FROM pg_stat_activity WHERE pid = {pid}")
    assert "canceling wait for synchronous replication" in server.primary().log.read_text()


@pytest.mark.slow
def test_server_processes_of_init_do_not_pile_up(server):
    """The first one is stuck while it creates the schema."""
    lose_synchronous_standby(server)
    for _ in range(5):
        assert pawl(f"{server.url}?command_timeout=200ms&connect_timeout=1s", "init").code != 0
    assert count_stuck(server) <= 2


@pytest.mark.parametrize("function", ["pg_cancel_backend", "pg_terminate_backend"])
def test_commit_whose_wait_for_the_standby_is_canceled_grants_nothing(start, actor, function):
    server = start(settings={"client_min_messages": "error", "synchronous_commit": "local"})
    client = actor(f"{server.url}?command_timeout=20s")
    client.hold("first", key="other")
    lose_synchronous_standby(server)
    client.acq("a")
    await_wait_event(server, "SyncRep")
    server.sql(f"SELECT {function}(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
    await_sql(server, "SELECT count(*) FROM pawl.entry WHERE name = 'k'", "1")
    await_true(
        lambda: (
            client.find("got", "a")
            or server.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
            == "1"
        ),
        "a retry",
    )
    assert not client.find("got", "a")
    configure(server, "synchronous_standby_names", "")
    assert client.got("a").result == "PAWL_OK"


# ---- Promotions


@pytest.fixture
def pair(start):
    server = start(n_standbys=1)
    pawl(server, "init", code=0)
    return server


@contextlib.contextmanager
def lost_in_a_failover(server):
    """The standby has everything from before the block, and nothing from inside it."""
    standby = server.standby()
    # A release commits asynchronously. The switch writes it out, so that it can be replicated.
    position = server.sql("SELECT pg_switch_wal()")
    await_true(
        lambda: standby.sql(f"SELECT pg_last_wal_replay_lsn() >= '{position}'") == "t",
        "replication",
    )
    standby.kill()
    yield
    server.crash()
    standby.start().promote()


def await_reconnect(client):
    await_true(lambda: client.query("inspect", "k")[0] == "PAWL_OK", "the new connection")


def test_promotion_keeps_replicated_locks(pair, actor, connect):
    kept, lost = (actor(f"{pair.url}?recovery_period=1h") for _ in range(2))
    kept_token = kept.hold("a", key="kept", lease=HOUR_MS).token
    with lost_in_a_failover(pair):
        lost_token = lost.hold("a").token
    cursor = connect(pair.primary().url)
    assert check_fails(cursor, lost_token) == NOT_HELD
    await_sql(
        pair,
        "SELECT version > promoted_token FROM pawl.entry, pawl.state "
        "WHERE name = 'kept' AND promoted_token > 0",
    )
    check(cursor, kept_token, b"kept")
    assert "recovery_period" in try_lock(pair).err
    assert "promoted" in pawl(pair, "doctor", code=1).out
    assert "recovery period" in pawl(pair, "init").err

    pawl(pair, "init", "--force", code=0)
    try_lock(pair, "kept", code=BUSY)
    assert kept.release("a") == "PAWL_OK"


def test_release_that_a_promotion_has_lost_skips_no_disconnected_holder(pair, actor):
    url = f"{pair.url}?recovery_period=1h"
    first, holder = actor(url), actor(url)
    first.hold("a", lease=HOUR_MS)
    holder.acq("a", lease=HOUR_MS)
    first.await_waiters(1)
    with lost_in_a_failover(pair):
        first.release("a")
        token = holder.got("a").token
        holder.stop()
    pawl(pair, "init", "--force", code=0)
    pawl(pair, "break", "--now", "--yes", "k", code=0)  # removes the released row once more
    assert pair.sql("SELECT token FROM pawl.entry") == str(token)


def test_promotion_grants_a_lost_lock_only_after_the_recovery_period(pair, actor):
    period_s = 4
    lost, successor = (actor(f"{pair.url}?recovery_period={period_s}s") for _ in range(2))
    with lost_in_a_failover(pair):
        # As if there had been more grants.
        pair.sql("SELECT max(nextval('pawl.counter')) FROM generate_series(1, 10000)")
        lost_token = lost.hold("a").token
        crashed_at = time.monotonic()
    successor.acq("b")
    granted = successor.got("b")
    assert granted.result == "PAWL_OK" and granted.token > lost_token
    assert granted.at - crashed_at > period_s
    assert lost.check("a").startswith("PAWL_ELOST")


def test_promotion_keeps_tokens_increasing_that_are_ahead_of_the_clock(pair, actor):
    url = f"{pair.url}?recovery_period=0&command_timeout=20s"
    pawl(url, "init", "--token-offset", str(2**52), code=0)
    with lost_in_a_failover(pair):
        lost_token = max(grant.token for grant in actor(url).hold_many(100, lease=HOUR_MS))
    assert actor(url).hold("a").token > lost_token


def test_promotion_notifies_a_holder_of_its_loss_before_the_next_renewal(pair, actor):
    holder = actor(f"{pair.url}?recovery_period=1h")
    with lost_in_a_failover(pair):
        holder.hold("a", lease=HOUR_MS)
    holder.await_check("a", "PAWL_ELOST_TAKEN")


def test_lock_whose_renewals_were_lost_does_not_expire_during_the_recovery(pair, actor):
    holder = actor(pair.url)
    holder.hold("a")
    with lost_in_a_failover(pair):
        await_sql(pair, "SELECT version > token FROM pawl.entry")
        holder.stop()
    pair.sql("UPDATE pawl.entry SET expires_at = now()")  # as if the standby had lagged for longer
    pawl(pair, "show", "k", code=0)
    holder.resume()
    await_sql(pair, "SELECT expires_at > now() FROM pawl.entry")


def test_recovery_continues_after_a_crash_and_ends_by_force(pair):
    with lost_in_a_failover(pair):
        pass
    assert "recovery_period" in try_lock(pair).err
    crash(pair)
    assert "recovery_period" in try_lock(pair).err
    pawl(pair, "init", "--force", code=0)
    try_lock(pair, code=0)


def test_recovery_covers_the_leases_of_a_client_with_a_longer_period(pair):
    try_lock(f"{pair.url}?recovery_period=10m", code=0)
    with lost_in_a_failover(pair):
        pass
    assert int(try_lock(pair).err.split("another ")[1].split()[0]) > 500
    try_lock(f"{pair.url}?recovery_period=0", code=0)


@pytest.mark.parametrize("period", ["1h", "0"])
def test_owner_does_not_regain_an_entry_whose_release_was_lost(pair, actor, connect, period):
    url = f"{pair.url}?recovery_period={period}"
    first, second = actor(url), actor(url)
    owner = first.query("owner", "test")[0]
    old_token = first.hold("a", owner=owner).token
    second.acq("b")
    first.await_waiters(1)
    with lost_in_a_failover(pair):
        first.release("a")
        new_token = second.got("b").token
    await_reconnect(first)
    assert first.acquire_despite_refusals("again", wait=1000, owner=owner) == "PAWL_ENOTREADY"
    assert first.acquire("try", wait=NO_WAIT, owner=owner) == "PAWL_ENOTREADY"
    assert second.holds("b")

    # Both rows exist now. Only one transaction may pass, even if neither row has expired.
    pair.sql("UPDATE pawl.entry SET expires_at = now() + '1 minute'")
    check(connect(pair.primary().url), old_token)
    assert check_fails(connect(pair.primary().url), new_token) == NOT_HELD


def test_holder_whose_expiry_was_lost_does_not_pass_the_check(pair, actor, connect):
    """Its successor may already have read the data."""
    paused, successor = actor(pair.url), actor(pair.url)
    token = paused.hold("a").token
    paused.query("inspect", "k")  # follows the first sweep
    pause_past_lease(pair, paused)
    with lost_in_a_failover(pair):
        successor.hold("b")
    assert pair.sql("SELECT token FROM pawl.entry") == str(token)
    assert check_fails(connect(pair.primary().url), token) == NOT_HELD


def test_waiter_does_not_revive_an_entry_whose_expiry_was_lost(pair, actor):
    first, paused, last = (actor(pair.url) for _ in range(3))
    first.hold("a")
    paused.acq("b", lease=1500)
    first.await_waiters(1)
    last.acq("c")
    first.await_waiters(2)
    paused.stop()
    first.release("a")
    with lost_in_a_failover(pair):
        assert last.got("c").result == "PAWL_OK"
    if pair.sql("SELECT count(*) FROM pawl.entry") != "2":
        pytest.skip("the waiter expired before the standby was stopped")
    paused.resume()
    await_reconnect(paused)
    assert paused.acquire_despite_refusals("other", key="other", wait=1000) == "PAWL_ENOTREADY"
    assert_keeps_waiting(paused, "b")
    assert last.holds("c")


def test_client_leaves_a_server_that_becomes_read_only(server, actor):
    client = actor(server.url)
    client.hold("first", key="other")
    configure(server, "default_transaction_read_only", "on")
    assert client.acquire("a", wait=1000) == "PAWL_ENOTPRIMARY"
    configure(server, "default_transaction_read_only", "off")
    assert client.acquire("b") == "PAWL_OK"
