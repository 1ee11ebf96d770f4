"""A Redis primary with replicas, monitored by sentinels."""

import contextlib
import time
from pathlib import Path

from cases import await_true
from pawl_cli import pawl
from stores.redis import RedisServer
from resp import ReplyError
from stores.base import Store

SERVICE = "pawl"


class Server(RedisServer):
    """A data server or a sentinel, with a configuration file in which it records its role."""

    def __init__(self, folder, config, *args, password=None, **options):
        folder.mkdir(exist_ok=True)
        super().__init__(*args, folder=folder, tcp=True, unix=None, **options)
        self.password = password
        self.config = folder / "redis.conf"
        if password:
            config = [*config, f"requirepass {password}"]
        self.config.write_text("".join(line + "\n" for line in config))
        self.argv.insert(1, str(self.config))
        self.ready = self.has_loaded

    def client(self, **kwargs):
        client = super().client(**kwargs)
        if self.password:
            client.command("AUTH", self.password)
        return client

    def restart_empty(self):
        self.kill()
        Path(self.path("dump.rdb")).unlink(missing_ok=True)
        self.start()

    def await_replicas(self, count):
        """Wait until this many replicas acknowledge writes. WAIT alone can succeed at offset 0."""

        def acknowledged():
            with self.client() as client:
                client.command("PUBLISH", "replicated", "")
                return (
                    client.command("WAIT", count, 50) >= count
                    and sum(int(offset) > 0 for *_, offset in client.command("ROLE")[2]) >= count
                )

        await_true(acknowledged, f"{count} replicas")


def data_server(folder, primary=None, password=None, args=()):
    config = ["repl-diskless-sync no", "hz 50"]
    if password:
        config.append(f"masterauth {password}")
    if primary:
        config.append(f"replicaof 127.0.0.1 {primary.port}")
    return Server(folder, config, *args, password=password)


def fields(reply):
    return {name.decode(): value.decode() for name, value in zip(reply[::2], reply[1::2])}


