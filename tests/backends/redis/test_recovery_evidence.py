"""A recovery starts when a lock was lost, reaches every holder in time, and lasts long enough.
Events that lose nothing stop no locks."""

import queue
import re
import threading
import time

import pytest

import redis_format
from actor import NO_RENEW
from cases import await_true
from pawl_cli import DENIED, pawl
from proxy import Proxy
from restricted_scripts import RestrictedScripts
from stores.cluster import Cluster
from stores.redis import RedisServer
from stores.sentinel import Sentinel, data_server

OK, BUSY, RECOVERING = "PAWL_OK", "PAWL_EBUSY", "PAWL_ENOTREADY"
LOGIN = "?username=app&password=secret"
USER = "app on >secret ~* &* +@all"
REPLICATED = {
    "sentinel": lambda: Sentinel(n_replicas=1),
    "cluster": lambda: Cluster(shards=1, replicas=0),
}

# Holders must call in within 1.5 s, which a starved machine cannot promise.
pytestmark = pytest.mark.slow


class Network(Proxy):
    """Delays each request by delay_s and each login by login_s. The first n_silent connections
    lose all traffic."""

    delay_s = login_s = n_silent = 0

    def __init__(self, target):
        self.queues = {}
        super().__init__(target)

    def change(self, number, to_server, data):
        if number < self.n_silent:
            return b""
        if not to_server:
            return data
        if number not in self.queues:
            self.queues[number] = queue.Queue()
            threading.Thread(target=self.deliver, args=[number], daemon=True).start()
        delay_s = self.delay_s + self.login_s * (b"AUTH" in data[:20])
        self.queues[number].put((time.monotonic() + delay_s, data))
        return b""

    def deliver(self, number):
        while True:
            due, data = self.queues[number].get()
            time.sleep(max(due - time.monotonic(), 0))
            try:
                self.pairs[number][1].sendall(data)
            except OSError:
                return


def use(client):
    """Acquire and release a lock, which outlasts any short wait."""
    assert client.attempt(f"free{client.sent}", hold=0).result == OK
    client.wait("rel", f"try-{client.sent}")


def evict_everything(server):
    server("CONFIG", "SET", "maxmemory", 1)
    await_true(lambda: server("DBSIZE") == 0, "the eviction")
    server("CONFIG", "SET", "maxmemory", 0)


def flush_and_disconnect(server):
    """Redis 7.4 and later never count a flush whose client disconnects before it is complete."""
    server("EVAL", "for i = 1, 20000 do redis.call('SET', '{k}' .. i, i) end", 1, "k")
    with server.client() as connection:
        server.pause()  # it then finds the end of the connection right behind the command
        connection.send("FLUSHALL")
    server.resume()
    await_true(lambda: server("DBSIZE") < 100, "the flush")


def recovery_left_s(server):
    return int(re.search(r"no locks for about (\d+) s", pawl(server, "doctor").text)[1])


@pytest.mark.new_server
@pytest.mark.parametrize("topology", REPLICATED)
def test_flush_that_is_never_counted_starts_a_recovery(actor, topology):
    with REPLICATED[topology]() as store:
        url = store.url + ("&" if "?" in store.url else "?") + "recovery_period=4s"
        holder, rival, server = actor(url), actor(url), store.primary()
        await_true(lambda: server.uptime_s() > 9, "a recovery period of uptime")
        holder.hold("a", lease=4000)
        holder.stop()
        flush_and_disconnect(server)
        assert rival.attempt(lease=4000).result == RECOVERING


@pytest.mark.new_server
def test_flush_of_a_cache_is_not_taken_for_an_eviction(redis, actor):
    redis("CONFIG", "SET", "maxmemory-policy", "allkeys-random")
    holder, rival = actor(redis.url), actor(redis.url)
    evict_everything(redis)
    holder.hold("a")
    holder.stop()
    evict_everything(redis)
    flush_and_disconnect(redis)
    holder.resume()
    assert rival.attempt("free").result == RECOVERING


@pytest.mark.parametrize("past", ["flushed", "promoted", "restarted under the holder"])
def test_eviction_starts_no_recovery_whatever_the_past(tmp_path, actor, past):
    with data_server(tmp_path / "old") as old:
        with data_server(tmp_path / "new", old if past == "promoted" else None) as server:
            if past == "promoted":
                old.await_replicas(1)
                server("REPLICAOF", "NO", "ONE")
            server("FLUSHALL" if past == "flushed" else "PING")
            holder = actor(server.url)
            holder.hold("a")
            if past.startswith("restarted"):
                server("SAVE")
                server.restart()
            server("CONFIG", "SET", "maxmemory-policy", "allkeys-random")
            rival = actor(server.url)
            use(rival)
            time.sleep(1)  # until the next call-in
            evict_everything(server)
            assert rival.attempt().result == BUSY
            use(rival)


