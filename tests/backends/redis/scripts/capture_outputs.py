#!/usr/bin/env python3
"""Records what a server reports after each event, for test_recovery_rules.py.

    PAWL_REDIS_SERVER=/path/to/server capture_outputs.py > outputs/NAME.json

It takes about a minute."""

import json
import re
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "lib"))

from cases import await_true  # noqa: E402
from stores.cluster import Cluster  # noqa: E402
from stores.sentinel import data_server  # noqa: E402

ABOUT_THE_MACHINE = ("executable:", "config_file:", "os:", "listener")
READ_NODES = "return {redis.call('TIME'), redis.call('CLUSTER', 'NODES')}"


class PlainCluster(Cluster):
    def skip_recovery(self):
        """No pawl client is involved."""


def lines(reply):
    return [line for line in reply.decode().splitlines() if not line.startswith(ABOUT_THE_MACHINE)]


def history(server, in_cluster=False):
    await_true(lambda: server.uptime_s() >= 2, "an uptime that counts")
    texts = {
        section: lines(server("INFO", section))
        for section in ("replication", "server", "commandstats")
    }
    return texts | ({"cluster": lines(server("CLUSTER", "INFO"))} if in_cluster else {})


def parse_nodes(reply):
    (seconds, micros), text = reply
    return {"now_us": int(seconds) * 10**6 + int(micros), "nodes": lines(text)}


def nodes(server):
    return parse_nodes(server("EVAL", READ_NODES, 0))


def await_ping(server, peer):
    await_true(
        lambda: re.search(rf":{peer.port}@\S+ \S+ \S+ [1-9]".encode(), server("CLUSTER", "NODES")),
        "an unanswered ping",
        60,
    )


def single_server():
    with tempfile.TemporaryDirectory() as folder, data_server(Path(folder) / "a") as one:
        yield "new", history(one)
        with data_server(Path(folder) / "b", one) as two:
            one.await_replicas(1)
            yield "got a replica", history(one)
            yield "replica", history(two)
            one("REPLICAOF", "127.0.0.1", two.port)
            two("REPLICAOF", "NO", "ONE")
            two.await_replicas(1)
            yield "promoted", history(two)
            one("REPLICAOF", "NO", "ONE")
            yield "demoted and promoted", history(one)
        for command in ["FLUSHALL"], ["FLUSHDB"], ["SWAPDB", 0, 1]:
            one.restart_empty()
            one(*command)
            yield command[0], history(one)


def changes_of_role():
    with PlainCluster(more=["--cluster-node-timeout", 3000]) as cluster:
        yield "cluster: new", history(cluster.primary(), True)
        yield "cluster: CLUSTER FAILOVER", history(cluster.failover(), True)
        cluster.await_healthy()
        yield "nodes: after CLUSTER FAILOVER", nodes(cluster.primary())
        old, new = cluster.primary("b"), cluster.replica("b")
        old.kill()
        await_true(lambda: new("ROLE")[0] == b"master", "the election", 60)
        yield "cluster: elected", history(new, True)
        time.sleep(3)
        yield "nodes: after an election", nodes(new)
        new.restart_empty()
        yield "cluster: elected and restarted", history(new, True)


def replid(server):
    return re.search(r"master_replid:(\w+)", server("INFO", "replication").decode())[1]


def demotions():
    """The texts are those of the old primary."""

    def demoted(before_demotion):
        with (
            tempfile.TemporaryDirectory() as folder,
            data_server(Path(folder) / "a") as old,
            data_server(Path(folder) / "b", old) as new,
        ):
            old.await_replicas(1)
            old_replid = replid(old)
            new("REPLICAOF", "NO", "ONE")
            before_demotion(old)
            old("REPLICAOF", "127.0.0.1", new.port)
            new.await_replicas(1)
            return history(old) | {"old_replid": old_replid, "new_replid": replid(new)}

    yield "demoted", demoted(lambda old: None)
    yield "demoted after a write", demoted(lambda old: old("SET", "lost", 1))
    yield "demoted after MIGRATE", demoted(lambda old: old("MIGRATE", "127.0.0.1", 1, "none", 0, 1))
    yield "demoted after RESETSTAT", demoted(lambda old: old("CONFIG", "RESETSTAT"))
    for option in "FORCE", "TAKEOVER":
        with PlainCluster(shards=1) as cluster:
            yield f"cluster: {option}", history(cluster.failover("k", option), True)


