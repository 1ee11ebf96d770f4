"""Runs each Lua script directly on a real redis-server."""

import itertools
import time
import unittest
import unittest.mock

from cases import await_true
from redis_format import hold_text, holders, is_revoked, record
from scripts import (
    BUSY,
    DAY_US,
    EDEADLINE,
    EINVAL,
    ESERVER,
    EVERSION,
    ME,
    NOT_LOCKED,
    NOT_OWNER,
    OTHER,
    QUEUED,
    REVOKED,
    STILL_HELD,
    TAKEN,
    TEXTS,
    WRONGTYPE,
    Scripts,
    hold_id,
    now_us,
    queue_entry,
)
from stores.redis import RedisServer, server_version
import slots

SERVER = RedisServer(
    users=[
        "default on nopass ~* &* +@all",
        "noexpire on nopass ~* &* +@all -pexpire -pexpireat",
        "noset on nopass ~* &* +@all -set",
        "nopubsub on nopass ~* &* +@all -pubsub",
        "nopublish on nopass ~* +@all "
        + ("resetchannels" if server_version() >= (6, 2) else "-publish"),
    ]
)
OTHER_TYPES = {
    "list": ("RPUSH", "a"),
    "set": ("SADD", "a"),
    "zset": ("ZADD", 1, "a"),
    "stream": ("XADD", "*", "f", "v"),
}


class Case(unittest.TestCase):
    def setUp(self):
        self.client = SERVER.client()
        self.addCleanup(self.client.close)
        self.client.command("FLUSHALL")
        self.client.command("CONFIG", "SET", "maxmemory", 0)
        self.s = Scripts(self.client)

    def command(self, *args):
        return self.client.command(*args)

    def put_other_type(self, kind, key="k"):
        name, *args = OTHER_TYPES[kind]
        self.command(name, key, *args)

    def set_lifetime_end(self, in_ms):
        """Rewrite the grant so that its maximum lifetime ends in in_ms."""
        token, _, lease, _ = self.s.grant()
        since = now_us() // 1000 - 1000
        self.command(
            "HSET", "k", "@" + hold_id(1), f"{since}000 {token} {lease} {in_ms + 1000} v2 host"
        )

    def near(self, value, wanted, by=2000):
        self.assertLessEqual(value, wanted)
        self.assertGreater(value, wanted - by)

    def near_after_conversion(self, ttl_ms, wanted, started_us):
        """A script that converts a plain record can add the time that it has run to the TTL."""
        elapsed_ms = (now_us() - started_us) // 1000
        self.near(ttl_ms, wanted + elapsed_ms, by=2000 + elapsed_ms)

    def check_invariants(self):
        """One owner, a count equal to the number of hold ids, and a TTL on every key."""
        if self.command("EXISTS", "k"):
            [holder] = holders(self.command, "k")
            self.assertEqual(holder["count"], len(holder["ids"]))
        for key in self.command("KEYS", "*"):
            if not key.startswith(b"pawl:f:"):
                self.assertGreater(self.command("PTTL", key), 0, key)


