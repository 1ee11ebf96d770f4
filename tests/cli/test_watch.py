#!/usr/bin/env python3
"""pawl watch: full screen on a terminal, lines elsewhere."""
import fcntl
import json
import os
import signal
import struct
import subprocess
import termios
import unittest

from clitest import (PAWL, UNREACHABLE, USAGE, Redis, Terminal, await_true, environment,
                     folder, pawl, read_file, started)


def screen(redis, *args, **kwargs):
    return Terminal(PAWL, "watch", *args, env=environment(redis, TERM="xterm"), **kwargs)


def test_prints_events_without_a_terminal():
    with Redis() as redis, folder() as top:
        path = os.path.join(top, "events")
        with open(path, "wb") as out, \
                started(redis, "watch", "--json", "--every", "100ms", "a*", stdout=out) as watch:
            def events():
                return [(e["event"], e["key"])
                        for e in map(json.loads, read_file(path).splitlines())]
            with started(redis, "run", "b", "--", "sleep", "60"), \
                    started(redis, "run", "a1", "--", "sleep", "60") as run:
                await_true(lambda: len(events()) == 1, "the grant")
                waiter = None
                with started(redis, "run", "a1", "--", "sleep", "60") as waiter:
                    await_true(lambda: json.loads(pawl(redis, "show", "--json", "a1").out)
                               ["n_waiters"] == 1, "a waiter")
                    run.send_signal(signal.SIGTERM)
                    await_true(lambda: ("handed-over", "a1") in events(), "the handoff")
                    waiter.send_signal(signal.SIGTERM)
                    await_true(lambda: ("gone", "a1") in events(), "gone")
            # A renewing holder would release a revoked lock before watch could see it.
            assert pawl(redis, "acquire", "a2").code == 0
            await_true(lambda: ("granted", "a2") in events(), "granted")
            assert pawl(redis, "break", "--yes", "a2").code == 0
            await_true(lambda: ("revoked", "a2") in events(), "revoked")
            assert all(key != "b" for _, key in events())
            watch.send_signal(signal.SIGTERM)
            assert watch.wait(5) == 143


def test_another_clients_lock_has_no_age_and_no_token():
    with Redis() as redis, started(redis, "watch", "--strings") as watch:
        redis("SET", "order:1", "f" * 32, "PX", "60000")
        assert watch.stdout.readline().decode().endswith(f"'order:1' {'f' * 32}\n")


def test_every_lock_is_printed_with_its_full_name():
    names = [f"{i:04}" for i in range(5000)] + ["long" * 100, "锁" * 100, "l1\nl2"]
    with Redis() as redis, folder() as top:
        for name in names:
            redis.connection.send("HSET", name, "1" * 32, 1)
            redis.connection.send("PEXPIRE", name, 600000)
        for _ in names * 2:
            redis.connection.read()
        path = os.path.join(top, "events")
        with open(path, "wb") as out, started(redis, "watch", "--json", stdout=out) as watch:
            await_true(lambda: read_file(path).count("\n") >= len(names), "all locks")
            watch.send_signal(signal.SIGTERM)
            assert watch.wait(10) == 143
        events = [json.loads(line) for line in read_file(path).splitlines()]
        seen = [bytes.fromhex(e["key_hex"]).decode() if "key_hex" in e else e["key"]
                for e in events]
        assert sorted(seen) == sorted(names)


def test_exits_when_the_pipe_closes():
    with Redis() as redis, started(redis, "run", "k", "--", "sleep", "60"):
        await_true(lambda: redis("EXISTS", "k"), "held")
        done = subprocess.run(["sh", "-c", f'"{PAWL}" watch --every 100ms | head -1'], timeout=20,
                              env=environment(redis), stdout=subprocess.PIPE, check=False)
        assert b"'k'" in done.stdout


def test_prints_events_on_a_dumb_terminal():
    with Redis() as redis, started(redis, "run", "k", "--", "sleep", "60"):
        await_true(lambda: redis("EXISTS", "k"), "held")
        with Terminal(PAWL, "watch", env=environment(redis, TERM="dumb")) as terminal:
            assert "\x1b" not in terminal.await_text("held 'k'")
            terminal.type("\x03")
            assert terminal.end() == 130


def test_draws_a_full_screen_view():
    with Redis() as redis, started(redis, "run", "order:1", "--", "sleep", "60"):
        await_true(lambda: redis("EXISTS", "order:1"), "held")
        with screen(redis, "--every", "100ms") as terminal:
            start = terminal.await_text("order:1")
            assert "\x1b[?1049h" in start
            terminal.await_text("\x1b[32m")
            terminal.await_text("held 'order:1'")
            fcntl.ioctl(terminal.fd, termios.TIOCSWINSZ, struct.pack("HHHH", 10, 60, 0, 0))
            terminal.await_text("order:1")
            terminal.type("q")
            assert terminal.end() == 0
            assert "\x1b[?1049l" in terminal.text and "\x1b[?25h" in terminal.text
        with screen(redis, "--plain") as terminal:
            terminal.await_text("held 'order:1'")
            assert "\x1b[?1049h" not in terminal.text
            terminal.type("\x03")
            assert terminal.end() == 130


