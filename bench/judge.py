#!/usr/bin/env python3
"""pawl and its rivals before the fault_injection's judge: ./dev bench judge

Two processes change one register under each library's lock, as a careful program would: take the
lock, read, work, ask the lock whether it is still held, write, release. The first is stopped for
longer than its lease, or killed, or the server restarts without its data. Counted are the updates
that the second made and the first overwrote, and how long the second waited. Takes about a minute
and writes its part of docs/benchmarks.md. What is missing of the rivals is set up as by peers.

Options by environment: ROUNDS (3), PEERS=a,b for some only, which leaves the page alone."""
import os
import re
import signal
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time

import peers

sys.path.append(os.path.join(peers.SOURCE, "tests", "lib"))
from redis_server import RedisServer  # noqa: E402

LEASE_S = 2
ROUNDS = int(os.environ.get("ROUNDS", "3"))
WANTED = [name for name in os.environ.get("PEERS", "").split(",") if name]
PAGE = os.path.join(peers.SOURCE, "docs", "benchmarks.md")
TITLE = "## When things go wrong"
LIMIT_S = 60  # for a round
ASK, ANSWER = struct.Struct("@i64s136sQq"), struct.Struct("@iq")


def drivers():
    """{name: command} of what is there and wanted."""
    subprocess.run(["sh", os.path.join(peers.PEERS, "run.sh"), "setup"], check=True)
    if not WANTED or "redsync" in WANTED:
        peers.build_go()
    redisson = peers.build_redisson() if not WANTED or "redisson" in WANTED else None
    go = os.path.join(peers.HOME, "go", "godrv")
    python = ["/usr/bin/python3", os.path.join(peers.PEERS, "py_driver.py")]
    node = ["node", os.path.join(peers.PEERS, "node_driver.js")]
    found = {"pawl": [os.path.join(peers.SOURCE, "build", "bin", "pawl-peer")],
             "redis-py": python, "redlock4": node, "redlock5": node, "redis-semaphore": node}
    if os.path.exists(go):
        found["redsync"] = [go]
    if redisson:
        found["redisson"] = [redisson]
    return {name: command for name, command in found.items() if not WANTED or name in WANTED}


class Judge:
    """One connection to build/tests/fault_injection/resource_server."""

    def __init__(self, path):
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.sock.connect(path)

    def ask(self, what, key, value=0, token=0, owner=""):
        self.sock.send(ASK.pack(ord(what), key.encode(), owner.encode(), token, value))
        ok, value = ANSWER.unpack(self.sock.recv(ANSWER.size))
        return ok, value


class Holder:
    """A driver that takes and gives back as told, and the program around it."""

    def __init__(self, name, command, port, judge):
        self.command = [*command, name, f"127.0.0.1:{port}", "judge", "key=k",
                        f"ttl={LEASE_S * 1000}"]
        self.judge = judge
        self.start()

    def start(self):
        env = dict(os.environ, PEERS_NODE_MODULES=peers.HOME + "/npm/a/node_modules")
        self.process = subprocess.Popen(self.command, stdin=subprocess.PIPE, text=True, bufsize=1,
                                        stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, env=env)

    def tell(self, line):
        self.process.stdin.write(line + "\n")

    def hear(self):
        line = self.process.stdout.readline()
        if not line:
            raise RuntimeError(f"{self.command[:2]} has ended")
        return line.strip()

    def has(self, key):
        """Waits until it holds @key; a failed acquire is asked for again. Then claims and reads."""
        while not (said := self.hear()).startswith("held"):
            time.sleep(0.05)
            self.tell("acquire " + key)
        words = said.split() + ["0", ""]
        self.key, self.claim = key, {"token": int(words[1]), "owner": words[2]}
        self.fenced = self.judge.ask("C", key, **self.claim)[1]
        self.value = self.judge.ask("R", key)[1]

    def may_write(self):
        self.tell("check")
        return self.hear() == "yes"

    def write(self, may):
        """True: the plain register was written."""
        if may:
            self.judge.ask("U", self.key, self.value + 1)
        self.accepted = 0
        if self.claim["token"]:
            self.accepted = self.judge.ask("W", self.key, self.fenced + 1, **self.claim)[0]
        return may

    def release(self):
        self.tell("release")
        self.hear()

    def end(self):
        self.process.kill()
        self.process.wait()