class Acquire(Case):
    def test_a_free_lock_is_granted(self):
        before = now_us()
        code, now, token, count, left, _ = self.s.acquire()
        self.assertEqual((code, count, left), (0, 1, 30000))
        self.assertGreaterEqual(now, before)
        self.assertEqual(token, now)
        self.assertEqual(
            record(self.command, "k"),
            {
                f"{ME}:{hold_id(1)}": "1",
                f"@{hold_id(1)}": f"{now} {token} 30000 180000 v2 host 12 345 abcdef01",
            },
        )
        self.near(self.s.pttl(), 30000)
        self.assertEqual(self.command("GET", "pawl:f:{0}"), b"%d" % token)
        self.assertEqual(self.command("EXISTS", self.s.queue), 0)
        self.check_invariants()

    def test_unlimited_lifetime(self):
        self.s.acquire(lifetime=0)
        self.assertEqual(self.s.grant()[3], 0)

    def test_lifetime_limits_the_first_ttl(self):
        self.assertEqual(self.s.acquire(lease=30000, lifetime=1000)[4], 1000)
        self.near(self.s.pttl(), 1000)

    def test_another_owner_is_busy(self):
        self.s.acquire()
        code, _, left, *_ = self.s.acquire(2, owner=OTHER)
        self.assertEqual(code, BUSY)
        self.near(left, 30000)
        self.assertEqual(len(self.s.holds()), 1)

    def test_same_owner_reenters(self):
        token = self.s.acquire()[2]
        code, _, again, count, _, end = self.s.acquire(2)
        self.assertEqual((code, again, count), (0, token, 2))
        self.near(end, 180000)
        self.check_invariants()

    def test_retry_returns_the_same_grant(self):
        first = self.s.acquire()
        self.command("PEXPIRE", "k", 5000)
        code, _, token, count, left, end = self.s.acquire()
        self.assertEqual((code, token, count), (0, first[2], 1))
        self.near(end, 180000)
        self.near(left, 30000)
        self.check_invariants()

    def test_reentry_never_shortens(self):
        token = self.s.acquire(1, lease=10000)[2]
        self.assertEqual(self.s.acquire(2, lease=60000)[4], 60000)
        self.near(self.s.acquire(3, lease=10000)[4], 60000)
        reply = self.s.renew(("k", token, 10000))
        self.near(reply[4], 60000)
        self.near(self.s.pttl(), 60000)

    def test_reentry_respects_the_lifetime(self):
        self.s.acquire(1, lease=1000, lifetime=2000)
        code, _, _, _, left, end = self.s.acquire(2, lease=60000, lifetime=180000)
        self.assertEqual(code, 0)
        self.near(left, 2000)
        self.near(end, 2000)
        with SERVER.client() as second:
            self.near(Scripts(second).acquire(3, lease=60000)[4], 2000)
        self.near(self.s.pttl(), 2000)

    def test_a_late_request_does_nothing(self):
        code, now = self.s.acquire(not_after=now_us() - 1)
        self.assertEqual(code, EDEADLINE)
        self.near(now, now_us(), 10**6)
        self.assertEqual(self.command("DBSIZE"), 0)

    def test_a_string_is_a_holder(self):
        self.command("SET", "k", "somebody", "PX", 5000)
        code, _, left, *_ = self.s.acquire()
        self.assertEqual(code, BUSY)
        self.near(left, 5000)
        self.command("SET", "k", "somebody")
        self.assertEqual(self.s.acquire()[2], -1)
        self.assertEqual(self.command("GET", "k"), b"somebody")

    def test_another_type_is_an_error(self):
        for kind in OTHER_TYPES:
            self.command("DEL", "k")
            self.put_other_type(kind)
            self.assertEqual(self.s.acquire()[0], WRONGTYPE, kind)
            self.assertEqual(self.command("TYPE", "k"), kind.encode())

    def test_a_foreign_hash_is_a_holder_and_not_touched(self):
        self.command("HSET", "k", "somebody", 1)
        self.assertEqual(self.s.acquire()[2], -1)
        self.command("PEXPIRE", "k", 90000)
        self.near(self.s.acquire()[2], 90000)
        self.command("DEL", "k")
        self.command("HSET", "k", ME, 1)
        self.assertEqual(self.s.acquire()[0], BUSY)

    def test_a_data_hash_is_wrong_type_and_unchanged(self):
        for fields in (
            ("name", "Ann"),
            ("apples", 2, "pears", 3),
            ("price", "1.5"),
            ("a", ""),
            ("created", 1700000000),
            ("mode", "read"),
            ("mode", "read", "path", "/"),
            ("@t", "2024-01-01", "@w", "x"),
            ("@id", 1),
        ):
            for ttl_ms in (None, 60000):
                self.command("DEL", "k")
                self.command("HSET", "k", *fields)
                if ttl_ms:
                    self.command("PEXPIRE", "k", ttl_ms)
                before = self.client.hgetall("k")
                replies = [
                    self.s.acquire(),
                    self.s.join(2, "subscriber"),
                    self.s.inspect(),
                    self.s.heartbeat(),
                    self.s.force(),
                    self.s.force(0, 1),
                    self.s.force(0, 1, foreign=1),
                ]
                self.assertEqual([reply[0] for reply in replies], [WRONGTYPE] * 7, fields)
                self.assertEqual(self.client.hgetall("k"), before)
                self.assertEqual(self.command("KEYS", "*"), [b"k"])

    def test_persist_is_undone(self):
        for owner, number in ((ME, 1), (ME, 2), (OTHER, 3)):
            self.command("DEL", "k")
            self.s.acquire()
            self.command("PERSIST", "k")
            started = now_us()
            reply = self.s.acquire(number, owner=owner)
            left = reply[4 if reply[0] == 0 else 2]
            self.near_after_conversion(left, 30000, started)
            self.near_after_conversion(self.s.pttl(), 30000, started)

    def test_ttl_above_the_longest_lease_is_repaired(self):
        self.s.acquire()
        self.command("PEXPIRE", "k", 3600000)
        self.near(self.s.acquire(2, owner=OTHER)[2], 30000)

    def test_ttl_repair_respects_the_lifetime(self):
        self.s.acquire()
        self.set_lifetime_end(3000)
        self.command("PERSIST", "k")
        self.near(self.s.acquire(2, owner=OTHER)[2], 3000)

    def test_a_revoked_lock_is_busy_for_its_owner_too(self):
        self.s.acquire()
        self.s.force()
        self.assertEqual(self.s.acquire()[0], BUSY)
        self.assertEqual(self.s.acquire(2)[0], BUSY)


class Token(Case):
    def test_increases_with_every_grant(self):
        last = 0
        for number in range(50):
            token = self.s.acquire(number)[2]
            self.assertGreater(token, last)
            self.s.release(number)
            last = token

    def test_increases_after_backward_clock_step(self):
        ahead = now_us() + 3600 * 10**6
        self.command("SET", "pawl:f:{0}", ahead)
        self.assertEqual(self.s.acquire()[2], ahead + 1)
        self.assertEqual(self.command("GET", "pawl:f:{0}"), b"%d" % (ahead + 1))

    def test_first_grant_of_an_hour_renews_the_ttl_of_the_counter(self):
        self.command("SET", "pawl:f:{0}", now_us() - 3600 * 10**6, "PX", 60000)
        self.s.acquire()
        self.assertGreater(self.command("PTTL", "pawl:f:{0}"), DAY_US / 1000)

    def test_increases_after_data_loss(self):
        first = self.s.acquire()[2]
        self.command("FLUSHALL")
        self.assertGreater(self.s.acquire(2)[2], first)

    def test_respects_the_minimum(self):
        min_token = now_us() + 3600 * 10**6
        self.assertEqual(self.s.acquire(min_token=min_token)[2], min_token)
        self.s.release()
        self.assertEqual(self.s.acquire(min_token=min_token)[2], min_token + 1)

    def test_minimum_far_ahead_is_ignored(self):
        self.near(self.s.acquire(min_token=now_us() + 2 * DAY_US)[2], now_us(), 10**6)

    def test_minimum_near_the_counter_applies(self):
        ahead = now_us() + 2 * DAY_US
        self.command("SET", "pawl:f:{0}", ahead)
        self.assertEqual(self.s.acquire(min_token=ahead + 1000)[2], ahead + 1000)

    def test_sixteen_digits_stay_exact(self):
        self.command("SET", "pawl:f:{0}", 9007199254740000)
        self.assertEqual(self.s.acquire()[2], 9007199254740001)
        self.assertEqual(self.s.grant()[0], 9007199254740001)
        self.assertEqual(self.command("GET", "pawl:f:{0}"), b"9007199254740001")
        self.assertEqual(self.s.renew(("k", 9007199254740001, 30000))[2:], [])
        self.assertEqual(self.s.renew(("k", 9007199254740000, 30000))[3], TAKEN)

    def test_corrupt_counter_is_replaced(self):
        for value in ("", "abc", "-5", "nan", "inf", "9007199254740993"):
            self.command("DEL", "k")
            self.command("SET", "pawl:f:{0}", value)
            self.near(self.s.acquire()[2], now_us(), 10**6)

    def test_a_counter_of_another_type_is_refused_before_any_write(self):
        self.put_other_type("list", "pawl:f:{0}")
        code, _, text = self.s.acquire()
        self.assertEqual(code, ESERVER)
        self.assertIn(b"WRONGTYPE", text)
        self.assertEqual(self.command("EXISTS", "k"), 0)


