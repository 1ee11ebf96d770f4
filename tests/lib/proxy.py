"""A proxy for faults that depend on the content of the traffic."""

import contextlib
import socket
import threading
import time


def shut_down(*sockets):
    for one in sockets:
        with contextlib.suppress(OSError):
            one.shutdown(socket.SHUT_RDWR)


class Proxy(contextlib.AbstractContextManager):
    """Forwards connections from a loopback port to `target`, a port or the path of a Unix socket.

    silent:      while set, traffic is held back.
    partitioned: while set, traffic is discarded.
    pairs:       the client and server socket of each connection so far.
    """

    def __init__(self, target):
        self.target = target
        self.silent = self.partitioned = False
        self.pairs = []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.url = f"redis://127.0.0.1:{self.port}"
        threading.Thread(target=self._accept, daemon=True).start()

    def receive(self, source):
        """Override this to see whole messages in change()."""
        return source.recv(65536)

    def change(self, _number, _to_server, data):
        """Return the data to forward on this connection, or None to close it. May block."""
        return data

    def cut(self):
        for pair in self.pairs:
            shut_down(*pair)

    def __exit__(self, *_):
        self.close()

    def close(self):
        for one in (self.listener, *sum(self.pairs, ())):
            shut_down(one)
            one.close()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                self._connect(self.listener.accept()[0])

    def _connect(self, client):
        is_unix = isinstance(self.target, str)
        server = socket.socket(socket.AF_UNIX if is_unix else socket.AF_INET)
        self.pairs.append((client, server))
        if server.connect_ex(self.target if is_unix else ("127.0.0.1", self.target)) != 0:
            shut_down(client)
            return
        for source, sink in ((client, server), (server, client)):
            if sink.family == socket.AF_INET:
                sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(
                target=self._forward,
                daemon=True,
                args=(len(self.pairs) - 1, source, sink, sink is server),
            ).start()

    def _forward(self, number, source, sink, to_server):
        with contextlib.suppress(OSError):
            while data := self.receive(source):
                while self.silent:
                    time.sleep(0.01)
                if (data := self.change(number, to_server, data)) is None:
                    break
                if data and not self.partitioned:
                    sink.sendall(data)
        shut_down(source, sink)


class ReplyDelay(Proxy):
    """Delays each reply by `lag_s`. As on a long link, the delays do not add up."""

    def __init__(self, target):
        self.lag_s = 0
        self.senders = {}  # the latest one of each connection
        super().__init__(target)

    def change(self, number, to_server, data):
        if to_server:
            return data
        self._send_later(number, data)
        return b""

    def _send_later(self, number, data):
        due, previous = time.monotonic() + self.lag_s, self.senders.get(number)

        def send():
            if previous:
                previous.join()
            time.sleep(max(due - time.monotonic(), 0))
            with contextlib.suppress(OSError):
                self.pairs[number][0].sendall(data)

        self.senders[number] = threading.Thread(target=send, daemon=True)
        self.senders[number].start()


class ReplicationDelay(ReplyDelay):
    """A proxy for a Redis primary. Delays the stream to its replicas by `lag_s`, and nothing else."""

    def change(self, number, to_server, data):
        if to_server and b"PSYNC" in data:
            self.senders[number] = None
        return super().change(number, to_server, data) if number in self.senders else data
