"""A client knows its cluster by the node ids, whatever server an address leads to.

Clients reach each node through a proxy. Changing its target gives the address to another cluster,
while the first one keeps announcing it. So no new slot map can lead a client away from it.
"""

import contextlib
import time

import pytest

from cases import await_true
from pawl_cli import BUSY, REFUSED, pawl, try_lock
from proxy import Proxy
from stores.base import free_port
from stores.cluster import Cluster

pytestmark = pytest.mark.slow

STABLE = ["--cluster-node-timeout", 600000]


@pytest.fixture
def ours():
    with Cluster(replicas=0, more=STABLE) as cluster:
        yield cluster


@pytest.fixture
def other():
    """Its only node grants any lock at once."""
    with Cluster(shards=1, replicas=0) as cluster:
        yield cluster.members[0]


class Network:
    def __init__(self, nodes, proxies):
        self.nodes, self.proxies = nodes, proxies

    def url(self, query="", scheme="redis+cluster", n_seeds=3):
        hosts = [f"127.0.0.1:{proxy.port}" for proxy in self.proxies]
        mapping = ",".join(f"{node.address}={host}" for node, host in zip(self.nodes, hosts))
        return f"{scheme}://{','.join(hosts[:n_seeds])}?address_map={mapping}{query}"

    def reassign(self, index, port, disconnects=True):
        self.proxies[index].target = port
        if disconnects:
            self.nodes[index]("CLIENT", "KILL", "TYPE", "normal")


@pytest.fixture
def network(ours):
    with contextlib.ExitStack() as stack:
        yield Network(ours.members, [stack.enter_context(Proxy(n.port)) for n in ours.members])


def assert_never_granted(client, key, seconds=4):
    """The client asks all addresses for the slot map more than once in that time."""
    assert client.acquire("refused", key=key, lease=1000, wait=seconds * 1000) != "PAWL_OK"


@pytest.mark.parametrize("scheme, n_seeds", [("redis+cluster", 3), ("redis", 1)])
def test_reconnect_does_not_lead_to_another_cluster(network, other, actor, scheme, n_seeds):
    client = actor(network.url(scheme=scheme, n_seeds=n_seeds))
    client.hold("first", "c")
    network.reassign(0, other.port)
    assert_never_granted(client, "b")
    client.hold("healthy", "a")
    assert network.nodes[2]("EXISTS", "a")
    network.reassign(0, network.nodes[0].port)
    assert client.acquire("after", key="{b}after") == "PAWL_OK"


@pytest.mark.parametrize("redirect", ["MOVED", "ASK"])
def test_redirect_does_not_lead_to_another_cluster(ours, network, other, actor, redirect):
    """Without a recovery period, the client connects to the target only for the redirect."""
    client = actor(network.url("&recovery_period=0"))
    client.hold("first", "c")
    network.reassign(2, other.port)
    migration = ours.begin_migration("b", ours.members[2])
    if redirect == "MOVED":
        migration.finish()
    assert_never_granted(client, "b", seconds=2)


def test_new_client_takes_the_cluster_of_most_hosts(ours, network, other):
    pawl(ours, "acquire", "--lease", "30s", "a", code=0)
    network.reassign(0, other.port)
    for scheme in ("redis+cluster", "redis"):
        try_lock(network.url(scheme=scheme), "a", code=BUSY)
    for scheme in ("redis+cluster", "redis"):
        assert "not in the cluster" in try_lock(network.url(scheme=scheme), "b", code=REFUSED).err
        assert "different clusters" in try_lock(network.url(scheme=scheme, n_seeds=2), "a").err


def test_client_that_is_cut_off_does_not_follow_one_host(network, other, actor):
    client = actor(network.url("&recovery_period=0"))
    client.hold("first", "{b}first")
    for index, port in enumerate([other.port, free_port(), free_port()]):
        network.reassign(index, port)
    assert_never_granted(client, "b", seconds=8)


def test_rebuilt_cluster_is_used_after_a_recovery_period(network, other, actor):
    client = actor(network.url("&recovery_period=5s"))
    client.hold("first", "{b}first", lease=5000)
    replaced = time.monotonic()
    for index in (2, 1, 0):
        network.reassign(index, other.port, disconnects=index == 0)
    client.acq("second", "b", lease=5000)
    granted = client.got("second", limit=60)
    assert granted.result == "PAWL_OK" and granted.at > replaced + 5
    assert not client.holds("first") and other("EXISTS", "b")


def test_all_nodes_can_be_replaced_one_by_one(actor):
    with Cluster(shards=1, replicas=0, more=STABLE) as cluster:
        client = actor(cluster.url + "?recovery_period=0")
        for key in "ab":
            old, new = cluster.primary(), cluster.add_shard()
            new("CLUSTER", "REPLICATE", old.id)
            cluster.await_healthy()
            cluster.failover()
            await_true(lambda: old("ROLE")[0] == b"slave", "the demotion")
            assert client.acquire(key, key=key) == "PAWL_OK" and new("EXISTS", key)
            old.kill()
