#!/usr/bin/env python3
"""What a library can reach at most, beside what pawl reaches: ./dev bench raw

A private redis-server; plain blocking sockets without any library on one side, pawl on the other.
The raw pair of acquire and release runs twice: with the usual recipe, and with pawl's own scripts,
so that what the client costs can be told from what the scripts cost. All take turns, and ratios are
taken within a round: noise hits both sides. CORE=0 puts all on that core: no wake-up of another,
idle one is in the times then."""
import hashlib
import json
import os
import statistics
import subprocess
import sys
import time

SOURCE = os.path.realpath(os.path.join(__file__, "../.."))
sys.path[:0] = [os.path.join(SOURCE, "tests", "lib"), os.path.join(SOURCE, "tests", "script")]

import scripts  # noqa: E402
from redis_server import RedisServer  # noqa: E402
from resp import Client  # noqa: E402

BUILD = os.path.join(SOURCE, "build")
ROUNDS = int(os.environ.get("ROUNDS", "7"))
RUN_MS = int(os.environ.get("RUN_MS", "400"))
HANDOVERS, PERIOD_MS = 20, 320
FAR_US = 9 * 10**15
OWNER = "0011223344556677%%%%%%%%ccddeeff"
HOLD_ID = "ffeeddccbbaa9988%%%%%%%%66554433"

RECIPE = ["""if redis.call('exists', KEYS[1]) == 0 then
  redis.call('hset', KEYS[1], ARGV[1], 1)
  redis.call('pexpire', KEYS[1], ARGV[2])
  return nil
end
return redis.call('pttl', KEYS[1])""",
          """if redis.call('hexists', KEYS[1], ARGV[1]) == 0 then return nil end
if redis.call('hincrby', KEYS[1], ARGV[1], -1) > 0 then
  redis.call('pexpire', KEYS[1], ARGV[2])
  return 0
end
redis.call('del', KEYS[1])
return 1"""]


class Recorder:
    """Takes the words of a script call and sends nothing."""

    def command(self, *words):
        return words


class Limits:
    def __init__(self, server):
        self.server = server
        self.results = {}
        with server.client() as client:
            shipped = scripts.Scripts(Recorder(), "raw:@@@@")
            scripts.hold_id = lambda _: HOLD_ID
            calls = [shipped.acquire(owner=OWNER, lease=10000, not_after=FAR_US),
                     shipped.release(owner=OWNER)]
            self.ping = [self.write("ping", "PING")]
            self.pawl = [self.write(f"pawl{i}", *self.by_sha(client, call))
                         for i, call in enumerate(calls)]
            self.recipe = [self.write(f"recipe{i}", *self.by_sha(
                client, ["EVAL", text, 1, "recipe:@@@@", OWNER, 10000]))
                for i, text in enumerate(RECIPE)]

    @staticmethod
    def by_sha(client, words):
        client.command("SCRIPT", "LOAD", words[1])
        return ["EVALSHA", hashlib.sha1(words[1].encode()).hexdigest(), *words[2:]]

    def write(self, name, *words):
        path = self.server.path(name)
        with open(path, "wb") as file:
            file.write(Client.encode(*words))
        return path

    def note(self, name, value):
        self.results.setdefault(name, []).append(value)

    def run(self, program, *args):
        out = subprocess.run([os.path.join(BUILD, program), *map(str, args)], check=True,
                             stdout=subprocess.PIPE, text=True).stdout
        return json.loads(out)

    def loop(self, connections, frames):
        return self.run("bench/rawloop", self.server.port, RUN_MS, connections, *frames)

    def peer(self, mode, *args):
        return self.run("bin/pawl-peer", "pawl", f"127.0.0.1:{self.server.port}", mode,
                        f"ms={RUN_MS}", *args)

    def one_caller(self):
        ours = self.peer("w1", "key=w1")
        self.note("PING", self.loop(1, self.ping)["p50_0"])
        for name, frames in (("recipe", self.recipe), ("scripts", self.pawl)):
            limit = self.loop(1, frames)
            self.note(f"{name} acquire", limit["p50_0"])
            self.note(f"{name} release", limit["p50_1"])
        self.note("acquire", ours["acq50"])
        self.note("release", ours["rel50"])

    def many_callers(self):
        self.note("recipe pairs", self.loop(64, self.recipe)["rounds_s"])
        self.note("scripts pairs", self.loop(64, self.pawl)["rounds_s"])
        self.note("pairs", self.peer("w2", "key=w2", "workers=64")["pairs_s"])

    def handoff(self, number):
        """From the return of a release to the return of the waiter's acquire; raw: from PUBLISH to
        the message read. Both processes sleep until then."""
        self.note("message", self.run("bench/rawpub", self.server.port, HANDOVERS * 3, 20)["p50"])
        start = time.monotonic_ns() + 500 * 10**6
        args = [f"key=w4-{number}", f"reps={HANDOVERS}", f"period={PERIOD_MS}", f"t0={start}"]
        peers = [subprocess.Popen([os.path.join(BUILD, "bin", "pawl-peer"), "pawl",
                                   f"127.0.0.1:{self.server.port}", mode, *args],
                                  stdout=subprocess.PIPE, text=True)
                 for mode in ("w4hold", "w4wait")]
        released, acquired = (json.loads(peer.communicate()[0])["t"] for peer in peers)
        self.note("handoff", statistics.median((b - a) / 1000
                                                 for a, b in zip(released, acquired)))

    def line(self, label, ours, raw):
        """Medians, and the median of the ratios within the rounds."""
        a, b = self.results[ours], self.results[raw]
        ratio = statistics.median(x / y for x, y in zip(a, b))
        print(f"{label:<58}{statistics.median(b):>10.1f}{statistics.median(a):>10.1f}{ratio:>8.2f}")


def main():
    if "CORE" in os.environ:
        os.sched_setaffinity(0, {int(os.environ["CORE"])})
    with RedisServer(tcp=True) as server:
        limits = Limits(server)
        for number in range(ROUNDS):
            limits.one_caller()
            limits.many_callers()
            if number < 3:
                limits.handoff(number)
    print(f"PING: {statistics.median(limits.results['PING']):.1f} us; medians of {ROUNDS} rounds")
    print(f"{'':<58}{'raw':>10}{'pawl':>10}{'ratio':>8}")
    for kind, label in (("scripts", "pawl's scripts"), ("recipe", "the usual recipe")):
        limits.line(f"one caller, {label}: acquire, us", "acquire", f"{kind} acquire")
        limits.line(f"one caller, {label}: release, us", "release", f"{kind} release")
        limits.line(f"64 callers, {label}: pairs/s", "pairs", f"{kind} pairs")
    limits.line("message to a sleeping process; handoff, us", "handoff", "message")


main()
