"""pawl.assert_held() in an application's transaction."""

import psycopg2
import pytest
from postgresql_helpers import (
    NO_WAIT,
    NOT_HELD,
    PATIENT,
    assert_keeps_waiting,
    assert_prompt_handoff,
    check,
    check_fails,
    error_of,
    pause_past_lease,
    show,
)

from cases import await_true
from pawl_cli import BUSY, REFUSED, pawl, try_lock


def renew(server, client):
    version = server.sql("SELECT version FROM pawl.entry")
    client.query("extends", "a", 4)
    assert server.sql(f"SELECT version >= {version} + 4 FROM pawl.entry") == "t"


def test_check_passes_only_for_the_current_grant(server, actor, connect):
    client, cursor = actor(server.url), connect(server.url)
    token = client.hold("a").token
    assert check_fails(cursor, token + 1) == NOT_HELD
    assert check_fails(cursor, token, b"other") == NOT_HELD
    assert check_fails(cursor, None) == NOT_HELD
    check(cursor, token)
    cursor.connection.commit()
    client.release("a")
    assert check_fails(cursor, token) == NOT_HELD


@pytest.mark.parametrize("same_client", [True, False], ids=["same-client", "other-client"])
def test_released_lock_passes_on_only_after_the_commit(any_server, actor, connect, same_client):
    holder, cursor = actor(any_server.url), connect(any_server.url)
    waiter = holder if same_client else actor(any_server.url)

    def release_and_commit(name):
        token = holder.got(name).token
        check(cursor, token)
        assert holder.release(name) == "PAWL_OK"
        assert_keeps_waiting(waiter, f"next{name}")
        assert check_fails(connect(any_server.url), token) == NOT_HELD
        cursor.connection.commit()

    assert_prompt_handoff(holder, waiter, release_and_commit)


def test_owners_later_entry_does_not_take_the_ended_one_with_it(server, actor, connect):
    """Both have the same id."""
    client, cursor = actor(server.url), connect(server.url)
    owner = client.query("owner", "test")[0]
    check(cursor, client.hold("a", owner=owner).token)
    client.acq("waiter")
    client.await_waiters(1)
    client.release("a")
    assert client.acquire("again", wait=300, owner=owner) == "PAWL_EBUSY"
    client.await_waiters(1)
    assert_keeps_waiting(client, "waiter")


def test_owner_waits_behind_its_own_ended_entry(server, actor, connect):
    client, cursor = actor(server.url), connect(server.url)
    owner = client.query("owner", "test")[0]
    check(cursor, client.hold("a", owner=owner).token)
    client.release("a")
    client.acq("again", owner=owner)
    assert_keeps_waiting(client, "again")
    cursor.connection.commit()
    assert client.got("again").result == "PAWL_OK"


def test_holder_that_was_paused_before_the_check_is_refused(any_server, actor, connect):
    paused = actor(any_server.url)
    token = paused.hold("a").token
    pause_past_lease(any_server, paused)
    actor(any_server.url).hold("b")
    assert check_fails(connect(any_server.url), token) == NOT_HELD


def test_holder_that_is_paused_after_the_check_blocks_only_its_lock(any_server, actor, connect):
    paused, other = (actor(any_server.url) for _ in range(2))
    cursor = connect(any_server.url)
    check(cursor, paused.hold("a").token)
    pause_past_lease(any_server, paused)
    other.acq("b")
    await_true(lambda: show(any_server)["state"] == "in-transaction", "the end of the lease")
    other.hold("c", key="other")
    assert_keeps_waiting(other, "b")
    cursor.connection.commit()
    assert other.got("b").result == "PAWL_OK"


def test_idle_limit_frees_the_lock_of_a_frozen_transaction(any_server, actor, connect):
    paused, cursor = actor(any_server.url), connect(any_server.url)
    token = paused.hold("a").token
    for own_limit, limit in ("0", "30s"), ("1h", "1h"):
        cursor.connection.rollback()
        cursor.execute("SHOW idle_in_transaction_session_timeout")
        assert cursor.fetchone() == ("0",)
        cursor.execute("SET LOCAL idle_in_transaction_session_timeout = %s", (own_limit,))
        check(cursor, token)
        cursor.execute("SHOW idle_in_transaction_session_timeout")
        assert cursor.fetchone() == (limit,)
    pause_past_lease(any_server, paused)
    cursor.execute("SET LOCAL idle_in_transaction_session_timeout = '1s'")
    actor(any_server.url).hold("b")
    with pytest.raises(psycopg2.Error):
        cursor.connection.commit()


def test_check_does_not_block_renewals(server, actor, connect):
    client = actor(server.url + PATIENT)
    check(connect(server.url), client.hold("a").token)
    renew(server, client)
    assert client.check("a") == "PAWL_OK"


@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
def test_check_with_one_snapshot_for_the_transaction(server, actor, connect, level):
    def begin():
        cursor = connect(server.url)
        cursor.execute(f"SET TRANSACTION ISOLATION LEVEL {level}; SELECT 1")
        return cursor

    client = actor(server.url + PATIENT)
    before_grant = begin()
    token = client.hold("a").token
    before_renewals, before_release = begin(), begin()
    assert check_fails(before_grant, token) == NOT_HELD
    renew(server, client)
    check(before_renewals, token)
    before_renewals.connection.commit()
    client.release("a")
    client.hold("b")
    assert check_fails(before_release, token) == "40001"


