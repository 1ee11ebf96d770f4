"""vote.lua: one node's part of a Redlock."""

import pytest

import embed
from redis_format import hold_count, hold_text
from scripts import (
    BUSY,
    DAY_US,
    EDEADLINE,
    ESERVER,
    MARKER,
    ME,
    NOT_OWNER,
    OTHER,
    REVOKED,
    WRONGTYPE,
    Scripts,
    codes,
    hold_id,
    now_us,
)

CONSTANTS = embed.c_constants()
(NOT_READY,) = codes("ENOTREADY")
STALE = int(CONSTANTS["STALE_TOKEN"])
ACQUIRES = ["ACQUIRE", "YIELD", "CONTEND"]
WRITES = [*ACQUIRES, "RESTORE"]
CONTENDED = "pawl:w:{0}:k"
LEASE_MS = 600000


class Node(Scripts):
    def vote(self, action, number=1, token=10, owner=ME, lease=LEASE_MS, not_after=None, holds=""):
        """Returns the code, and the token or message if any. The successor is the next hold."""
        self.reply = self.run(
            "vote",
            [self.lock, self.tombstones, self.counter, CONTENDED],
            hold_text(hold_id(number), owner, lease_ms=lease),
            not_after or now_us() + DAY_US,
            token,
            CONSTANTS["VOTE_" + action],
            hold_id(number + 1),
            holds,
        )
        return [0, token] if isinstance(self.reply, int) else self.reply[:3:2]


@pytest.fixture(name="node")
def node_fixture(redis):
    with redis.client() as client:
        yield Node(client)


def test_late_request_adds_no_hold_but_keeps_one(node):
    for action in WRITES:
        assert node.vote(action, not_after=1) == [EDEADLINE]
    assert node.holds() == []
    node.vote("ACQUIRE")
    for action in "RENEW", "REPLACE":
        assert node.vote(action, not_after=1) == [0, 10]


def test_canceled_hold_is_refused(node):
    node.release(1, tombstone=now_us() + DAY_US)
    for action in WRITES:
        assert node.vote(action) == [NOT_OWNER]
    assert node.vote("ACQUIRE", 2) == [0, 10]
    assert node.vote("ACQUIRE", 1) == [NOT_OWNER]


def test_only_a_restore_may_use_an_old_token(node):
    node.vote("ACQUIRE")
    node.release()
    assert node.vote("RESTORE", token=5) == [0, 5]
    node.release()
    for action in ACQUIRES:
        assert node.vote(action, token=10) == [STALE, 10]
    assert node.vote("ACQUIRE", token=11) == [0, 11]


def test_held_lock_is_busy_for_another_owner(node):
    node.vote("ACQUIRE")
    for action in WRITES:
        assert node.vote(action, 2, 11, OTHER) == [BUSY, 10]
    assert len(node.reply) == 3
    node.release(min_hold=LEASE_MS)
    assert node.vote("ACQUIRE", 2, 11, OTHER) == [BUSY, 0]


def test_other_kinds_of_keys_are_not_entered(node, redis):
    node.send_acquire(hold_text(hold_id(1), ME, mode=1))
    assert node.vote("ACQUIRE", 2)[0] == BUSY
    redis("SET", "k", "foreign")
    assert node.vote("ACQUIRE") == [BUSY, 0] and node.reply[3] == -1
    redis("DEL", "k")
    redis("LPUSH", "k", "item")
    assert node.vote("ACQUIRE")[0] == WRONGTYPE


def test_renew_and_replace_need_the_owner_the_token_and_the_hold(node):
    assert node.vote("RENEW") == node.vote("REPLACE") == [NOT_OWNER]
    node.vote("ACQUIRE")
    for wrong in {"owner": OTHER}, {"token": 11}, {"number": 2}:
        assert node.vote("RENEW", **wrong) == node.vote("REPLACE", **wrong) == [NOT_OWNER]
    assert node.holds() == [1]


