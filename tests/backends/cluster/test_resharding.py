"""Moves a hash slot between the shards, key by key, while clients use its locks."""

import collections
import itertools
import time

import pytest

from cases import await_true
from stores.cluster import Cluster

LOAD_S = 12
LEASE_MS = 6000
HOLD_MS = 5
HELD_LOCKS = 20


def grants_by_key(clients, keys):
    """The (start, end, token) of every grant. Fails if any call failed."""
    grants = collections.defaultdict(list)
    for client, (name, key) in itertools.product(clients, keys.items()):
        got, out, released = (client.find(kind, name) for kind in ("got", "out", "rel"))
        assert {event.result for event in got + released} == {"PAWL_OK"}
        grants[key.format(id(client))] += [
            (start.at, end.at, start.token) for start, end in zip(got, out)
        ]
    return grants


@pytest.mark.slow
def test_resharding_under_load_loses_no_lock(actor):
    keys = {"hot1": "{{k}}hot", "hot2": "{{k}}hot", "pair": "{{k}}pair", "own": "{{k}}own{}"}
    with Cluster(more=["--cluster-node-timeout", 6000]) as cluster:
        holder, *clients = (actor(cluster.url) for _ in range(4))
        holder.send("each", "h", HELD_LOCKS, "{k}held", LEASE_MS, 5000, -1)
        assert all(holder.got(f"h{i}").result == "PAWL_OK" for i in range(HELD_LOCKS))
        end_s = time.monotonic() + LOAD_S
        for client, (name, key) in itertools.product(clients, keys.items()):
            client.send("loop", name, key.format(id(client)), 60000, HOLD_MS, int(end_s * 1e9))

        shards = itertools.cycle(cluster.primaries())
        moved_s = []
        while time.monotonic() < end_s:
            cluster.reshard("k", next(node for node in shards if node is not cluster.primary("k")))
            moved_s.append(time.monotonic())
        # A release that is missed would block its lock for longer than this waits.
        for client in clients:
            await_true(lambda: len(client.find("looped")) == len(keys), "the end of the load")

        for key, grants in grants_by_key(clients, keys).items():
            grants.sort()
            assert grants[-1][0] > moved_s[0], f"{key} was not granted after a migration"
            for (_, end, token), (start, _, next_token) in zip(grants, grants[1:]):
                assert end <= start and token < next_token, f"{key} was granted twice"
            print(f"{key}: {len(grants)} grants during {len(moved_s)} migrations")
            assert not cluster.primary("k")("EXISTS", key)
        assert {holder.release(f"h{i}") for i in range(HELD_LOCKS)} == {"PAWL_OK"}
