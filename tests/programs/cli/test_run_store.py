"""pawl run with store failures before and during the job."""

import os
import subprocess

import pytest

from clitest import (
    BUSY,
    DENIED,
    LOST,
    REFUSED,
    UNREACHABLE,
    USAGE,
    Redis,
    alive,
    await_renewals,
    await_text,
    await_true,
    folder,
    held,
    pawl,
    pids_in,
    queued,
    read_file,
    started,
)
from proxy import Proxy
from redis_format import internal_keys
from stores.redis import acl_words

READ_ONLY = acl_words("ACL", "SETUSER", "reader", "on", ">p", "~*", "&*", "+@read", "+@connection")


def test_store_error_is_reported_and_the_job_does_not_run():
    with (
        folder() as top,
        Redis("--requirepass", "permissions") as closed,
        Redis() as redis,
        Redis(tcp=True) as master,
        Redis("--replicaof", "127.0.0.1", master.port) as replica,
    ):
        redis(*READ_ONLY)
        redis("LPUSH", "list", "x")
        redis("SET", "foreign", "x", "PX", "60000")
        await_true(lambda: b"link_status:up" in replica("INFO", "replication"), "a replica")
        wrong = closed.url.replace("unix://", "unix://:wrong@")
        reader = redis.url.replace("unix://", "unix://reader:p@")
        for store, key, code, word in (
            ("redis://127.0.0.1:1", "k", UNREACHABLE, "refused"),
            (closed, "k", DENIED, "password"),
            (wrong, "k", DENIED, "wrong"),
            (reader, "k", DENIED, "permissions"),
            (replica, "k", UNREACHABLE, "replica"),
            (redis, "list", REFUSED, "not a lock"),
            (redis, "foreign", BUSY, "not a pawl lock"),
            (redis, "pawl:x", USAGE, "pawl:"),
            (redis, "", USAGE, "name"),
            ("nonsense://x", "k", USAGE, "scheme"),
        ):
            for wait in ("0", "1500ms"):
                done = pawl(store, "run", "--wait", wait, key, "--", "touch", f"{top}/mark")
                assert done.code == code and word in done.err, (store, key, wait, done)
                assert "wrong@" not in done.err
        redis("CONFIG", "SET", "maxmemory", "1")
        done = pawl(redis, "run", "--wait", "1500ms", "k", "--", "touch", f"{top}/mark")
        assert done.code == REFUSED and "memory" in done.err, done
        assert not os.path.exists(f"{top}/mark")


def test_renews_and_releases_on_a_full_server(redis):
    with started(redis, "run", "--lease", "600ms", "k", "--", "cat", stdin=subprocess.PIPE) as run:
        await_true(lambda: held(redis), "held")
        redis("CONFIG", "SET", "maxmemory", "1")
        await_renewals(redis, 6)
        run.communicate(timeout=5)
        assert run.returncode == 0 and not held(redis)


@pytest.mark.parametrize("wait", [[], ["--wait", "1m"]])
def test_waiter_reports_rejected_writes(wait):
    """--quiet must not hide this, or a cron job could wait unnoticed."""
    with (
        Redis("--maxmemory", "1") as redis,
        started(redis, "run", "-q", *wait, "k", "--", "true") as run,
    ):
        line = run.stderr.readline()
        assert b"memory or storage limit" in line and (b"use --wait" in line) == (not wait), line
        redis("CONFIG", "SET", "maxmemory", "0")
        assert run.wait(10) == 0 and not held(redis)


def test_loss_message_names_a_changed_password(redis):
    with started(redis, "run", "--lease", "2s", "k", "--", "sleep", "60") as run:
        await_true(lambda: held(redis), "held")
        redis("CONFIG", "SET", "requirepass", "new")
        redis("CLIENT", "KILL", "TYPE", "normal")
        assert run.wait(10) == LOST
        assert b"stopping the job" in (line := run.stderr.readline()) and b"NOAUTH" in line, line


def test_partition_stops_the_job_before_the_next_one_starts(redis, top):
    with Proxy(redis.socket) as relay:
        line = f"setsid sh -c 'echo $$ >{top}/pids; exec sleep 300' & wait"
        with started(relay.url, "run", "--lease", "2s", "k", "--", "sh", "-c", line) as first:
            await_text(f"{top}/pids")
            with started(
                redis,
                "run",
                "k",
                "--",
                "sh",
                "-c",
                f"kill -0 $(cat {top}/pids) 2>/dev/null && echo both >{top}/log; "
                f"echo in >>{top}/log",
            ) as second:
                await_true(lambda: queued(redis), "a waiter")
                relay.partitioned = True
                assert first.wait(10) == LOST
                assert second.wait(10) == 0 and read_file(f"{top}/log") == "in\n"
                assert not any(map(alive, pids_in(f"{top}/pids")))


def test_repeated_restarts_cause_no_fatal_signal():
    with (
        Redis("--appendonly", "yes", "--appendfsync", "always") as redis,
        started(redis, "run", "--lease", "10s", "k", "--", "cat", stdin=subprocess.PIPE) as run,
    ):
        await_true(lambda: held(redis), "held")
        for _ in range(10):
            redis.kill()
            redis.start()
            await_true(lambda: not isinstance(redis("PTTL", "k"), Exception), "loaded")
        run.communicate(timeout=15)
        assert run.returncode == 0


def test_conflict_with_an_internal_key_is_reported(redis):
    assert pawl(redis, "run", "k", "--", "true").code == 0
    for key in internal_keys(redis, "k"):
        redis("DEL", key)
        redis("RPUSH", key, "x")
        done = pawl(redis, "run", "k", "--", "true")  # despite the unlimited wait
        assert done.code == REFUSED and "an internal pawl:* key" in done.err, done
        assert len(done.err.splitlines()) == 1, "a refusal is not retried like an outage"
        redis("DEL", key)