class Release(Case):
    def test_last_release_deletes_the_lock(self):
        self.s.acquire(1)
        self.s.acquire(2)
        self.assertEqual(self.s.release(2)[::2], [STILL_HELD, 1])
        self.check_invariants()
        self.assertEqual(self.s.release(1)[::2], [0, 0])
        self.assertEqual(self.command("EXISTS", "k", self.s.queue), 0)

    def test_a_resend_counts_once(self):
        self.s.acquire(1)
        self.s.acquire(2)
        self.s.release(2)
        self.assertEqual(self.s.release(2)[0], NOT_OWNER)
        self.check_invariants()
        self.s.release(1)
        self.assertEqual(self.s.release(1)[0], NOT_OWNER)

    def test_partial_release_keeps_the_ttl(self):
        self.s.acquire(1, lease=10000)
        self.s.acquire(2, lease=60000)
        self.s.release(2)
        self.near(self.s.pttl(), 60000)
        # A contender's TTL repair must not shorten it either.
        self.near(self.s.acquire(3, owner=OTHER)[2], 60000)

    def test_another_id_or_owner_releases_nothing(self):
        self.s.acquire(1)
        self.assertEqual(self.s.release(2)[0], NOT_OWNER)
        self.assertEqual(len(self.s.holds()), 1)

    def test_other_key_types_report_not_owner(self):
        for kind in OTHER_TYPES:
            self.command("DEL", "k")
            self.put_other_type(kind)
            self.assertEqual(self.s.release()[0], NOT_OWNER)
            self.assertEqual(self.command("EXISTS", "k"), 1)
        self.command("SET", "k", "v")
        self.assertEqual(self.s.release()[0], NOT_OWNER)

    def test_delayed_acquire_after_release_is_rejected(self):
        """The first attempt arrives after its retry was granted and released."""
        self.s.acquire(1)
        until = now_us() + 3 * 10**6
        self.assertEqual(self.s.release(1, tombstone=until)[0], 0)
        self.check_invariants()
        self.assertEqual(self.s.acquire(1)[0], NOT_OWNER)
        self.assertEqual(self.command("EXISTS", "k"), 0)
        self.near(self.command("PTTL", self.s.tombstones), 3001)
        self.assertEqual(self.s.acquire(2)[0], 0)
        self.assertEqual(self.s.acquire(1)[0], NOT_OWNER)

    def test_cancel_before_acquire_leaves_a_tombstone(self):
        self.assertEqual(self.s.release(1, tombstone=now_us() + 60 * 10**6)[0], NOT_OWNER)
        self.near(self.command("PTTL", self.s.tombstones), 60001)
        self.assertEqual(self.s.acquire(1)[0], NOT_OWNER)
        self.s.release(2, tombstone=now_us() + 10**6)
        self.near(self.command("PTTL", self.s.tombstones), 60001)

    def test_old_tombstones_are_swept(self):
        self.s.release(999, tombstone=now_us() + 10**8)
        for number in range(10):
            self.s.release(number, tombstone=now_us() - 1)
        self.assertEqual(self.command("ZCARD", self.s.tombstones), 1)

    def test_release_and_renew_work_at_maxmemory(self):
        self.s.acquire(1)
        self.s.acquire(2)
        self.s.acquire(3)
        token = self.s.grant()[0]
        self.command("CONFIG", "SET", "maxmemory", 1)
        code, _, text = self.s.acquire(4)
        self.assertEqual(code, ESERVER)
        self.assertIn(b"OOM", text)
        self.command("PEXPIRE", "k", 5000)
        self.assertEqual(self.s.renew(("k", token, 30000))[2:], [])
        self.near(self.s.pttl(), 30000)
        self.assertEqual(self.s.release(3)[::2], [STILL_HELD, 2])
        self.assertEqual(self.s.release(2, tombstone=now_us() + 10**6)[0], STILL_HELD)
        self.assertEqual(self.s.release(1)[0], 0)
        self.assertEqual(Scripts(self.client, "free").acquire()[0], ESERVER)
        self.assertEqual(self.command("EXISTS", "free"), 0)


class PlainRelease(Case):
    """HDEL of the two fields that are named after the hold id."""

    def test_it_frees_only_its_own_lock(self):
        token = self.s.acquire(1)[2]
        self.s.renew(("k", token, 30000), holds=f"{hold_id(1)}:0:2 ")
        self.s.acquire(1)
        self.assertEqual([self.s.release_plain(2), self.s.release_plain(1)], [0, 2])
        self.assertEqual(self.s.acquire(2, owner=OTHER)[0], 0)
        self.assertEqual((self.s.release_plain(1), self.s.holds()), (0, [2]))

    def test_it_changes_nothing_after_a_conversion(self):
        for convert in (
            lambda _: self.s.acquire(2),
            self.s.force,
            lambda token: self.s.extend(1, token, 60000),
        ):
            self.command("DEL", "k")
            convert(self.s.acquire(1)[2])
            self.assertEqual(self.s.release_plain(1), 0)
            self.assertIn(1, self.s.holds())

    def test_the_script_after_it_serves_the_queue(self):
        self.s.acquire(1)
        self.s.join(2, "pawl:i:me")
        self.s.release_plain(1)
        self.assertEqual(self.s.release(1, subscriber="pawl:i:me")[0], NOT_OWNER)
        self.assertEqual(self.s.holds(), [2])


