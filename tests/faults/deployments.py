"""The configurations under test: a store from tests/lib/stores, and how faults can reach it."""

import contextlib
import json
import os
import re
import secrets
import shlex
import struct
import subprocess
import tempfile
import time
from pathlib import Path

import redis_format
import writers
from cases import BUILD, await_true, preload
from network import Relay
from pawl_cli import pawl
from resp import ReplyError
from stores import store_class
from stores.base import Store
from stores.redis import RedisServer

HOT_SHARD = "{k}"  # On Cluster, faults target the shard of this hash tag.


class Deployment:
    """network:    None without root.
    protection: "short" for short leases, "default" for the default client settings, or "off".
    soak:       the faults are light, and no server crashes.
    """

    store_type = Store
    options = {}  # of the store's class
    parameters = {}  # of the URL, for each value of `protection`
    lease_s = 6
    uncovered = set()  # the faults after which docs/backends permits a double grant
    only_faults = None  # the names of its faults, if it does not get all that apply
    token_is_time = exact_busy = False  # see history.Settings
    has_servers = True
    crowd = 20  # waiters that the store can queue for one lock without slowing down

    def __init__(self, folder, network, protection, soak):
        self.folder, self.network, self.protection = folder, network, protection
        self.secrets = set()
        if protection == "default":
            self.lease_s = 30
        elif soak:
            self.lease_s = 10
        deployment = self

        class Hooked(self.store_type):
            def configure(self):
                super().configure()
                deployment.configure()

        self.store = Hooked(folder / "store", **self.options)

    def configure(self):
        """Runs before the servers start."""
        self.store.url = self.with_parameters(self.store.url)
        for server in self.servers() if self.network else ():
            self.network.add(server)

    def with_parameters(self, url):
        parameters = self.parameters.get(self.protection, "").format(lease_s=self.lease_s)
        return f"{url}{'&' if '?' in url else '?'}{parameters}" if parameters else url

    def start(self):
        self.store.start()
        assert self.pawl("init", "--force"), "pawl init failed"

    def stop(self):
        for server in self.servers():
            server.kill()

    def pawl(self, *args):
        """Run the command from outside all partitions. Return whether it succeeded."""
        with (self.folder / "pawl.log").open("a") as log:
            return (
                subprocess.call(
                    [f"{BUILD}/bin/pawl", *args],
                    stdout=log,
                    stderr=log,
                    env=dict(os.environ, PAWL_URL=self.store.url),
                )
                == 0
            )

    def connect(self, client):
        """Return the URL for a client. A deployment may set client.relay."""
        return self.store.url

    @property
    def dead_waiter_s(self):
        return self.lease_s

    def servers(self):
        return self.store.members

    def victims(self, rng):
        """Return the servers whose failure matters most, but no more than the store tolerates."""
        return [self.store.leader()]

    def settle(self):
        """Wait until the store tolerates another fault."""
        for server in self.servers():
            server.wait_ready()

    def is_blocked(self):
        """Whether a paused client is stopping the store, in a way that the store documents."""
        return False

    def await_service(self):
        await_true(
            lambda: (
                self.pawl(
                    "run",
                    "--wait",
                    "1s",
                    "--lease",
                    f"{self.lease_s}s",
                    f"{HOT_SHARD}probe",
                    "--",
                    "true",
                )
                or time.sleep(0.1)
            ),
            "a grant after the store was repaired",
            60 + self.lease_s,
        )

    def keys(self):
        """Return the entries in the store that should disappear when no client is left."""
        raise NotImplementedError

    def start_own_clients(self, workload):
        """Start what only this store can run, and return the futures."""
        return []

    def record_own_results(self, workload):
        """Runs when all clients have stopped."""

    def sample(self):
        return {"keys store": len(self.keys())}

    def n_notifications(self):
        """Return how often a waiter was woken so far, or 0 if the store does not count that."""
        return 0


class Etcd(Deployment):
    store_type, options, lease_s = store_class("etcd"), {"size": 3}, 4

    def keys(self):
        keys = self.store.etcdctl("get", "--prefix", "--keys-only", "").split()
        return [key for key in keys if "offset" not in key]


class ZooKeeper(Deployment):
    store_type, options, lease_s = store_class("zookeeper"), {"size": 3, "tick_ms": 500}, 4

    @property
    def dead_waiter_s(self):
        return self.lease_s + 1.5

    def keys(self):
        return re.findall(r"^\t(/.*)", self.store.leader().command("dump"), re.MULTILINE)


