"""Wait timeouts under connection faults, and the load that waiters put on a failing server."""

import collections
import socket
import threading
import time

import redis_format
import waiting_harness as harness
from waiting_harness import SLOW, Case

TOLERANCE_S = 0.02 * SLOW

BUSY = "PAWL_EBUSY"
TROUBLE = ("PAWL_EINDETERMINATE", "PAWL_ECONNECT", "PAWL_ERESOLVE", "PAWL_ENOTREADY")


class Timeouts(Case):
    def late(self, actor, name, limit_s):
        event = actor.got(name)
        late = event.took - limit_s
        self.assertGreaterEqual(late, -0.002)
        self.assertLess(late, TOLERANCE_S + harness.cpu_wait(actor.process.pid))
        return event.result

    def test_with_redis_stopped_during_the_wait(self):
        holder, waiter = self.actor(), self.actor()
        holder.hold("h")
        self.acq_queued(waiter, "w", wait=1000)
        self.redis.kill()
        self.assertIn(self.late(waiter, "w", 1), TROUBLE)

    def test_paused_process_does_not_trust_an_old_outage(self):
        client = self.actor(url=self.redis.url + "?connect_timeout=500ms&recovery_period=0")
        client.hold("h")
        self.redis.kill()
        self.assertEqual(client.acquire("during", key="other", wait=0), "PAWL_ECONNECT")
        client.stop()
        self.redis.start()
        time.sleep(2.1)
        client.acq("after", key="other", wait=0)
        client.resume()
        self.assertEqual(client.got("after").result, "PAWL_OK")

    def test_with_packets_dropped(self):
        # With a full listen backlog, the kernel drops SYN packets.
        listener = socket.socket()
        self.addCleanup(listener.close)
        listener.bind(("127.0.0.1", 0))
        listener.listen(0)
        address = listener.getsockname()
        fill = []
        for _ in range(4):
            sock = socket.socket()
            self.addCleanup(sock.close)
            sock.setblocking(False)
            sock.connect_ex(address)
            fill.append(sock)
        waiter = self.actor(
            "ready_ms=0",
            "connect_timeout_ms=500",
            "command_timeout_ms=1000",
            url=f"redis://127.0.0.1:{address[1]}",
        )
        waiter.acq("w", wait=2000)  # as long as a try can take
        self.assertIn(self.late(waiter, "w", 2), TROUBLE)

    def test_with_replies_held_back(self):
        relay = self.relay()
        holder, waiter = self.actor(), self.actor(url=relay.url)
        holder.hold("h")
        self.acq_queued(waiter, "w", wait=1500)
        relay.silent = True
        self.assertIn(self.late(waiter, "w", 1.5), TROUBLE)
        relay.silent = False
        self.await_queued(0)

    def test_grant_at_timeout_is_released(self):
        relay = self.relay()
        holder, waiter, next_one = self.actor(), self.actor(url=relay.url), self.actor()
        holder.hold("h")
        self.acq_queued(waiter, "w", wait=600)
        self.acq_queued(next_one, "n")
        relay.silent = True  # the grant is in flight at the timeout
        holder.send("rel", "h")
        self.assertIn(self.late(waiter, "w", 0.6), TROUBLE + (BUSY,))
        relay.silent = False
        got = next_one.got("n")
        self.assertEqual(got.result, "PAWL_OK")
        self.assert_in_time(got.at - holder.wait("out", "h").at, 1.5 + 0.5 * SLOW)