class Handoff(Case):
    def setUp(self):
        super().setUp()
        self.s.acquire(1)

    def handed_to(self, reply):
        """Return the number of the caller's waiter that got the lock."""
        code, _, _, notification = reply
        waiter, token = notification.split()
        self.assertEqual((code, int(token)), (0, self.s.grant()[0]))
        self.assertEqual(self.s.holds(), [int(waiter, 16)])
        return int(waiter, 16)

    def test_first_waiter_gets_a_provisional_grant(self):
        for number in (2, 3):
            self.assertEqual(self.s.join(number, "pawl:i:me")[0], QUEUED)
        self.assertEqual(self.handed_to(self.s.release(1, subscriber="pawl:i:me")), 2)
        self.near(self.s.pttl(), 1500)
        self.assertEqual(self.s.grant()[2], 30000)

    def test_successor_of_the_release_gets_the_full_lease(self):
        self.s.join(2, "pawl:i:me")
        reply = self.s.release(1, subscriber="pawl:i:me", successor=hold_id(2))
        self.assertEqual(reply[3].split()[2], b"full")
        self.near(self.s.pttl(), 30000)

    def test_successor_neither_overtakes_nor_vouches_for_another_waiter(self):
        for number in (2, 3):
            self.s.join(number, "pawl:i:me")
        entries = [queue_entry(number, "pawl:i:me") for number in (2, 3)]
        self.s.heartbeat(*entries, successor=hold_id(3))
        reply = self.s.release(1, subscriber="pawl:i:me", successor=hold_id(3))
        self.assertEqual(self.handed_to(reply), 2)
        self.near(self.s.pttl(), 1500)

    def test_successor_of_an_old_heartbeat_gets_a_provisional_grant(self):
        self.s.join(2, "pawl:i:me")
        self.s.heartbeat(queue_entry(2, "pawl:i:me"), successor=hold_id(2))
        self.assertIsNotNone(self.command("ZSCORE", self.s.heartbeats, "@" + hold_id(2)))
        time.sleep(0.11)
        self.assertEqual(self.handed_to(self.s.release(1, subscriber="pawl:i:me")), 2)
        self.near(self.s.pttl(), 1500)

    def test_provisional_grant_allows_for_slow_replies(self):
        self.s.send_acquire(queue_entry(2, "pawl:i:me"), latency_us=4 * 10**6)
        self.assertEqual(self.handed_to(self.s.release(1, subscriber="pawl:i:me")), 2)
        self.near(self.s.pttl(), 5500)

    def test_retry_that_finds_a_provisional_grant_gets_the_full_lease(self):
        self.s.join(2, "pawl:i:me")
        self.s.release(1, subscriber="pawl:i:me")
        self.assertEqual(self.s.join(2, "pawl:i:me")[4], 30000)

    def test_unsubscribed_waiter_is_skipped(self):
        self.s.join(2, "pawl:i:unsubscribed")
        self.s.join(3, "pawl:i:me")
        self.assertEqual(self.handed_to(self.s.release(1, subscriber="pawl:i:me")), 3)

    def test_timed_out_waiter_is_skipped(self):
        self.s.join(2, "pawl:i:me", deadline=now_us() - 1)
        self.s.join(3, "pawl:i:me")
        self.assertEqual(self.handed_to(self.s.release(1, subscriber="pawl:i:me")), 3)

    def test_dead_polling_waiter_is_skipped_after_backward_clock_step(self):
        self.s.join(2, "~awl:i:dead")
        entry, ticket = self.command("ZRANGE", self.s.queue, 0, 0, "WITHSCORES")
        self.command("ZADD", self.s.queue, int(ticket) + 3600 * 10**6, entry)
        self.s.join(3, "pawl:i:me")  # Queued second, although the clock is an hour earlier.
        self.assertEqual(self.handed_to(self.s.release(1, subscriber="pawl:i:me")), 3)

    def test_order_survives_backward_clock_step(self):
        """Waiter 3 joins with the ticket of its first attempt, made before it subscribed."""
        self.s.join(2, "pawl:i:me")
        entry, ticket = self.command("ZRANGE", self.s.queue, 0, 0, "WITHSCORES")
        self.command("ZADD", self.s.queue, int(ticket) + 3600 * 10**6, entry)
        self.s.join(3, "pawl:i:me", ticket=now_us() - 1000)
        self.assertEqual(self.handed_to(self.s.release(1, subscriber="pawl:i:me")), 2)

    def test_new_waiter_is_last_after_backward_clock_step(self):
        self.s.join(2, "pawl:i:me")
        self.command("ZADD", self.s.queue, now_us() + 3600 * 10**6, queue_entry(2, "pawl:i:me"))
        self.s.join(3, "pawl:i:me")
        self.assertEqual(self.handed_to(self.s.release(1, subscriber="pawl:i:me")), 2)

    def test_heartbeat_and_handoff_work_at_maxmemory(self):
        self.s.join(2, "pawl:i:me")
        entry = self.command("ZRANGE", self.s.queue, 0, 0)[0]
        self.command("ZADD", self.s.queue, now_us() - 60 * 10**6, entry)
        with SERVER.client() as listener:
            listener.command("SUBSCRIBE", "pawl:i:me")  # Redis 8.8 refuses this at maxmemory.
            self.command("CONFIG", "SET", "maxmemory", 1)
            reply = self.s.heartbeat(entry)
            self.assertEqual((reply[0], reply[5:]), (0, [-1]))
            self.assertEqual(self.s.release(1)[0], 0)
        self.assertEqual(self.s.holds(), [2])

    def test_canceled_grant_goes_to_the_next_waiter(self):
        self.s.join(2, "pawl:i:me")
        self.s.join(3, "pawl:i:me")
        self.s.release(1, subscriber="pawl:i:me")
        self.assertEqual(self.handed_to(self.s.release(2, OTHER, now_us() + 10**6, "pawl:i:me")), 3)

    def test_holder_does_not_queue_behind_waiters(self):
        self.s.join(2, "pawl:i:me")
        for number, count in ((1, 1), (3, 2)):
            reply = self.s.send_acquire(hold_text(hold_id(number), ME, subscriber="pawl:i:me"))
            self.assertEqual((reply[0], reply[3]), (0, count))

    def test_canceled_waiter_does_not_queue_behind_others(self):
        self.s.join(2, "pawl:i:me")
        self.s.release(3, OTHER, tombstone=now_us() + 10**8)
        self.assertEqual(self.s.join(3, "pawl:i:me")[0], NOT_OWNER)

    def test_last_waiter_leaves_no_key(self):
        self.s.join(2, "pawl:i:me")
        self.s.heartbeat()
        self.s.release(hold=queue_entry(2, "pawl:i:me"))
        self.assertEqual(sorted(self.command("KEYS", "*")), [b"k", b"pawl:f:{0}"])

    def test_a_newcomer_does_not_overtake(self):
        self.s.join(2, "pawl:i:other")
        self.command("DEL", "k")
        with SERVER.client() as listener:
            listener.command("SUBSCRIBE", "pawl:i:other")
            self.assertEqual(self.s.acquire(3)[0], BUSY)
        self.assertEqual(self.s.holds(), [2])