def test_eviction_in_the_background_is_not_taken_for_a_flush(redis, actor):
    redis("CONFIG", "SET", "maxmemory-policy", "allkeys-random")
    redis("CONFIG", "SET", "lazyfree-lazy-eviction", "yes")
    redis("SADD", "large", *(f"member{i}" for i in range(600)))
    holder, rival = actor(redis.url), actor(redis.url)
    holder.hold("a")
    time.sleep(1)  # until the next call-in
    evict_everything(redis)
    assert rival.attempt().result == BUSY
    use(rival)


@pytest.mark.parametrize("topology", REPLICATED)
def test_evicted_marker_of_a_once_flushed_primary_starts_no_recovery(actor, topology):
    with REPLICATED[topology]() as store:
        server = store.primary()
        server("CONFIG", "SET", "maxmemory-policy", "allkeys-random")
        server("FLUSHALL")
        pawl(store, "init", "--force", code=0)
        holder, rival = actor(store.url), actor(store.url)
        holder.hold("a")
        time.sleep(1)  # until the next call-in
        evict_everything(server)
        assert rival.acquire("b", key="{k}free", wait=10000) == OK
        assert rival.attempt().result == BUSY


@pytest.mark.parametrize("login_s, rule", [(0.8, "+info"), (0, "-info")], ids=["slow", "no_info"])
def test_holder_with_a_silent_connection_finds_the_new_server(actor, login_s, rule):
    with RedisServer(users=[f"{USER} {rule}"]) as server, Network(server.socket) as network:
        network.login_s = login_s
        holder = actor(network.url + LOGIN)
        holder.hold("a")
        # The address accepts connections during the failover, but they never get a reply.
        with RedisServer(users=[f"{USER} {rule}"], fresh=True) as successor:
            network.n_silent = 1000
            time.sleep(1.1)
            network.target, network.n_silent = successor.socket, len(network.pairs)
            assert actor(successor.url + LOGIN).attempt().result == RECOVERING
            await_true(lambda: redis_format.holders(successor, "k"), "the restored lock")


@pytest.mark.parametrize("lost", ["k0", "k19999"], ids=["oldest", "newest"])
def test_short_wait_lasts_while_claims_arrive(redis, actor, lost):
    with Network(redis.socket) as network:
        holder, rival = actor(network.url), actor(redis.url)
        holder.send("each", "h", 20000, "k", 120000, 60000, -1)
        await_true(lambda: len(holder.find("got")) == 20000, "all grants")
        network.delay_s = 0.8
        time.sleep(1.5)  # until the client has measured its new round trip
        redis("DEL", lost, redis_format.DEFAULT_MARKER)
        rival.acq("b", key=lost)
        await_true(lambda: redis("EXISTS", lost), "the lock's return", 90)
        assert rival.attempt("free").result == RECOVERING
        assert not rival.find("got", "b")


def test_recovery_outlasts_the_longest_lease_of_a_caller(redis, actor):
    actor(redis.url).hold("a", lease=20000)
    redis("FLUSHALL")
    await_true(lambda: redis("EXISTS", "k"), "the restored lock")
    assert recovery_left_s(redis) <= 30
    pawl(redis, "init", "--force", code=0)
    assert actor(redis.url).acquire("b", key="long", lease=120000, flags=NO_RENEW) == OK
    redis("DEL", "k", redis_format.DEFAULT_MARKER)
    await_true(lambda: redis("EXISTS", "k"), "the restored lock")
    await_true(lambda: recovery_left_s(redis) > 100, "a longer period", 5)


def test_renewal_that_runs_after_its_release_is_no_evidence(redis, actor):
    has_renewed, replies_pass = threading.Event(), threading.Event()

    class Held(Proxy):
        def change(self, _number, to_server, data):
            if to_server and b" 6000 \0" in data:
                has_renewed.set()
            if not to_server and has_renewed.is_set():
                replies_pass.wait()
            return data

    with Held(redis.socket) as network:
        holder, reader = actor(network.url), actor(redis.url, "shared=1")
        holder.hold("a", lease=6000)
        reader.hold("b", "shared")
        network.silent = True
        redis("SAVE")
        redis.kill()
        time.sleep(2.1)  # until the renewal is due
        redis.start()
        reader.send("rel", "b")  # loads the release script, but not that of renewals
        await_true(lambda: not redis("EXISTS", "shared"), "the reader's release")
        network.silent = False
        assert has_renewed.wait(10)
        holder.send("rel", "a")
        await_true(lambda: not redis("EXISTS", "k"), "the release")
        replies_pass.set()
        assert holder.wait("rel", "a").result == OK
        use(reader)


def test_renewal_of_a_lost_lock_restores_it_before_any_claim(redis, actor):
    class NoClaims(Proxy):
        def change(self, _number, _to_server, data):
            # Turns each call-in into one without a confirmed hold, which asks for nothing.
            return re.sub(rb"(\*[45]\r\n:0\r\n:\d+\r\n):\d+\r\n(:0\r\n)", rb"\1:-1\r\n\2", data)

    with NoClaims(redis.socket) as network:
        holder = actor(network.url)
        holder.hold("a", lease=2400)
        redis("FLUSHALL")
        assert actor(redis.url).attempt().result == RECOVERING
        assert holder.check("a") == OK