class PostgreSQL(Deployment):
    """A primary and an asynchronous standby. Clients with an odd number go through PgBouncer."""

    store_type, options, lease_s = store_class("postgresql"), {"n_standbys": 1, "pooler": True}, 4
    parameters = {"short": "recovery_period={lease_s}s", "off": "recovery_period=0"}

    def configure(self):
        self.folder.chmod(0o711)  # The servers do not run as root.
        self.pooled_url = self.with_parameters(self.store.url)
        self.store.url = self.store.url_of(*self.store.servers)
        self.database_url = f"{self.store.url}?target_session_attrs=read-write&connect_timeout=2"
        self.secrets.add(self.store.password)
        super().configure()

    def start(self):
        super().start()
        writers.create_ledger(self.store)

    def stop(self):
        super().stop()
        self.store.remove_home()

    def connect(self, client):
        return self.pooled_url if client.name.endswith(("1", "3")) else self.store.url

    def servers(self):
        return self.store.servers + self.store.poolers

    def victims(self, rng):
        return [self.store.primary()]

    def keys(self):
        """A row expires when its name is used, or in the next sweep."""
        self.store.sql("UPDATE pawl.epoch SET next_sweep_at = now()")
        self.pawl("show", "sweep")
        return self.store.sql("SELECT encode(name, 'escape') FROM pawl.entry").splitlines()

    def start_own_clients(self, workload):
        return [workload.threads.submit(writers.write_until_stopped, workload, i) for i in range(3)]

    def record_own_results(self, workload):
        for position, token in writers.read_ledger(self.store):
            workload.record("ledger", position, token)


class Files(Deployment):
    store_type, lease_s, has_servers = store_class("file"), 3, False

    def __init__(self, folder, network, protection, soak):
        super().__init__(folder, None, protection, soak)

    def is_blocked(self):
        """A client was paused while it had a file locked."""
        inodes = {str(entry.inode()) for entry in os.scandir(self.store.path)}
        locks = re.findall(
            r"FLOCK +ADVISORY +WRITE +(\d+) \w+:\w+:(\d+)", Path("/proc/locks").read_text()
        )
        with contextlib.suppress(OSError):  # The process has ended.
            return any(
                "(stopped)" in Path(f"/proc/{pid}/status").read_text()
                for pid, inode in locks
                if inode in inodes
            )
        return False

    def keys(self):
        listing = pawl(self.store, "ls", "--json")
        return [lock["name"] for lock in json.loads(listing.out)] if listing.code == 0 else ["?"]


def info(server, field):
    found = re.search(rf"\b{field}:(\d+)", server("INFO", "everything").decode())
    return int(found[1]) if found else 0


class RedisFamily(Deployment):
    token_is_time = exact_busy = True
    dead_waiter_s = 1.5
    crowd = 500

    def data_servers(self):
        return self.servers()

    def victims(self, rng):
        return [self.store.primary()]

    def restart_empty(self, rng):
        self.store.primary().restart_empty()

    def keys(self):
        """Also collects hold IDs, which no log may contain."""
        keys = set()
        for server in self.data_servers():
            for key in map(bytes.decode, redis_format.keys_left(server)):
                keys.add(key)
                with contextlib.suppress(ReplyError):  # not a lock, or not served by this node
                    if len(self.secrets) < 10000:
                        self.secrets.update(redis_format.hold_ids(server, key))
        return sorted(key for key in keys if not key.startswith(redis_format.MARKER_PREFIX))

    def sample(self):
        servers = self.data_servers()
        return {
            **super().sample(),
            "keys with_counters": sum(server("DBSIZE") for server in servers),
            "memory_mb store": sum(info(s, "used_memory_dataset") for s in servers) / 1e6,
        }


class SingleServer(Store):
    def __init__(self, folder, server):
        super().__init__(folder)
        self.members, self.url, server.ready = [server], server.url, server.has_loaded

    def configure(self):
        pass


