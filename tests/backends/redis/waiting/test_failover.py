"""Primary and replica swap roles under load. Connections to the old primary stay open."""

import time

import redis_format
import waiting_harness as harness
from cases import await_true
from stores.redis import RedisServer


class Failover(harness.Case):
    server_args = ("--repl-diskless-sync-delay", 0)
    server_options = {"tcp": True}

    def setUp(self):
        super().setUp()
        self.second = self.stack.enter_context(
            RedisServer(*self.server_args, "--replicaof", "127.0.0.1", self.redis.port, tcp=True)
        )
        self.second_db = self.stack.enter_context(self.second.client())
        self.await_sync(self.second_db)

    def await_sync(self, db):
        await_true(
            lambda: b"master_link_status:up" in db.command("INFO", "replication"),
            "the replica is up to date",
        )

    def swap(self, relay):
        """Promote the synchronized replica and route new connections to it."""
        self.db.command("SET", "last", "write")
        self.assertEqual(self.db.command("WAIT", 1, 0), 1)
        self.second_db.command("REPLICAOF", "NO", "ONE")
        self.db.command("REPLICAOF", "127.0.0.1", self.second.port)
        relay.target = self.second.socket
        self.await_sync(self.db)

    def await_heartbeats(self, n):
        """Wait until n clients have subscribed and sent a heartbeat to the new primary."""
        seconds = int(self.second_db.command("TIME")[0])
        await_true(
            lambda: (
                len(redis_format.subscribers(self.second)) == n
                and redis_format.has_recent_check(self.second)  # the short wait is over
                and redis_format.n_waiters(self.second) == n
                and redis_format.n_heartbeats(self.second, self.queue_key(), seconds) == n
            ),
            f"{n} waiters at the new master",
        )

    def test_waiters_are_served_in_order_at_the_new_master(self):
        relay = self.relay()
        holder, *waiters = [self.actor(url=relay.url) for _ in range(4)]
        holder.hold("h")
        for i, waiter in enumerate(waiters):
            self.acq_queued(waiter, f"w{i}", hold=300)
        self.swap(relay)
        self.await_heartbeats(3)
        holder.send("rel", "h")
        for i, waiter in enumerate(waiters):
            self.assertEqual(waiter.got(f"w{i}").result, "PAWL_OK")
            self.assertEqual(waiter.wait("rel", f"w{i}").result, "PAWL_OK")
        self.assertEqual([event.name for event in self.grants()], ["h", "w0", "w1", "w2"])
        self.assert_no_overlap()

    def test_mutual_exclusion_during_failover(self):
        """FAILOVER loses no writes, so mutual exclusion must hold."""
        relay = self.relay()
        actors = [self.actor(url=relay.url) for _ in range(4)]
        until = time.monotonic_ns() + 12 * 10**9  # each failover stops grants for 1.5 s
        for i, actor in enumerate(actors):
            actor.send("loop", f"l{i}", "k", 3000, 10, until)
        old, new = (self.redis, self.db), (self.second, self.second_db)
        for _ in range(3):
            grants = len(self.grants())
            await_true(lambda n=grants: len(self.grants()) > n + 20, "the loops go on")
            old[1].command("FAILOVER", "TO", "127.0.0.1", new[0].port)
            await_true(
                lambda db=new[1]: b"role:master" in db.command("INFO", "replication"),
                "the replica is the master",
            )
            relay.target = new[0].socket
            self.await_sync(old[1])
            old, new = new, old
        for i, actor in enumerate(actors):
            actor.wait("looped", f"l{i}")
        self.assertEqual(
            {event.result for actor in actors for event in actor.find("got")}, {"PAWL_OK"}
        )
        self.assert_no_overlap()
