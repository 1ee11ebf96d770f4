#!/usr/bin/env python3
"""Redis time per script call beside the plain recipe's: ./dev bench scripts

A private redis-server runs each script in batches, round-robin, and counts their time itself (INFO
commandstats, EVALSHA). The smallest mean of a batch is printed: what disturbs a batch only adds to
it. The recipe is the usual one with a hash of owner and count (exists, hset, pexpire; hexists,
hincrby, del). It has no queue: the second table is about a lock that others wait for, with the
number of commands that each script runs."""
import os
import re
import sys

SOURCE = os.path.realpath(os.path.join(__file__, "../.."))
sys.path[:0] = [os.path.join(SOURCE, "tests", "lib"), os.path.join(SOURCE, "tests", "script")]

import scripts  # noqa: E402
from redis_server import RedisServer  # noqa: E402

BATCHES = int(os.environ.get("BATCHES", "60"))
CALLS = 300
OWNER = "00112233445566778899aabbccddeeff"
LEASE = 10000
FAR_US = 9 * 10**15
WHO = "host 12 345 abcdef01"
HERE, THERE = "pawl:i:" + "1" * 32, "pawl:i:" + "2" * 32

RECIPE = {
    "acquire": """if redis.call('exists', KEYS[1]) == 0 then
  redis.call('hset', KEYS[1], ARGV[1], 1)
  redis.call('pexpire', KEYS[1], ARGV[2])
  return nil
end
return redis.call('pttl', KEYS[1])""",
    "release": """if redis.call('hexists', KEYS[1], ARGV[1]) == 0 then return nil end
if redis.call('hincrby', KEYS[1], ARGV[1], -1) > 0 then
  redis.call('pexpire', KEYS[1], ARGV[2])
  return 0
end
redis.call('del', KEYS[1])
return 1""",
    "renew": """if redis.call('hexists', KEYS[1], ARGV[1]) == 1 then
  redis.call('pexpire', KEYS[1], ARGV[2])
  return 1
end
return 0""",
}


class Lapsed(Exception):
    """A claim of 1.5 s ended before its batch did: the machine is busy, and the round void."""


