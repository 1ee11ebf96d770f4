"""Emulates a cloud's sharding proxy, from public reports and the replies of predixy."""

import binascii
import contextlib
import re
import socket
import socketserver
import threading

from envoy import encode
from proxy import shut_down
from resp import ReplyError
from stores.base import Store
from stores.cluster import SLOTS
from stores.redis import RedisServer

UNSUPPORTED = {b"CLUSTER", b"CONFIG", b"HELLO", b"ROLE", b"TIME"}
COMPUTED_COMMAND = re.compile(rb"redis\.p?call\(\s*[^'\"\s]")


def slot_of(key):
    tag, closed, _ = key.partition(b"{")[2].partition(b"}")
    return binascii.crc_hqx(tag if tag and closed else key, 0) % SLOTS


class Connection(socketserver.StreamRequestHandler):
    disable_nagle_algorithm = True

    def handle(self):
        self.links, subscribed = {}, None
        self.shards = self.server.shards
        self.server.clients.append(self.request)
        with contextlib.suppress(OSError, ValueError):
            while line := self.rfile.readline():
                words = [
                    self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2]
                    for _ in range(int(line[1:]))
                ]
                if words[0] == b"SUBSCRIBE" and not subscribed:
                    subscribed = self.link(self.shards[0])
                    threading.Thread(target=self.pump, args=[subscribed], daemon=True).start()
                if subscribed:
                    subscribed.send(*words)
                else:
                    self.wfile.write(encode(self.server.intercept(words, self.reply)))
        for link in self.links.values():
            shut_down(link.sock)
            link.close()

    def pump(self, link):
        with contextlib.suppress(OSError, ValueError):
            while True:
                self.wfile.write(encode(link.read(raise_errors=False)))

    def link(self, shard):
        if shard not in self.links:
            self.links[shard] = shard.client(timeout=None)
        return self.links[shard]

    def forward(self, shard, words):
        try:
            self.link(shard).send(*words)
            reply = self.link(shard).read(raise_errors=False)
        except OSError:
            self.links.pop(shard, None)
            return ReplyError("ERR the shard did not reply")
        redirect = isinstance(reply, ReplyError) and re.match(r"(MOVED|ASK) .*:(\d+)", str(reply))
        if not redirect:
            return reply
        target = next(one for one in self.shards if one.port == int(redirect[2]))
        if redirect[1] == "ASK":
            self.forward(target, [b"ASKING"])
        return self.forward(target, words)

    def reply(self, words):
        name, proxy = words[0], self.server
        if name == b"INFO":
            mode = b"cluster" if proxy.poses_as_cluster else b"standalone"
            return b"redis_mode:%s\r\nrun_id:%d\r\nrole:master\r\n" % (mode, id(self))
        if words == [b"CLUSTER", b"SLOTS"] and proxy.poses_as_cluster:
            return [[0, SLOTS - 1, [b"127.0.0.1", proxy.port, b"a" * 40]]]
        if name in UNSUPPORTED:
            return ReplyError(f"ERR unknown command '{name.decode()}'")
        if name == b"EVAL" and COMPUTED_COMMAND.search(words[1]):
            return ReplyError("ERR bad lua script for redis cluster")
        keys = words[3 : 3 + int(words[2])] if name.startswith(b"EVAL") else words[1:2]
        if proxy.enforces_slots and len(set(map(slot_of, keys))) > 1:
            return ReplyError("ERR eval/evalsha command keys must be in same slot")
        index = proxy.route(keys[0], len(self.shards)) if keys and name != b"SCAN" else 0
        return self.forward(self.shards[index], words)


class ShardingProxy(socketserver.ThreadingTCPServer):
    """Sends each command to the shard of its first key, and follows a cluster's redirects.

    SCAN and SUBSCRIBE reach only the first shard. INFO has another run id on each connection.

    For a failover, replace an item of `shards`.
    """

    daemon_threads = True
    request_queue_size = socket.SOMAXCONN

    def __init__(self, *shards, enforces_slots=True, poses_as_cluster=False):
        super().__init__(("127.0.0.1", 0), Connection)
        self.shards, self.clients = list(shards), []
        self.enforces_slots, self.poses_as_cluster = enforces_slots, poses_as_cluster
        self.port = self.server_address[1]
        self.url = f"redis://127.0.0.1:{self.port}"
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def route(self, key, n_shards):
        return slot_of(key) * n_shards // SLOTS

    def intercept(self, words, reply):
        """Replace this to change a request or its reply."""
        return reply(words)

    def cut(self):
        shut_down(*self.clients)

    def server_close(self):
        self.shutdown()
        self.cut()
        super().server_close()


class Redis(Store):
    """Three Redis servers behind the emulated proxy."""

    proxy = None

    def configure(self):
        for name in "abc":
            (self.folder / name).mkdir()
            self.members.append(RedisServer(folder=self.folder / name, appendonly=True))

    def initialize(self):
        self.proxy = ShardingProxy(*self.members)
        self.url = self.proxy.url

    def stop(self):
        if self.proxy:
            self.proxy.server_close()
        super().stop()
