"""An error for one lock of a batch harms no other lock."""

import re
from pathlib import Path

import pytest

import embed
from cases import SOURCE, await_true
from proxy import Proxy
from stores.redis import RedisServer


@pytest.fixture
def server():
    with RedisServer(tcp=True) as running:
        yield running


def test_forbidden_key_does_not_stop_other_renewals(server, actor):
    server("ACL", "SETUSER", "app", "on", ">pw", "+@all", "~*")
    client = actor(f"redis://app:pw@127.0.0.1:{server.port}")
    for key, count in (("bad", 50), ("good", 5), ("bad-too", 50)):
        client.send("each", key, count, key, 2000, 5000, -1)
    client.wait("got", n=105)
    server("ACL", "SETUSER", "app", "resetkeys", "~good*", "~pawl:*")
    client.await_check("bad-too49", "PAWL_ELOST_UNREACHABLE")
    assert [client.holds(f"good{i}") for i in range(5)] == [True] * 5


def test_grants_of_an_aborted_batch_are_not_left_behind(server, actor):
    """The batch grants its locks and then fails. The server refuses the retries for good."""
    script = embed.expand(Path(SOURCE, "src/backend/redis/protocol/lua/acquire.lua"))
    failing = server("SCRIPT", "LOAD", f"(function() {script} end)() error('aborted')")
    aborted = []

    def change(_, to_server, data):
        if to_server:  # Only a batch has a number of keys with two digits.
            return re.sub(rb"(?<=\$40\r\n)\w{40}(?=\r\n\$2\r\n)", failing, data)
        if b"aborted" in data:
            aborted.append(server("EXISTS", *(f"job{i}" for i in range(8))))
            server("ACL", "SETUSER", "default", "-hlen")  # a retry needs it, a release does not
        return data

    with Proxy(server.port) as proxy:
        proxy.change = change
        # Requests that wait for the handshake are sent together. Later ones may go one by one.
        proxy.silent = True
        client = actor(proxy.url, "connect_timeout_ms=20000")
        client.send("each", "a", 8, "job", 30000, 3000, 0)
        client.wait("asked")
        proxy.silent = False
        client.wait("got", n=8)
        assert aborted[0] >= 2
        await_true(lambda: not server("KEYS", "job*"), "the release of all grants")