def test_check_fails_for_a_waiter_and_for_a_snapshot_from_its_wait(server, actor, connect):
    """That snapshot has the waiter's row, but not the previous holder's last writes."""
    client, early = actor(server.url), connect(server.url)
    client.hold("a")
    client.acq("b")
    client.await_waiters(1)
    early.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    early.execute("SELECT max(token) FROM pawl.entry")
    (token,) = early.fetchone()
    assert check_fails(connect(server.url), token) == NOT_HELD
    client.release("a")
    assert client.got("b").token == token
    assert check_fails(early, token) == NOT_HELD
    check(early, token)


@pytest.mark.parametrize("mode", [["--shared"], ["--limit", "2"]], ids=["readers", "permits"])
def test_check_passes_for_each_of_several_holders(server, job, connect, mode):
    for token in [job(server, *mode).token() for _ in range(2)]:
        check(connect(server.url), token)


def test_rollback_to_an_earlier_savepoint_ends_the_protection(server, actor, connect):
    client, cursor = actor(server.url), connect(server.url)
    cursor.execute("SAVEPOINT before_check")
    check(cursor, client.hold("a").token)
    client.release("a")
    try_lock(server, code=BUSY)
    cursor.execute("ROLLBACK TO before_check")
    try_lock(server, code=0)


def test_acquire_inside_the_checking_transaction_is_busy_and_says_why(server, actor, connect):
    client = actor(server.url)
    owner = client.query("owner", "test")[0]
    check(connect(server.url), client.hold("a", owner=owner).token)
    client.release("a")
    assert client.acquire("b", wait=NO_WAIT, owner=owner) == "PAWL_EBUSY"
    assert "a transaction that called pawl.assert_held()" in try_lock(server, code=BUSY).err
    assert "a transaction that checked it is still open" in pawl(server, "show", "k").out


@pytest.mark.slow
def test_owner_behind_its_ended_entry_is_busy_and_then_gets_a_new_grant(server, actor, connect):
    client, cursor = actor(f"{server.url}?command_timeout=20s"), connect(server.url)
    (owner,) = client.query("owner", "test")
    token = client.hold("a", owner=owner).token
    check(cursor, token)
    client.release("a")
    client.acq("b", owner=owner)
    client.await_waiters(1)
    assert actor(server.url).acquire("c", wait=NO_WAIT, owner=owner) == "PAWL_EBUSY"
    cursor.connection.commit()
    assert client.got("b").token > token


def test_open_transaction_outlasts_break_now(server, actor, connect):
    cursor = connect(server.url)
    check(cursor, actor(server.url).hold("a").token)
    for flags in ["--now"], []:
        refusal = pawl(server, "break", *flags, "--yes", "k", code=REFUSED).err
        assert "open transaction" in refusal
        assert '"result":"PAWL_ENOTREADY"' in refusal
    try_lock(server, code=BUSY)
    cursor.connection.commit()
    try_lock(server, code=0)


@pytest.mark.slow
def test_holder_that_finds_its_entry_ended_does_not_pass_the_lock_on(server, actor, connect):
    client = actor(server.url)
    check(connect(server.url), client.hold("a").token)
    client.acq("waiter")
    client.await_waiters(1)
    pawl(server, "break", "--now", "--yes", "k", code=REFUSED)
    assert client.release("a") != "PAWL_OK"
    assert_keeps_waiting(client, "waiter")


def test_sweep_spares_a_checked_row(server, actor, connect):
    paused = actor(server.url)
    check(connect(server.url), paused.hold("a").token)
    pause_past_lease(server, paused)
    server.sql("UPDATE pawl.epoch SET next_sweep_at = now()")
    try_lock(server, "other", code=0)
    try_lock(server, code=BUSY)


def test_downgrade_admits_readers_only_after_the_commit(server, connect, job):
    writer = pawl(server, "acquire", "--lease", "30s", "k", code=0).out.strip()
    reader = pawl(
        server, "acquire", "--lease", "30s", "--shared", "--owner", writer, "k", code=0
    ).out.strip()
    cursor = connect(server.url)
    check(cursor, show(server)["token"])
    pawl(server, "release", "--owner", writer, "k", code=0)
    pawl(server, "run", "-n", "--shared", "k", "--", "true", code=BUSY)
    cursor.connection.commit()
    job(server, "--shared", "--owner", reader).token()  # any later write applies the downgrade
    pawl(server, "run", "-n", "--shared", "k", "--", "true", code=0)


def test_check_needs_a_transaction_that_may_write(server, actor, connect):
    token, cursor = actor(server.url).hold("a").token, connect(server.url)
    cursor.execute("SET TRANSACTION READ ONLY")
    assert check_fails(cursor, token) == "25006"


def test_check_uses_the_whole_name_as_bytes(server, job, connect):
    server.sql("CREATE DATABASE chinese ENCODING 'EUC_CN' TEMPLATE template0")
    url = server.url_of(server.primary(), database="chinese")
    cursor, name = connect(url, client_encoding="EUC_CN"), b"a\xff'\\"
    token = job(f"{url}?prefix=shop:", name=name).token()
    assert check_fails(cursor, token, name) == NOT_HELD
    assert check_fails(cursor, token, b"shop:" + name + b"\0") == NOT_HELD
    check(cursor, token, b"shop:" + name)
    check(cursor, job(f"{url}?prefix=shop:", name="订单".encode()).token(), "shop:订单")
    assert error_of(check, cursor, token, "shop:订单") == NOT_HELD