class Trial:
    """All rounds of one library, on a server of its own."""

    def __init__(self, name, command, judge):
        self.name, self.command, self.judge = name, command, judge
        self.lost, self.fenced_lost, self.takeovers, self.error = {}, 0, [], None

    def run(self):
        with RedisServer(tcp=True) as self.server:
            self.one = Holder(self.name, self.command, self.server.port, self.judge)
            self.other = Holder(self.name, self.command, self.server.port, self.judge)
            # One that waits for ever is ended, and its row says so.
            timer = threading.Timer(ROUNDS * LIMIT_S, self.give_up)
            timer.start()
            try:
                for n in range(ROUNDS):
                    for trouble in (self.stopped_then_asks, self.asks_then_stopped, self.restarted):
                        self.count(trouble, f"{self.name}.{trouble.__name__}.{n}")
                    self.killed(f"{self.name}.killed.{n}")
            except (RuntimeError, OSError) as error:
                self.error = str(error)
            finally:
                timer.cancel()
                self.give_up()

    def give_up(self):
        self.one.end()
        self.other.end()

    def count(self, trouble, key):
        self.one.tell("acquire " + key)
        self.one.has(key)
        self.other.tell("acquire " + key)
        time.sleep(0.3)
        writes = trouble(key)
        lost = writes - self.judge.ask("R", key)[1]
        self.lost[trouble.__name__] = self.lost.get(trouble.__name__, 0) + lost
        accepted = self.one.accepted + self.other.accepted
        self.fenced_lost += accepted - self.judge.ask("C", key, **self.other.claim)[1]

    def stop_one(self, key):
        """The first is stopped; meanwhile the other works."""
        self.one.process.send_signal(signal.SIGSTOP)
        self.other.has(key)
        self.other.write(True)
        self.other.release()
        self.one.process.send_signal(signal.SIGCONT)

    def stopped_then_asks(self, key):
        self.stop_one(key)
        wrote = self.one.write(self.one.may_write())
        self.one.release()
        return 1 + wrote

    def asks_then_stopped(self, key):
        may = self.one.may_write()
        self.stop_one(key)
        wrote = self.one.write(may)
        self.one.release()
        return 1 + wrote

    def restarted(self, key):
        """Half a lease later the first looks whether it still has its lock."""
        self.server.kill()
        self.server.start()
        self.other.has(key)
        time.sleep(LEASE_S / 2)
        wrote = self.one.write(self.one.may_write())
        self.one.release()
        self.other.write(True)
        self.other.release()
        return 1 + wrote

    def killed(self, key):
        self.one.tell("acquire " + key)
        self.one.has(key)
        self.other.tell("acquire " + key)
        time.sleep(0.3)
        begin = time.monotonic()
        self.one.end()
        self.other.has(key)
        self.takeovers.append((time.monotonic() - begin) / LEASE_S)
        self.other.release()
        self.one.start()

    def row(self):
        if self.error:
            return f"| {self.name} | {self.error} | | | | |"
        lost = " | ".join(f"{self.lost[name]} of {ROUNDS}" for name in
                          ("stopped_then_asks", "asks_then_stopped", "restarted"))
        fenced = f"{self.fenced_lost} of {3 * ROUNDS}" if self.name == "pawl" else "no token"
        return (f"| {self.name} | {lost} | {fenced} | {statistics.median(self.takeovers):.2f}, "
                f"at most {max(self.takeovers):.2f} |")


def section():
    """The part of the page: text and table."""
    found = drivers()
    with tempfile.TemporaryDirectory(prefix="pawl-judge-") as folder:
        path = os.path.join(folder, "judge")
        process = subprocess.Popen(
            [os.path.join(peers.SOURCE, "build", "tests", "fault_injection", "resource_server"), path,
             os.path.join(folder, "log")], stdin=subprocess.PIPE)
        while not os.path.exists(path):
            time.sleep(0.01)
        trials = [Trial(name, command, Judge(path)) for name, command in found.items()]
        threads = [threading.Thread(target=trial.run) for trial in trials]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        process.stdin.close()
        process.wait()
    with open(os.path.join(peers.SOURCE, "bench", "judge.head.md"), encoding="utf-8") as file:
        head = file.read()
    return head.replace("{lease}", str(LEASE_S)) + "\n".join(trial.row() for trial in trials)


def main():
    text = section()
    print(text)
    if WANTED:
        return
    with open(PAGE, encoding="utf-8") as file:
        page = file.read()
    page = re.sub(re.escape(TITLE) + r"\n.*?(?=\n## )", lambda _: text + "\n", page, flags=re.S)
    with open(PAGE, "w", encoding="utf-8") as file:
        file.write(page)


if __name__ == "__main__":
    main()
