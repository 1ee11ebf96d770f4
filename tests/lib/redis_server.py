"""A private Redis server with configurable options. Store-neutral tests use `stores` instead."""
import os
import shutil
import socket
import subprocess
import tempfile
import time
import unittest

from cases import DIES_WITH_PARENT  # noqa: F401
from resp import Client
from server_choice import server_program
from stores.base import Member, free_port


def free_cluster_port():
    """Reserve a port together with its cluster bus port, which is 10000 higher."""
    while True:
        try:
            port = free_port() - 10000
            with socket.socket() as probe:  # Without SO_REUSEADDR, this fails on a reserved port.
                probe.bind(("127.0.0.1", port))
            return free_port(port)
        except OSError:
            continue


def make_certificates(folder):
    """Write ca.crt, server.crt (localhost, 127.0.0.1), client.crt and their keys to folder."""
    def openssl(*args):
        subprocess.run(["openssl", *args], check=True, cwd=folder, stdin=subprocess.DEVNULL,
                       stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    openssl("req", "-x509", *key, "-subj", "/CN=test ca", "-keyout", "ca.key", "-out", "ca.crt")
    for name, alt in (("server", "DNS:localhost,IP:127.0.0.1"), ("client", "DNS:client")):
        openssl("req", "-x509", *key, "-subj", f"/CN={name}", "-addext", f"subjectAltName={alt}",
                "-CA", "ca.crt", "-CAkey", "ca.key", "-keyout", f"{name}.key",
                "-out", f"{name}.crt")


class RedisServer(Member):
    """A Redis server, usable as a context manager. Skips the test if none is installed.

    unix: the path of self.socket, absolute or relative to folder. None for no socket.
    tcp, tls: also listen on self.port and self.tls_port. Certificates are in folder.
    cluster: enable cluster mode and assign all slots to this server.
    appendonly, maxmemory, users: as in redis.conf.
    more, env: additional command-line arguments and environment variables.
    folder: holds the data and the log; temporary by default. stop() removes it.
    """

    def __init__(self, tcp=False, tls=False, cluster=False, appendonly=False, maxmemory=None,
                 users=(), more=(), env=None, program=None, folder=None, unix="s"):
        program = program or server_program()
        if program is None:
            raise unittest.SkipTest("neither redis-server nor valkey-server is installed")
        self.folder = str(folder or tempfile.mkdtemp(prefix="pawl-test-"))
        self.socket = os.path.join(self.folder, unix) if unix else None
        self.port = free_cluster_port() if cluster else free_port() if tcp else None
        self.tls_port = free_port() if tls else None
        self.cluster = cluster
        self.words = [program,
                      "--port", str(self.port or 0), "--bind", "127.0.0.1",
                      "--dir", self.folder, "--save", "",
                      "--appendonly", "yes" if appendonly else "no"]
        if unix:
            self.words += ["--unixsocket", self.socket]
        if maxmemory is not None:
            self.words += ["--maxmemory", str(maxmemory)]
        if tls:
            make_certificates(self.folder)
            self.words += ["--tls-port", str(self.tls_port),
                           "--tls-ca-cert-file", self.path("ca.crt"),
                           "--tls-cert-file", self.path("server.crt"),
                           "--tls-key-file", self.path("server.key")]
        if cluster:
            self.words += ["--cluster-enabled", "yes"]
        for user in users:
            self.words += ["--user", *user.split()]
        self.words += [str(word) for word in more]
        super().__init__(self.words, self.path("log"), self.accepts_connections, env)

    def path(self, name):
        return os.path.join(self.folder, name)

    @property
    def url(self):
        return f"redis+unix://{self.socket}" if self.socket else f"redis://127.0.0.1:{self.port}"

    def accepts_connections(self):
        self.client().close()
        return True

    def has_loaded(self):
        with self.client() as client:
            client.send("PING")
            return "LOADING" not in str(client.read(raise_errors=False))

    def start(self):
        self.argv = self.words  # tests may change the arguments between restarts
        super().start()
        if self.cluster:
            self.assign_all_slots()
        return self

    def assign_all_slots(self):
        with self.client() as client:
            if b"cluster_slots_assigned:16384" not in client.command("CLUSTER", "INFO"):
                client.command("CLUSTER", "ADDSLOTS", *range(16384))
            end = time.monotonic() + 20
            while b"cluster_state:ok" not in client.command("CLUSTER", "INFO"):
                if time.monotonic() > end:
                    raise RuntimeError("the cluster does not come up")
                time.sleep(0.02)

    def client(self, **kwargs):
        return Client(self.socket or ("127.0.0.1", self.port), **kwargs)

    def stop(self):
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            self.stop()
            raise

    def __exit__(self, *_):
        self.stop()