class Outages(Case):
    def test_calls_complete_once_across_server_pauses(self):
        rounds = 10 if harness.FULL else 2
        pause_ms = 6000 if harness.FULL else 1500
        holder, waiter = self.actor(), self.actor()
        n = 0
        for i in range(rounds):
            holder.hold(f"h{i}", hold=pause_ms // 2)
            for limit in (pause_ms // 3, pause_ms * 3):
                for _ in range(4):
                    waiter.acq(f"w{n}", wait=limit, hold=5)
                    n += 1
            self.db.command("CLIENT", "PAUSE", pause_ms)
            for j in range(n - 8, n):
                waiter.got(f"w{j}", limit=60)
            for j in range(n - 8, n):
                if waiter.got(f"w{j}").result == "PAWL_OK":
                    waiter.wait("rel", f"w{j}", limit=60)
            holder.wait("rel", f"h{i}", limit=60)
            harness.await_true(
                lambda: self.n_queued() == 0 and self.db.command("EXISTS", "k") == 0, "all gone", 40
            )
        for j in range(n):
            self.assertEqual(len(waiter.find("got", f"w{j}")), 1)
        before = sum(self.stats().values())
        waiter.acq("normal", hold=0)
        self.assertEqual(waiter.got("normal").result, "PAWL_OK")
        waiter.wait("rel", "normal")
        time.sleep(0.5)
        self.assertLess(sum(self.stats().values()) - before, 40)

    def test_pause_across_the_timeout_of_waiters_in_the_client_is_not_an_outage(self):
        holder, waiter = self.actor(), self.actor()
        holder.hold("h")
        waiter.send("line", "patient", harness.FIFO_WAITERS, "k", 30000, 60000, -1)
        waiter.send("line", "w", 20, "k", 30000, 2000, -1)
        self.assertEqual(waiter.acquire("short", wait=1), "PAWL_EBUSY")
        waiter.stop()
        time.sleep(2.1)
        waiter.resume()
        self.assertEqual({waiter.got(f"w{i}").result for i in range(20)}, {"PAWL_EBUSY"})

    def test_waiting_is_cheap(self):
        holder, *waiters = [self.actor() for _ in range(3)]
        holder.hold("h")
        for i, waiter in enumerate(waiters):
            waiter.send("line", f"w{i}.", 100, "k", 30000, 60000, -1)
        self.await_queued(2 * harness.FIFO_WAITERS)
        seconds = 30 if harness.FULL else 3
        cpu = [int(waiter.query("rss")[1]) for waiter in waiters]
        before = self.stats()
        time.sleep(seconds)
        calls = self.stats().get("evalsha", 0) - before.get("evalsha", 0)
        used = [int(waiter.query("rss")[1]) - before_ns for waiter, before_ns in zip(waiters, cpu)]
        rate = calls / seconds / len(waiters)
        # One heartbeat per client and key every 400 to 500 ms, for any number of waiters. Those in
        # the client add a probe when they arrive, and one every 2 s.
        self.assertLess(rate, 4)
        self.assertGreater(rate, 1.5 / SLOW)
        self.assertLess(max(used) / seconds / 1e9, 0.05 * SLOW)

    def attempts(self, waiters, seconds):
        asked = [int(waiter.query("stats")[0]) for waiter in waiters]
        time.sleep(seconds)
        return (sum(int(waiter.query("stats")[0]) for waiter in waiters) - sum(asked)) / seconds

    def test_a_read_only_server_is_not_flooded(self):
        waiter = self.actor()
        waiter.hold("warm", "other")
        self.db.command("REPLICAOF", "127.0.0.1", harness.free_port())
        waiter.send("line", "w", 50, "k", 30000, 60000, -1)
        rates = [self.attempts([waiter], 1) for _ in range(3)]
        cpu = int(waiter.query("rss")[1])
        self.attempts([waiter], 1)
        cpu = int(waiter.query("rss")[1]) - cpu
        self.assertLess(rates[-1], 150)
        self.assertLess(cpu / 1e9, 0.3 * SLOW)
        self.db.command("REPLICAOF", "NO", "ONE")
        harness.await_true(
            lambda: [e for e in waiter.find("got") if e.name != "warm"], "one is served", 10
        )

    def test_refused_connections_are_not_hammered(self):
        port = harness.free_port()
        waiter = self.actor("ready_ms=0", url=f"redis://127.0.0.1:{port}")
        waiter.send("line", "w", 200, "k", 30000, 60000, -1)
        listener = socket.socket()
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # see free_port()
        self.addCleanup(listener.close)
        seconds = 2
        cpu = int(waiter.query("rss")[1])
        time.sleep(seconds)
        cpu = int(waiter.query("rss")[1]) - cpu
        # Count reconnects by accepting and closing each connection.
        listener.bind(("127.0.0.1", port))
        listener.listen(64)
        n = []

        def accept():
            try:
                while True:
                    listener.accept()[0].close()
                    n.append(time.monotonic())
            except OSError:
                pass

        threading.Thread(target=accept, daemon=True).start()
        time.sleep(3)
        listener.shutdown(socket.SHUT_RDWR)
        self.assertLess(len(n), 20)
        self.assertLess(cpu / seconds / 1e9, 0.2 * SLOW)

    def test_arrivals_after_an_outage_are_spread(self):
        """300 waiters, each on a lock of its own, and 300 renewed locks, through an outage."""
        holder, waiter = self.actor(), self.actor()
        holder.send("each", "h", 300, "k", 6000, 5000, -1)
        for i in range(300):
            self.assertEqual(holder.got(f"h{i}").result, "PAWL_OK")
        waiter.send("each", "w", 300, "k", 6000, 60000, -1)
        harness.await_true(lambda: int(waiter.query("stats")[1]) == 300, "all wait")
        harness.await_true(lambda: len(redis_format.queue_keys(self.redis)) == 300, "300 queues")
        self.redis.pause()
        time.sleep(1.5)
        self.redis.resume()
        monitor = self.stack.enter_context(self.redis.client(timeout=5))
        monitor.command("MONITOR")
        heartbeats = []
        end = time.monotonic() + (20 if harness.FULL else 4)
        while time.monotonic() < end:
            line = monitor.file.readline()
            at = float(line.split()[0][1:])
            words = line.split(b'"')
            if b"lua" in line.split(b"]")[0] or words[1].upper() not in (b"EVALSHA", b"EVAL"):
                continue
            if int(words[5]) == 6 and words[9].startswith(redis_format.QUEUE_PREFIX.encode()):
                heartbeats.append(at)
        # Count requests per 10 ms, skipping the catch-up burst in the first second.
        first = heartbeats[0]
        slices = collections.Counter(int((at - first) * 100) for at in heartbeats if at > first + 1)
        self.assertLess(max(slices.values()), 100)