class Bench:
    def __init__(self, client):
        self.client = client
        self.sha = {}
        self.commands = {}
        for kind, texts in (("pawl", scripts.TEXTS), ("recipe", RECIPE)):
            for name, text in texts.items():
                self.sha[kind, name] = client.command("SCRIPT", "LOAD", text)

    def call(self, which, keys, *args):
        return self.client.command("EVALSHA", self.sha[which], len(keys), *keys, *args)

    def keys(self, number):
        name = f"k{number}"
        return [name, f"pawl:q:{{0}}:{name}", "pawl:f:{0}"]

    def batch(self, step, name=None):
        """Mean us of Redis time of the EVALSHA calls that step(i) makes; @name: count commands."""
        self.client.command("CONFIG", "RESETSTAT")
        for number in range(CALLS):
            step(number)
        stats = self.client.command("INFO", "commandstats").decode()
        calls, usec = re.search(r"cmdstat_evalsha:calls=(\d+),usec=(\d+)", stats).groups()
        if name:
            inner = re.findall(r"cmdstat_(?!evalsha|config|info)\S+:calls=(\d+)", stats)
            self.commands[name] = sum(map(int, inner)) / int(calls)
        return int(usec) / int(calls)

    def pawl_acquire(self, number):
        answer = self.call(("pawl", "acquire"), self.keys(number), OWNER, scripts.hold_id(number),
                           LEASE, 180000, FAR_US, 0, WHO)
        if not isinstance(answer, int):
            raise RuntimeError(f"acquire answered {answer}")
        return answer

    def pawl_release(self, number):
        self.call(("pawl", "release"), self.keys(number), OWNER, scripts.hold_id(number), 0, "")

    def join(self, number, place, subscriber):
        """Waiter number @place of a held lock."""
        owner, hold_id = f"{place:032x}", scripts.hold_id(1000 * place + number)
        answer = self.call(("pawl", "acquire"), self.keys(number), owner, hold_id, LEASE, 180000,
                           FAR_US, 0, WHO, subscriber, self.entry(hold_id, owner, subscriber), 0, 0)
        if answer[0] != scripts.QUEUED:
            raise RuntimeError(f"acquire answered {answer}")

    def entry(self, hold_id, owner, subscriber):
        """As src/backend/redis/lock/commands.c makes it."""
        return f"w{hold_id}\n{subscriber}\nv1 0 0\n{LEASE}\n180000\n0\n1795000000000\n{owner}\n{WHO}"

    def pass_on(self, number, place, subscriber):
        """The holder, once waiter number @place, releases; one more waits."""
        owner = f"{place:032x}" if place else OWNER
        answer = self.call(("pawl", "release"), self.keys(number), owner,
                           scripts.hold_id(1000 * place + number), 0, subscriber)
        if not isinstance(answer, int) and answer[0] != 0:
            raise Lapsed(f"release answered {answer}")

    def measure_queue(self):
        """A lock held and three who wait for it; then each gives it to the next."""
        self.batch(self.pawl_acquire)
        self.batch(lambda i: self.join(i, 1, THERE))
        self.batch(lambda i: self.join(i, 2, THERE))
        times = {"join the queue": self.batch(lambda i: self.join(i, 3, THERE), "join the queue")}
        for place, name, subscriber in ((0, "release to another client", HERE),
                                   (1, "release to the same client", THERE)):
            times[name] = self.batch(lambda i, p=place, b=subscriber: self.pass_on(i, p, b), name)
        for place in (2, 3):
            self.batch(lambda i, p=place: self.pass_on(i, p, HERE))
        return times

    def recipe(self, name, number):
        self.call(("recipe", name), [f"k{number}"], OWNER, LEASE)

    def renew_hundred(self, tokens):
        names = [f"k{number}" for number in range(100)]
        args = [part for token in tokens[:100] for part in (OWNER, token, LEASE)]
        self.call(("pawl", "renew"), names, *args)

    def measure(self):
        """One round: each script once, in turn."""
        tokens = []
        times = {}
        times["pawl", "acquire"] = self.batch(lambda i: tokens.append(self.pawl_acquire(i)))
        times["pawl", "renew"] = self.batch(lambda i: self.renew_hundred(tokens)) / 100
        times["pawl", "release"] = self.batch(self.pawl_release)
        for name in ("acquire", "renew", "release"):
            times["recipe", name] = self.batch(lambda i, name=name: self.recipe(name, i))
        return times


def main():
    with RedisServer() as server, server.client() as listener:
        client = server.client()
        listener.command("SUBSCRIBE", THERE)
        version = re.search(r"redis_version:(\S+)", client.command("INFO", "server").decode())[1]
        bench = Bench(client)
        best = {}
        for _ in range(BATCHES):
            try:
                times = bench.measure() | bench.measure_queue()
            except Lapsed:
                client.command("FLUSHALL")
                continue
            for which, usec in times.items():
                best[which] = min(usec, best.get(which, usec))
    print(f"Redis {version}, {BATCHES} rounds of {CALLS} calls; us of Redis time per call")
    print(f"{'script':<28}{'pawl':>8}{'recipe':>8}{'ratio':>8}")
    for name, label in (("acquire", "acquire"), ("release", "release"),
                        ("renew", "renew (100 locks, per lock)")):
        ours, theirs = best["pawl", name], best["recipe", name]
        print(f"{label:<28}{ours:>8.2f}{theirs:>8.2f}{ours / theirs:>8.2f}")
    print(f"{'while others wait':<28}{'pawl':>8}{'commands':>10}")
    for name, commands in bench.commands.items():
        print(f"{name:<28}{best[name]:>8.2f}{commands:>10.1f}")


main()
