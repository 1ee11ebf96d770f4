"""Redlock on real servers: majorities, node failures, tokens, fairness and administration."""

import contextlib
import struct
import time

import pytest

import redis_format
from actor import NO_RENEW
from cases import await_true, preload
from pawl_cli import pawl, try_lock
from proxy import Proxy
from stores.base import free_port
from stores.redis import RedisServer
from stores.redlock import Redlock

OWNER = "0123456789abcdef0123456789abcdef"


@pytest.fixture
def redlock():
    with Redlock(query="command_timeout=60s") as started:
        yield started


def reaching(redlock, *indexes):
    """The URL of a client that is cut off from all other nodes."""
    return redlock.url_for(
        node.port if index in indexes else free_port() for index, node in enumerate(redlock.members)
    )


def await_copies(nodes, count):
    await_true(
        lambda: sum(node("EXISTS", "k") for node in nodes) == count, f"the lock on {count} nodes"
    )


def cycle(client, name):
    token = client.hold(name).token
    assert client.release(name) == "PAWL_OK"
    return token


def test_waiter_leaves_the_queue_of_a_node_that_hangs(redlock, actor):
    """The command timeout is a minute, so no request fails meanwhile."""

    def with_queue(nodes):
        return [node for node in nodes if node("KEYS", "k:*")]

    client = actor(redlock.url)
    client.hold("holder")
    client.acq("first")
    await_true(lambda: with_queue(redlock.members), "a queue")
    hung = with_queue(redlock.members)[0]
    hung.pause()
    client.acq("second")
    await_true(lambda: with_queue(set(redlock.members) - {hung}), "a queue on another node")


def test_majority_is_counted_over_the_configured_nodes(redlock, actor):
    minority = actor(reaching(redlock, 0, 1, 2))
    redlock.members[2].kill()
    assert minority.acquire("try", wait=0) == "PAWL_ECONNECT"
    await_copies(redlock.members[:2], 0)
    assert "no majority of 5" in try_lock(reaching(redlock, 0, 1)).err


@pytest.mark.parametrize(
    "fault",
    [
        "kill",
        "pause",
        "restart",
        "CONFIG SET maxmemory 1",
        "REPLICAOF 127.0.0.1 1",
        "ACL SETUSER default -@scripting",
    ],
)
def test_failed_minority_is_not_waited_for(redlock, actor, fault):
    client = actor(redlock.url)
    client.hold("before")
    await_copies(redlock.members, 5)
    for node in redlock.members[:2]:
        if " " in fault:
            node(*fault.split())
        else:
            getattr(node, fault)()
    assert client.acquire("try", wait=0) == "PAWL_EBUSY"
    client.query("extends", "before", 3)
    assert client.query("inspect", "k")[0] == "PAWL_OK"
    assert client.release("before") == "PAWL_OK"
    tokens = [cycle(client, f"after{i}") for i in range(50)]
    assert tokens == sorted(set(tokens))


class DistantLink(Proxy):
    def change(self, _number, _to_server, data):
        time.sleep(0.02)
        return data


@pytest.mark.slow
def test_simultaneous_tries_on_distant_nodes_have_a_winner(actor):
    """Each host is near one node, and gets its vote. A winner is only very likely."""
    with Redlock(size=3) as redlock, contextlib.ExitStack() as links:
        hosts = [
            actor(
                redlock.url_for(
                    node.port if node is near else links.enter_context(DistantLink(node.port)).port
                    for node in redlock.members
                )
            )
            for near in redlock.members
        ]
        for host in hosts:
            cycle(host, "warm-up")
        n_winners = []
        for name in map(str, range(20)):
            time.sleep(0.1)  # Until then, a link may still delay the releases of the last round.
            for host in hosts:
                host.acq(name, key=name, wait=0)
            n_winners.append([host.got(name).result for host in hosts].count("PAWL_OK"))
        assert n_winners.count(1) >= 18, n_winners


def test_late_votes_are_released(redlock, actor):
    client = actor(redlock.url)
    for node in redlock.members[2:]:
        node.pause()
    client.acq("a")
    await_copies(redlock.members[:2], 2)
    assert client.cancel("a") == "PAWL_ECANCELED"
    for node in redlock.members[2:]:
        node.resume()
    cycle(client, "b")
    await_copies(redlock.members, 0)


@pytest.mark.parametrize("query, granted", [("", False), ("recovery_period=0", True)])
def test_restarted_node_does_not_vote(actor, query, granted):
    with Redlock(size=3, query=query) as redlock:
        holder = actor(reaching(redlock, 0, 1))
        holder.hold("a")
        holder.stop()
        redlock.members[1].restart()
        other = actor(reaching(redlock, 1, 2))
        assert (other.acquire("try", wait=0) == "PAWL_OK") == granted


