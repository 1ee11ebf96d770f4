"""A Redis Cluster of three shards with one replica each."""

import binascii
import itertools
import shutil

from cases import await_true
from pawl_cli import pawl
from stores.redis import RedisServer
from resp import ReplyError
from stores.base import START_TIMEOUT_S, Store

SLOTS = 16384


def slot_of(key):
    """The hash slot of a key, given as text."""
    tag, closed, _ = key.partition("{")[2].partition("}")
    return binascii.crc_hqx((tag if tag and closed else key).encode(), 0) % SLOTS


class Node(RedisServer):
    def __init__(self, folder, more):
        # The ports change with each run, so the configuration of an earlier one is useless.
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        super().__init__(
            "--cluster-node-timeout",
            5000,
            "--cluster-require-full-coverage",
            "no",
            "--cluster-replica-validity-factor",
            0,
            "--cluster-migration-barrier",
            99,
            "--repl-diskless-sync",
            "no",
            "--repl-ping-replica-period",
            1,
            *more,
            folder=folder,
            cluster=True,
            unix=None,
            appendonly=True,
        )
        self.cluster = False  # Do not assign all slots at start.
        self.ready = self.has_loaded
        self.paused = False
        self.address = f"127.0.0.1:{self.port}"

    @property
    def id(self):
        return self("CLUSTER", "MYID")

    def primary_id_of(self, node):
        """The primary of a node, as far as this one knows: b"-" for none, or None if unknown."""
        rows = (line.split() for line in self("CLUSTER", "NODES").splitlines())
        return {row[0]: row[3] for row in rows}.get(node.id)

    def pause(self):
        self.paused = True
        super().pause()

    def resume(self):
        super().resume()
        self.paused = False

    def kill(self):
        super().kill()
        self.paused = False

    def restart_empty(self):
        """Restart with the same identity and no data."""
        self.kill()
        folder = self.log.parent
        for path in [*folder.glob("appendonlydir/*"), *folder.glob("*.aof"), *folder.glob("*.rdb")]:
            path.unlink()
        self.start()


