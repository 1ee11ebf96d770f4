"""A proxy or compatible server either works, or fails with the cause even without a timeout."""

import json
import re
import threading
import time
from pathlib import Path

import pytest

import dotnet_sdk
import envoy
from cases import await_true
from envoy import Envoy
from pawl_cli import BUSY, pawl, try_lock
from proxy import Proxy
from resp import Client, ReplyError
from stores.base import Member, find_program, free_port, is_listening
from stores.redis import RedisServer


def assert_refused(url, cause):
    for words in (["run", "-n", "k", "--", "true"], ["run", "k", "--", "true"], ["doctor"]):
        done = pawl(url, *words)
        assert done.code != 0 and cause in done.text, (words, done)


@pytest.mark.parametrize("password", ["", "secret"])
def test_twemproxy_is_named_as_unsupported(tmp_path, password):
    program, port, config = find_program("nutcracker"), free_port(), tmp_path / "proxy.yml"
    with RedisServer("--requirepass", password, tcp=True) as server:
        config.write_text(
            f"pool:\n  listen: 127.0.0.1:{port}\n  redis: true\n"
            + (f"  redis_auth: {password}\n" if password else "")
            + f"  servers:\n    - 127.0.0.1:{server.port}:1\n"
        )
        with Member(
            [program, "-c", config, "-a", "127.0.0.1", "-s", free_port(), "-o", tmp_path / "log"],
            tmp_path / "log",
            lambda: is_listening(port),
        ):
            assert_refused(f"redis://127.0.0.1:{port}?password={password}", "twemproxy")


def forbid_time(data):
    """Emulates ElastiCache Serverless. Redis itself bars SAVE from scripts."""
    return data.replace(b"'TIME'", b"'SAVE'")


def reject_scripts(data):
    """Emulates the script check of Alibaba Cloud's cluster proxy."""
    error = Client.encode("EVAL", "return {err = 'ERR bad lua script for redis cluster'}", 0)
    return re.sub(rb"(?s)\*\d+\r\n\$\d\r\nEVAL.*", error, data)


@pytest.mark.parametrize(
    "change, cause", [(forbid_time, "calls TIME"), (reject_scripts, "script_check_enable")]
)
def test_script_restriction_is_named(redis, change, cause):
    with Proxy(redis.socket) as relay:
        relay.change = lambda _, to_server, data: change(data) if to_server else data
        assert_refused(relay.url, cause)


def test_envoy_with_one_server_works(redis, job):
    with Envoy(redis) as envoy:
        holder = job(envoy.url)
        holder.token()
        try_lock(envoy.url, code=BUSY)
        holder.finish()
        try_lock(envoy.url, code=0)
        assert "connected and authenticated" in pawl(envoy.url, "doctor").text


def test_envoy_is_not_taken_for_a_cluster_after_an_interrupted_handshake(redis, actor, monkeypatch):
    """A cluster would get a recovery period, and a new server would then refuse the lock."""
    reply, dropped = envoy.Connection.reply, []

    def drop_at_first_script(self, words, upstreams):
        if words[0] == b"EVAL" and not dropped:
            dropped.append(words)
            raise ConnectionResetError
        return reply(self, words, upstreams)

    monkeypatch.setattr(envoy.Connection, "reply", drop_at_first_script)
    with Envoy(redis) as proxy:
        assert actor(proxy.url, "ready_ms=1").acquire("k", wait=10000) == "PAWL_OK"
    assert dropped


def test_envoy_with_several_servers_works(redis):
    """It does not route by hash slot, so a token offset would miss the counters."""
    with RedisServer() as second, Envoy(redis, second) as envoy:
        report = json.loads(pawl(envoy, "verify", "--json", "--seconds", "1", "k").out)
        assert report["excludes"] and report["failures"] == 0
        assert "on each shard" in pawl(envoy, "init", "--token-offset", str(2**52)).err


@pytest.mark.parametrize("clue", ["refuses CLIENT", "hides INFO"])
def test_routing_that_the_handshake_cannot_see_loses_no_lock(redis, actor, monkeypatch, clue):
    """The proxy routes by the name, so a batch would reach the wrong server."""
    if clue == "hides INFO":
        monkeypatch.setattr(envoy, "UNSUPPORTED", envoy.UNSUPPORTED - {b"CLIENT"})
        redis("ACL", "SETUSER", "default", "-info")
    odd_digits = tuple(b"%d" % digit for digit in range(1, 10, 2))
    with (
        RedisServer() as second,
        Envoy(redis, second, route=lambda key: key.endswith(odd_digits)) as proxy,
    ):
        actor(proxy.url).hold("warm", key="warm")  # A batch is split after NOSCRIPT.
        redis.pause()  # The acquires wait for the handshake, and then leave in one loop turn.
        client = actor(proxy.url, "ready_ms=1", "connect_timeout_ms=20000")
        client.send("each", "h", 20, "k", 3000, 20000, -1)
        client.wait("asked")
        redis.resume()
        assert {client.got(f"h{i}").result for i in range(20)} == {"PAWL_OK"}
        assert set(second("KEYS", "k*")) == {b"k%d" % i for i in range(1, 20, 2)}
        time.sleep(4)  # longer than the lease
        assert {client.check(f"h{i}") for i in range(20)} == {"PAWL_OK"}


@pytest.mark.slow
def test_garnet_is_named_as_unsupported(tmp_path):
    tools, port = dotnet_sdk.ARTIFACTS / "tools", free_port()
    if not (tools / "garnet-server").exists():
        dotnet_sdk.run(
            "tool", "install", "garnet-server", "--version", "2.2.13", "--tool-path", tools
        )
    env = {**dotnet_sdk.ENVIRONMENT, "DOTNET_ROOT": str(Path(dotnet_sdk.find()).resolve().parent)}
    with Member(
        [
            tools / "garnet-server",
            "--bind",
            "127.0.0.1",
            "--port",
            port,
            "--lua",
            "--memory",
            "64m",
            "--page",
            "1m",
            "--index",
            "1m",
        ],
        tmp_path / "log",
        lambda: is_listening(port),
        env,
        cwd=tmp_path,
    ):
        assert_refused(f"127.0.0.1:{port}", "Garnet is not supported")


def test_polling_waiter_that_joins_late_is_served_in_its_turn(redis, actor, monkeypatch):
    """It gets its ticket with its first request, which cannot queue before SUBSCRIBE has a reply.
    A heartbeat covers only the first 64 waiters, and only a heartbeat finds a permit's grant."""
    reply, owner, requests = envoy.Connection.reply, "ab" * 16, []
    accepts_first = threading.Event()

    def refuse_first_waiter(self, words, upstreams):
        if owner.encode() in b" ".join(words):
            requests.append(words)
            if len(requests) > 1 and not accepts_first.is_set():
                return ReplyError("TRYAGAIN")
        return reply(self, words, upstreams)

    monkeypatch.setattr(envoy.Connection, "reply", refuse_first_waiter)
    with Envoy(redis) as proxy:
        # With over 100 holders, all waiters that have an owner enter the store's queue.
        holder, waiters = actor(proxy.url, "permits=101"), actor(proxy.url, "permits=101")
        for name in ("k", *range(100)):
            holder.hold(str(name))
        waiters.acq("first", owner=owner)
        await_true(lambda: len(requests) > 1, "the request that would queue")
        for i in range(100):
            waiters.acq(str(i))
        holder.await_waiters(100)
        accepts_first.set()
        holder.await_waiters(101)
        assert holder.release("k") == "PAWL_OK"
        assert waiters.got("first").result == "PAWL_OK"