def restart_under_a_frozen_holder(server, url, actor):
    """Loses a lock in a restart from a snapshot. Another application is the first to lock."""
    holder, other = actor(url), actor(url, "prefix=other:")
    use(holder)
    use(other)
    server("SAVE")
    holder.hold("a")
    holder.stop()
    server.restart()
    use(other)
    return holder


def test_very_long_lease_stops_other_locks_for_at_most_three_minutes(redis, actor):
    assert actor(redis.url).acquire("a", lease=3600000, flags=NO_RENEW) == OK
    redis("FLUSHALL")
    await_true(lambda: redis("EXISTS", "k"), "the restored lock")
    assert 150 < recovery_left_s(redis) <= 180


@pytest.mark.parametrize("refuses", ["the user", "scripts"])
def test_another_application_does_not_hide_a_restart_without_info(actor, refuses):
    rule = "-info" if refuses == "the user" else "+info"
    with RedisServer(users=[f"{USER} {rule}"]) as server:
        with RestrictedScripts(server.socket, "name == 'INFO'", "ERR not allowed") as service:
            holder = restart_under_a_frozen_holder(server, service.url + LOGIN, actor)
            rival = actor(service.url + LOGIN)
            rival.acq("b", wait=0)
            time.sleep(0.2)
            holder.resume()
            assert rival.got("b").result == RECOVERING


def test_reconnect_without_info_starts_no_wait(actor):
    with RedisServer(users=[f"{USER} -info"]) as server:
        use(actor(server.url + LOGIN))
        waits = redis_format.last_short_wait(server)
        use(actor(server.url + LOGIN))
        assert redis_format.last_short_wait(server) == waits


@pytest.mark.new_server
@pytest.mark.parametrize("rule", ["+script", "-script"])
def test_scripts_of_other_applications_start_no_wait_without_info(actor, rule):
    with RedisServer(users=[f"{USER} -info {rule}"]) as server:
        use(actor(server.url + LOGIN))
        waits = redis_format.last_short_wait(server)
        # Redis 8 keeps only 500 scripts from EVAL, which is all that a user without SCRIPT can send.
        for number in range(520 if rule == "+script" else 1):
            server("EVAL", f"return {number}", 0)
        use(actor(server.url + LOGIN))
        assert redis_format.last_short_wait(server) == waits


def test_cluster_that_hides_info_from_scripts_gets_safe_advice():
    with Cluster(shards=1, replicas=0) as cluster:
        node = cluster.primary()
        with RestrictedScripts(node.port, "name == 'INFO'", "ERR not allowed") as service:
            node("CONFIG", "SET", "cluster-announce-port", service.port)
            await_true(lambda: node("CLUSTER", "SLOTS")[0][2][1] == service.port, "the new port")
            refusal = pawl(service.url, "run", "-n", "k", "--", "true", code=DENIED).err
            report = pawl(service.url, "doctor", code=2).out
    assert "FAIL: scripts cannot read INFO" in report
    assert "locks stay exclusive" not in report
    for text in refusal, report:
        assert re.search("use one server without shards.*can give a lock two holders", text)


def test_failover_is_noticed_if_only_the_client_can_read_info(tmp_path, actor):
    with data_server(tmp_path / "old") as old, data_server(tmp_path / "new", old) as new:
        with RestrictedScripts(old.port, "name == 'INFO'", "ERR not allowed") as service:
            holder = actor(service.url)
            use(holder)
            old.await_replicas(1)
            new("REPLICAOF", "NO", "ONE")
            holder.hold("a")
            # Like Redis 6, the new primary has all scripts of the old one.
            service.target = new.port
            for text in set(service.texts):
                new("SCRIPT", "LOAD", text)
            service.cut()
            assert actor(service.url).attempt().result == RECOVERING
            assert "scripts cannot read INFO" in pawl(service.url, "doctor").text


def test_server_that_refuses_undeclared_keys_is_protected(redis, actor):
    undeclared = (
        "key and name ~= 'INFO' and string.find(key, 'pawl:r:') and "
        "not string.find(table.concat(KEYS, ' ') .. ' ', key .. ' ', 1, true)"
    )
    error = "ERR script tried accessing undeclared key"
    with RestrictedScripts(redis.socket, undeclared, error) as service:
        holder, rival = actor(service.url), actor(service.url)
        holder.hold("a")
        assert "locks stay exclusive" in pawl(service.url, "doctor", "--verbose").text
        redis("FLUSHALL")
        assert rival.attempt().result == RECOVERING
        pawl(redis.url + "?recovery_period=30s", "init", "--force", code=0)
        assert "has not adopted it" in pawl(service.url, "doctor").text