def test_lock_survives_a_rolling_restart(redlock, actor):
    holder = actor(redlock.url)
    holder.hold("a")
    for node in redlock.members:
        await_copies(redlock.members, 5)
        node.restart()
    holder.query("extends", "a", 1)
    assert holder.release("a") == "PAWL_OK"
    assert pawl(redlock.url, "init").code != 0


def test_renewal_needs_a_majority(redlock, actor):
    holder = actor(redlock.url)
    holder.hold("a", lease=1500)
    for node in redlock.members[:3]:
        node.pause()
    holder.await_check("a", "PAWL_ELOST_UNREACHABLE")
    await_copies(redlock.members[3:], 0)


def test_reentry_needs_a_majority_with_one_token(redlock, actor):
    outer = actor(reaching(redlock, 0, 1, 2))
    outer.hold("a", owner=OWNER)
    other = actor(reaching(redlock, 2, 3, 4))
    assert other.acquire("try", wait=0, owner=OWNER) == "PAWL_EBUSY"
    assert actor(redlock.url).hold("b", owner=OWNER).token == outer.got("a").token


def test_release_keeps_the_record_on_a_node_that_missed_the_reentry(redlock, actor):
    client, node = actor(redlock.url), redlock.members[0]
    client.hold("outer", owner=OWNER)
    await_copies(redlock.members, 5)
    (outer_id,) = redis_format.hold_ids(node, "k")
    node("CONFIG", "SET", "maxmemory", 1)
    assert client.acquire("inner", owner=OWNER, flags=NO_RENEW) == "PAWL_OK"
    assert client.release("outer") == "PAWL_STILL_HELD"
    await_true(lambda: outer_id not in redis_format.hold_ids(node, "k"), "the release")
    assert node("EXISTS", "k")
    assert client.release("inner") == "PAWL_OK"
    await_copies(redlock.members, 0)


def test_renewal_does_not_rely_on_the_hold_of_another_process(redlock, actor):
    inner = actor(redlock.url)
    actor(redlock.url).hold("outer", owner=OWNER)
    await_copies(redlock.members, 5)
    for node in redlock.members[:2]:
        node("CONFIG", "SET", "maxmemory", 1)
    inner.hold("inner", lease=1500, owner=OWNER)
    redlock.members[2].kill()
    inner.await_check("inner", "PAWL_ELOST_UNREACHABLE")


def test_shared_owner_keeps_the_lock_on_its_own_majority(redlock, actor):
    outer = actor(redlock.url)
    outer.hold("outer", owner=OWNER)
    await_copies(redlock.members, 5)
    inner = actor(reaching(redlock, 2, 3, 4))
    inner.hold("inner", owner=OWNER)
    redlock.members[0].pause()  # so that most nodes of any majority that replies have both holds
    assert outer.release("outer") == "PAWL_STILL_HELD"
    redlock.members[0].resume()
    await_copies(redlock.members[:2], 0)
    assert actor(reaching(redlock, 0, 1, 2)).acquire("try", wait=0) == "PAWL_EBUSY"
    assert inner.release("inner") == "PAWL_OK"


def test_reentry_on_another_majority_survives_the_release_of_a_detached_hold(redlock):
    outer = pawl(reaching(redlock, 0, 1, 2), "acquire", "--lease", "30s", "-q", "k").out.strip()
    inner = pawl(redlock.url, "acquire", "--lease", "30s", "--owner", outer, "k").out.strip()
    pawl(redlock.url, "release", "k", outer, code=0)
    assert all(node("EXISTS", "k") for node in redlock.members[:3])
    pawl(reaching(redlock, 0, 1, 2), "release", "k", inner, code=0)
    assert not any(node("EXISTS", "k") for node in redlock.members[:3])


def test_tokens_increase_with_skewed_clocks_and_changing_majorities(redlock, actor, tmp_path):
    (tmp_path / "offset").write_bytes(struct.pack("q", 7 * 86400 * 10**9))
    for node in redlock.members[:2]:
        node.env.update(
            preload("lib/libclock_shim.so", tmp_path),
            PAWL_CLOCK_FILE=str(tmp_path / "offset"),
        )
        node.restart()
    redlock.initialize()
    tokens = [
        cycle(actor(reaching(redlock, *nodes)), "a")
        for nodes in [(0, 1, 2), (2, 3, 4), (0, 3, 4), (0, 1, 4), (1, 2, 3)]
    ]
    assert tokens[0] > (time.time() + 86400) * 10**6
    assert tokens == sorted(set(tokens))


