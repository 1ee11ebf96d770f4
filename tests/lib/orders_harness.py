"""Runs instances of the order service and sends requests to them."""

import collections
import contextlib
import http.client
import json
import os
import re
import socket
from pathlib import Path

from cases import BUILD, TIMEOUT_S, await_true
from stores.base import Member, free_port

PROGRAM = os.environ.get("PAWL_ORDERS") or os.path.join(BUILD, "examples/orders/pawl-orders")
JSON = {"Content-Type": "application/json"}
SUBMIT = "/api/order/submit"


class Reply(collections.namedtuple("Reply", "status body headers")):
    @property
    def json(self):
        return json.loads(self.body)

    @property
    def outcome(self):
        """Either "created", "duplicate", or a status and code such as "409 out_of_stock"."""
        if self.status == 200:
            return "duplicate" if self.json["duplicate"] else "created"
        return f"{self.status} {self.json['code']}"


def read_reply(connection):
    """Read one reply from a socket, and close it."""
    with connection, http.client.HTTPResponse(connection) as response:
        response.begin()
        return Reply(response.status, response.read(), response.headers)


class Instance(Member):
    """One pawl-orders process. Requests go to its own port."""

    def __init__(self, folder, url, name, *args, env=None):
        self.name, self.port = name, free_port()
        super().__init__(
            [
                PROGRAM,
                "--port",
                0,
                "--own-port",
                self.port,
                "--url",
                url,
                "--instance",
                name,
                "--db",
                Path(folder, "orders.db"),
                *args,
            ],
            Path(folder, f"{name}.log"),
            lambda: f" pid={self.pid}\n" in self.output(),
            env,
        )

    def output(self):
        return self.log.read_text("utf-8", "replace")

    def request(self, method, path, body=None, headers=JSON):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_S)
        with contextlib.closing(connection):
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return Reply(response.status, response.read(), response.headers)

    def get(self, path):
        return self.request("GET", path)

    def send_raw(self, text):
        connection = socket.create_connection(("127.0.0.1", self.port), TIMEOUT_S)
        connection.sendall(text.encode())
        return connection

    def send(self, order, **fields):
        """Submit an order without waiting. Pass the returned socket to read_reply()."""
        body = json.dumps({"orderId": str(order), "userId": "u001", **fields})
        return self.send_raw(
            f"POST {SUBMIT} HTTP/1.1\r\nHost: t\r\nContent-Length: {len(body)}\r\n"
            f"Content-Type: application/json\r\n\r\n{body}"
        )

    def submit(self, order, **fields):
        return read_reply(self.send(order, **fields))

    def stock(self, sku="default"):
        return self.get(f"/api/stock/{sku}").json["quantity"]

    def metric(self, name):
        text = self.get("/metrics").body.decode()
        return float(re.search(rf"^{re.escape(name)} (\S+)$", text, re.M)[1])

    def await_metric(self, name, value):
        await_true(lambda: self.metric(name) == value, f"{name} is {value}")

    def hold(self, order):
        """Like send(), but returns once the order's --work-ms has begun."""
        before = self.metric("pawl_client_reentries_total")
        connection = self.send(order)
        self.await_metric("pawl_client_reentries_total", before + 1)
        return connection

    def end(self):
        """Require a clean shutdown, unless the test has killed the process."""
        if process := self.process:
            self.terminate()
            assert process.returncode == 0, self.output()[-3000:]

    def __exit__(self, *_):
        self.end()
