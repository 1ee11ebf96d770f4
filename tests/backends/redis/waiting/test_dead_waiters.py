"""The delay that dead or paused waiters cause for live ones."""

import hashlib
import time
from pathlib import Path

import embed
import redis_format
import waiting_harness as harness
from cases import SOURCE
from waiting_harness import PROVISIONAL_S, HEARTBEAT_S, SLOW


class Dead(harness.Case):
    def longest_script_ms(self):
        return (
            max(
                (
                    entry[2]
                    for entry in self.db.command("SLOWLOG", "GET", 1000)
                    if entry[3][0].upper().startswith(b"EVAL")
                ),
                default=0,
            )
            / 1000
        )

    def test_dead_holder_and_dead_waiters(self):
        holder, dead, live = self.actor(), self.actor(), self.actor()
        holder.hold("h", lease=2000)
        dead.send("line", "g", 100, "k", 30000, 60000, -1)
        self.await_queued(harness.FIFO_WAITERS)
        dead.kill()
        holder.kill()
        left = self.db.command("PTTL", "k") / 1000
        began = time.monotonic()
        live.acq("w", wait=30000)
        got = live.got("w")
        self.assertEqual(got.result, "PAWL_OK")
        self.assert_in_time(got.at - began, left + PROVISIONAL_S + HEARTBEAT_S * SLOW)

    def test_thousands_of_dead_waiters_are_skipped(self):
        n = 5000
        self.db.command("CONFIG", "SET", "slowlog-log-slower-than", 1000)
        holder = self.actor()
        holder.hold("h")
        dead = self.actor()
        self.acq_queued(dead, "g", wait=60000)
        redis_format.repeat_first_waiter(self.redis, self.queue_key(), n - 1)
        self.await_queued(n)
        live = self.actor()
        self.acq_queued(live, "w")
        dead.kill()
        self.db.command("SLOWLOG", "RESET")
        before = self.cpu_wait()
        holder.send("rel", "h")
        got = live.got("w")
        took = got.at - holder.wait("out", "h").at
        longest = self.longest_script_ms()
        self.assertEqual(got.result, "PAWL_OK")
        self.assert_in_time(took, 1 * SLOW, before)
        self.assert_in_time(longest / 1000, 0.05 * SLOW, before)

    def test_more_dead_waiters_than_one_script_skips(self):
        # Each has its own subscriber, so each must be detected separately.
        holder, first, live = self.actor(), self.actor(), self.actor()
        holder.hold("h")
        self.acq_queued(first, "creates-the-queue")
        first.kill()  # or its next heartbeat would join again
        queue = self.queue_key()
        redis_format.drop_waiter(self.redis, queue, 0)
        redis_format.add_dead_waiters(self.redis, queue, 70)
        self.acq_queued(live, "w")
        took = self.handoff_s(holder, live)
        self.assert_in_time(took, HEARTBEAT_S + 0.25 * SLOW)

    def test_paused_client_costs_one_provisional_grant(self):
        holder, frozen, live = self.actor(), self.actor(), self.actor()
        holder.hold("h")
        for i in range(5):
            self.acq_queued(frozen, f"f{i}", wait=20000)
        self.acq_queued(live, "w", hold=300)
        frozen.stop()
        holder.send("rel", "h")
        got = live.got("w")
        took = got.at - holder.wait("out", "h").at
        self.assertEqual(got.result, "PAWL_OK")
        self.assert_in_time(took, PROVISIONAL_S + HEARTBEAT_S * SLOW)
        # After resuming, it discards the expired grant and rejoins the queue.
        live.wait("rel", "w")
        frozen.resume()
        first = frozen.wait("got")
        self.assertEqual(first.result, "PAWL_OK")
        self.assertGreater(first.token, got.token)
        self.assertGreater(first.at, live.wait("out", "w").at)
        self.assertEqual(frozen.check(first.name), "PAWL_OK")
        self.assertTrue(redis_format.owners(self.redis, "k"))
        self.assert_no_overlap()

    def test_several_paused_clients_cost_one_provisional_grant(self):
        holder, live, *frozen = [self.actor() for _ in range(6)]
        holder.hold("h")
        for i, actor in enumerate(frozen):
            self.acq_queued(actor, f"f{i}")
        self.acq_queued(live, "w")
        for actor in frozen:
            actor.stop()
        took = self.handoff_s(holder, live)
        self.assert_in_time(took, PROVISIONAL_S + HEARTBEAT_S * SLOW)
        for actor in frozen:
            actor.resume()
        self.await_queued(len(frozen))
        live.send("rel", "w")
        for i, actor in enumerate(frozen):  # queue positions are preserved
            actor.got(f"f{i}")
            actor.release(f"f{i}")
        self.assertEqual(
            [event.name for event in self.grants()], ["h", "w", "f0", "f1", "f2", "f3"]
        )
        self.assert_no_overlap()

    def test_waiter_killed_before_confirmation(self):
        relay = self.relay()
        holder, doomed, live = self.actor(), self.actor(url=relay.url), self.actor()
        holder.hold("h")
        self.acq_queued(doomed, "d")
        self.acq_queued(live, "w")
        relay.silent = True
        holder.release("h")
        doomed.kill()
        got = live.got("w")
        took = got.at - holder.wait("out", "h").at
        self.assertEqual(got.result, "PAWL_OK")
        self.assert_in_time(took, PROVISIONAL_S + HEARTBEAT_S * SLOW)

    def holder_with_own_waiter(self):
        relay = self.relay()
        holder, live = self.actor(url=relay.url), self.actor()
        holder.hold("warm", hold=0)  # loads the scripts
        holder.wait("rel", "warm")
        holder.hold("h")
        self.acq_queued(holder, "own")
        self.acq_queued(live, "w")
        return relay, holder, live

    def test_releaser_dies_during_local_handoff(self):
        relay, holder, live = self.holder_with_own_waiter()
        # A heartbeat between the release and the kill would give the waiter its full lease.
        script = embed.expand(Path(SOURCE, "src/backend/redis/protocol/lua/heartbeat.lua"))
        heartbeat = hashlib.sha1(script.encode()).hexdigest().encode()
        relay.change = lambda number, to_server, data: (
            data.replace(heartbeat, b"0" * len(heartbeat)) if to_server else time.sleep(60)
        )
        holder.send("rel", "h")
        # The handoff to the releaser's own waiter is in the blocked reply.
        harness.await_true(lambda: self.n_queued() == 1, "the handoff")
        holder.kill()
        began = time.monotonic()
        got = live.got("w")
        self.assertEqual(got.result, "PAWL_OK")
        self.assert_in_time(got.at - began, PROVISIONAL_S + HEARTBEAT_S * SLOW)

    def test_local_handoff_survives_lost_reply(self):
        relay, holder, live = self.holder_with_own_waiter()
        cut = []
        relay.change = lambda number, to_server, data: (
            data if to_server or cut or number != 0 else cut.append(1)
        )
        holder.send("rel", "h")
        own = holder.got("own")
        self.assertEqual(own.result, "PAWL_OK")
        self.assertEqual(holder.wait("rel", "h").result, "PAWL_OK")  # despite the lost reply
        self.assertEqual(holder.check("own"), "PAWL_OK")
        self.assertFalse(live.find("got", "w"))
        holder.send("rel", "own")
        self.assertEqual(live.got("w").result, "PAWL_OK")

    def test_abandoned_queue_expires(self):
        holder, waiter, doomed_waiter = self.actor(), self.actor(), self.actor()
        holder.hold("h", lease=1000)
        self.acq_queued(waiter, "w", wait=700)
        self.acq_queued(doomed_waiter, "g")
        queue = self.queue_key()
        waiter.got("w")
        doomed_waiter.kill()
        holder.kill()
        began = time.monotonic()
        while time.monotonic() < began + 3:
            left = self.db.command("PTTL", queue)
            self.assertNotEqual(left, -1)
            self.assertLessEqual(left, 10000)
        harness.await_true(lambda: redis_format.keys_left(self.redis) == [], "no keys", 12)
        waiter.kill()
        harness.await_true(lambda: self.db.command("PUBSUB", "CHANNELS") == [], "no subscriber")

    def test_every_write_leaves_the_queue_with_an_expiry(self):
        """Under load, only token counters and the recovery marker may lack a TTL."""
        actors = [self.actor() for _ in range(3)]
        for i, actor in enumerate(actors):
            actor.send("loop", f"l{i}", "k", 1000, 1, time.monotonic_ns() + 600 * 10**9)
        harness.await_true(lambda: redis_format.queue_keys(self.redis), "a waiter")
        for _ in range(1000):
            bad = self.db.command(
                "EVAL",
                """
                local bad = {}
                for _, key in ipairs(redis.call('KEYS', '*')) do
                  if string.sub(key, 1, #ARGV[1]) ~= ARGV[1] and key ~= ARGV[2] and
                     redis.call('PTTL', key) == -1 then
                    bad[#bad + 1] = key
                  end
                end
                return bad""",
                0,
                redis_format.COUNTER_PREFIX,
                redis_format.DEFAULT_MARKER,
            )
            self.assertEqual(bad, [])
        for actor in actors:
            actor.kill()