class Cluster(Store):
    """replicas: per shard. more: additional server arguments. query: URL parameters."""

    def __init__(self, folder=None, shards=3, replicas=1, more=(), query=""):
        super().__init__(folder)
        self.query = query
        self.shards, self.replicas, self.more = shards, replicas, more

    def new_node(self):
        self.members.append(Node(self.folder / str(len(self.members)), self.more))
        return self.members[-1]

    def configure(self):
        for _ in range(self.shards * (1 + self.replicas)):
            self.new_node()
        self.url = "redis+cluster://" + ",".join(n.address for n in self.members[: self.shards])
        self.url += self.query and "?" + self.query

    def initialize(self):
        primaries = self.members[: self.shards]
        for i, node in enumerate(self.members):
            node("CLUSTER", "SET-CONFIG-EPOCH", i + 1)
        for i, node in enumerate(primaries):
            node(
                "CLUSTER",
                "ADDSLOTS",
                *range(SLOTS * i // self.shards, SLOTS * (i + 1) // self.shards),
            )
        for one, other in itertools.combinations(self.members, 2):
            one("CLUSTER", "MEET", "127.0.0.1", other.port)
        self.await_members()
        for replica, primary in zip(self.members[self.shards :], itertools.cycle(primaries)):
            replica("CLUSTER", "REPLICATE", primary.id)
        self.await_healthy()
        self.skip_recovery()

    def skip_recovery(self):
        pawl(self, "init", "--force", code=0)

    def hints(self):
        return [
            f"Kill the primary of one shard: kill -9 {self.members[0].pid}",
            "Its new orders then get status 503 until the 30 s recovery period has ended.",
        ]

    def live(self):
        return [node for node in self.members if node.running and not node.paused]

    def await_members(self):
        ids = [node.id for node in self.live()]
        for node in self.live():
            await_true(
                lambda: set(ids) <= set(node("CLUSTER", "NODES").split()),
                "the nodes meet",
                START_TIMEOUT_S,
            )

    def await_healthy(self):
        """Wait until all live nodes serve requests and know the replicas, which are in sync."""

        def healthy(node):
            role = node("ROLE")
            # A primary streams writes to a replica only after its first acknowledgement.
            if role[0] == b"master" and any(int(offset) == 0 for *_, offset in role[2]):
                return False
            return (
                b"cluster_state:ok\r\ncluster_slots_assigned:16384" in node("CLUSTER", "INFO")
                and (role[0] == b"master" or role[3] == b"connected")
                # A node ignores a failover of a replica that it lists under another primary.
                and all(
                    node.primary_id_of(other) == other.primary_id_of(other)
                    for other in self.live()
                    if other("ROLE")[0] == b"slave"
                )
            )

        for node in self.live():
            await_true(lambda: healthy(node), "a healthy cluster", START_TIMEOUT_S)

    def primary(self, key="k"):
        """The node that serves a key, according to the first live node."""
        port = next(
            owner[1]
            for first, last, owner, *_ in self.live()[0]("CLUSTER", "SLOTS")
            if first <= slot_of(key) <= last
        )
        return next(node for node in self.members if node.port == port)

    def primaries(self):
        return [node for node in self.live() if node("ROLE")[0] == b"master"]

    def replica(self, key="k"):
        port = self.primary(key).port
        return next(node for node in self.live() if node("ROLE")[2] == port)

    def failover(self, key="k", *option):
        """Promote the replica of a key's shard and return it. option: FORCE or TAKEOVER."""
        replica = self.replica(key)
        replica("CLUSTER", "FAILOVER", *option)

        def is_promoted():
            try:
                return self.primary(key) is replica
            except StopIteration:  # During the switch, a node may briefly list no owner.
                return False

        await_true(is_promoted, "the promotion")
        return replica

    def add_shard(self, **options):
        """Add a primary without slots. options: those of Member."""
        others, node = self.live(), self.new_node()
        node.options = options
        node.start()
        for other in others:
            node("CLUSTER", "MEET", "127.0.0.1", other.port)
        self.await_members()
        self.await_healthy()
        return node

    def begin_migration(self, key="k", target=None):
        source = self.primary(key)
        target = target or next(node for node in self.primaries() if node is not source)
        return Migration(self, slot_of(key), source, target)

    def reshard(self, key="k", target=None):
        """Move the slot of a key to another primary."""
        self.begin_migration(key, target).finish()

    def move_slots(self, source, target, slots):
        """Move slots key by key, in this order."""
        for slot in slots:
            Migration(self, slot, source, target).assign()
        self.await_agreement()

    def has_atomic_migration(self):
        commands = str(self.live()[0]("CLUSTER", "HELP"))
        return "MIGRATESLOTS" in commands or "MIGRATION" in commands

    def migrate_atomically(self, source, target, first, last):
        if b"valkey_version" in source("INFO", "server"):
            source("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, last, "NODE", target.id)
        else:
            target("CLUSTER", "MIGRATION", "IMPORT", first, last)
        await_true(
            lambda: any(
                start <= first <= end and owner[1] == target.port
                for start, end, owner, *_ in source("CLUSTER", "SLOTS")
            ),
            "the migration",
        )
        self.await_agreement()

    def await_agreement(self):
        """The next migration is safe only once every node has seen the target's new epoch."""

        def epochs(node):
            rows = (line.split() for line in node("CLUSTER", "NODES").splitlines())
            return frozenset((row[0], row[6]) for row in rows if len(row) > 8)

        await_true(lambda: len(set(map(epochs, self.live()))) == 1, "the nodes agree")


class Migration:
    """A key-by-key slot migration, with the steps of redis-cli --cluster reshard."""

    def __init__(self, cluster, slot, source, target):
        self.cluster, self.slot, self.source, self.target = cluster, slot, source, target
        target("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
        source("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)

    def move(self, key):
        self.source("MIGRATE", "127.0.0.1", self.target.port, key, 0, 10000)

    def assign(self):
        """Move the remaining keys, and tell the primaries of the slot's new owner."""
        while keys := self.source("CLUSTER", "GETKEYSINSLOT", self.slot, 1):
            self.move(keys[0])
        for node in dict.fromkeys([self.target, self.source, *self.cluster.primaries()]):
            try:
                node("CLUSTER", "SETSLOT", self.slot, "NODE", self.target.id)
            except ReplyError:
                if node("ROLE")[0] == b"master":  # Losing the last slot makes it a replica.
                    raise

    def finish(self):
        self.assign()
        self.cluster.await_agreement()


STORE = Cluster