def resharding():
    with PlainCluster(replicas=0) as cluster:
        target = cluster.primary()
        cluster.reshard("b", target)
        yield "cluster: received a slot", history(target, True)
        added = cluster.add_shard()
        migration = cluster.begin_migration(target=added)
        time.sleep(2)
        yield "nodes: source of a migration", nodes(migration.source)
        yield "nodes: importing its first slot", nodes(added)


def imports():
    with PlainCluster(replicas=0) as cluster:
        target = cluster.primary()
        cluster.primary("b")("SET", "b", 1)
        cluster.reshard("b", target)
        yield "cluster: received a slot with a key", history(target, True)
        if cluster.has_atomic_migration():
            added = cluster.add_shard()
            cluster.migrate_atomically(cluster.members[0], added, 0, 1000)
            yield "cluster: received slots atomically", history(added, True)
    # Atomic migration uses the replication protocol. A replica must not look like a migration.
    with PlainCluster(shards=1, more=["--cluster-node-timeout", 600000]) as cluster:
        promoted = cluster.failover()
        cluster.await_healthy()
        promoted.restart()
        await_true(lambda: b"state=online" in promoted("INFO", "replication"), "the replica")
        yield "cluster: promoted, restarted and replicated", history(promoted, True)


def silence():
    with PlainCluster(more=["--cluster-node-timeout", 600000]) as cluster:
        primary, replica = cluster.primary(), cluster.replica()
        others = cluster.primary("a"), cluster.primary("b")
        time.sleep(3)
        yield "nodes: healthy", nodes(primary)
        for name, peer in zip(["its replica", "a primary", "two primaries"], [replica, *others]):
            peer.pause()
            await_ping(primary, peer)
            time.sleep(5)
            yield f"nodes: {name} silent", nodes(primary)
        primary.restart()
        time.sleep(2.5)
        yield "nodes: restarted without a majority", nodes(primary)


def takeover():
    with PlainCluster(more=["--cluster-node-timeout", 600000]) as cluster:
        old, new = cluster.primary(), cluster.replica()
        other = cluster.primary("a")
        old.pause()
        new("CLUSTER", "FAILOVER", "TAKEOVER")
        time.sleep(10)
        yield "nodes: after TAKEOVER", nodes(new)
        other.pause()
        time.sleep(10)
        yield "nodes: after TAKEOVER, a primary silent", nodes(new)


def pauses():
    """The pings that wait for the primary report on other nodes. Its peers send them within half of
    the node timeout, so that must be short."""
    for name in "resumed", "resumed with a waiting pong":
        with PlainCluster(more=["--hz", 100]) as cluster:
            primary, other = cluster.primary(), cluster.primary("a")
            with primary.client() as client:
                client.command("PING")
                if name != "resumed":
                    other.pause()
                    await_ping(primary, other)
                primary.pause()
                other.resume()
                time.sleep(7.5)  # until a successor could accept the first reclaim
                client.send("EVAL", READ_NODES, 0)
                primary.resume()
                yield f"nodes: {name}", parse_nodes(client.read())


if __name__ == "__main__":
    groups = (
        single_server,
        changes_of_role,
        demotions,
        resharding,
        imports,
        silence,
        takeover,
        pauses,
    )
    with ThreadPoolExecutor(len(groups)) as pool:
        outputs = [
            pair for group in pool.map(lambda group: list(group()), groups) for pair in group
        ]
    print(
        "{\n"
        + ",\n".join(f"{json.dumps(name)}: {json.dumps(texts)}" for name, texts in outputs)
        + "\n}"
    )
