"""The servers' replies decide which of the listed hosts a client uses, and how."""

import contextlib
import itertools
import socket
import re
import time

import pytest

from cases import await_true
from pawl_cli import UNREACHABLE, pawl, try_lock
from proxy import Proxy
from stores.base import Member, find_program, free_port, is_listening
from stores.cluster import Cluster
from stores.redis import RedisServer
from stores.sentinel import SERVICE, Sentinel, data_server

QUICK = ",connect_timeout=500ms"  # for a try-lock that is expected to fail


def hosts(*servers):
    return ",".join(f"127.0.0.1:{server.port}" for server in servers)


@pytest.fixture
def pair(tmp_path):
    with data_server(tmp_path / "a") as primary, data_server(tmp_path / "b", primary) as replica:
        primary.await_replicas(1)
        yield primary, replica


@contextlib.contextmanager
def haproxy(folder, balance, *servers):
    port, config = free_port(), folder / "haproxy.cfg"
    config.write_text(
        f"global\n nbthread 1\n maxconn 200\nlisten redis\n mode tcp\n"
        f" bind 127.0.0.1:{port}\n balance {balance}\n"
        + "".join(f" server s{s.port} 127.0.0.1:{s.port}\n" for s in servers)
    )
    with Member(
        [find_program("haproxy"), "-db", "-f", config],
        folder / "haproxy.log",
        lambda: is_listening(port),
    ):
        yield f"127.0.0.1:{port}"


@pytest.mark.parametrize("suffix", ["", ",defaultDatabase=1"])
def test_primary_is_found_among_its_replicas(pair, suffix):
    for url in (hosts(*pair), hosts(*reversed(pair)), f"127.0.0.1:{free_port()},{hosts(*pair)}"):
        try_lock(url + suffix, code=0)
        pawl(url + suffix, "ls", code=0)
    assert (b"db1:" in pair[0]("INFO", "keyspace")) == bool(suffix)


def test_silent_host_does_not_hide_the_primary(pair):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        try_lock(f"127.0.0.1:{silent.getsockname()[1]},{hosts(*pair)},connectTimeout=60000", code=0)


def test_client_follows_a_change_of_roles(pair, actor):
    old, new = pair
    client = actor(hosts(old, new))
    client.hold("a")
    old.await_replicas(1)
    new("REPLICAOF", "NO", "ONE")
    old("REPLICAOF", "127.0.0.1", new.port)
    assert client.acquire("b", key="other", wait=0) == "PAWL_OK"
    assert new("EXISTS", "k", "other") == 2
    assert client.release("a") == "PAWL_OK"


def test_two_primaries_grant_nothing(pair):
    pair[1]("REPLICAOF", "NO", "ONE")
    with Proxy(pair[1].port) as slow:  # The first host is ready long before the second replies.
        slow.change = lambda _, to_server, data: time.sleep(0.1 * to_server) or data
        assert "two primaries" in try_lock(hosts(pair[0], slow) + QUICK, code=UNREACHABLE).err
    done = pawl(hosts(*pair), "doctor")
    assert done.code != 0 and re.search("FAIL: .*found two primaries", done.text)
    assert [server("DBSIZE") for server in pair] == [0, 0]


def test_roles_are_known_without_permission_for_info_and_role(pair):
    for server in pair:
        server("ACL", "SETUSER", "app", "on", ">Pw1", "~*", "+@all", "-@dangerous")
    pair[1]("CONFIG", "SET", "replica-read-only", "no")
    url = hosts(*reversed(pair)) + QUICK + ",user=app,password=Pw1"
    pawl(url, "acquire", "--lease", "30s", "k", code=0)
    assert pair[0]("EXISTS", "k")
    pair[1]("REPLICAOF", "NO", "ONE")
    assert "two primaries" in try_lock(url, "other", code=UNREACHABLE).err


def test_rejected_login_does_not_end_a_conflict(pair, actor, await_log):
    client = actor(hosts(*pair) + QUICK)
    client.hold("a", key="other")  # A client that starts with two primaries may choose either.
    pair[1]("REPLICAOF", "NO", "ONE")
    await_log("found two primaries")
    with pair[1].client() as admin:
        admin.command("CONFIG", "SET", "requirepass", "Pw1")
        admin.command("CLIENT", "KILL", "TYPE", "normal")
    await_log("cannot connect: .*password")
    assert client.acquire("b", wait=500) == "PAWL_ENOTPRIMARY"
    assert "cannot check for a second primary" in pawl(hosts(*pair), "doctor").text


@pytest.mark.slow
def test_server_that_stops_revealing_its_role_counts_as_a_primary(pair, actor):
    client = actor(hosts(*pair) + QUICK)
    client.hold("a")
    await_true(lambda: b"cmd=info" in pair[1]("CLIENT", "LIST"), "a probe")
    pair[1]("ACL", "SETUSER", "default", "-info")
    pair[1]("REPLICAOF", "NO", "ONE")
    tries = (client.acquire(f"b{n}", key=f"k{n}", wait=0) for n in itertools.count())
    await_true(lambda: next(tries) == "PAWL_ENOTPRIMARY", "the conflict")


@pytest.mark.slow
def test_primary_that_locks_the_client_out_still_counts(pair, actor):
    old, new = pair
    client = actor(hosts(old, new) + QUICK)
    client.hold("a")
    new("REPLICAOF", "NO", "ONE")
    with old.client() as admin:
        admin.command("CONFIG", "SET", "requirepass", "Pw1")
        admin.command("CLIENT", "KILL", "TYPE", "normal")
    assert client.acquire("b", key="other", wait=3000) != "PAWL_OK"
    assert not new("EXISTS", "other")


