"""Reproduces the mistakes of docs/troubleshooting.md, and checks that doctor reports each."""

import contextlib
import ctypes
import os
import re
import signal
import socket
import threading

import pytest

import redis_format
from cases import preload
from clitest import PAWL, SOURCE, Redis, await_true, pawl, read_file, started

PAGE = read_file(os.path.join(SOURCE, "docs", "troubleshooting.md"))
QUESTIONS = {"No fencing", "Ignored failure", "Early release"}
# What doctor prints for each cause. "..." stands for any text.
OUTPUT = {
    "Hung work": ["ok: healthy", "note: held for ... with a lease of"],
    "Crashed holder": ["WARN: ..., pid ... (exited)"],
    "Missed release": ["WARN: the hold count is high", "note: held for ... with a lease of"],
    "No expiry": ["FAIL: ... has no expiry", "note: string of another client"],
    "Self-deadlock": ["WARN: the holder's process also waits for this lock"],
    "No maximum hold": ["WARN: no maximum hold time"],
    "Repeated request": ["note: A request ran twice in sequence"],
    "Early release": [
        "check: Is the lock released after the transaction commits, never inside it?"
    ],
    "Ignored failure": [
        "check: Does every acquire have a wait timeout, and is the work skipped when it fails?"
    ],
    "No fencing": ["check: Does the resource check fencing tokens?"],
    "Deleted lock": ["ok: the lock is not held"],
    "Host name as owner": ["WARN: owner 'web-1' is too short to be unique"],
    "Thread id as owner": ["WARN: owner '12' is too short to be unique"],
    "No renewal": ["WARN: not renewed for ..., due every"],
    "Restart": [
        "FAIL: AOF is disabled: a restart loses held locks",
        "note: the server restarted ... ago",
    ],
    "Failover": [
        "WARN: recovery is off: a failover can grant a lock twice",
        "note: replica_acks is off",
    ],
    "Eviction": [
        "WARN: maxmemory-policy allkeys-lru: a held lock may be evicted when memory is full"
    ],
    "Clock step": ["WARN: the server's clock is ... ms ahead of this host"],
    "Hot lock": ["ok: 3 waiting in the store; longest wait ..."],
    "Polling clients": ["ok: 0 waiting"],
    "Name collision": ["note: the name has no prefix", "FAIL: the key exists but is not a lock"],
    "Client per request": ["WARN: ... new connections per second since startup"],
    "Replica address": ["FAIL: no primary was found at this address"],
    "High latency": ["WARN: round trip: ... us on average"],
}


def patterns(cause: str) -> list[str]:
    return [".*".join(map(re.escape, text.split("..."))) for text in OUTPUT[cause]]


def expect_output(redis, cause, *args):
    """Wait until doctor prints all of the cause's output."""
    wanted = patterns(cause)
    done = None

    def printed():
        nonlocal done
        done = pawl(redis, "doctor", *args)
        return all(re.search("^ *" + text, done.out, re.M) for text in wanted)

    try:
        await_true(printed, cause)
    except AssertionError:
        raise AssertionError(f"{cause}: {wanted}\n{done.out}") from None


@contextlib.contextmanager
def held(redis, *args):
    """Yield a running holder and the pid recorded in its lock."""
    with started(redis, "run", *args, "--", "sleep", "60") as run:
        yield run, int(await_true(lambda: redis_format.holder_info(redis, args[-1]), "held")[1])


def test_every_cause_is_covered():
    text = read_file(__file__)
    tried = set(re.findall(r'expect_output\([a-z_.]+, "([^"]+)"', text))
    assert set(OUTPUT) == tried | {"Name collision"} | QUESTIONS


def test_acquire_and_release_mistakes(redis):
    redis("SETNX", "order:1", "1")
    expect_output(redis, "No expiry", "order:1")
    redis("SET", "order:1", "web-1", "PX", "60000")
    expect_output(redis, "Host name as owner", "order:1")
    redis("DEL", "order:1")
    redis("HSET", "order:1", "12", "3")
    redis("PEXPIRE", "order:1", "60000")
    expect_output(redis, "Thread id as owner", "order:1")
    with held(redis, "order:2"):
        redis("DEL", "order:2")
        expect_output(redis, "Deleted lock", "order:2")
    with started(
        redis, "run", "order:3", "--", PAWL, "run", "--new-owner", "order:3", "--", "true"
    ):
        expect_output(redis, "Self-deadlock", "order:3")


def test_missed_release(redis):
    with held(redis, "--lease", "4s", "order:1"):
        owner = redis_format.owners(redis, "order:1")[0]
        for _ in range(25):
            assert pawl(redis, "acquire", "--lease", "3s", "--owner", owner, "order:1").code == 0
        expect_output(redis, "Missed release", "order:1")


