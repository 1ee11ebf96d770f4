"""Queue positions across processes, and the cost of a handoff."""

import time

import redis_format
import waiting_harness as harness
from waiting_harness import PROVISIONAL_S, SLOW


class Order(harness.Case):
    def test_rejoined_waiter_keeps_position_in_long_queue(self):
        holder, waiters = self.actor(), self.actor()
        holder.hold("h")
        waiters.send("line", "w", 100, "k", 30000, 60000, 0)
        self.await_queued(harness.FIFO_WAITERS)
        redis_format.drop_waiter(self.redis, self.queue_key(), 0)
        self.await_queued(harness.FIFO_WAITERS)
        time.sleep(PROVISIONAL_S)
        holder.send("rel", "h")
        out = holder.wait("out", "h")
        self.assert_in_time(waiters.got("w0").at - out.at, 0.3 * SLOW)
        waiters.wait("rel", "w99")
        self.assertEqual(
            [event.name for event in self.grants()], ["h"] + [f"w{i}" for i in range(100)]
        )

    def test_timed_out_paused_waiter_is_skipped(self):
        holder, stopped, live = self.actor(), self.actor(), self.actor()
        holder.hold("h")
        self.acq_queued(stopped, "stopped", wait=300)
        self.acq_queued(live, "live")
        stopped.stop()
        time.sleep(0.5)
        holder.send("rel", "h")
        out = holder.wait("out", "h")
        self.assert_in_time(live.got("live").at - out.at, 0.3 * SLOW)
        stopped.resume()
        self.assertEqual(stopped.got("stopped").result, "PAWL_EBUSY")


class Names(harness.Case):
    server_options = {"cluster": True}

    def test_names_with_braces_share_their_slot(self):
        holder, waiter = (self.actor(url=self.redis.url + "?recovery_period=0") for _ in range(2))
        for n, key in enumerate(["a}b", "{}x", "x{y}z", "}", "a{b}c}", "{", "{{x}}", "{é", "a%b"]):
            holder.hold(f"h{n}", key)
            waiter.acq(f"w{n}", key, hold=0)
            harness.await_true(lambda: int(waiter.query("stats")[1]) == 1, "a wait")
            harness.await_true(lambda: redis_format.queue_keys(self.redis), "a queue")
            holder.send("rel", f"h{n}")
            self.assertEqual(waiter.got(f"w{n}").result, "PAWL_OK", key)
            waiter.wait("rel", f"w{n}")


class Cost(harness.Case):
    def test_a_handoff_is_one_command_and_one_message(self):
        n_clients = 12
        n = n_clients * harness.FIFO_WAITERS
        actors = [self.actor() for _ in range(1 + n_clients)]
        actors[0].hold("h")
        for i, actor in enumerate(actors[1:]):
            actor.send("line", f"a{i}.", harness.FIFO_WAITERS, "k", 30000, 60000, 0)
            self.await_queued((i + 1) * harness.FIFO_WAITERS)
        start, before = time.monotonic(), self.stats()
        actors[0].send("rel", "h")
        for i, actor in enumerate(actors[1:]):
            for j in range(harness.FIFO_WAITERS):
                actor.wait("rel", f"a{i}.{j}")
        after = self.stats()
        calls = {name: after.get(name, 0) - before.get(name, 0) for name in after}
        scripts = calls.get("evalsha", 0) + calls.get("eval", 0)
        published = calls.get("publish", 0)
        # Each client confirms its first handoff, and sends two heartbeats per second until then.
        n_heartbeats = n_clients * (1 + 2 * (time.monotonic() - start))
        self.assertLessEqual((scripts - n_heartbeats) / n, 1.1)
        # A handoff to the releaser's own waiter is in the reply and needs no message.
        self.assertLessEqual(published, n)
        self.assertEqual([event.result for event in self.grants()], ["PAWL_OK"] * (n + 1))
        self.assert_no_overlap()

    def test_handoff_within_a_client_needs_no_confirmation(self):
        relay = self.relay()
        client = self.actor("command_timeout_ms=60000", url=relay.url)
        client.hold("first")
        self.acq_queued(client, "h")
        client.release("first")  # loads the script
        client.got("h")
        self.acq_queued(client, "w")
        # A release names only a waiter that its client knows to be queued. The reply to this query
        # arrives after the one that says so.
        client.await_waiters(1)
        old_holds = redis_format.hold_ids(self.db.command, "k")

        def drop_requests_after_the_handoff(_number, to_server, data):
            is_late = to_server and redis_format.hold_ids(self.redis, "k") != old_holds
            return b"" if is_late else data

        relay.change = drop_requests_after_the_handoff
        client.send("rel", "h")
        self.assertEqual(client.got("w").result, "PAWL_OK")
        self.assertGreater(self.db.command("PTTL", "k"), 20000)
        del relay.change
        relay.cut()

    def test_next_waiter_of_a_hot_lock_gets_the_full_lease(self):
        relay, messages = self.relay(), []
        relay.change = lambda _number, _to_server, data: messages.append(data) or data
        actors = [self.actor(url=relay.url), self.actor(url=relay.url)]
        actors[1].hold("h")
        for i in range(10):
            self.acq_queued(actors[i % 2], f"w{i}", hold=30)
        actors[1].send("rel", "h")
        actors[1].wait("rel", "w9")
        self.assertIn(b" full\r\n", b"".join(messages))
        self.assert_no_overlap()

    def test_a_release_notifies_only_the_first_two_waiters(self):
        n = 2 * harness.FIFO_WAITERS
        holder = self.actor()
        holder.hold("h")
        actors = [self.actor(), self.actor()]
        for i in range(n):
            self.acq_queued(actors[i % 2], f"w{i}", hold=0)
        before = self.stats()
        holder.send("rel", "h")
        for i in range(n):
            actors[i % 2].wait("rel", f"w{i}")
        published = self.stats().get("publish", 0) - before.get("publish", 0)
        self.assertEqual(published, 2 * n - 1)
        self.assertEqual(
            [event.name for event in self.grants()], ["h"] + [f"w{i}" for i in range(n)]
        )
