"""A single Redis or Valkey server, and the server process that all Redis stores are built from."""

import contextlib
import os
import re
import shutil
import subprocess
import tempfile

import setup_step
from cases import await_true
from redis_format import skip_first_wait
from resp import Client, ReplyError
from stores.base import (
    Member,
    Store,
    Unavailable,
    claim_port,
    find_program,
    free_port,
    version_output,
)


def server_program():
    return os.environ.get("PAWL_REDIS_SERVER") or find_program(
        "redis-server", "valkey-server", error=Unavailable
    )


def server_version():
    output = version_output(server_program(), "--version")
    return tuple(map(int, re.search(r"(\d+)\.(\d+)", output).groups()))


def acl_words(*words):
    """Return these words of an ACL rule, without the channel permissions that Redis 6.0 lacks."""
    has_channels = server_version() >= (6, 2)
    return [word for word in words if has_channels or not word.startswith(("&", "resetchannels"))]


def free_cluster_port():
    """Reserve a port together with its cluster bus port, which is 10000 higher."""
    while True:
        try:
            return claim_port(free_port() - 10000)
        except OSError:
            continue


def make_certificates(folder):
    """Write ca.crt, server.crt (localhost, 127.0.0.1), client.crt and their keys to folder."""

    def openssl(*args):
        subprocess.run(
            ["openssl", *args],
            check=True,
            cwd=folder,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )

    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    openssl("req", "-x509", *key, "-subj", "/CN=test ca", "-keyout", "ca.key", "-out", "ca.crt")
    for name, alt in (("server", "DNS:localhost,IP:127.0.0.1"), ("client", "DNS:client")):
        openssl(
            "req",
            "-x509",
            *key,
            "-subj",
            f"/CN={name}",
            "-addext",
            f"subjectAltName={alt}",
            "-CA",
            "ca.crt",
            "-CAkey",
            "ca.key",
            "-keyout",
            f"{name}.key",
            "-out",
            f"{name}.crt",
        )


class RedisServer(Member):
    """A Redis server, usable as a context manager. Skips the test if none is installed.

    args: additional command-line arguments.
    unix: the path of self.socket, absolute or relative to folder. None for no socket.
    tcp, tls: also listen on self.port and self.tls_port. Certificates are in folder.
    cluster: enable cluster mode and assign all slots to this server.
    users: ACL rules, as in redis.conf.
    env: additional environment variables.
    fresh: let the first lock have its short wait, as on any new server.
    folder: holds the data and the log; temporary by default. stop() removes it.
    """

    def __init__(
        self,
        *args,
        tcp=False,
        tls=False,
        cluster=False,
        appendonly=False,
        users=(),
        env=None,
        folder=None,
        unix="s",
        fresh=False,
    ):
        program = server_program()
        self.folder = str(folder or tempfile.mkdtemp(prefix="pawl-test-"))
        self.socket = self.path(unix) if unix else None
        self.port = free_cluster_port() if cluster else free_port() if tcp else None
        self.tls_port = free_port() if tls else None
        self.cluster = cluster
        self.skips_wait = not (fresh or cluster or folder)
        command = [
            program,
            "--port",
            self.port or 0,
            "--bind",
            "127.0.0.1",
            "--dir",
            self.folder,
            "--save",
            "",
            "--appendonly",
            "yes" if appendonly else "no",
        ]
        if unix:
            command += ["--unixsocket", self.socket]
        if tls:
            make_certificates(self.folder)
            command += [
                "--tls-port",
                self.tls_port,
                "--tls-ca-cert-file",
                self.path("ca.crt"),
                "--tls-cert-file",
                self.path("server.crt"),
                "--tls-key-file",
                self.path("server.key"),
            ]
        if cluster:
            command += ["--cluster-enabled", "yes"]
        for user in users:
            command += ["--user", *acl_words(*user.split())]
        super().__init__([*command, *args], self.path("log"), self.accepts_connections, env)

    def __call__(self, *words):
        """Run one command on a new connection. An error reply raises ReplyError."""
        with self.client() as client:
            return client.command(*words)

    def client(self, **kwargs):
        return Client(self.socket or ("127.0.0.1", self.port), **kwargs)

    def path(self, name):
        return os.path.join(self.folder, name)

    @property
    def url(self):
        return f"redis+unix://{self.socket}" if self.socket else f"redis://127.0.0.1:{self.port}"

    @property
    def unprotected_url(self):
        return self.url + "?recovery_period=0"

    def accepts_connections(self):
        self.client().close()
        return True

    def has_loaded(self):
        with self.client() as client:
            client.send("PING")
            return "LOADING" not in str(client.read(raise_errors=False))

    def calls(self, command):
        """How often the server has run a command."""
        found = re.search(rf"cmdstat_{command}:calls=(\d+)", self("INFO", "commandstats").decode())
        return int(found[1]) if found else 0

    def uptime_s(self):
        return int(re.search(rb"uptime_in_seconds:(\d+)", self("INFO", "server"))[1])

    @setup_step.running("starting Redis")
    def start(self):
        super().start()
        if self.skips_wait:  # only at the first start: a restart must have its usual effect
            with contextlib.suppress(ReplyError), self.client() as client:
                skip_first_wait(client.command)
        self.skips_wait = False
        if self.cluster:
            if b"cluster_slots_assigned:16384" not in self("CLUSTER", "INFO"):
                self("CLUSTER", "ADDSLOTS", *range(16384))
            await_true(lambda: b"cluster_state:ok" in self("CLUSTER", "INFO"), "a healthy cluster")
        return self

    def stop(self):
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)


class Redis(Store):
    """Uses AOF, so that locks survive a restart."""

    def configure(self):
        # For ./dev run, a Unix socket gives a stable URL that other users cannot connect to. Its
        # path must fit in a socket address and need no escaping.
        path = f"{self.folder}.sock"
        unix = not self.temporary and re.fullmatch(r"[\w/.-]{1,100}", path, re.ASCII)
        server = RedisServer(
            "--unixsocketperm",
            "700",
            "--appendfsync",
            "everysec" if self.temporary else "always",
            folder=self.folder,
            tcp=not unix,
            unix=path if unix else None,
            appendonly=True,
        )
        server.ready = server.has_loaded
        self.members = [server]
        self.url = server.url

    def initialize(self):
        if self.temporary:
            skip_first_wait(self.members[0])


STORE = Redis
