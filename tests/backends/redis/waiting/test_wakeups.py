"""Lost, late, early and forged handoff messages delay a waiter by at most one heartbeat."""

import threading
import time

import redis_format
import waiting_harness as harness
from waiting_harness import MESSAGE, HEARTBEAT_S, SLOW

# One heartbeat interval plus scheduling slack.
ONE_HEARTBEAT = HEARTBEAT_S + 0.25 * SLOW


class Wakeups(harness.Case):
    def test_a_handoff_by_message_is_quick(self):
        holder, waiter = self.actor(), self.actor()
        holder.hold("h")
        self.acq_queued(waiter, "w")
        self.assert_in_time(self.handoff_s(holder, waiter), 0.1 * SLOW)

    def test_a_late_subscription_costs_no_lease(self):
        relay = self.relay()
        holder, waiter = self.actor(), self.actor(url=relay.url)

        def change(number, to_server, data):
            if to_server and b"SUBSCRIBE" in data:
                time.sleep(0.5)
            return data

        relay.change = change
        holder.hold("h")
        waiter.acq("w", wait=20000)
        time.sleep(0.1)
        took = self.handoff_s(holder, waiter)
        self.assert_in_time(took, 1)

    def test_a_lost_message_costs_one_heartbeat(self):
        relay = self.relay()
        relay.change = lambda number, to_server, data: data if to_server else MESSAGE.sub(b"", data)
        holder, waiter = self.actor(), self.actor(url=relay.url)
        holder.hold("h")
        self.acq_queued(waiter, "w")
        self.assert_in_time(self.handoff_s(holder, waiter), ONE_HEARTBEAT)
        self.assertGreater(int(self.db.command("PTTL", "k")), 20000)  # the full lease
        self.assertEqual(waiter.check("w"), "PAWL_OK")

    def test_a_late_message_ends_no_newer_hold(self):
        # Before the message arrives, the lock is deleted and the same owner acquires again.
        relay = self.relay()
        holder, waiter = self.actor(), self.actor(url=relay.url)
        owner = waiter.query("owner", "twice")[0]

        def change(number, to_server, data):
            if not to_server and b"message" in data:
                self.db.command("DEL", "k")
                waiter.acq("new", wait=0, owner=owner)
                waiter.got("new")
                return harness.with_full_lease(data)
            return data

        relay.change = change
        holder.hold("h")
        self.acq_queued(waiter, "w", owner=owner)
        holder.send("rel", "h")
        old, new = waiter.got("w"), waiter.got("new")
        self.assertEqual((old.result, new.result), ("PAWL_OK", "PAWL_OK"))
        self.assertEqual(waiter.check("new"), "PAWL_OK")
        self.assertEqual(old.token, new.token)

    def test_expired_handoff_message_is_ignored(self):
        # Delay the message and the heartbeats until the provisional grant has expired and another
        # owner holds the lock.
        relay = self.relay()
        holder, other = self.actor(), self.actor()
        waiter = self.actor("command_timeout_ms=6000", url=relay.url)
        notified = []

        def change(number, to_server, data):
            if not to_server and b"message" in data and not notified:
                notified.append(time.monotonic())
                time.sleep(2.2)
            elif to_server:
                while not notified or time.monotonic() < notified[0] + 3:
                    time.sleep(0.02)
            return data

        holder.hold("h")
        self.acq_queued(waiter, "w", hold=50)
        self.acq_queued(other, "o", hold=1500)
        relay.change = change
        holder.send("rel", "h")
        self.assertEqual(other.got("o").result, "PAWL_OK")
        self.assertEqual(waiter.got("w").result, "PAWL_OK")
        waiter.wait("out", "w")
        other.wait("out", "o")
        self.assertGreater(waiter.got("w").token, other.got("o").token)
        self.assert_no_overlap()

    def test_handoff_before_acquire_reply_is_kept(self):
        relay = self.relay()
        holder, waiter = self.actor(), self.actor("command_timeout_ms=6000", url=relay.url)
        waiter.hold("warm", "other")
        notified = threading.Event()
        notified.set()

        def change(number, to_server, data):
            """Delay command replies until after the subscriber's message."""
            if number > 0 and b"message" in data:
                notified.set()
            elif number == 0 and not to_server and not notified.is_set():
                notified.wait()
                time.sleep(0.1)
            return data

        relay.change = change
        holder.hold("h")
        # A first wait opens the subscriber connection.
        self.acq_queued(waiter, "first", wait=100)
        waiter.got("first")
        self.await_queued(0)
        notified.clear()
        waiter.acq("w")
        self.await_queued(1)
        self.assert_in_time(self.handoff_s(holder, waiter), 0.3 + 0.1 * SLOW)
        self.assertEqual(waiter.check("w"), "PAWL_OK")

    def test_forged_messages_grant_nothing(self):
        holder, waiter = self.actor(), self.actor()
        holder.hold("h")
        self.acq_queued(waiter, "w", wait=1000)
        subscriber = redis_format.subscribers(self.redis)[0]
        for text in ("0" * 32 + " 5", "x", "", "0" * 32, "f" * 32 + " 0", "a" * 100000):
            self.assertEqual(self.db.command("PUBLISH", subscriber, text), 1)
        self.assertEqual(waiter.got("w").result, "PAWL_EBUSY")
        self.assertEqual(len(self.grants()), 1)

    def test_killed_subscriptions_cost_one_heartbeat(self):
        actors = [self.actor() for _ in range(3)]
        holder = actors[0]
        holder.hold("h")
        n = 12
        for i in range(n):
            self.acq_queued(actors[i % 3], f"w{i}", hold=10)
        began = time.monotonic()
        holder.send("rel", "h")
        actors[2].wait("rel", "w5")
        killed = self.db.command("CLIENT", "KILL", "TYPE", "pubsub")
        last = actors[(n - 1) % 3].wait("rel", f"w{n - 1}")
        took = last.at - began
        self.assertGreater(killed, 0)
        self.assert_in_time(took, (n * 0.01 + 0.3) * SLOW + 2 * ONE_HEARTBEAT)
        self.assert_no_overlap()

    def test_a_release_right_after_all_subscriptions_were_killed(self):
        holder, waiter, other = self.actor(), self.actor(), self.actor()
        holder.hold("h")
        self.acq_queued(waiter, "w", hold=10)
        self.acq_queued(other, "o", hold=10)
        self.db.command("CLIENT", "KILL", "TYPE", "pubsub")
        holder.send("rel", "h")
        # The first waiter to reconnect acquires.
        first = min(waiter.got("w").at, other.got("o").at)
        took = first - holder.wait("out", "h").at
        self.assert_in_time(took, ONE_HEARTBEAT)

    def test_skipped_waiter_keeps_position(self):
        relay = self.relay()
        holder, blip, live = self.actor(), self.actor(url=relay.url), self.actor()
        holder.hold("h")
        self.acq_queued(blip, "blip")
        self.acq_queued(live, "live", hold=1200)
        self.acq_queued(live, "after")
        # Block its subscriber connection but not its commands.
        relay.change = lambda number, to_server, data: (
            None if b"SUBSCRIBE" in data or b"pong" in data else data
        )
        self.db.command("CLIENT", "KILL", "TYPE", "pubsub")
        channel = redis_format.subscriber_of(self.redis, self.queue_key(), blip.process.pid)
        harness.await_true(lambda: channel not in redis_format.subscribers(self.redis), "the cut")
        holder.send("rel", "h")
        self.assertEqual(live.got("live").result, "PAWL_OK")
        relay.change = lambda number, to_server, data: data
        # It rejoins with its original ticket, ahead of "after".
        self.assertEqual(blip.got("blip").result, "PAWL_OK")
        self.assertFalse(live.find("got", "after"))
        blip.send("rel", "blip")
        self.assertEqual(live.got("after").result, "PAWL_OK")

    def test_flushed_scripts_cost_nothing(self):
        holder, waiter = self.actor(), self.actor()
        holder.hold("h")
        self.acq_queued(waiter, "w")
        self.db.command("SCRIPT", "FLUSH")
        self.assert_in_time(self.handoff_s(holder, waiter), 0.2 * SLOW)

    def test_cut_connections_cost_one_heartbeat(self):
        relay = self.relay()
        holder, waiter = self.actor(), self.actor(url=relay.url)
        holder.hold("h")
        self.acq_queued(waiter, "w")
        relay.cut()
        self.assert_in_time(self.handoff_s(holder, waiter), ONE_HEARTBEAT)

    def test_deleted_queue_is_rebuilt(self):
        holder, waiter, other = self.actor(), self.actor(), self.actor()
        holder.hold("h")
        self.acq_queued(waiter, "w0", hold=0)
        self.acq_queued(other, "w1", hold=0)
        self.acq_queued(waiter, "w2", hold=0)
        self.db.command("DEL", self.queue_key())
        self.await_queued(3)
        self.assert_in_time(self.handoff_s(holder, waiter, "w0"), ONE_HEARTBEAT)
        other.wait("rel", "w1")
        waiter.wait("rel", "w2")
        self.assertEqual([event.name for event in self.grants()], ["h", "w0", "w1", "w2"])

    def test_waits_for_foreign_lock(self):
        waiter, other = self.actor(), self.actor()
        recipe = (
            "redis.call('HINCRBY', KEYS[1], ARGV[1], 1) "
            "return redis.call('PEXPIRE', KEYS[1], ARGV[2])"
        )
        self.db.command("EVAL", recipe, 1, "k", "somebody", 30000)
        self.acq_queued(waiter, "w", hold=0)
        self.acq_queued(other, "o", hold=0)
        began = time.monotonic()
        self.db.command("DEL", "k")  # releases without a message
        took = waiter.got("w").at - began
        self.assert_in_time(took, ONE_HEARTBEAT)
        took = other.got("o").at - began
        self.assert_in_time(took, ONE_HEARTBEAT + 0.1 * SLOW)
        self.db.command("SET", "k", "by a string", "PX", 30000)
        self.acq_queued(waiter, "w2", hold=0)
        began = time.monotonic()
        self.db.command("DEL", "k")
        self.assert_in_time(waiter.got("w2").at - began, ONE_HEARTBEAT)

    def test_the_first_waiter_wakes_when_the_lock_expires(self):
        holder, waiter = self.actor(), self.actor()
        holder.hold("h", lease=1000)
        self.acq_queued(waiter, "w")
        left = self.db.command("PTTL", "k") / 1000
        died = time.monotonic()
        holder.kill()
        late = waiter.got("w").at - died - left
        self.assert_in_time(late, 0.15 * SLOW + 0.35)  # it may have been renewed once more


