#!/usr/bin/env python3
"""Measures how long each event stops grants, for docs/faults.md and the pages in docs/backends.

All events run at the same time, each on its own store. It takes about 90 s."""

import argparse
import itertools
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))

from actor import Actor  # noqa: E402
from cases import await_true  # noqa: E402
from pawl_cli import pawl  # noqa: E402
from proxy import ReplicationDelay  # noqa: E402
from stores.cluster import Cluster  # noqa: E402
from stores.etcd import Etcd  # noqa: E402
from stores.postgresql import PostgreSQL  # noqa: E402
from stores.redis import Redis  # noqa: E402
from stores.redlock import Redlock  # noqa: E402
from stores.sentinel import Sentinel  # noqa: E402
from stores.zookeeper import ZooKeeper  # noqa: E402

N_HOLDERS = 10
OBSERVE_S = 64


class Protected(Redis):
    def initialize(self):
        self.url += "?recovery_period=30s"
        pawl(self, "init", code=0)


class ShortSentinel(Sentinel):
    def configure(self):
        super().configure()
        self.url += "?recovery_period=15s"


def short_sentinel():
    return ShortSentinel(down_after_ms=5000)


def short_cluster():
    return Cluster(query="recovery_period=15s")


def sentinel():
    return Sentinel(down_after_ms=5000)


def cluster(node_timeout_ms=5000):
    return Cluster(more=["--cluster-node-timeout", node_timeout_ms])


class ProxiedCluster(Cluster):
    """The replica of the holders' shard reaches its primary through `proxy`."""

    def initialize(self):
        super().initialize()
        primary, replica = self.primary(), self.replica()
        self.proxy = ReplicationDelay(primary.port)
        primary("CONFIG", "SET", "cluster-announce-bus-port", primary.port + 10000)
        primary("CONFIG", "SET", "cluster-announce-port", self.proxy.port)
        await_true(lambda: replica("ROLE")[2:4] == [self.proxy.port, b"connected"], "the proxy")


def etcd():
    return Etcd(size=3)


def zookeeper():
    return ZooKeeper(size=3, tick_ms=2000)


def postgresql():
    return PostgreSQL(n_standbys=1, settings={"fsync": "on"})


def hand_over(store):
    return store.failover("COORDINATED") if store.can_coordinate() else store.hand_over()


def switch_over(store):
    store.primary().terminate()
    store.standby().promote()


def replace_hanging_primary(store):
    store.primary().pause()
    store.standby().promote()


def back_up(server):
    with server.client() as client:
        client.send("SYNC")
        time.sleep(1)


def restart_together(nodes):
    """One after another, the holders could restore their locks in between."""
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()