def test_renewal_only_prolongs(node, redis):
    node.vote("ACQUIRE")
    for lease in 2 * LEASE_MS, 1, 0:
        assert node.vote("RENEW", lease=lease, holds=f"{hold_id(1)}:0:3 ") == [0, 10]
        assert node.pttl() > LEASE_MS
    assert hold_count(redis, "k", ME) == 3


def test_replace_keeps_the_expiry(node):
    node.vote("ACQUIRE")
    assert node.vote("REPLACE", lease=2 * LEASE_MS) == [0, 10]
    assert node.holds() == [2] and LEASE_MS / 2 < node.pttl() < 1.5 * LEASE_MS


def test_revoked_lock_is_not_renewed_or_entered(node):
    node.vote("ACQUIRE")
    node.force()
    for action in "RENEW", *WRITES:
        assert node.vote(action) == [REVOKED]
    for action in WRITES:
        assert node.vote(action, 2) == [BUSY, 10]
    assert node.vote("REPLACE") == [0, 10]


def test_restore_joins_only_a_record_with_its_token(node):
    node.vote("ACQUIRE")
    assert node.vote("RESTORE", 2, token=5) == [BUSY, 10]
    assert node.vote("RESTORE", 2) == node.vote("ACQUIRE", 3, token=11) == [0, 10]
    assert node.holds() == [1, 2, 3]


def test_restore_corrects_the_token_of_a_record_with_no_other_hold(node):
    node.vote("ACQUIRE")
    node.vote("ACQUIRE", 2)
    assert node.vote("RESTORE", token=5) == [BUSY, 10]
    node.release(2)
    assert node.vote("RESTORE", token=5) == node.vote("RENEW", token=5) == [0, 5]
    assert node.vote("ACQUIRE") == [BUSY, 5]  # A delayed copy of the first request.


def test_only_a_yield_leaves_a_contended_lock_to_the_waiters(node, redis):
    node.release(9, tombstone=now_us() + DAY_US)
    assert node.vote("YIELD") == [0, 10]
    redis("CONFIG", "RESETSTAT")
    node.vote("CONTEND", 2, owner=OTHER)
    # The mark is short-lived, so it may be gone already.
    assert b"cmdstat_set:" in redis("INFO", "commandstats") and redis("PTTL", CONTENDED) != -1
    redis("FLUSHALL")
    redis("SET", CONTENDED, 1)
    assert node.vote("YIELD") == [BUSY, 0]
    assert node.vote("ACQUIRE") == node.vote("YIELD", 2, token=11) == [0, 10]


def test_recovering_node_accepts_only_a_confirmed_hold(node, redis):
    node.period = LEASE_MS
    for action in ACQUIRES:
        assert node.vote(action)[0] == NOT_READY
    assert redis("HGET", MARKER, "cause").decode() != str(CONSTANTS["RECOVERY_DATA_LOSS"])
    assert node.vote("RESTORE") == node.vote("RENEW") == [0, 10]
    assert redis("HGET", MARKER, "cause").decode() == str(CONSTANTS["RECOVERY_DATA_LOSS"])
    redis("ACL", "SETUSER", "default", "-info")
    assert node.vote("RESTORE", 2)[0] == ESERVER


def test_recovered_node_votes_and_records_no_loss(node, redis):
    node.period = LEASE_MS
    node.run("init", node.keys(), 0, 1)
    cause = redis("HGET", MARKER, "cause")
    assert node.vote("ACQUIRE", token=now_us() + DAY_US)[0] == 0
    assert redis("HGET", MARKER, "cause") == cause


def test_denied_command_is_not_a_vote(node, redis):
    for token, command in enumerate(["get", "set", "hset"], 1):
        redis("ACL", "SETUSER", "default", "+@all", f"-{command}")
        assert node.vote("ACQUIRE", token=token)[0] == ESERVER
        assert node.holds() == []
    redis("ACL", "SETUSER", "default", "+@all", "-del", "-hdel")
    assert node.vote("ACQUIRE") == [0, 10]
    assert node.vote("RESTORE", token=5)[0] == ESERVER
    redis("ACL", "SETUSER", "default", "-@hash")
    assert node.vote("RENEW")[0] == ESERVER