class Redis(RedisFamily):
    """One server, with an ACL user, TLS, a small disk, an adjustable clock and relays."""

    store_type, lease_s = SingleServer, 2
    parameters = {"short": "connect_timeout=1s&command_timeout=500ms&release_timeout=500ms"}
    uncovered = {"restarted_empty", "killed_without_fsync", "locks_evicted", "clock_stepped"}
    user = "faults"

    def __init__(self, folder, network, protection, soak):
        self.password = secrets.token_hex(16)
        self.data, self.clock = folder / "data", folder / "clock"
        self.data.mkdir()
        self.clock.write_bytes(bytes(8))
        self.small_disk = (
            bool(network)
            and subprocess.call(["mount", "-t", "tmpfs", "-o", "size=128m", "tmpfs", self.data])
            == 0
        )
        rule = shlex.split(subprocess.check_output([f"{BUILD}/bin/pawl", "acl"], text=True))
        shim = preload("lib/libclock_shim.so", folder)
        self.server = RedisServer(
            "--dir",
            self.data,
            "--appendfsync",
            "no" if soak else "always",
            "--auto-aof-rewrite-min-size",
            "16mb",
            "--tls-auth-clients",
            "no",
            "--user",
            self.user,
            "on",
            f">{self.password}",
            *rule[5:],
            "+scan",
            tcp=True,
            tls=True,
            appendonly=True,
            folder=tempfile.mkdtemp(dir=folder),
            env={**shim, "PAWL_CLOCK_FILE": self.clock},
        )
        self.options = {"server": self.server}
        super().__init__(folder, network, protection, soak)
        self.secrets.add(self.password)

    def stop(self):
        super().stop()
        if self.small_disk:
            subprocess.run(["umount", "--lazy", self.data], check=True)

    def connect(self, client):
        login = f"{self.user}:{self.password}@127.0.0.1"
        if client.name.endswith("1"):
            return self.with_parameters(
                f"rediss://{login}:{self.server.tls_port}?ca_file={self.server.path('ca.crt')}"
            )
        client.relay = Relay(self.server.socket, f"AUTH {self.user} {self.password}\r\n")
        return self.with_parameters(f"redis://{login}:{client.relay.port}")

    def victims(self, rng):
        return [self.server]

    def restart_empty(self, rng):
        self.server.kill()
        for path in [*self.data.glob("appendonlydir/*"), *self.data.glob("*.aof")]:
            path.unlink()
        self.server.start()

    def set_clock(self, offset_s):
        with self.clock.open("r+b") as file:
            file.write(struct.pack("q", int(offset_s * 1e9)))

    def n_notifications(self):
        return self.server.calls("publish")


class RedisDefaults(Redis):
    """The default settings make data losses and evictions safe while all holders can call in."""

    lease_s = 6
    parameters = {"off": "recovery_period=0"}
    uncovered = frozenset()
    only_faults = frozenset(
        ("restarted_empty", "restarted_cleanly", "flushed", "cache_filled", "scripts_flushed")
    )


class RedisRecovery(Redis):
    """The recovery period makes restarts that lose writes safe."""

    lease_s = 4
    parameters = {
        "short": Redis.parameters["short"] + "&recovery_period={lease_s}s",
        "default": "recovery_period={lease_s}s",
    }
    uncovered = {"locks_evicted", "clock_stepped"}


class Redlock(RedisFamily):
    store_type = store_class("redlock")
    parameters = {"short": "recovery_period={lease_s}s", "off": "recovery_period=0"}
    token_is_time = exact_busy = False
    crowd = 20

    def victims(self, rng):
        return rng.sample(self.servers(), 2)

    def restart_empty(self, rng):
        """Only one node is down at a time, but a majority forgets the locks."""
        for server in rng.sample(self.servers(), 3):
            server.restart()


class Replicated(RedisFamily):
    def await_promotion(self, old):
        await_true(lambda: time.sleep(0.1) or self.store.primary() is not old, "a promotion", 60)


class Sentinel(Replicated):
    store_type, options = store_class("sentinel"), {"down_after_ms": 1500}
    parameters = Redlock.parameters

    def configure(self):
        """Clients must discover the last sentinel, because a fault gives it a new address."""
        listed = self.store.hosts.rpartition(",")[0]
        self.store.url = self.store.url.replace(self.store.hosts, listed)
        super().configure()

    def servers(self):
        return self.store.servers + self.store.sentinels

    def data_servers(self):
        return self.store.servers

    def replicas(self):
        return self.store.replicas()

    def settle(self):
        self.store.await_healthy()


class SentinelOneReplica(Sentinel):
    options = {**Sentinel.options, "n_replicas": 1}


class SentinelAcks(Sentinel):
    parameters = {"short": "recovery_period={lease_s}s&replica_acks=2", "default": "replica_acks=2"}


class Cluster(Replicated):
    store_type, options = store_class("cluster"), {"more": ["--cluster-node-timeout", 4000]}
    parameters = {"short": "recovery_period={lease_s}s", "off": "recovery_period=0"}

    def replicas(self):
        return [self.store.replica()]

    def settle(self):
        time.sleep(5)  # A failover that the fault started may still complete.
        self.store.await_healthy()


DEPLOYMENTS = {
    "redis": Redis,
    "redis-defaults": RedisDefaults,
    "redis-recovery": RedisRecovery,
    "sentinel": Sentinel,
    "sentinel-one-replica": SentinelOneReplica,
    "sentinel-acks": SentinelAcks,
    "cluster": Cluster,
    "redlock": Redlock,
    "etcd": Etcd,
    "zookeeper": ZooKeeper,
    "postgresql": PostgreSQL,
    "file": Files,
}