def test_small_and_unknown_screen_sizes():
    def lines(terminal):
        """Return the lines of the last complete screen."""
        terminal.read()
        screens = [s for s in terminal.text.split("\x1b[H") if s.endswith("\x1b[J")]
        return screens[-1].split("\r\n") if screens else []
    with Redis() as redis:
        for i in range(6):
            assert pawl(redis, "acquire", "--lease", "1h", f"order:{i}").code == 0
        for rows, columns, shown, locks in ((0, 0, 24, 6), (5, 40, 5, 2), (10, 80, 10, 5),
                                            (11, 65535, 11, 6)):
            with screen(redis, "--every", "100ms", rows=rows, columns=columns) as terminal:
                await_true(lambda t=terminal, n=shown: len(lines(t)) == n, f"{shown} lines")
                seen = lines(terminal)[2:2 + locks]
                assert all("order:" in line for line in seen), (rows, seen)
                terminal.type("q")
                assert terminal.end() == 0


def test_no_color_is_respected():
    with Redis() as redis, started(redis, "run", "k", "--", "sleep", "60"):
        await_true(lambda: redis("EXISTS", "k"), "held")
        with Terminal(PAWL, "watch", "--every", "100ms",
                      env=environment(redis, TERM="xterm", NO_COLOR="1")) as terminal:
            text = terminal.await_text("held 'k'")
            assert "\x1b[3" not in text
            terminal.type("q")
            assert terminal.end() == 0


def test_shows_an_outage_and_recovers():
    with Redis() as redis, screen(redis, "--every", "100ms") as terminal:
        terminal.await_text("q: quit")
        redis.kill()
        terminal.await_text("reached")
        redis.start()
        terminal.await_text("q: quit")
        terminal.type("q")
        assert terminal.end() == 0


def test_reconnects_silently_between_polls():
    with Redis() as redis, started(redis, "watch", "--every", "500ms") as watch:
        for name in ("a", "b"):
            assert pawl(redis, "acquire", name).code == 0
            assert f"'{name}'".encode() in watch.stdout.readline()
            redis("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
        watch.send_signal(signal.SIGTERM)
        assert watch.stderr.read() == b""


def test_renders_in_tmux():
    import shutil
    if shutil.which("tmux") is None:
        raise unittest.SkipTest("tmux is not installed")
    with Redis() as redis, folder() as top, started(redis, "run", "k", "--", "sleep", "60"):
        await_true(lambda: redis("EXISTS", "k"), "held")
        tmux = ["tmux", "-S", os.path.join(top, "tmux"), "-f", "/dev/null"]
        env = environment(redis, TERM="xterm")

        def shown():
            return subprocess.run([*tmux, "capture-pane", "-p"], env=env, text=True, check=False,
                                  stdout=subprocess.PIPE).stdout
        subprocess.run([*tmux, "new-session", "-d", "-x", "80", "-y", "24", "sh"], env=env,
                       check=True)
        try:
            subprocess.run([*tmux, "send-keys", f"'{PAWL}' watch --every 200ms", "Enter"],
                           env=env, check=True)
            await_true(lambda: "LOCK" in shown() and "healthy" in shown(), shown())
            lines = shown().splitlines()
            assert lines[0].startswith("pawl watch") and len(lines) <= 24, lines
            subprocess.run([*tmux, "send-keys", "q"], env=env, check=True)
            await_true(lambda: "LOCK" not in shown(), "the screen is restored")
        finally:
            subprocess.run([*tmux, "kill-server"], env=env, check=False)


def test_ignores_sighup_under_nohup():
    with Redis() as redis, subprocess.Popen(
            ["nohup", PAWL, "watch", "--json", "--every", "100ms"], env=environment(redis),
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as watch:
        try:
            assert pawl(redis, "acquire", "a").code == 0
            assert json.loads(watch.stdout.readline())["key"] == "a"
            watch.send_signal(signal.SIGHUP)
            assert pawl(redis, "acquire", "b").code == 0
            assert json.loads(watch.stdout.readline())["key"] == "b"
        finally:
            watch.kill()


def test_startup_errors_are_fatal():
    assert pawl("redis://127.0.0.1:1", "watch").code == UNREACHABLE
    assert pawl("redis://127.0.0.1:1", "watch", "--every", "1ms").code == USAGE