def test_diagnoses_wait_queue_problems(redis):
    with contextlib.ExitStack() as stack:
        stack.enter_context(held(redis, "order:1"))
        expect_output(redis, "Polling clients", "order:1")
        for _ in range(3):
            stack.enter_context(started(redis, "run", "order:1", "--", "true"))
        expect_output(redis, "Hot lock", "order:1")


def test_lease_mistakes(redis):
    with held(redis, "--max-hold", "none", "order:1"):
        expect_output(redis, "No maximum hold", "order:1")
    with held(redis, "--lease", "3s", "order:2"):
        expect_output(redis, "Hung work", "order:2")
    with held(redis, "order:3") as (run, supervisor):
        os.kill(supervisor, signal.SIGKILL)
        run.wait(10)
        expect_output(redis, "Crashed holder", "order:3")
    with started(
        redis, "hold", "--for-pid", str(os.getpid()), "--no-stop", "--lease", "8s", "order:4"
    ) as hold:
        await_true(lambda: redis("EXISTS", "order:4"), "held")
        os.kill(hold.pid, signal.SIGSTOP)
        expect_output(redis, "No renewal", "order:4")
        os.kill(hold.pid, signal.SIGCONT)


def test_diagnoses_clock_steps(top):
    shim = preload("lib/libclock_shim.so", top)
    path = os.path.join(top, "clock")
    with open(path, "wb") as out:
        out.write(bytes(ctypes.c_int64(90 * 10**9)))
    with Redis(env={**shim, "PAWL_CLOCK_FILE": path}) as redis:
        expect_output(redis, "Clock step")
        with open(path, "r+b") as out:
            out.write(bytes(ctypes.c_int64(-90 * 10**9)))
        assert re.search("clock is [0-9]+ ms behind this host", pawl(redis, "doctor").out)


def test_diagnoses_name_and_connection_problems(redis):
    redis("LPUSH", "42", "x")
    with held(redis, "43"):
        found = pawl(redis, "doctor", "42").out + pawl(redis, "doctor", "43").out
        for text in patterns("Name collision"):
            assert re.search(text, found), (text, found)
    for _ in range(1100):
        with socket.socket(socket.AF_UNIX) as one:
            one.connect(redis.socket)
    expect_output(redis, "Client per request")


def test_server_mistakes():
    at_once = ("--repl-diskless-sync-delay", "0")
    with Redis(*at_once, tcp=True) as redis, Redis(*at_once, tcp=True) as replica:
        expect_output(redis.unprotected_url, "Restart")
        redis("CONFIG", "SET", "maxmemory", "100mb")
        redis("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        expect_output(redis, "Eviction")
        replica("REPLICAOF", "127.0.0.1", redis.port)
        await_true(lambda: b"master_link_status:up" in replica("INFO", "replication"), "in sync")
        expect_output(replica, "Replica address")
        replica("REPLICAOF", "NO", "ONE")
        redis("REPLICAOF", "127.0.0.1", replica.port)
        await_true(lambda: b"connected_slaves:1" in replica("INFO", "replication"), "a replica")
        expect_output(replica.unprotected_url, "Failover")


@pytest.mark.redis7
def test_high_latency():
    with Redis("--enable-debug-command", "yes") as redis:
        slow = True

        def delay():
            while slow:
                redis("DEBUG", "SLEEP", "0.11")

        thread = threading.Thread(target=delay)
        thread.start()
        try:
            expect_output(redis, "High latency", "--read-only")
        finally:
            slow = False
            thread.join()


def test_redis_shows_what_the_page_quotes(redis):
    def shape(text):
        return re.sub(r"\b[0-9a-f.]+\b", "N", re.sub(r"v2 \S+", "v2 HOST", text))

    with held(redis, "--label", "checkout", "lock:order:1001"):
        fields = [shape(field.decode()) for field in redis("HGETALL", "lock:order:1001")]
    assert sorted(fields) == sorted(map(shape, re.findall(r'^\d\) "(.*)"$', PAGE, re.M)))
    [counter] = set(redis("KEYS", "*")) - {redis_format.DEFAULT_MARKER.encode()}
    assert counter.startswith(b"pawl:f:") and "`pawl:f:`" in PAGE
    assert 86400 < redis("TTL", counter) <= 90000


def test_manual_checks(redis):
    expect_output(redis, "Repeated request", "--symptom", "twice")
    done = pawl(redis, "doctor", "--production")
    for cause in QUESTIONS:
        for text in patterns(cause):
            assert re.search(text, done.out), (cause, text)
