"""With one address and the default settings, a data loss gives no lock a second holder."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import redis_format
from actor import NO_RENEW
from cases import await_true
from pawl_cli import pawl, try_lock
from proxy import Proxy, shut_down
from stores.redis import RedisServer
from stores.sentinel import data_server

OK, BUSY, RECOVERING = "PAWL_OK", "PAWL_EBUSY", "PAWL_ENOTREADY"
SHORT_WAIT_S = 1.5
NO_INFO = "app on >secret ~* &* +@all -info"

# Holders must call in within 1.5 s, which a starved machine cannot promise.
pytestmark = pytest.mark.slow


def assert_restored(server, holder, rival, token):
    """The holder has kept its lock, and a rival gets it only after the release."""
    assert rival.attempt().result == RECOVERING
    await_true(lambda: redis_format.holders(server, "k"), "the restored lock")
    pawl(server, "init", "--force", code=0)
    assert rival.attempt().result == BUSY
    assert holder.check("a") == OK
    assert holder.release("a") == OK
    assert rival.attempt().token > token


@pytest.mark.parametrize("flags", [0, NO_RENEW], ids=["renewed", "fixed"])
@pytest.mark.parametrize("event", ["restart", "snapshot", "FLUSHALL", "FLUSHDB"])
def test_lost_lock_is_restored(redis, actor, event, flags):
    holder, rival = actor(redis.url), actor(redis.url)
    assert rival.attempt("earlier", hold=0).result == OK
    rival.wait("rel")
    if event == "snapshot":
        redis("SAVE")
    granted = holder.acquire("a", lease=120000, flags=flags)
    assert granted == OK
    if event.startswith("FLUSH"):
        redis(event)
    else:
        redis.restart()
    assert_restored(redis, holder, rival, holder.got("a").token)


def test_server_that_hangs_during_the_short_wait_still_hears_the_holder(redis, actor):
    holder, rival = actor(redis.url), actor(redis.url)
    token = holder.hold("a").token
    assert rival.attempt("earlier", hold=0).result == OK
    rival.wait("rel")
    redis("FLUSHALL")
    rival.acq("first", wait=0)
    await_true(lambda: redis_format.last_short_wait(redis), "the short wait")
    redis.pause()
    time.sleep(SHORT_WAIT_S + 0.3)
    redis.resume()
    assert rival.got("first").result != OK
    assert_restored(redis, holder, rival, token)


def test_lock_at_the_lost_end_of_the_aof_is_restored(actor):
    with RedisServer("--appendfsync", "always", appendonly=True) as server:
        holder, rival = actor(server.url), actor(server.url)
        assert rival.attempt("earlier").result == OK
        folder = Path(server.folder)
        [aof] = [*folder.glob("appendonlydir/*.incr.aof"), *folder.glob("*.aof")]
        size = aof.stat().st_size
        token = holder.hold("a").token
        server.kill()
        with aof.open("r+b") as file:
            file.truncate(size)
        server.start()
        assert_restored(server, holder, rival, token)


def test_many_locks_survive_two_restarts(redis, actor):
    holder, count = actor(redis.url), 3000
    holder.hold_many(count, 120000)
    for _ in range(2):
        redis.restart()
        await_true(lambda: len(redis("KEYS", "k*")) == count, "all locks")
    assert holder.losses(count) == {}


def test_first_try_on_a_new_server_waits_and_succeeds(actor):
    with RedisServer(fresh=True) as server:
        impatient = actor(server.url + "?connect_timeout=300ms&command_timeout=500ms")
        first = impatient.attempt()
        assert first.result == OK
        assert first.took > SHORT_WAIT_S - 0.1
        assert impatient.attempt("other").took < SHORT_WAIT_S - 0.5


def test_setting_turns_the_wait_off(actor):
    with RedisServer(fresh=True) as server:
        assert actor(server.url + "?recovery_period=0").attempt(hold=0).took < SHORT_WAIT_S - 0.5
        assert not server("EXISTS", redis_format.DEFAULT_MARKER)


@pytest.mark.parametrize("appendonly", [False, True], ids=["snapshot", "aof"])
def test_restart_that_loses_nothing_costs_only_the_short_wait(actor, appendonly):
    with RedisServer("--appendfsync", "always", appendonly=appendonly) as server:
        holder, rival = actor(server.url), actor(server.url)
        holder.hold("a")
        server("SAVE")
        server.restart()
        assert rival.attempt("free").result == OK
        assert rival.attempt().result == BUSY
        assert holder.release("a") == OK


def test_release_during_the_short_wait_reports_no_loss(redis, actor):
    holder = actor(redis.url)
    holder.hold("a")
    holder.stop()
    redis("FLUSHALL")
    holder.send("rel", "a")
    holder.resume()
    assert holder.wait("rel", "a").result == OK


def test_short_lease_is_renewed_during_the_short_wait(redis, actor):
    holder = actor(redis.url)
    holder.hold("a", lease=1200)
    redis("DEL", redis_format.DEFAULT_MARKER)
    assert actor(redis.url).attempt("free").result == OK
    assert holder.release("a") == OK


def test_lost_renewal_is_repaired_without_a_recovery_period(redis, actor):
    holder = actor(redis.url)
    assert holder.acquire("a", lease=60000, flags=NO_RENEW) == OK
    redis("PEXPIRE", "k", 20000)
    redis("DEL", redis_format.DEFAULT_MARKER)
    assert actor(redis.url).attempt("free").result == OK
    assert redis("PTTL", "k") > 40000


def test_running_client_waits_for_nothing_after_an_idle_restart(redis, actor):
    client = actor(redis.url)
    assert client.attempt(hold=0).result == OK
    client.wait("rel")
    redis.restart()
    await_true(lambda: redis("EXISTS", redis_format.DEFAULT_MARKER), "the call-in")
    time.sleep(SHORT_WAIT_S)
    assert client.attempt().took < 0.9


def test_events_that_lose_nothing_start_no_wait(tmp_path, actor):
    with data_server(tmp_path / "primary") as primary:
        holder = actor(primary.url)
        holder.hold("a")
        waits = redis_format.last_short_wait(primary)
        with data_server(tmp_path / "replica", primary):
            primary.await_replicas(1)
            for command in ("SAVE", "SCRIPT FLUSH", "CLIENT KILL TYPE normal"):
                primary(*command.split())
            time.sleep(0.3)  # until the last check is out of date
            try_lock(primary, "free", code=0)
        assert redis_format.last_short_wait(primary) == waits
        assert holder.release("a") == OK


class Switch(Proxy):
    """One address in front of a primary. After the switch, its old connections can go silent."""

    n_silent = 0

    def change(self, number, _to_server, data):
        return b"" if number < self.n_silent else data

    def switch(self, port, silently):
        old = list(self.pairs)
        self.target, self.n_silent = port, len(old)
        for pair in () if silently else old:
            shut_down(*pair)


@pytest.mark.parametrize("silently", [False, True], ids=["closed", "silent"])
@pytest.mark.parametrize("successor", ["lagging", "empty", "current"])
def test_switch_to_another_server_behind_one_name(tmp_path, actor, successor, silently):
    with data_server(tmp_path / "old") as old, Switch(old.port) as name:
        with data_server(tmp_path / "new", None if successor == "empty" else old) as new:
            holder = actor(name.url)
            assert holder.attempt("earlier").result == OK
            if successor == "lagging":
                old.await_replicas(1)
                new("REPLICAOF", "NO", "ONE")
            token = holder.hold("a").token
            if successor == "current":
                old.await_replicas(1)
                new("REPLICAOF", "NO", "ONE")
            name.switch(new.port, silently)
            rival = actor(name.url)
            if successor == "current":
                assert rival.attempt("free").result == OK
                assert rival.attempt().result == BUSY
            else:
                assert_restored(new, holder, rival, token)


def test_promoted_replica_does_not_inherit_the_last_check(tmp_path, actor):
    with data_server(tmp_path / "old") as old, data_server(tmp_path / "new", old) as new:
        old.await_replicas(1)
        assert actor(old.url).attempt().result == OK
        old.await_replicas(1)
        assert redis_format.has_recent_check(old)
        assert not redis_format.has_recent_check(new)


def test_claim_that_arrives_in_a_running_recovery_is_followed_by_a_reclaim(redis, actor):
    replies_pass = threading.Event()

    class Held(Proxy):
        def change(self, _number, to_server, data):
            if not to_server:
                replies_pass.wait()
            return data

    with Held(redis.socket) as network, Proxy(redis.socket) as other_network:
        replies_pass.set()
        holder, other = actor(network.url), actor(other_network.url)
        other.hold("b", "other")
        assert holder.acquire("a", lease=120000, flags=NO_RENEW) == OK
        time.sleep(1.2)  # until both have loaded the call-in script
        other_network.silent = True
        replies_pass.clear()
        redis("FLUSHALL")
        await_true(lambda: redis_format.last_short_wait(redis), "the holder's call-in")
        other_network.silent = False
        await_true(lambda: redis_format.holders(redis, "other"), "the other holder's reclaim")
        time.sleep(0.1)  # so that the claim is clearly younger than the recovery
        replies_pass.set()
        await_true(lambda: redis_format.holders(redis, "k"), "the restored lock", 5)


def test_holder_on_a_slow_network_is_heard_in_time(actor):
    class Slow(Proxy):
        delay_s = 0

        def change(self, number, to_server, data):
            if to_server or not self.delay_s:
                return data
            in_order.submit(send_at, time.monotonic() + self.delay_s, self.pairs[number][0], data)
            return b""

    def send_at(due, client, data):
        time.sleep(max(due - time.monotonic(), 0))
        client.sendall(data)

    with ThreadPoolExecutor(1) as in_order, RedisServer() as server, Slow(server.socket) as network:
        holder, rival = actor(network.url), actor(server.url)
        token = holder.hold("a").token
        await_true(lambda: server.calls("eval") + server.calls("evalsha") > 12, "some call-ins")
        network.delay_s = 2
        time.sleep(3)  # until the client has measured its new round trip
        server("FLUSHALL")
        assert_restored(server, holder, rival, token)


def test_frozen_holder_learns_of_its_loss_long_before_its_renewal(redis, actor):
    holder = actor(redis.url)
    holder.hold("a", lease=600000)
    holder.stop()
    redis("FLUSHALL")
    assert actor(redis.url).attempt().result == OK
    holder.resume()
    holder.await_check("a", "PAWL_ELOST_TAKEN")


@pytest.mark.parametrize("event", ["snapshot", "FLUSHALL"])
def test_user_without_info_is_protected(actor, event):
    with RedisServer(users=[NO_INFO]) as server:
        url = server.url + "?username=app&password=secret"
        holder, rival = actor(url), actor(url)
        assert rival.attempt("earlier", hold=0).result == OK
        rival.wait("rel")
        server("SAVE")
        token = holder.hold("a").token
        if event == "snapshot":
            server.restart()
        else:
            server(event)
        assert_restored(server, holder, rival, token)


def test_users_with_and_without_info_start_no_waits_for_each_other(actor):
    with RedisServer(users=[NO_INFO]) as server:
        clients = [actor(server.url), actor(server.url + "?username=app&password=secret")]
        for round_number in range(3):
            waits = redis_format.last_short_wait(server)
            for client in clients:
                time.sleep(0.3)  # until the last check is out of date
                assert client.attempt(f"k{round_number}{id(client)}").result == OK
        assert redis_format.last_short_wait(server) == waits


def test_user_without_info_does_not_keep_trying_it(actor):
    with RedisServer(users=[NO_INFO]) as server:
        holder = actor(server.url + "?username=app&password=secret")
        holder.hold("a")
        time.sleep(0.6)  # until the first call-in
        server("ACL", "LOG", "RESET")
        assert holder.attempt("other").result == OK
        time.sleep(1.1)  # two more call-ins
        assert server("ACL", "LOG") == []


def test_user_who_may_not_use_the_marker_can_lock_and_is_told(actor):
    keys = "~k ~{pawl-doctor} ~pawl:[qhxf]:*"
    with RedisServer(users=[f"app on >secret {keys} &* +@all"]) as server:
        url = server.url + "?username=app&password=secret"
        assert actor(url).attempt().result == OK
        assert "allow the keys of the recovery marker" in pawl(url, "doctor").text


def test_default_client_obeys_the_recovery_period_of_others(redis, actor):
    rival = actor(redis.url)
    assert rival.attempt("earlier", hold=0).result == OK
    rival.wait("rel")
    protected = redis.url + "?recovery_period=30s"
    pawl(protected, "init", "--force", code=0)
    actor(protected).hold("a")
    redis("FLUSHALL")
    assert rival.attempt().result == RECOVERING


def test_doctor_reports_the_protection_and_a_running_recovery(redis, actor):
    report = pawl(redis, "doctor", "--verbose", code=0).text
    assert "locks stay exclusive after a restart, a flush or a failover" in report
    actor(redis.url).hold("a")
    redis("FLUSHALL")
    await_true(lambda: redis("EXISTS", "k"), "the restored lock")
    assert "the server has lost held locks" in pawl(redis, "doctor").text