class FormatVersion(Case):
    def test_record_of_another_version_is_an_error_and_unchanged(self):
        for fields in (
            (ME, 1, "@t", "7 1 30000 0 v1", "@w", "host", "@h" + hold_id(1), 30000),
            ("@t", "m1 0 1 2 v1", "@o " + ME, f"7 1 0 30000 2 0 0\n{hold_id(1)} \nhost"),
            (f"{ME}:{hold_id(9)}", 1, "@" + hold_id(9), "7 1 30000 0 v3 host"),
        ):
            self.command("DEL", "k")
            self.command("HSET", "k", *fields)
            before = self.client.hgetall("k")
            replies = [
                self.s.acquire(),
                self.s.join(2, "pawl:i:me"),
                self.s.inspect(),
                self.s.force(),
                self.s.heartbeat(),
                self.s.force(0, 1, 1),
            ]
            self.assertEqual([reply[0] for reply in replies], [EVERSION] * 6)
            self.assertEqual(self.s.renew(("k", 7, 30000))[3], TAKEN)
            self.assertEqual((self.s.release_plain(), self.s.release()[0]), (0, NOT_OWNER))
            self.assertEqual((self.client.hgetall("k"), self.s.pttl()), (before, -1))

    def test_queue_of_another_version_is_an_error_and_unchanged(self):
        for entry in (
            f"w{hold_id(2)}\npawl:i:old\nv1 0 0\n30000\n0\n0\n1\n{OTHER}\nhost",
            queue_entry(2, "pawl:i:new").replace("v2", "v3"),
        ):
            self.command("FLUSHALL")
            self.s.acquire(1)
            self.command("ZADD", self.s.queue, 1, entry)
            self.assertEqual(self.s.release(1)[0], 0)
            replies = [self.s.acquire(3), self.s.join(4, "pawl:i:me"), self.s.heartbeat()]
            self.assertEqual([reply[0] for reply in replies], [EVERSION] * 3)
            self.assertEqual(self.command("ZRANGE", self.s.queue, 0, -1), [entry.encode()])
            self.assertEqual(self.command("EXISTS", "k"), 0)


class Renew(Case):
    def test_reply_omits_fully_renewed_locks(self):
        locks = []
        for i in range(20):
            lock = Scripts(self.client, f"k{i}")
            locks.append((f"k{i}", lock.acquire()[2], 30000))
            self.command("PEXPIRE", f"k{i}", 20000)
        reply = self.s.renew(*locks)
        self.assertEqual((reply[0], len(reply)), (0, 2))
        for name, _, _ in locks:
            self.near(self.command("PTTL", name), 30000)

    def test_lost_lock_does_not_fail_the_batch(self):
        tokens = [Scripts(self.client, f"k{i}").acquire()[2] for i in range(4)]
        self.command("SET", "k1", "string")
        self.command("DEL", "k2")
        reply = self.s.renew(*[(f"k{i}", tokens[i], 30000) for i in range(4)])
        self.assertEqual(reply[2:], [2, TAKEN, 0, 3, TAKEN, 0])
        self.assertEqual(self.command("EXISTS", "k2"), 0)
        self.near(self.command("PTTL", "k3"), 30000)

    def test_another_token_is_taken(self):
        token = self.s.acquire()[2]
        self.assertEqual(self.s.renew(("k", token - 1, 30000))[2:], [1, TAKEN, 0])

    def test_the_same_token_of_another_owner_is_taken(self):
        token = self.s.acquire()[2]
        self.assertEqual(
            self.s.renew(("k", token, 60000), owner=OTHER, number=2)[2:], [1, TAKEN, 0]
        )
        self.near(self.s.pttl(), 30000)

    def test_a_revoked_lock_is_not_renewed(self):
        token = self.s.acquire()[2]
        self.assertEqual(self.s.force()[0], 0)
        place, code, left = self.s.renew(("k", token, 60000))[2:]
        self.assertEqual((place, code), (1, REVOKED))
        self.near(left, 30000)
        self.near(self.s.pttl(), 30000)
        self.assertEqual(self.s.renew(("k", token, 30000))[3], REVOKED)
        self.assertEqual(self.s.release()[0], 0)

    def test_respects_the_lifetime(self):
        token = self.s.acquire(lease=1000, lifetime=3000)[2]
        reply = self.s.renew(("k", token, 60000))
        self.near(reply[4], 3000)
        self.near(self.s.pttl(), 3000)

    def test_ttl_is_unchanged_after_the_lifetime(self):
        token = self.s.acquire()[2]
        self.set_lifetime_end(-10)
        self.command("PEXPIRE", "k", 5000)
        self.near(self.s.renew(("k", token, 30000), plain=False)[4], 5000)
        self.near(self.s.pttl(), 5000)

    def test_persist_is_undone(self):
        token = self.s.acquire(lease=30000)[2]
        for lease in (30000, 10000):
            self.command("PERSIST", "k")
            started = now_us()
            self.s.renew(("k", token, lease))
            self.near_after_conversion(self.s.pttl(), 30000, started)

    def test_delayed_renewal_does_not_renew_a_later_grant_of_its_hold_id(self):
        token = self.s.acquire()[2]
        self.command("DEL", "k")
        self.s.acquire()
        self.assertEqual(self.s.renew(("k", token, 30000))[2:], [1, TAKEN, 0])

    def test_same_lease_stops_at_the_lifetime(self):
        token = self.s.acquire()[2]
        self.set_lifetime_end(20000)
        self.command("PEXPIRE", "k", 5000)
        self.near(self.s.renew(("k", token, 30000), plain=False)[4], 20000)
        self.near(self.s.renew(("k", token, 30000), not_after=now_us() - 1)[4], 20000)
        self.near(self.s.pttl(), 20000)

    def test_count_is_shown_in_both_forms(self):
        token = self.s.acquire()[2]
        self.s.renew(("k", token, 30000), holds=f"{hold_id(1)}:0:3 ")
        self.assertEqual(record(self.command, "k")[f"{ME}:{hold_id(1)}"], "3")
        self.s.acquire(2)
        self.assertEqual(record(self.command, "k")[ME], "4")
        self.s.renew(
            ("k", token, 30000), holds=f"{hold_id(1)}:0:1 {hold_id(2)}:0:5 {hold_id(9)}:0:7 "
        )
        self.assertEqual((record(self.command, "k")[ME], self.s.inspect()[6][0][2]), ("6", 6))
        self.assertEqual(self.s.release(2)[::2], [STILL_HELD, 1])