def test_uncontended_cycle_sends_two_requests_per_node(redlock, actor):
    client = actor(reaching(redlock, 0, 1, 2))
    cycle(client, "load-scripts")
    before = int(client.query("stats")[0])
    for i in range(10):
        cycle(client, str(i))
    assert int(client.query("stats")[0]) - before == 10 * 2 * 3


@pytest.mark.parametrize("fault", [None, "kill", "pause", "restart"])
def test_greedy_clients_take_turns_even_if_the_gate_fails(actor, fault):
    with Redlock() as redlock:
        holder, *clients = (actor(redlock.url) for _ in range(5))
        holder.hold("a")
        for client in clients:
            client.send("loop", "w", "k", 30000, 5, time.monotonic_ns() + 60 * 10**9)
        holder.await_waiters(len(clients))
        if fault:
            getattr(next(filter(redis_format.has_redlock_gate, redlock.members)), fault)()
        holder.release("a")
        for client in clients:
            client.wait("got", n=1)
        start = [len(client.find("got")) for client in clients]
        clients[0].wait("got", n=start[0] + 30)
        turns = [len(client.find("got")) - n for client, n in zip(clients, start)]
        assert max(turns) <= 3 * min(turns), turns


def test_path_selects_the_database(redlock):
    url = redlock.url.partition("?")[0] + "/3?recovery_period=0"
    pawl(url, "acquire", "--lease", "30s", "k", code=0)
    keyspaces = [node("INFO", "keyspace") for node in redlock.members]
    assert sum("db3:" in str(text) for text in keyspaces) >= 2
    await_copies(redlock.members, 0)


def test_dependent_nodes_are_rejected(redlock):
    first, second = (node.port for node in redlock.members[:2])
    # With one node down, no majority can form before the third one has been checked.
    for third in (f"127.0.0.1:{first}", f"localhost:{first}"):
        done = try_lock(f"redlock://127.0.0.1:{first},127.0.0.1:{free_port()},{third}")
        assert done.code != 0 and "same server" in done.text, done.text
    assert "at least 3" in pawl(redlock.url_for([first, second]), "ls").text


def test_replica_or_unidentified_server_is_one_failed_node(redlock, actor):
    running = actor(redlock.url)
    redlock.members[0]("REPLICAOF", "127.0.0.1", 1)
    redlock.members[1]("ACL", "SETUSER", "default", "-info")
    redlock.members[1]("CLIENT", "KILL", "TYPE", "normal")
    try_lock(redlock.url, code=0)
    running.hold("a")
    assert "run_id" in pawl(redlock.url, "doctor").text


def test_cluster_node_is_rejected(redlock):
    with RedisServer(cluster=True) as node:
        url = redlock.url_for([redlock.members[0].port, free_port(), node.port])
        assert "cluster node" in pawl(url, "run", "k", "--", "true").text


def test_doctor_warns_about_an_even_number_of_nodes(redlock):
    four_nodes = redlock.url_for([member.port for member in redlock.members[:4]])
    assert "4 nodes survive no more failures than 3" in pawl(four_nodes, "doctor").text
    assert "no more failures" not in pawl(redlock.url, "doctor").text


def test_administration_with_a_node_down(redlock, actor):
    holder = actor(redlock.url)
    holder.hold("a", key="stock")
    redlock.members[0].kill()
    assert "stock" in pawl(redlock.url, "ls").text
    report = pawl(redlock.url, "doctor").text
    assert "4 of 5 nodes" in report and "restarts empty" in report
    assert "node 1" in pawl(redlock.url, "init").text
    assert holder.query("force", "stock") == ["PAWL_OK"]
    assert holder.release("a") == "PAWL_ELOST_TAKEN"
    assert "no majority" in pawl(reaching(redlock, 1, 2), "show", "stock").text


def test_list_scans_a_majority(redlock):
    pawl(reaching(redlock, 2, 3, 4), "acquire", "--lease", "30s", "stock", code=0)
    for node in redlock.members[2:]:
        assert "stock" in pawl(redlock.url, "ls", code=0).out
        node("ACL", "SETUSER", "default", "-scan")
    assert pawl(redlock.url, "ls").code != 0


def test_replica_acks_are_refused():
    done = pawl("redlock://127.0.0.1:1,127.0.0.1:2,127.0.0.1:3?replica_acks=1", "ls")
    assert "does not support replica_acks" in done.text


def test_acquire_does_not_overtake_a_release_that_is_resent(redlock, actor):
    """The nodes do not have the release script yet."""
    client = actor(redlock.url)
    old = client.hold("a", owner=OWNER)
    client.send(f"rel a\nacq b k 30000 5000 -1 0 {OWNER}")
    assert client.got("b").token > old.token