class OutputBuffer(harness.Case):
    server_args = ("--client-output-buffer-limit", "pubsub", "256kb", "128kb", "1")

    def test_a_cut_by_the_output_buffer_limit_costs_one_heartbeat(self):
        holder, waiter = self.actor(), self.actor()
        holder.hold("h")
        self.acq_queued(waiter, "w")
        subscriber = redis_format.subscribers(self.redis)[0]
        waiter.stop()
        for _ in range(400):
            if self.db.command("PUBLISH", subscriber, "x" * 8000) == 0:
                break
        self.assertEqual(self.db.command("PUBSUB", "NUMSUB", subscriber)[1], 0)
        waiter.resume()
        holder.send("rel", "h")
        got = waiter.got("w")
        self.assertEqual(got.result, "PAWL_OK")
        self.assert_in_time(got.at - holder.wait("out", "h").at, ONE_HEARTBEAT)


class Permissions(harness.Case):
    server_options = {
        "users": [
            "deaf on >p ~* +@all -subscribe resetchannels &*",
            "mute on >p ~* +@all resetchannels &none",
            "silent on >p ~* +@all -ping resetchannels &*",
        ]
    }

    def url_of(self, user):
        return f"redis+unix://{user}:p@{self.redis.socket}"

    def test_polls_without_subscribe_permission(self):
        holder, waiter = self.actor(), self.actor(url=self.url_of("deaf"))
        holder.hold("h")
        self.acq_queued(waiter, "w0", hold=0)
        self.acq_queued(waiter, "w1", hold=0)
        holder.send("rel", "h")
        waiter.wait("rel", "w1")
        took = waiter.got("w0").at - holder.wait("out", "h").at
        self.assert_in_time(took, ONE_HEARTBEAT)
        self.assertEqual([event.name for event in self.grants()], ["h", "w0", "w1"])

    def test_polling_ends_when_subscribe_succeeds_after_a_reconnect(self):
        self.db.command("ACL", "SETUSER", "later", "on", ">p", "~*", "&*", "+@all", "-subscribe")
        holder, waiter = self.actor(), self.actor(url=self.url_of("later"))
        holder.hold("h")
        self.acq_queued(waiter, "w0", hold=0)
        self.db.command("ACL", "SETUSER", "later", "+subscribe")
        self.db.command("CLIENT", "KILL", "USER", "later")
        harness.await_true(lambda: redis_format.subscribers(self.redis), "subscribed")
        self.acq_queued(waiter, "w1", hold=0)
        holder.send("rel", "h")
        self.assertEqual([waiter.got(name).result for name in ("w0", "w1")], ["PAWL_OK"] * 2)

    def test_polls_behind_proxy_without_pubsub(self):
        relay = self.relay()
        relay.change = lambda number, to_server, data: data.replace(b"-NOPERM", b"-unsupported")
        holder, waiter = self.actor(), self.actor(url=relay.url.replace("//", "//deaf:p@"))
        holder.hold("h")
        self.acq_queued(waiter, "w")
        self.assert_in_time(self.handoff_s(holder, waiter), ONE_HEARTBEAT)

    def test_restricted_subscriber_does_not_reconnect(self):
        """The subscriber is pinged every 5 s, with a 1 s timeout."""
        holder, *waiters = (
            self.actor(),
            *(self.actor(url=self.url_of(user)) for user in ("deaf", "silent")),
        )
        holder.hold("h")
        for i, waiter in enumerate(waiters):
            self.acq_queued(waiter, f"w{i}")

        def connections():
            return {
                line.split()[0]
                for line in self.db.command("CLIENT", "LIST").split(b"\n")
                if b"user=deaf" in line or b"user=silent" in line
            }

        before, began = connections(), time.monotonic()
        harness.await_true(lambda: time.monotonic() > began + 6.5, "one ping and its timeout")
        self.assertEqual(connections(), before)
        self.assertEqual(len(before), 4)

    def test_handoff_without_publish_permission(self):
        # PUBLISH is denied, so the waiter finds the grant with its next heartbeat.
        holder, waiter = self.actor(url=self.url_of("mute")), self.actor()
        holder.hold("h")
        self.acq_queued(waiter, "w")
        self.assertEqual(holder.release("h"), "PAWL_OK")
        got = waiter.got("w")
        self.assertEqual(got.result, "PAWL_OK")
        took = got.at - holder.wait("out", "h").at
        self.assert_in_time(took, ONE_HEARTBEAT + 0.2)


class Reentry(harness.Case):
    def test_grant_wakes_another_waiter_of_its_owner(self):
        """That waiter does not depend on the next periodic heartbeat."""
        actor = self.actor()
        owner = actor.query("owner", "job")[0]
        for key in "abcde":
            actor.hold(f"{key}.holder", key)
            for name, its_owner in (("first", owner), ("x", "-"), ("y", "-"), ("again", owner)):
                self.acq_queued(actor, f"{key}.{name}", key, owner=its_owner)
            before = self.cpu_wait()
            actor.release(f"{key}.holder")
            first, again = actor.got(f"{key}.first"), actor.got(f"{key}.again")
            self.assertEqual(again.token, first.token)
            self.assert_in_time(again.at - first.at, harness.HEARTBEAT_S / 2 * harness.SLOW, before)
