"""A pawl client in a process of its own. actor.c lists its commands."""

import collections
import os
import signal
import subprocess
import threading

from cases import BUILD, TIMEOUT_S, await_true

ACTOR = os.path.join(BUILD, "tests/lib/actor")
NO_RENEW = 1  # PAWL_NO_RENEW


class Event:
    """One line of actor output: kind name result time_ns ..."""

    def __init__(self, words):
        self.words = words
        self.kind = words[0]
        self.name = words[1] if len(words) > 1 else ""
        self.result = words[2] if len(words) > 2 else ""

    @property
    def at(self):
        """Seconds on time.monotonic()."""
        return int(self.words[3]) / 1e9

    @property
    def took(self):
        return int(self.words[4]) / 1e9

    @property
    def token(self):
        return int(self.words[5])

    def __repr__(self):
        return " ".join(self.words)


class Actor:
    def __init__(self, url, *options, log=None, env=None, prefix=()):
        self.events = []
        self.found = collections.defaultdict(list)  # the events, by the arguments of find()
        self.changed = threading.Condition()
        self.sent = 0
        self.process = subprocess.Popen(
            [*prefix, ACTOR, url, *options],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            env=env and {**os.environ, **env},
            text=True,
            bufsize=1,
        )
        self.thread = threading.Thread(target=self.read, daemon=True)
        self.thread.start()
        self.wait("ready")

    def read(self):
        for line in self.process.stdout:
            event = Event(line.split())
            with self.changed:
                self.events.append(event)
                self.found[event.kind, None].append(event)
                self.found[event.kind, event.name].append(event)
                self.changed.notify_all()

    def send(self, *words):
        self.process.stdin.write(" ".join(str(word) for word in words) + "\n")
        self.process.stdin.flush()

    def find(self, kind, name=None):
        with self.changed:
            return list(self.found[kind, name])

    def wait(self, kind, name=None, n=1, limit=None):
        """Wait for the n-th event with this kind and name, and return it."""
        with self.changed:
            self.changed.wait_for(lambda: len(self.find(kind, name)) >= n, limit or TIMEOUT_S)
        found = self.find(kind, name)
        assert len(found) >= n, f"no {kind} of {name or 'any'}; last events: {self.events[-5:]}"
        return found[n - 1]

    def query(self, *words, limit=None):
        """Send a command and return the words of its reply."""
        n = len(self.find(words[0]))
        self.send(*words)
        return self.wait(words[0], n=n + 1, limit=limit).words[1:]

    def acq(self, name, key="k", lease=30000, wait=60000, hold=-1, flags=0, owner="-"):
        self.send("acq", name, key, lease, wait, hold, flags, owner)

    def acquire(self, name, **options):
        """Like acq(), but waits for the result and returns it."""
        self.acq(name, **options)
        return self.got(name).result

    def attempt(self, key="k", **options):
        """Try a lock once under a new name, and return the event of the result."""
        self.sent += 1
        self.acq(f"try-{self.sent}", key, wait=0, **options)
        return self.got(f"try-{self.sent}")

    def acquire_despite_refusals(self, name, **options):
        """Like acquire(), for a store that may refuse every attempt.

        The result is indeterminate if a retry happens to be in flight at the wait timeout. A try
        then gets the store's reply.
        """
        result = self.acquire(name, **options)
        if result == "PAWL_EINDETERMINATE":
            return self.acquire(f"{name}-try", **{**options, "wait": 0})
        return result

    def cancel(self, name):
        """Cancel an acquire and return its result."""
        self.send("cancel", name)
        return self.got(name).result

    def release(self, name):
        n = len(self.find("rel", name))
        self.send("rel", name)
        return self.wait("rel", name, n + 1).result

    def check(self, name):
        return self.query("check", name)[1]

    def holds(self, name):
        return self.check(name) in ("PAWL_OK", "PAWL_EUNCONFIRMED")

    def await_check(self, name, result):
        await_true(lambda: self.check(name) == result, f"{result} for {name}")

    def await_waiters(self, count, key="k"):
        await_true(lambda: self.query("inspect", key)[3:4] == [str(count)], f"{count} waiters")

    def hold(self, name, key="k", lease=30000, hold=-1, owner="-"):
        """Acquire a free lock."""
        self.acq(name, key, lease, 5000, hold, 0, owner)
        event = self.wait("got", name)
        assert event.result == "PAWL_OK", event
        return event

    def hold_many(self, count, lease):
        """Acquire the free locks k0, k1, ... at once, as h0, h1, ... Returns the events."""
        self.send("each", "h", count, "k", lease, 60000, -1)
        events = [self.got(f"h{i}") for i in range(count)]
        assert {event.result for event in events} == {"PAWL_OK"}
        return events

    def losses(self, count):
        """The reason for each lock of hold_many() that is no longer held, by its number."""
        return {i: self.check(f"h{i}") for i in range(count) if not self.holds(f"h{i}")}

    def failed_renewals(self):
        return int(self.query("stats")[5])

    def got(self, name, limit=None):
        return self.wait("got", name, limit=limit)

    def stop(self):
        os.kill(self.process.pid, signal.SIGSTOP)
        # SIGSTOP is asynchronous. WNOWAIT leaves the child to be reaped later.
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def resume(self):
        os.kill(self.process.pid, signal.SIGCONT)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        self.thread.join()
        self.process.stdin.close()
        self.process.stdout.close()
