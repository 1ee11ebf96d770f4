"""Thousands of waiters on one lock or on many. Set PAWL_TEST_FULL=1 for the full size."""

import re
import time

import pytest

import redis_format
import waiting_harness as harness
from waiting_harness import FULL, SLOW


class Scale(harness.Case):
    def test_one_release_wakes_one_of_five_thousand(self):
        n = 5000 if FULL else 1000
        holder = self.actor()
        holder.hold("h")
        waiters = [self.actor() for _ in range(5)]
        for i, actor in enumerate(waiters):
            actor.send("line", f"w{i}.", n // 5, "k", 30000, 600000, -1)
        self.await_queued(5 * harness.FIFO_WAITERS)
        before = self.stats()
        holder.release("h")
        harness.await_true(lambda: sum(len(a.find("got")) for a in waiters) == 1, "one is served")
        began = time.monotonic()
        harness.await_true(lambda: time.monotonic() > began + 1, "a second")
        seconds = time.monotonic() - began
        self.assertEqual(sum(len(a.find("got")) for a in waiters), 1)
        after = self.stats()
        # The second message invites the successor, if that is in another process.
        self.assertIn(after.get("publish", 0) - before.get("publish", 0), (1, 2))
        scripts = after["evalsha"] - before["evalsha"]
        self.assertLess(scripts, 6 * 5 * seconds * SLOW)

    @pytest.mark.overload  # the server must serve the crowd and still renew leases of 1.5 s
    def test_waiters_on_many_locks(self):
        n = 10000 if FULL else 2000
        holder, waiter = self.actor(), self.actor()
        holder.send("each", "h", n, "k", 600000, 60000, -1)
        for i in range(n):
            self.assertEqual(holder.got(f"h{i}", limit=60).result, "PAWL_OK")
        # The waiting process also holds locks with short leases.
        for i in range(20):
            waiter.hold(f"r{i}", f"renewed{i}", lease=1500 * SLOW)
        clients = len(self.db.command("CLIENT", "LIST").splitlines())
        memory = int(waiter.query("rss")[0])
        asked = self.cpu_wait()
        waiter.send("each", "w", n, "k", 30000, 600000, 0)
        harness.await_true(lambda: int(waiter.query("stats")[4]) >= n, f"{n} waiters", 60)
        time.sleep(2)
        memory = int(waiter.query("rss")[0]) - memory
        before = self.cpu_wait()
        during = [int(x) / 1e3 for x in waiter.query("tries", "free", 1000, limit=60)]
        extending = [int(x) / 1e3 for x in waiter.query("extends", "r0", 1000, limit=60)]
        more = len(self.db.command("CLIENT", "LIST").splitlines()) - clients
        channels = self.db.command("PUBSUB", "CHANNELS")
        late = int(waiter.query("stats")[3])
        self.assertLessEqual(more, 1)  # one subscriber
        self.assertEqual(len(channels), 1)
        if SLOW == 1:  # under a sanitizer, most of the memory is the sanitizer's own
            self.assertLess(memory / n, 6000)
        self.assert_in_time(during[1] / 1e6, 0.05 * SLOW, before)
        self.assert_in_time(extending[1] / 1e6, 0.05 * SLOW, before)
        if self.cpu_wait() - asked < 0.25 and SLOW == 1:  # 0.25 s makes a renewal late
            self.assertEqual(late, 0)
        for i in range(20):
            self.assertEqual(waiter.check(f"r{i}"), "PAWL_OK")
        # Every waiter acquires once the locks are released.
        for i in range(n):
            holder.send("rel", f"h{i}")
        for i in range(n):
            self.assertEqual(waiter.got(f"w{i}", limit=60).result, "PAWL_OK")

    def test_burst_respects_in_flight_window(self):
        """The in-flight window limits acquires but does not block a release."""
        relay = self.relay()
        actor = self.actor("command_timeout_ms=20000", "release_timeout_ms=20000", url=relay.url)
        actor.hold("h")
        sent, held_back = bytearray(), [True]

        def change(number, to_server, data):
            if to_server:
                sent.extend(data)
            while held_back and not to_server:
                time.sleep(0.01)
            return data

        def n_sent():
            """Acquires share commands, so count their lock names."""
            return len(re.findall(rb"\nb\d+\r", sent)) + sent.count(b"$4\r\nHDEL\r\n")

        relay.change = change
        actor.send("each", "w", 2000, "b", 30000, 60000, 0)
        harness.await_true(lambda: n_sent() == 64, "64 requests")
        actor.send("rel", "h")
        harness.await_true(lambda: n_sent() == 65, "a release")
        time.sleep(0.2)
        self.assertEqual(n_sent(), 65)
        held_back.clear()
        for i in range(2000):
            self.assertEqual(actor.wait("rel", f"w{i}").result, "PAWL_OK")

    def test_a_burst_does_not_cut_the_connection_to_a_slow_server(self):
        relay = self.relay()
        actor = self.actor(url=relay.url)
        actor.hold("warm", hold=0)
        actor.wait("rel", "warm")

        def change(number, to_server, data):
            if to_server:
                time.sleep(0.0025 * data.count(b"$7\r\nEVALSHA\r\n"))
            return data

        relay.change = change
        connections = len(relay.pairs)
        actor.send("each", "w", 800, "b", 30000, 60000, 0)
        for i in range(800):
            self.assertEqual(actor.got(f"w{i}").result, "PAWL_OK")
        self.assertEqual(len(relay.pairs), connections)

    def test_full_queue_is_reported(self):
        holder, waiter, late = self.actor(), self.actor(), self.actor()
        holder.hold("h")
        self.acq_queued(waiter, "first", hold=0)
        queue = self.queue_key()
        redis_format.repeat_first_waiter(self.redis, queue, 9999)
        self.db.command("CONFIG", "SET", "slowlog-log-slower-than", 0)
        self.db.command("SLOWLOG", "RESET")
        before = self.cpu_wait()
        late.acq("late", wait=10000)
        got = late.got("late")
        self.assertEqual(got.result, "PAWL_EQUEUEFULL")
        self.assert_in_time(got.took, 1 * SLOW)  # fails without waiting
        late.acq("try", wait=0)
        self.assertEqual(late.got("try").result, "PAWL_EBUSY")
        redis_format.drop_waiter(self.redis, queue, 9999)
        late.acq("again", wait=300)
        self.assertEqual(late.got("again").result, "PAWL_EBUSY")
        # Scripts stay fast on a full queue.
        holder.send("rel", "h")
        self.assertEqual(waiter.got("first").result, "PAWL_OK")
        took = [
            entry[2] / 1000
            for entry in self.db.command("SLOWLOG", "GET", 128)
            if entry[3][0].upper() == b"EVALSHA"
        ]
        self.assert_in_time(max(took) / 1000, 0.05 * SLOW, before)