class Extend(Case):
    def test_a_delayed_shorter_extend_keeps_the_expiry(self):
        token = self.s.acquire()[2]
        self.assertEqual(self.s.extend(1, token, 60000), [0, 60000])
        self.near(self.s.extend(1, token, 1000)[1], 60000)
        self.near(self.s.pttl(), 60000)

    def test_a_delayed_renewal_keeps_an_extended_lease(self):
        token = self.s.acquire()[2]
        self.s.extend(1, token, 60000)
        self.s.renew(("k", token, 30000))
        self.near(self.s.pttl(), 60000)

    def test_longer_lease_of_another_hold_is_kept(self):
        token = self.s.acquire(1, lease=10000)[2]
        self.s.acquire(2, lease=60000)
        code, left = self.s.extend(1, token, 1000)
        self.assertEqual(code, 0)
        self.near(left, 60000)
        self.near(self.s.pttl(), 60000)

    def test_respects_the_lifetime(self):
        token = self.s.acquire(lifetime=40000)[2]
        self.near(self.s.extend(1, token, 60000)[1], 40000)

    def test_only_the_holder_can_extend(self):
        token = self.s.acquire()[2]
        self.assertEqual(self.s.extend(1, token + 1, 1000)[0], TAKEN)
        self.assertEqual(self.s.extend(1, token, 1000, owner=OTHER)[0], TAKEN)
        self.s.force()
        self.assertEqual(self.s.extend(1, token, 1000)[0], REVOKED)


class Expiry(Case):
    def test_no_order_of_requests_moves_the_expiry_earlier(self):
        s = self.s
        requests = {
            "short extend": lambda token: s.extend(1, token, 10000),
            "long extend": lambda token: s.extend(1, token, 120000),
            "short renew": lambda token: s.renew(("k", token, 20000)),
            "long renew": lambda token: s.renew(("k", token, 150000)),
            "short re-entry": lambda _: s.acquire(3, lease=10000),
            "long re-entry": lambda _: s.acquire(4, lease=90000),
            "partial release": lambda _: s.release(2),
            "contender": lambda _: s.acquire(9, owner=OTHER),
            "heartbeat": lambda _: s.heartbeat(hold_text(hold_id(1), ME, lease_ms=10000)),
            "revoke": s.force,
            "persist": lambda _: self.command("PERSIST", "k"),
        }
        leases_ms = {
            "short extend": 10000,
            "long extend": 120000,
            "short renew": 20000,
            "long renew": 150000,
            "short re-entry": 10000,
            "long re-entry": 90000,
            "heartbeat": 10000,
        }
        for order in itertools.product(requests, repeat=3):
            self.command("DEL", "k")
            token = s.acquire(1, lease=10000)[2]
            deadline_ms = now_us() // 1000 + 60000
            s.acquire(2, lease=60000)
            for name in order:
                sent_ms = now_us() // 1000
                requests[name](token)
                ttl_ms, after_ms = s.pttl(), now_us() // 1000
                if ttl_ms != -1:
                    self.assertGreaterEqual(after_ms + ttl_ms + 1, deadline_ms, order)
                    # The deadline that a client derives from this request.
                    deadline_ms = max(deadline_ms, sent_ms + min(ttl_ms, leases_ms.get(name, 0)))


class Batch(Case):
    def test_requests_are_served_in_order(self):
        names = ["k", "k", "free", "k"]
        keys = [key for name in names for key in Scripts(self.client, name).keys()]
        holds = [hold_text(hold_id(i), ME if i == 1 else OTHER) for i in range(1, 5)]
        first, second, free, third = self.s.run(
            "acquire", keys, (now_us() + 10**7, 0, 0, 0), *holds
        )
        self.assertEqual(free[:3], [0, first, first + 1])  # the names share a counter
        self.assertEqual([second[0], third[0]], [BUSY, BUSY])
        self.assertLess(second[3], third[3])  # the tickets


class Stall(Case):
    def test_conversion_keeps_the_expiry_if_the_server_stalls_before_pttl(self):
        self.s.acquire()
        deadline_ms = now_us() // 1000 + self.s.pttl()
        pttl = "redis.call('PTTL', record.lock)"
        stall = "for _ = 1, 1e7 do end"
        text = TEXTS["force"].replace(pttl, f"(function() {stall} return {pttl} end)()")
        self.assertNotEqual(text, TEXTS["force"])
        with unittest.mock.patch.dict(TEXTS, force=text):
            self.assertEqual(self.s.force()[0], 0)
        [holder] = holders(self.command, "k")
        self.assertGreaterEqual(int(holder["value"].split()[3]) + 1, deadline_ms)