EVENTS = {
    "Redis: restart with AOF": (Protected, lambda s: s.members[0].restart()),
    "Redis: backup": (Protected, lambda s: back_up(s.members[0])),
    "Sentinel: primary crashes": (sentinel, lambda s: s.primary().kill()),
    "Sentinel: SENTINEL FAILOVER": (sentinel, lambda s: s.failover()),
    "Sentinel: lossless failover": (sentinel, hand_over),
    "Sentinel: primary restarts empty": (sentinel, lambda s: s.primary().restart_empty()),
    "Sentinel: a replica and a sentinel hang": (
        sentinel,
        lambda s: (s.replicas()[0].pause(), s.sentinels[0].pause()),
    ),
    "Cluster: primary crashes": (cluster, lambda s: s.primary().kill()),
    "Cluster: primary hangs, 15 s timeout": (lambda: cluster(15000), lambda s: s.primary().pause()),
    "Cluster: CLUSTER FAILOVER": (cluster, lambda s: s.failover()),
    "Cluster: primary restarts empty": (cluster, lambda s: s.primary().restart_empty()),
    "Cluster: replica hangs": (cluster, lambda s: s.replica().pause()),
    "Cluster: replica hangs, 15 s timeout": (lambda: cluster(15000), lambda s: s.replica().pause()),
    "Cluster: replica lags by 1 s": (ProxiedCluster, lambda s: setattr(s.proxy, "lag_s", 1)),
    "Cluster: slot moves": (cluster, lambda s: s.reshard()),
    "Sentinel with 15 s: primary crashes": (short_sentinel, lambda s: s.primary().kill()),
    "Sentinel with 15 s: SENTINEL FAILOVER": (short_sentinel, lambda s: s.failover()),
    "Sentinel with 15 s: primary restarts empty": (
        short_sentinel,
        lambda s: s.primary().restart_empty(),
    ),
    "Cluster with 15 s: primary crashes": (short_cluster, lambda s: s.primary().kill()),
    "Cluster with 15 s: primary restarts empty": (
        short_cluster,
        lambda s: s.primary().restart_empty(),
    ),
    "Redlock: two of five hang": (Redlock, lambda s: [node.pause() for node in s.members[:2]]),
    "Redlock: three of five restart empty": (Redlock, lambda s: restart_together(s.members[:3])),
    "PostgreSQL: primary crashes and restarts": (postgresql, lambda s: s.primary().restart()),
    "PostgreSQL: primary crashes, standby promoted": (postgresql, lambda s: s.failover()),
    "PostgreSQL: primary hangs, standby promoted": (postgresql, replace_hanging_primary),
    "PostgreSQL: switchover": (postgresql, switch_over),
    "PostgreSQL: standby hangs": (postgresql, lambda s: s.standby().pause()),
    "PostgreSQL: backup": (postgresql, lambda s: s.run("pg_dump", s.primary().url)),
    "etcd: leader crashes": (etcd, lambda s: s.leader().kill()),
    "etcd: leader hangs": (etcd, lambda s: s.leader().pause()),
    "ZooKeeper: leader crashes": (zookeeper, lambda s: s.leader().kill()),
    "ZooKeeper: leader hangs": (zookeeper, lambda s: s.leader().pause()),
}


def probe(actor, end):
    """Acquire and release a free lock until `end`. Return the times of the grants."""
    for number in itertools.takewhile(lambda _: time.monotonic() < end, itertools.count()):
        actor.acquire(str(number), key=f"{{k}}probe{number}", wait=1000, hold=0)
        time.sleep(0.1)
    return [event.at for event in actor.find("got") if event.result == "PAWL_OK"]


def measure(name):
    """Return the longest time without a grant in s, and how many holders kept their locks."""
    create, inject = EVENTS[name]
    with create() as store, Actor(store.url) as holder, Actor(store.url) as prober:
        for i in range(N_HOLDERS):  # spread over one renewal interval
            holder.hold(str(i), f"{{k}}{i}")
            time.sleep(10 / N_HOLDERS)
        end = time.monotonic() + OBSERVE_S
        grants = [time.monotonic()]
        with ThreadPoolExecutor() as pool:
            probing = pool.submit(probe, prober, end)
            inject(store)
            grants += probing.result()
        stall_s = max(later - earlier for earlier, later in itertools.pairwise([*grants, end]))
        return stall_s, sum(holder.holds(str(i)) for i in range(N_HOLDERS))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "words",
        metavar="WORD",
        nargs="*",
        help='select the events whose name contains one, such as "Cluster:"',
    )
    parser.add_argument("--runs", type=int, default=1, help="report the median of so many runs")
    options = parser.parse_args()
    names = [name for name in EVENTS if any(word in name for word in options.words or [""])]
    print("| Event | Time without grants | Holders that kept their locks |\n|---|--:|--:|")
    with ThreadPoolExecutor(len(EVENTS) * options.runs) as pool:
        runs = {name: [pool.submit(measure, name) for _ in range(options.runs)] for name in names}
        for name in names:
            stalls_s, kept = zip(*(run.result() for run in runs[name]))
            spread = f" ({min(stalls_s):.1f} to {max(stalls_s):.1f})" if options.runs > 1 else ""
            print(
                f"| {name} | {statistics.median(stalls_s):.1f} s{spread} | "
                f"{sum(kept)} of {N_HOLDERS * options.runs} |",
                flush=True,
            )


if __name__ == "__main__":
    main()
