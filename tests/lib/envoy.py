"""Emulates Envoy's redis_proxy filter, as versions 1.36 and 1.40 were observed to reply."""

import contextlib
import socketserver
import threading
import time
import zlib

from resp import ReplyError
from stores.redis import Redis as RedisStore

UNSUPPORTED = {b"CLIENT", b"SUBSCRIBE", b"WAIT", b"CONFIG", b"SLOWLOG"}


def encode(value):
    if isinstance(value, ReplyError):
        return f"-{value}\r\n".encode()
    if isinstance(value, list):
        return b"*%d\r\n%s" % (len(value), b"".join(map(encode, value)))
    if isinstance(value, int):
        return b":%d\r\n" % value
    return b"$-1\r\n" if value is None else b"$%d\r\n%s\r\n" % (len(value), value)


def hash_of(key):
    tag, closed, _ = key.partition(b"{")[2].partition(b"}")
    return zlib.crc32(tag if tag and closed else key)


class Connection(socketserver.StreamRequestHandler):
    disable_nagle_algorithm = True

    def handle(self):
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            upstreams = [
                stack.enter_context(one.client(timeout=None)) for one in self.server.upstreams
            ]
            while line := self.rfile.readline():
                words = [
                    self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2]
                    for _ in range(int(line[1:]))
                ]
                self.wfile.write(encode(self.reply(words, upstreams)))

    def reply(self, words, upstreams):
        name = words[0].upper()
        if name in UNSUPPORTED:
            return ReplyError(f"ERR unknown command '{name.decode()}', with args beginning with: ")
        if name == b"TIME":
            return [b"%d" % time.time(), b"%d" % (time.time() * 1e6)]
        keys = words[3:4] if name.startswith(b"EVAL") else words[1:2]
        upstream = upstreams[self.server.route(keys[0]) % len(upstreams) if keys else 0]
        upstream.send(*words)
        reply = upstream.read(raise_errors=False)
        if name == b"INFO" and isinstance(reply, bytes):
            return reply.replace(b"_mode:standalone", b"_mode:cluster")
        return [reply] if name == b"ROLE" else reply


class Envoy(socketserver.ThreadingTCPServer):
    """Sends each command to the upstream server whose number `route` returns for its first key."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, *upstreams, route=hash_of):
        super().__init__(("127.0.0.1", 0), Connection)
        self.upstreams, self.route = upstreams, route
        self.url = f"redis://127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_close(self):
        self.shutdown()
        super().server_close()


class Redis(RedisStore):
    """One Redis server behind the emulated proxy."""

    envoy = None

    def initialize(self):
        self.envoy = Envoy(*self.members)
        self.url = self.envoy.url

    def stop(self):
        if self.envoy:
            self.envoy.server_close()
        super().stop()