class Cluster(unittest.TestCase):
    def test_a_published_grant_is_never_retracted(self):
        """PUBLISH reaches a subscriber on another node without counting it."""
        remote = RedisServer(cluster=True)
        remote.cluster = False  # Start it without slots.
        with (
            RedisServer(cluster=True) as local,
            remote,
            local.client() as client,
            remote.client() as subscriber,
        ):
            client.command("CLUSTER", "MEET", "127.0.0.1", remote.port)
            deadline = time.monotonic() + 30
            while b"0-16383" not in subscriber.command(
                "CLUSTER", "NODES"
            ) or b"handshake" in client.command("CLUSTER", "NODES"):
                self.assertLess(time.monotonic(), deadline, "the nodes did not meet")
                time.sleep(0.02)
            subscriber.command("SUBSCRIBE", "pawl:i:remote")
            s = Scripts(client, "{0}k")
            s.acquire(1)
            self.assertEqual(s.join(2, "pawl:i:remote")[0], QUEUED)
            s.release(1)
            self.assertEqual(s.acquire(3)[0], 0)
            # The cluster bus keeps order, so a grant to waiter 2 would arrive before this marker.
            self.assertEqual(client.command("PUBLISH", "pawl:i:remote", "marker"), 0)
            self.assertEqual(subscriber.read()[2], b"marker")


class Inspect(Case):
    def test_each_layout(self):
        self.assertEqual(self.s.inspect()[0], NOT_LOCKED)
        self.s.acquire(1)
        self.s.acquire(2)
        code, _, layout, mode, limit, n_holders, [holder], *_ = self.s.inspect()
        self.assertEqual((code, layout, mode, limit, n_holders), (0, b"pawl", b"0", 1, 1))
        owner, _, count, ttl_ms, *_ = holder
        self.assertEqual((owner, count), (ME.encode(), 2))
        self.near(ttl_ms, 30000)
        self.command("SET", "k", "v" * 200)
        self.assertEqual(self.s.inspect()[2:7], [b"string", b"0", 1, 1, [[b"v" * 128, b"", 1, -1]]])
        self.command("DEL", "k")
        self.put_other_type("list")
        self.assertEqual(self.s.inspect()[0], WRONGTYPE)

    def test_hold_ids_are_not_returned(self):
        self.s.acquire(0x1234ABCD)
        self.assertNotIn("1234abcd", repr(self.s.inspect()))

    def test_lease_of_a_released_hold_is_ignored(self):
        self.s.acquire(1, lease=2000)
        self.s.acquire(2, lease=30000)
        self.s.release(2)
        self.s.renew(("k", self.s.grant()[0], 2000))
        await_true(lambda: self.s.grant()[2] < 30000, "a lease that follows the TTL")

    def test_redisson_read_lock_is_shared(self):
        self.command("HSET", "k", "mode", "read", "u1:1", 1, "u2:7", 2)
        self.assertEqual(
            self.s.inspect()[2:7],
            [b"hash", b"1", 0, 2, [[b"u1:1", b"", 1, -1], [b"u2:7", b"", 2, -1]]],
        )

    def test_owner_is_found_among_many_holds(self):
        for number in range(600):
            self.s.acquire(number)
        [[owner, _, count, *_]] = self.s.inspect()[6]
        self.assertEqual((owner, count), (ME.encode(), 600))

    def test_large_foreign_hash_is_sampled(self):
        for i in range(0, 5000, 500):
            self.command("HSET", "k", *[x for j in range(i, i + 500) for x in (f"f{j}", 1)])
        self.command("HSET", "k", "mode", "read")
        n_holders, holders = self.s.inspect()[5:7]
        self.assertEqual(n_holders, 5000)
        self.assertLessEqual(len(holders), 100)


class Force(Case):
    def test_revoke_then_delete(self):
        token = self.s.acquire()[2]
        self.assertEqual(self.s.force(token + 1)[0], NOT_OWNER)
        self.assertEqual(self.s.force(token)[0], 0)
        self.assertTrue(is_revoked(self.command, "k"))
        self.assertEqual(self.s.force(token, 1)[0], 0)
        self.assertEqual(self.s.force(token, 1)[0], NOT_LOCKED)

    def test_a_revoked_lock_ends_even_if_persisted(self):
        self.s.acquire()
        self.command("PERSIST", "k")
        started = now_us()
        self.s.force()
        self.near_after_conversion(self.s.pttl(), 30000, started)

    def test_foreign_lock_requires_both_flags(self):
        for put in (("SET", "k", "v"), ("HSET", "k", "somebody", 1)):
            self.command("DEL", "k")
            self.command(*put)
            self.assertEqual(self.s.force()[0], EINVAL)
            self.assertEqual(self.s.force(5, 1)[0], NOT_OWNER)
            self.assertEqual(self.s.force(0, 1)[0], EINVAL)
            self.assertEqual(self.s.force(0, 0, foreign=1)[0], EINVAL)
            self.assertEqual(self.s.force(0, 1, foreign=1)[0], 0)
        self.put_other_type("list")
        self.assertEqual(self.s.force(0, 1)[0], WRONGTYPE)
        self.assertEqual(self.command("EXISTS", "k"), 1)


class Permissions(Case):
    def as_user(self, name):
        client = SERVER.client()
        self.addCleanup(client.close)
        client.command("AUTH", name, "x")
        return Scripts(client)

    def test_denied_pexpire_leaves_no_lock(self):
        code, _, text = self.as_user("noexpire").acquire()
        self.assertEqual(code, ESERVER)
        # 7.0 says the former, 8.0 and Valkey 8 the latter.
        self.assertRegex(text, b"can.t run this|no permissions to run the .pexpire. command")
        self.assertEqual(self.command("EXISTS", "k"), 0)

    def test_a_refused_counter_writes_nothing(self):
        self.assertEqual(self.as_user("noset").acquire()[0], ESERVER)
        self.assertEqual(self.command("DBSIZE"), 0)

    def test_probe_names_the_denied_command(self):
        self.assertEqual(self.s.run("probe", ["pawl:q:probe"])[0], 0)
        code, _, _, command = self.as_user("noexpire").run("probe", ["pawl:q:probe"])
        self.assertEqual(code, ESERVER)
        self.assertEqual(command, b"PEXPIRE")
        self.assertEqual(self.command("DBSIZE"), 0)

    def test_handoff_works_without_publish_permission(self):
        self.s.acquire(1)
        self.s.join(2, "pawl:i:other")
        self.s.join(3, "~awl:i:polling")
        with SERVER.client() as listener:
            listener.command("SUBSCRIBE", "pawl:i:other")
            self.as_user("nopublish").release(1)
        self.assertEqual(self.s.holds(), [2])
        self.near(self.s.pttl(), 1500)

    def test_without_pubsub_permission_the_first_waiter_keeps_its_grant(self):
        self.s.acquire(1)
        self.s.join(2, "pawl:i:unknown")
        self.as_user("nopubsub").release(1)
        self.assertEqual(self.s.holds(), [2])

    def test_denied_pexpire_fails_the_renewal_batch(self):
        token = self.s.acquire()[2]
        self.command("PEXPIRE", "k", 5000)
        self.assertEqual(self.as_user("noexpire").renew(("k", token, 30000))[0], ESERVER)


