"""An etcd cluster. PAWL_ETCD_SERVER selects the server program."""

import json
import os
import subprocess
import time
import urllib.request

import setup_step
from stores.base import (
    START_TIMEOUT_S,
    Member,
    Store,
    Unavailable,
    find_program,
    free_port,
    is_listening,
    require_backend,
    require_version,
)

ENVIRONMENT = {"ETCD_UNSUPPORTED_ARCH": "arm64"} if os.uname().machine == "aarch64" else None


def server_program():
    require_backend("etcd")
    program = os.environ.get("PAWL_ETCD_SERVER") or find_program("etcd", error=Unavailable)
    require_version("etcd", (3, 4), "env", "ETCD_UNSUPPORTED_ARCH=arm64", program, "--version")
    return program


class EtcdMember(Member):
    def __init__(self, store, name, ports):
        self.port, peer_port, self.metrics_port = ports[name]
        self.address = f"127.0.0.1:{self.port}"
        self.data = store.folder / name
        self.client_url = f"{'https' if store.tls else 'http'}://{self.address}"
        peers = ",".join(f"{key}=http://127.0.0.1:{value[1]}" for key, value in ports.items())
        super().__init__(
            [
                server_program(),
                f"--name={name}",
                f"--data-dir={self.data}",
                f"--initial-cluster={peers}",
                f"--listen-client-urls={self.client_url}",
                f"--advertise-client-urls={self.client_url}",
                f"--listen-peer-urls=http://127.0.0.1:{peer_port}",
                f"--initial-advertise-peer-urls=http://127.0.0.1:{peer_port}",
                f"--listen-metrics-urls=http://127.0.0.1:{self.metrics_port}",
                "--auto-compaction-retention=5m",
                "--logger=zap",
                "--pre-vote",
                *store.options,
            ],
            store.folder / f"{name}.log",
            lambda: '"true"' in self.get("/health"),
            env=ENVIRONMENT,
        )

    def get(self, path, timeout_s=1):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.metrics_port}{path}", timeout=timeout_s) as reply:
            return reply.read().decode()

    def traffic(self):
        """The number of requests so far, including messages on streams, and the revision."""
        lines = self.get("/metrics", START_TIMEOUT_S).splitlines()
        return [
            sum(float(line.split()[-1]) for line in lines if line.startswith(name))
            for name in ("grpc_server_msg_received_total", "etcd_debugging_mvcc_current_rev")
        ]

    def is_leader(self):
        try:
            return "\netcd_server_is_leader 1" in self.get("/metrics")
        except OSError:
            return False


class Etcd(Store):
    """size: the number of members. The default is one in tests and three for ./dev run.
    options: more server flags. --cert-file=FILE turns on TLS for clients.
    proxy: the URL leads to `etcd grpc-proxy`, which is not one of the members.
    """

    def __init__(self, folder=None, size=None, options=(), proxy=False):
        super().__init__(folder)
        self.has_proxy, self.proxy = proxy, None
        self.size = size or (1 if self.temporary else 3)
        self.options = list(options)
        self.tls = any(option.startswith("--cert-file=") for option in options)
        if self.size == 1:  # A single member only waits for its own election.
            self.options += ["--heartbeat-interval=20", "--election-timeout=200"]

    def configure(self):
        saved = self.folder / "ports.json"  # The members' data refers to the peer ports.
        if not saved.exists():
            saved.write_text(
                json.dumps({f"etcd{i}": [free_port() for _ in range(3)] for i in range(self.size)})
            )
        ports = json.loads(saved.read_text())
        self.members = [EtcdMember(self, name, ports) for name in ports]
        self.url = self.url_of(*self.members)

    def initialize(self):
        if self.has_proxy:
            port = free_port()
            self.url = f"etcd://127.0.0.1:{port}"
            self.proxy = Member(
                [
                    server_program(),
                    "grpc-proxy",
                    "start",
                    f"--listen-addr=127.0.0.1:{port}",
                    f"--advertise-client-url=127.0.0.1:{port}",  # It exits if it cannot reach itself.
                    "--endpoints=" + ",".join(member.address for member in self.members),
                    f"--data-dir={self.folder / 'proxy'}",
                ],
                self.folder / "proxy.log",
                lambda: is_listening(port),
                env=ENVIRONMENT,
            )
            self.proxy.start()

    def stop(self):
        if self.proxy:
            self.proxy.kill()
        super().stop()

    def url_of(self, *members):
        """Clients try the members in this order."""
        return f"{'etcds' if self.tls else 'etcd'}://" + ",".join(m.address for m in members)

    def hints(self):
        return [f"Kill the etcd leader; held locks survive: kill -9 {self.leader().pid}"]

    def leader(self):
        """Wait until exactly one responsive member is the leader, and return it."""
        deadline = time.monotonic() + setup_step.timeout_s(START_TIMEOUT_S)
        while time.monotonic() < deadline:
            leaders = [member for member in self.members if member.is_leader()]
            if len(leaders) == 1:
                return leaders[0]
            time.sleep(0.1)
        raise RuntimeError("etcd has no leader")

    def failover(self):
        """Kill the leader and wait for its successor. Returns the killed member."""
        old = self.leader()
        old.kill()
        self.leader()
        return old

    def etcdctl_command(self, *args):
        endpoints = ",".join(member.client_url for member in self.members if member.running)
        return [find_program("etcdctl", error=Unavailable), f"--endpoints={endpoints}", *args]

    def etcdctl(self, *args):
        return subprocess.run(
            self.etcdctl_command(*args),
            stdout=subprocess.PIPE,
            text=True,
            check=True,
            timeout=setup_step.timeout_s(30),
        ).stdout


STORE = Etcd
