"""The operations of docs/production.md, on a Sentinel or Cluster store."""

import contextlib
import os
import subprocess
import time
from pathlib import Path

from cases import DIES_WITH_PARENT, SOURCE, await_true
from stores.base import START_TIMEOUT_S, find_program
from stores.cluster import Cluster
from stores.redis import server_program
from stores.sentinel import SERVICE, Sentinel, fields

HOOK = Path(SOURCE, "examples/kubernetes/pre-stop.sh")


@contextlib.contextmanager
def running_hook(store, server, **variables):
    """Yield the process. Its stdout has all the output."""
    find_program("redis-cli", "valkey-cli")
    env = {
        "PATH": f"{Path(server_program()).parent}:{os.environ['PATH']}",
        "REDIS_PORT": server.port,
        "TIMEOUT_S": 240,
    }
    if isinstance(store, Sentinel):
        env |= {
            "REDISCLI_AUTH": store.password or "",
            "SENTINEL_AUTH": store.sentinel_password or "",
            "SENTINEL_PORT": store.sentinels[0].port,
            "SENTINEL_SERVICE": SERVICE,
        }
    with subprocess.Popen(
        [*DIES_WITH_PARENT, "sh", HOOK],
        env={name: str(value) for name, value in (env | variables).items()},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as hook:
        try:
            yield hook
        finally:
            hook.terminate()


def run_hook(store, server, **variables):
    with running_hook(store, server, **variables) as hook:
        output, _ = hook.communicate()
    return subprocess.CompletedProcess(hook.args, hook.returncode, output)


def switch_over(store, server):
    done = run_hook(store, server)
    assert done.returncode == 0, done.stdout


def restart(store, server):
    """Restart a replica or a sentinel, and wait until the next server may stop."""
    server.terminate()
    server.start()
    store.await_healthy()


def restart_all(store):
    """A rolling restart with the hook. Primaries go first, so that each shard fails over twice."""
    is_cluster = isinstance(store, Cluster)
    primaries = store.primaries() if is_cluster else [store.primary()]
    for server in dict.fromkeys(primaries + store.members):
        if is_cluster or server in store.servers:
            switch_over(store, server)
        restart(store, server)


def replace_sentinel(store, sentinel, interval_s=10):
    """Give a sentinel a new address and id, and make the others forget the old one."""

    def knows_only_live_peers(one):
        time.sleep(0.1)
        ports = {int(fields(peer)["port"]) for peer in one("SENTINEL", "SENTINELS", SERVICE)}
        return ports == {other.port for other in store.sentinels if other is not one}

    store.add_sentinel(**sentinel.options)
    time.sleep(interval_s)
    store.sentinels.remove(sentinel)
    sentinel.terminate()
    for other in store.sentinels:
        other("SENTINEL", "RESET", SERVICE)
        time.sleep(interval_s)
        await_true(lambda: knows_only_live_peers(other), "the other sentinels", START_TIMEOUT_S)


def rebalance(store, *options):
    cli = find_program("redis-cli", "valkey-cli")
    command = [cli, "--cluster", "rebalance", store.primaries()[0].address, *options]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout[-1000:] + done.stderr


def remove_node(store, node):
    node_id = node.id
    store.members.remove(node)
    node.terminate()
    for other in store.live():
        other("CLUSTER", "FORGET", node_id)
