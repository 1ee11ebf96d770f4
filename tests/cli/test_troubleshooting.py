#!/usr/bin/env python3
"""Reproduces each mistake in docs/troubleshooting.md and checks the quoted doctor output."""
import contextlib
import ctypes
import os
import re
import signal
import socket
import threading

from clitest import (BUILD, PAWL, SOURCE, Redis, await_true, folder, pawl, read_file,
                     started)

PAGE = read_file(os.path.join(SOURCE, "docs", "troubleshooting.md"))
QUESTIONS = {9, 26, 27, 28, 30}
LEVEL = r"(?:FAIL|WARN|note|ok|check): "


def sections():
    """Map each section number to patterns for its quoted output."""
    found = {}
    for number, text in re.findall(r"^### (\d+)\. (.*?)(?=^##|\Z)", PAGE, re.M | re.S):
        seen = re.search(r"\*\*Doctor:\*\*(.*?)\*\*Remedy:\*\*", text, re.S)
        assert seen, f"section {number} has no Doctor paragraph"
        quoted = re.findall(f"`({LEVEL}[^`]+)`", seen.group(1).replace("\n", " "))
        assert quoted, f"section {number} quotes nothing that doctor prints"
        found[int(number)] = [re.sub(r"\\\.\\\.\\\.", ".*", re.escape(text)) for text in quoted]
    return found


def expect_section(redis, number, *args):
    """Wait until doctor prints everything that the section quotes."""
    wanted = sections()[number]
    done = None

    def printed():
        nonlocal done
        done = pawl(redis, "doctor", *args)
        return all(re.search("^ *" + text, done.out, re.M) for text in wanted)
    try:
        await_true(printed, f"section {number}")
    except AssertionError:
        raise AssertionError(f"section {number}: {wanted}\n{done.out}") from None


@contextlib.contextmanager
def held(redis, *args):
    """Yield a running holder and the pid recorded in its lock."""
    with started(redis, "run", *args, "--", "sleep", "60") as run:
        yield run, int(await_true(lambda: redis("HGET", args[-1], "@w"), "held").split()[1])


def test_every_section_is_covered():
    text = read_file(__file__)
    tried = {int(n) for n in re.findall(r"expect_section\([a-z]+, ([0-9]+)", text)} | {19} | QUESTIONS
    assert set(sections()) == set(range(1, 31)) == tried, set(sections()) ^ tried


def test_acquire_and_release_mistakes():
    with Redis() as redis:
        redis("SETNX", "order:1", "1")
        expect_section(redis, 1, "order:1")
        expect_section(redis, 2, "order:1")
        redis("SET", "order:1", "web-1", "PX", "60000")
        expect_section(redis, 5, "order:1")
        redis("DEL", "order:1")
        redis("HSET", "order:1", "12", "3")
        redis("PEXPIRE", "order:1", "60000")
        expect_section(redis, 7, "order:1")
        with held(redis, "order:2"):
            redis("DEL", "order:2")
            expect_section(redis, 3, "order:2")
            expect_section(redis, 4, "order:2")
        with started(redis, "run", "order:3", "--", PAWL, "run", "--new-owner", "order:3",
                     "--", "true"):
            expect_section(redis, 6, "order:3")


def test_missed_release():
    with Redis() as redis, held(redis, "--lease", "300ms", "order:1"):
        owner = [field for field in redis("HKEYS", "order:1") if not field.startswith(b"@")][0]
        for _ in range(25):
            assert pawl(redis, "acquire", "--lease", "200ms", "--owner", owner.decode(),
                        "order:1").code == 0
        expect_section(redis, 8, "order:1")


def test_diagnoses_wait_queue_problems():
    with Redis() as redis, contextlib.ExitStack() as stack:
        stack.enter_context(held(redis, "order:1"))
        expect_section(redis, 17, "order:1")
        for _ in range(3):
            stack.enter_context(started(redis, "run", "order:1", "--", "true"))
        expect_section(redis, 10, "order:1")
        expect_section(redis, 18, "order:1")


def test_lease_mistakes():
    with Redis() as redis:
        with held(redis, "--max-hold", "none", "order:1"):
            expect_section(redis, 12, "order:1")
        with held(redis, "--lease", "300ms", "order:2"):
            expect_section(redis, 13, "order:2")
        with held(redis, "order:3") as (run, supervisor):
            os.kill(supervisor, signal.SIGKILL)
            run.wait(10)
            expect_section(redis, 15, "order:3")
        with started(redis, "hold", "--for-pid", str(os.getpid()), "--lease", "8s",
                     "order:4") as hold:
            await_true(lambda: redis("EXISTS", "order:4"), "held")
            os.kill(hold.pid, signal.SIGSTOP)
            expect_section(redis, 11, "order:4")
            expect_section(redis, 14, "order:4")
            os.kill(hold.pid, signal.SIGCONT)


def test_diagnoses_clock_steps():
    shim = os.path.join(BUILD, "tests", "integration", "libclock_shim.so")
    with folder() as top:
        path = os.path.join(top, "clock")
        with open(path, "wb") as out:
            out.write(bytes(ctypes.c_int64(90 * 10 ** 9)))
        with Redis(env={"LD_PRELOAD": shim, "PAWL_CLOCK_FILE": path}) as redis:
            expect_section(redis, 16)
            with open(path, "r+b") as out:
                out.write(bytes(ctypes.c_int64(-90 * 10 ** 9)))
            assert re.search("clock is [0-9]+ ms behind this host", pawl(redis, "doctor").out)


def test_diagnoses_name_and_connection_problems():
    with Redis() as redis:
        redis("LPUSH", "42", "x")
        with held(redis, "43"):
            found = pawl(redis, "doctor", "42").out + pawl(redis, "doctor", "43").out
            for text in sections()[19]:
                assert re.search(text, found), (text, found)
        for _ in range(1100):
            with socket.socket(socket.AF_UNIX) as one:
                one.connect(redis.socket)
        expect_section(redis, 20)


def test_server_mistakes():
    at_once = ("--repl-diskless-sync-delay", "0")
    with Redis(*at_once, tcp=True) as redis, Redis(*at_once, tcp=True) as replica:
        expect_section(redis, 21)
        redis("CONFIG", "SET", "maxmemory", "100mb", "maxmemory-policy", "allkeys-lru")
        expect_section(redis, 22)
        replica("REPLICAOF", "127.0.0.1", redis.port)
        await_true(lambda: b"master_link_status:up" in replica("INFO", "replication"), "in step")
        expect_section(replica, 23)
        replica("REPLICAOF", "NO", "ONE")
        redis("REPLICAOF", "127.0.0.1", replica.port)
        await_true(lambda: b"connected_slaves:1" in replica("INFO", "replication"), "a replica")
        expect_section(replica, 24)


def test_high_latency():
    with Redis("--enable-debug-command", "yes") as redis:
        slow = True

        def delay():
            while slow:
                redis("DEBUG", "SLEEP", "0.11")
        thread = threading.Thread(target=delay)
        thread.start()
        try:
            expect_section(redis, 25, "--read-only")
        finally:
            slow = False
            thread.join()


def test_manual_checks():
    with Redis() as redis:
        expect_section(redis, 29, "--symptom", "twice")
        done = pawl(redis, "doctor", "--production")
        for number in QUESTIONS:
            for text in sections()[number]:
                assert re.search(text, done.out), (number, text)