class OtherClients(Case):
    """Other recipes on the same key."""

    ACQUIRE = (
        "if redis.call('exists',KEYS[1])==0 then redis.call('hset',KEYS[1],ARGV[1],1) "
        "redis.call('pexpire',KEYS[1],ARGV[2]) return nil end "
        "if redis.call('hexists',KEYS[1],ARGV[1])==1 then "
        "redis.call('hincrby',KEYS[1],ARGV[1],1) redis.call('pexpire',KEYS[1],ARGV[2]) "
        "return nil end return redis.call('pttl',KEYS[1])"
    )
    RELEASE = (
        "if redis.call('hexists',KEYS[1],ARGV[1])==0 then return nil end "
        "if redis.call('hincrby',KEYS[1],ARGV[1],-1)>0 then "
        "redis.call('pexpire',KEYS[1],ARGV[2]) return 0 end "
        "redis.call('del',KEYS[1]) return 1"
    )

    def theirs(self, text):
        return self.command("EVAL", text, 1, "k", "app:1", 20000)

    def test_the_hash_recipe_and_ours_exclude_each_other(self):
        self.s.acquire()
        self.near(self.theirs(self.ACQUIRE), 30000)
        self.assertIsNone(self.theirs(self.RELEASE))
        self.s.release()
        self.assertIsNone(self.theirs(self.ACQUIRE))
        self.assertIsNone(self.theirs(self.ACQUIRE))
        code, _, left, *_ = self.s.acquire(2)
        self.assertEqual(code, BUSY)
        self.near(left, 20000)
        self.assertEqual(self.theirs(self.RELEASE), 0)
        self.assertEqual(self.s.acquire(2)[0], BUSY)
        self.assertEqual(self.theirs(self.RELEASE), 1)
        self.assertEqual(self.s.acquire(2)[0], 0)

    def test_set_nx_px_and_ours_exclude_each_other(self):
        self.s.acquire()
        self.assertIsNone(self.command("SET", "k", "v", "NX", "PX", 20000))
        self.s.release()
        self.assertEqual(self.command("SET", "k", "v", "NX", "PX", 20000), b"OK")
        self.assertEqual(self.s.acquire(2)[0], BUSY)
        self.command("DEL", "k")
        self.assertEqual(self.s.acquire(2)[0], 0)


class EveryScript(Case):
    def test_keys_stay_in_one_slot(self):
        """A cluster node rejects cross-slot access, whatever braces the name has."""
        tags = slots.make_tags()
        with RedisServer(cluster=True) as server, server.client() as client:
            for name in ("a}b", "{}x", "x{y}z", "}", "a{b}c}", "{a}b", "a{b", "{{a}}", "{}", "}a{"):
                s = Scripts(client, name, tags[client.command("CLUSTER", "KEYSLOT", name)])
                token = s.acquire(1)[2]
                self.assertEqual(s.acquire(2)[3], 2)
                self.assertEqual(s.renew((name, token, 30000))[0], 0)
                self.assertEqual(s.release(1, tombstone=now_us() + 10**6)[0], STILL_HELD)
                self.assertEqual(s.force()[0], 0)
                self.assertEqual(s.release(2)[0], 0)
                self.assertEqual(s.inspect()[0], NOT_LOCKED)

    def test_only_counters_remain_after_release(self):
        for number in range(20):
            self.s.acquire(number)
            self.s.acquire(number + 100)
            self.s.release(number + 100)
            self.s.release(number)
        self.assertEqual(self.command("KEYS", "*"), [b"pawl:f:{0}"])

    def add_waiter(self, number, client, age_s):
        self.command(
            "ZADD", self.s.queue, now_us() - age_s * 10**6, queue_entry(number, f"pawl:i:{client}")
        )

    def test_dead_waiters_are_swept_while_the_lock_is_held(self):
        self.s.acquire(1)
        self.add_waiter(2, "alive", 100)
        self.add_waiter(3, "silent", 60)
        self.add_waiter(4, "unknown", 11)
        self.add_waiter(5, "recent", 5)
        self.command(
            "ZADD",
            self.s.heartbeats,
            now_us() - 400000,
            "pawl:i:alive",
            now_us() - 11 * 10**6,
            "pawl:i:silent",
        )
        self.command("PEXPIRE", self.s.queue, 4000)
        self.s.heartbeat()
        self.assertEqual(
            [entry.decode() for entry in self.command("ZRANGE", self.s.queue, 0, -1)],
            [queue_entry(2, "pawl:i:alive"), queue_entry(5, "pawl:i:recent")],
        )
        self.assertEqual(self.command("ZCARD", self.s.heartbeats), 2)
        self.check_invariants()

    def test_sweep_runs_at_most_every_5_s(self):
        """A sweep on every heartbeat would saturate the server when the queue is long."""
        self.s.acquire(1)
        for ttl_ms, left in ((9000, 1), (5000, 0), (60000, 0)):  # The last: a backward clock step.
            self.add_waiter(2, "dead", 11)
            self.command("PEXPIRE", self.s.queue, ttl_ms)
            self.s.heartbeat()
            self.assertEqual(self.command("ZCARD", self.s.queue), left, ttl_ms)

    def test_list_of_tested_scripts_is_complete(self):
        # tests/backends covers barrier, switchover and refresh, which need several servers.
        self.assertEqual(
            set(TEXTS),
            {
                "acquire",
                "heartbeat",
                "force",
                "inspect",
                "init",
                "probe",
                "reclaim",
                "release",
                "renew",
                "barrier",
                "switchover",
                "refresh",
                "vote",
            },
        )


def setUpModule():
    SERVER.start()


def tearDownModule():
    SERVER.stop()