class Sentinel(Store):
    """servers and sentinels are lists of Server. servers[0] starts as the primary.

    down_after_ms: how long the primary must be silent before the sentinels replace it.
    is_initialized: whether to run pawl init.
    """

    def __init__(
        self,
        folder=None,
        n_replicas=2,
        n_sentinels=3,
        down_after_ms=3000,
        password=None,
        sentinel_password=None,
        is_initialized=True,
        failover_timeout_ms=4000,
    ):
        super().__init__(folder)
        self.is_initialized = is_initialized
        self.n_replicas, self.n_sentinels = n_replicas, n_sentinels
        self.down_after_ms, self.failover_timeout_ms = down_after_ms, failover_timeout_ms
        self.password, self.sentinel_password = password, sentinel_password
        self.servers, self.sentinels = [], []

    def configure(self):
        primary = data_server(self.folder / "server0", password=self.password)
        self.servers = [primary] + [
            data_server(self.folder / f"server{i + 1}", primary, self.password)
            for i in range(self.n_replicas)
        ]
        self.members = [primary]  # The others would retry only after a second if it is not up.
        self.sentinels = [self.new_sentinel(i, primary) for i in range(self.n_sentinels)]
        # Discovering each other would take the sentinels several seconds.
        for sentinel in self.sentinels:
            with sentinel.config.open("a") as file:
                file.writelines(
                    f"sentinel known-sentinel {SERVICE} 127.0.0.1 {peer.port} {i:040}\n"
                    for i, peer in enumerate(self.sentinels)
                    if peer is not sentinel
                )
        self.hosts = ",".join(f"127.0.0.1:{sentinel.port}" for sentinel in self.sentinels)
        login = f":{self.password}@" if self.password else ""
        query = f"?sentinel_password={self.sentinel_password}" if self.sentinel_password else ""
        self.url = f"redis+sentinel://{login}{self.hosts}/{SERVICE}{query}"

    def new_sentinel(self, number, primary):
        config = [
            f"myid {number:040}",
            f"monitor {SERVICE} 127.0.0.1 {primary.port} {self.n_sentinels // 2 + 1}",
            f"down-after-milliseconds {SERVICE} {self.down_after_ms}",
            f"failover-timeout {SERVICE} {self.failover_timeout_ms}",
        ]
        if self.password:
            config.append(f"auth-pass {SERVICE} {self.password}")
        return Server(
            self.folder / f"sentinel{number}",
            [f"sentinel {line}" for line in config],
            "--sentinel",
            password=self.sentinel_password,
        )

    def add_sentinel(self, **options):
        """options: those of Member."""
        sentinel = self.new_sentinel(len(self.members), self.primary())
        sentinel.options = options
        self.members.append(sentinel)
        self.sentinels.append(sentinel.start())
        return sentinel

    def initialize(self):
        self.members = self.servers + self.sentinels
        for replica in self.servers[1:]:
            replica.start()
        self.servers[0].await_replicas(self.n_replicas)
        for sentinel in self.sentinels:
            sentinel.start()
        if self.is_initialized:
            await_true(lambda: self.agrees_on(self.servers[0]), "the primary's run id")
            pawl(self, "init", "--force", code=0)

    def hints(self):
        return [
            f"Kill the primary to see a failover: kill -9 {self.primary().pid}",
            "New orders then get status 503 until the 30 s recovery period has ended.",
        ]

    def primary(self):
        """Return the primary according to the first running sentinel."""
        sentinel = next(sentinel for sentinel in self.sentinels if sentinel.running)
        port = int(sentinel("SENTINEL", "GET-MASTER-ADDR-BY-NAME", SERVICE)[1])
        return next(server for server in self.servers if server.port == port)

    def replicas(self):
        primary = self.primary()
        return [server for server in self.servers if server is not primary]

    def await_monitoring(self):
        """Wait until every running sentinel has reached a replica that it could promote."""

        def knows_replica(sentinel):
            return any(
                replica["flags"] == "slave" and replica["runid"]
                for replica in map(fields, sentinel("SENTINEL", "REPLICAS", SERVICE))
            )

        await_true(lambda: all(knows_replica(s) for s in self.sentinels if s.running), "monitoring")

    def await_healthy(self):
        """Wait until all replicas follow the primary, and all sentinels name its process."""

        def is_healthy():
            time.sleep(0.1)
            primary = self.primary()
            with contextlib.suppress(OSError):  # A change of role closes connections.
                return self.agrees_on(primary) and all(
                    replica("ROLE")[2:4] == [primary.port, b"connected"]
                    for replica in self.replicas()
                )

        await_true(is_healthy, "replication, and the primary's run id on all sentinels", 90)

    def agrees_on(self, server, age_ms=0):
        """Whether all sentinels name this process, and have named its address for so long."""

        def agrees(sentinel):
            primary = fields(sentinel("SENTINEL", "MASTER", SERVICE))
            return primary["runid"] == run_id and int(primary["role-reported-time"]) >= age_ms

        run_id = server("INFO", "server").split(b"run_id:")[1][:40].decode()
        return all(map(agrees, self.sentinels))

    def await_promotion(self, old):
        """Wait until another server than `old` is the primary, and return it."""
        await_true(lambda: self.primary() is not old, "a promotion")
        return self.primary()

    def crash_primary(self):
        """Kill the primary and return its successor."""
        self.await_monitoring()
        old = self.primary()
        old.kill()
        return self.await_promotion(old)

    def failover(self):
        """Run a planned failover and return the new primary. The old one is writable for 10 s."""
        old = self.primary()
        sentinel = next(sentinel for sentinel in self.sentinels if sentinel.running)

        def started():
            with contextlib.suppress(ReplyError):  # no suitable replica yet, or one is in progress
                return sentinel("SENTINEL", "FAILOVER", SERVICE)

        def promoted():
            # Another sentinel can turn the promoted server back into a replica if that server was
            # the primary a moment ago. The failover is then aborted, and must be started again.
            primary = fields(sentinel("SENTINEL", "MASTER", SERVICE))
            if int(primary["port"]) == old.port and "failover_in_progress" not in primary["flags"]:
                started()
            return self.primary() is not old

        await_true(started, "the start of a failover")
        await_true(promoted, "a promotion")
        return self.primary()

    def announce(self, server, epoch):
        """Make the only sentinel name `server`, as a peer does after a failover."""
        (sentinel,) = self.sentinels
        sentinel(
            "PUBLISH",
            "__sentinel__:hello",
            f"127.0.0.1,1,{1:040},{epoch},{SERVICE},127.0.0.1,{server.port},{epoch}",
        )
        sentinel("SENTINEL", "RESET", SERVICE)  # forgets that peer

    def cut_replication(self):
        """Disconnect the current primary's replicas until restore_replication() is called on it."""
        primary = self.primary()
        primary("ACL", "SETUSER", "default", "-psync", "-sync")
        primary("CLIENT", "KILL", "TYPE", "replica")
        return primary

    @staticmethod
    def restore_replication(server):
        server("ACL", "SETUSER", "default", "+@all")


STORE = Sentinel
