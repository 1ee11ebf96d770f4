"""ZooKeeper: one server for tests, and an ensemble of three for ./dev run or with size=3.

PAWL_ZOOKEEPER_CLASSPATH selects another version.
"""

import contextlib
import os
import shutil
import socket
import zipfile

from cases import await_true
from stores.base import (
    START_TIMEOUT_S,
    Member,
    Store,
    Unavailable,
    find_program,
    free_port,
    require_backend,
)

JARS = "/usr/share/java"
CLASSPATH = os.environ.get("PAWL_ZOOKEEPER_CLASSPATH", f"{JARS}/zookeeper.jar")


def java(*jars):
    """Return the command for a small JVM that starts quickly."""
    for jar in (CLASSPATH.split(":")[0], *jars):
        if not os.path.exists(jar):
            raise Unavailable(f"{jar} is not installed; see tools/packages.list")
    if "PAWL_ZOOKEEPER_CLASSPATH" not in os.environ:
        with zipfile.ZipFile(CLASSPATH) as server:
            if "org/apache/zookeeper/server/ContainerManager.class" not in server.namelist():
                raise Unavailable(f"{CLASSPATH} is too old: it has no container nodes")
    return [
        "env",
        "LC_ALL=C.UTF-8",  # in the C locale, Java fails in a folder whose name is not ASCII
        find_program("java", error=Unavailable),
        "-Xmx256m",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        "-XX:-UsePerfData",
        "-cp",
        ":".join([CLASSPATH, *map(str, jars)]),
    ]


class Server(Member):
    def __init__(self, folder):
        self.folder = folder
        self.port, self.quorum_port, self.election_port = free_port(), free_port(), free_port()
        super().__init__(
            [
                *java(f"{JARS}/slf4j-simple.jar"),
                "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
                "-Dzookeeper.jmx.log4j.disable=true",
                "-Dznode.container.checkIntervalMs=1000",
                "org.apache.zookeeper.server.quorum.QuorumPeerMain",
                folder / "zoo.cfg",
            ],
            folder / "log",
            self.mode,
        )

    def command(self, word, timeout_s=START_TIMEOUT_S):
        """Run a four-letter command and return its output."""
        with socket.create_connection(("127.0.0.1", self.port), timeout=timeout_s) as connection:
            connection.sendall(word.encode())
            with connection.makefile(encoding="utf-8") as reply:
                return reply.read()

    def mode(self):
        """Return "standalone", "leader" or "follower", or "" if the server is not serving."""
        with contextlib.suppress(OSError):
            return self.command("srvr", timeout_s=1).partition("Mode: ")[2].partition("\n")[0]
        return ""

    def traffic(self):
        """The number of requests so far, and the last zxid."""
        status = dict(line.split(": ", 1) for line in self.command("srvr").splitlines())
        return int(status["Received"]), int(status["Zxid"], 16)

    def restart_empty(self):
        self.kill()
        shutil.rmtree(self.folder / "version-2")
        self.start()


class ZooKeeper(Store):
    def __init__(self, folder=None, size=None, tick_ms=250, settings=None):
        super().__init__(folder)
        self.size = size or (1 if self.temporary else 3)
        self.tick_ms, self.settings = tick_ms, settings or {}

    def quorum_port(self, _source, target):
        """The port at which one member reaches another as its leader. Override to add a proxy."""
        return target.quorum_port

    def configure(self):
        require_backend("zookeeper")
        self.members = [Server(self.folder / str(n + 1)) for n in range(self.size)]
        for member in self.members:
            settings = {
                "dataDir": member.folder,
                "clientPortAddress": "127.0.0.1",
                "clientPort": member.port,
                "tickTime": self.tick_ms,
                "initLimit": 40,
                "syncLimit": 10,
                "maxSessionTimeout": 40000,
                "maxClientCnxns": 0,
                "admin.enableServer": "false",
                "4lw.commands.whitelist": "srvr,dump,cons",
                "preAllocSize": 1024,
                "forceSync": "no" if self.temporary else "yes",
                **self.settings,
            }
            for peer in self.members if self.size > 1 else []:
                port = peer.quorum_port if peer is member else self.quorum_port(member, peer)
                settings[f"server.{peer.folder.name}"] = f"127.0.0.1:{port}:{peer.election_port}"
            member.folder.mkdir(exist_ok=True)
            (member.folder / "myid").write_text(member.folder.name)
            (member.folder / "zoo.cfg").write_text(
                "".join(f"{name}={value}\n" for name, value in settings.items())
            )
        self.url = self.url_for(self.members)

    def url_for(self, servers, chroot="/pawl"):
        """servers: members, or other objects with a port."""
        hosts = ",".join(f"127.0.0.1:{server.port}" for server in servers)
        return f"zookeeper://{hosts}{chroot}?tick_time={self.tick_ms}ms"

    def leader(self):
        return await_true(
            lambda: next((m for m in self.members if m.mode() in ("leader", "standalone")), None),
            "a ZooKeeper leader",
            START_TIMEOUT_S,
        )

    def failover(self):
        """Kill the leader and wait for the next one. Return the killed member."""
        old = self.leader()
        old.kill()
        self.leader()
        return old

    def hints(self):
        return [f"Kill the ZooKeeper leader; held locks survive: kill -9 {self.leader().pid}"]


STORE = ZooKeeper
