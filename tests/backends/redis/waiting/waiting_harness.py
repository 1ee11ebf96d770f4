"""The base class of the wait queue tests. Their time bounds allow for the measured CPU wait."""

import contextlib
import glob
import os
import re
import unittest

import redis_format
from actor import Actor
from cases import await_true
from proxy import Proxy
from stores.base import free_port  # noqa: F401
from stores.redis import RedisServer

# Scales time bounds under a sanitizer or Valgrind.
SLOW = 5 if os.environ.get("PAWL_SANITIZE") else 1
FULL = os.environ.get("PAWL_TEST_FULL") == "1"
PROVISIONAL_S = 1.5
HEARTBEAT_S = 0.5
FIFO_WAITERS = 16  # of one client, in the queue of one lock


def cpu_wait(*pids):
    """Return the seconds that these processes' threads have spent waiting for a CPU."""
    total = 0
    for pid in pids:
        for path in glob.glob(f"/proc/{pid}/task/*/schedstat"):
            try:
                with open(path, encoding="ascii") as file:
                    total += int(file.read().split()[1])
            except (FileNotFoundError, ProcessLookupError):
                pass  # the thread exited
    return total / 1e9


MESSAGE = re.compile(rb"\*3\r\n\$7\r\nmessage\r\n.*", re.S)


def with_full_lease(message):
    """Turn the Pub/Sub message of a provisional grant into that of a successor."""
    head, _, payload, _ = message.rsplit(b"\r\n", 3)
    payload += b" full"
    return b"%s\r\n$%d\r\n%s\r\n" % (head, len(payload), payload)


class Case(unittest.TestCase):
    """A test with a private server (self.redis) and a connection to it (self.db)."""

    server_args = ()
    server_options = {}

    def setUp(self):
        self.stack = contextlib.ExitStack()
        self.addCleanup(self.stack.close)
        self.redis = self.stack.enter_context(RedisServer(*self.server_args, **self.server_options))
        self.db = self.stack.enter_context(self.redis.client(timeout=60))
        self.actors = []
        self.taken = 0

    def actor(self, *options, url=None):
        self.actors.append(self.stack.enter_context(Actor(url or self.redis.url, *options)))
        return self.actors[-1]

    def relay(self):
        return self.stack.enter_context(Proxy(self.redis.socket))

    def queue_key(self, key="k"):
        return redis_format.queue_keys(self.db.command, key)[0]

    def n_queued(self, key="k"):
        return redis_format.n_waiters(self.db.command, key)

    def await_queued(self, n, key="k"):
        await_true(lambda: self.n_queued(key) == n, f"{n} waiters in the queue of {key}")

    def acq_queued(self, actor, name, key="k", **kwargs):
        """Start an acquire and wait until it is queued."""
        n = self.n_queued(key)
        actor.acq(name, key, **kwargs)
        await_true(lambda: self.n_queued(key) == n + 1, f"{name} in the queue of {key}")

    def handoff_s(self, holder, waiter, name="w"):
        """Release the hold "h", and return the seconds until the waiter has the lock."""
        holder.send("rel", "h")
        got = waiter.got(name)
        self.assertEqual(got.result, "PAWL_OK")
        return got.at - holder.wait("out", "h").at

    def stats(self):
        """Return the server's call count for each command."""
        calls = {}
        for line in self.db.command("INFO", "commandstats").decode().splitlines():
            match = re.match(r"cmdstat_(\S+?):calls=(\d+)", line)
            if match:
                calls[match[1]] = int(match[2])
        return calls

    def grants(self, kind="got"):
        """All grants of all actors in the order of their tokens."""
        found = [
            event
            for actor in self.actors
            for event in actor.find(kind)
            if event.result == "PAWL_OK"
        ]
        return sorted(found, key=lambda event: event.token)

    def assert_no_overlap(self):
        """Assert that no grant falls between another grant and the start of its release."""
        spans = []
        for actor in self.actors:
            outs = {}
            for event in actor.find("out"):
                outs.setdefault(event.name, []).append(event.at)
            seen = {}
            for event in actor.find("got"):
                if event.result == "PAWL_OK":
                    n = seen.get(event.name, 0)
                    seen[event.name] = n + 1
                    end = outs.get(event.name, [])
                    spans.append((event.at, end[n] if n < len(end) else None, event))
        spans.sort(key=lambda span: span[0])
        for (_, end, one), (begin, _, other) in zip(spans, spans[1:]):
            if end is not None:
                self.assertLessEqual(end, begin, f"{one} and {other} overlap")

    def cpu_wait(self):
        """Return this test's total CPU wait in seconds. It never decreases."""
        actors = [actor.process.pid for actor in self.actors]
        self.taken = max(self.taken, cpu_wait(os.getpid(), self.redis.pid, *actors))
        return self.taken

    def assert_in_time(self, took, bound, before=0):
        """Assert a bound in seconds, allowing for CPU wait since cpu_wait() returned `before`."""
        self.assertLess(took, bound + self.cpu_wait() - before)