def test_password_without_its_name_is_not_printed(pair):
    pair[0]("CONFIG", "SET", "requirepass", "Sekr3t.invalid")
    url = f"{hosts(pair[0])},Sekr3t.invalid{QUICK}"
    for done in (try_lock(url), pawl(url, "doctor")):
        assert "no password was given" in done.text and "Sekr3t" not in done.text


def test_prefix_may_be_chinese(pair):
    url = hosts(pair[0]) + ",prefix=前缀"
    pawl(url, "acquire", "--lease", "30s", "k", code=0)
    assert pair[0]("EXISTS", "前缀k") and "k" in pawl(url, "ls", code=0).out


def test_second_primary_stops_grants_and_renewals_until_it_is_demoted(pair, actor):
    old, new = pair
    client = actor(hosts(old, new) + QUICK)
    client.hold("a", lease=3000)
    new("REPLICAOF", "NO", "ONE")
    client.await_check("a", "PAWL_ELOST_UNREACHABLE")
    assert client.acquire("b", key="other", wait=0) == "PAWL_ENOTPRIMARY"
    old("REPLICAOF", "127.0.0.1", new.port)
    assert client.acquire("c", key="other") == "PAWL_OK"
    assert new("EXISTS", "other")


@pytest.mark.slow
def test_second_primary_is_searched_past_only_once(pair, actor):
    pair[1]("REPLICAOF", "NO", "ONE")
    client = actor(hosts(*pair) + ",connect_timeout=1s")
    assert client.acquire("first", wait=0) == "PAWL_ENOTPRIMARY"
    assert client.acquire("second", wait=500) == "PAWL_ENOTPRIMARY"
    assert client.acquire("third", wait=0) == "PAWL_ENOTPRIMARY"
    assert client.got("third").took < 1


def test_two_addresses_of_one_server_are_one_primary(pair):
    with Proxy(pair[0].port) as alias:
        try_lock(hosts(pair[0], alias), code=0)


def test_listed_cluster_nodes_get_the_defaults_of_a_cluster():
    with Cluster() as cluster:
        for url in (hosts(*cluster.members), hosts(*reversed(cluster.members))):
            for name in "abc":
                try_lock(url, name, code=0)
            assert "and in a partition;" in pawl(url, "doctor").text


def test_address_map_replaces_what_cluster_nodes_announce():
    with Cluster(replicas=0) as cluster:
        if not cluster.members[0]("CONFIG", "GET", "cluster-announce-hostname"):
            pytest.skip("needs Redis 7")
        for node in cluster.members:  # Nothing listens on this address.
            node(
                "CONFIG",
                "SET",
                "cluster-announce-hostname",
                "127.0.0.9",
                "cluster-preferred-endpoint-type",
                "hostname",
            )
        await_true(
            lambda: all(
                slots[2][0] == b"127.0.0.9"
                for node in cluster.members
                for slots in node("CLUSTER", "SLOTS")
            ),
            "the new addresses",
        )
        error = try_lock(cluster.url + "?connect_timeout=500ms", code=UNREACHABLE).err
        assert "127.0.0.9" in error and "cluster announced" in error and "address_map" in error
        for name in "abc":
            try_lock(cluster.url + "?address_map=127.0.0.9=127.0.0.1", name, code=0)


@pytest.mark.parametrize("sentinel_password", ["Pw1", None])
def test_sentinel_gets_the_password_of_a_string_only_if_it_asks(sentinel_password):
    with (
        Sentinel(
            n_replicas=0, n_sentinels=1, password="Pw1", sentinel_password=sentinel_password
        ) as store,
        Proxy(store.sentinels[0].port) as relay,
    ):
        sent = []
        relay.change = lambda _, to_server, data: sent.append(data * to_server) or data
        try_lock(f"{hosts(relay)},serviceName={SERVICE},password=Pw1", code=0)
        assert (b"Pw1" in b"".join(sent)) == bool(sentinel_password)
        try_lock(hosts(store.primary(), relay) + ",password=Pw1", code=0)
        assert "add serviceName=" in try_lock(hosts(relay) + ",password=Pw1").err


def test_balancer_over_replicas_serves_every_try_lock(pair, tmp_path):
    with (
        data_server(tmp_path / "c", pair[0]) as third,
        haproxy(tmp_path, "random(1)", *pair, third) as url,
    ):
        pair[0].await_replicas(2)
        for _ in range(15):
            try_lock(url, code=0)
            pawl(url, "ls", code=0)
        assert "different primaries" not in pawl(url, "doctor").text


def test_doctor_finds_a_balancer_over_two_primaries(pair, tmp_path):
    pair[1]("REPLICAOF", "NO", "ONE")
    with haproxy(tmp_path, "roundrobin", *pair) as url:
        assert re.search("FAIL: .*reach different primaries", pawl(url, "doctor").text)


def test_try_lock_outlasts_failed_connections():
    with RedisServer(tcp=True) as server, Proxy(server.port) as relay:
        relay.change = lambda number, _, data: data if number >= 3 else None
        try_lock(hosts(relay), code=0)


def test_reply_timeout_lengthens_a_try_lock_but_delays_no_loss(actor):
    with RedisServer(tcp=True) as server:
        client = actor(hosts(server) + QUICK + ",syncTimeout=1000,asyncTimeout=60000")
        client.hold("a", lease=1000)
        server.pause()
        client.acq("b", key="free", wait=0)
        client.await_check("a", "PAWL_ELOST_UNREACHABLE")
        time.sleep(2.5)  # longer than a try-lock waits without the reply timeout
        server.resume()
        assert client.got("b").result == "PAWL_OK"
