"""vote.lua: one node's part of a Redlock."""

import pytest

from redis_format import hold_count, hold_text
from script_replies import (
    CONSTANTS,
    Busy,
    DeadlineError,
    LostRevoked,
    NotHeld,
    NotReady,
    Ok,
    ServerError,
    StaleToken,
    WrongType,
)
from scripts import DAY_US, MARKER, ME, NO_TTL, OTHER, SHARED, Scripts, hold_id, now_us

ACQUIRES = ["ACQUIRE", "YIELD", "CONTEND"]
WRITES = [*ACQUIRES, "RESTORE"]
CONTENDED = "pawl:w:{0}:k"
LEASE_MS = 600000


class Node(Scripts):
    def vote(
        self, action, *, hold=1, token=10, owner=ME, lease_ms=LEASE_MS, not_after_us=None, holds=""
    ):
        """REPLACE stores the next hold. A short reply gets the token that it implies."""
        reply = self.run(
            "vote",
            [self.name, self.tombstones, self.counter, CONTENDED],
            hold_text(hold_id(hold), owner, lease_ms=lease_ms),
            not_after_us or now_us() + DAY_US,
            token,
            CONSTANTS["VOTE_" + action],
            hold_id(hold + 1),
            holds,
        )
        if reply == Ok(is_short=True):
            reply.token = token
        return reply


@pytest.fixture
def node(redis):
    with redis.client() as client:
        yield Node(client)


def test_late_request_adds_no_hold_but_keeps_one(node):
    for action in WRITES:
        assert node.vote(action, not_after_us=1) == DeadlineError()
    assert node.holds() == []
    node.vote("ACQUIRE")
    for action in "RENEW", "REPLACE":
        assert node.vote(action, not_after_us=1) == Ok(token=10)


def test_canceled_hold_is_refused(node):
    node.release(hold=1, tombstone_until_us=now_us() + DAY_US)
    for action in WRITES:
        assert node.vote(action) == NotHeld()
    assert node.vote("ACQUIRE", hold=2) == Ok(token=10)
    assert node.vote("ACQUIRE", hold=1) == NotHeld()


def test_only_a_restore_may_use_an_old_token(node):
    node.vote("ACQUIRE")
    node.release()
    assert node.vote("RESTORE", token=5) == Ok(token=5)
    node.release()
    for action in ACQUIRES:
        assert node.vote(action, token=10) == StaleToken(counter=10)
    assert node.vote("ACQUIRE", token=7) == StaleToken(counter=10)
    assert node.vote("ACQUIRE", token=11) == Ok(token=11)


def test_held_lock_is_busy_for_another_owner(node):
    node.vote("ACQUIRE")
    for action in WRITES:
        reply = node.vote(action, hold=2, token=11, owner=OTHER)
        assert reply == Busy(token=10, owner=ME.encode(), foreign_ttl_ms=None)
    node.release(min_hold_ms=LEASE_MS)
    assert node.vote("ACQUIRE", hold=2, token=11, owner=OTHER) == Busy(token=0, owner=b"")


def test_other_kinds_of_keys_are_not_entered(node, redis):
    node.send_acquire(hold_text(hold_id(1), ME, mode=SHARED))
    assert node.vote("ACQUIRE", hold=2) == Busy()
    redis("SET", "k", "foreign")
    assert node.vote("ACQUIRE") == Busy(token=0, foreign_ttl_ms=NO_TTL)
    redis("DEL", "k")
    redis("LPUSH", "k", "item")
    assert node.vote("ACQUIRE") == WrongType()


def test_renew_and_replace_need_the_owner_the_token_and_the_hold(node):
    assert node.vote("RENEW") == NotHeld()
    assert node.vote("REPLACE") == NotHeld()
    node.vote("ACQUIRE")
    for wrong in {"owner": OTHER}, {"token": 11}, {"hold": 2}:
        assert node.vote("RENEW", **wrong) == NotHeld()
        assert node.vote("REPLACE", **wrong) == NotHeld()
    assert node.holds() == [1]


def test_renewal_only_prolongs(node, redis):
    node.vote("ACQUIRE")
    for lease in 2 * LEASE_MS, 1, 0:
        assert node.vote("RENEW", lease_ms=lease, holds=f"{hold_id(1)}:0:3 ") == Ok(token=10)
        assert node.pttl() > LEASE_MS
    assert hold_count(redis, "k", ME) == 3


def test_replace_keeps_the_expiry(node):
    node.vote("ACQUIRE")
    assert node.vote("REPLACE", lease_ms=2 * LEASE_MS) == Ok(token=10)
    assert node.holds() == [2]
    assert LEASE_MS / 2 < node.pttl() < 1.5 * LEASE_MS


def test_revoked_lock_is_not_renewed_or_entered(node):
    node.vote("ACQUIRE")
    node.force()
    for action in "RENEW", *WRITES:
        assert node.vote(action) == LostRevoked()
    for action in WRITES:
        assert node.vote(action, hold=2) == Busy(token=10)
    assert node.vote("REPLACE") == Ok(token=10)


def test_restore_joins_only_a_record_with_its_token(node):
    node.vote("ACQUIRE")
    assert node.vote("RESTORE", hold=2, token=5) == Busy(token=10)
    assert node.vote("RESTORE", hold=2) == Ok(token=10)
    assert node.vote("ACQUIRE", hold=3, token=11) == Ok(token=10)
    assert node.holds() == [1, 2, 3]


def test_restore_corrects_the_token_of_a_record_with_no_other_hold(node):
    node.vote("ACQUIRE")
    node.vote("ACQUIRE", hold=2)
    assert node.vote("RESTORE", token=5) == Busy(token=10)
    node.release(hold=2)
    assert node.vote("RESTORE", token=5) == Ok(token=5)
    assert node.vote("RENEW", token=5) == Ok(token=5)
    assert node.vote("ACQUIRE") == Busy(token=5)  # A delayed copy of the first request.


def test_only_a_yield_leaves_a_contended_lock_to_the_waiters(node, redis):
    node.release(hold=9, tombstone_until_us=now_us() + DAY_US)
    assert node.vote("YIELD") == Ok(token=10)
    redis("CONFIG", "RESETSTAT")
    node.vote("CONTEND", hold=2, owner=OTHER)
    # The mark is short-lived, so it may be gone already.
    assert b"cmdstat_set:" in redis("INFO", "commandstats")
    assert redis("PTTL", CONTENDED) != NO_TTL
    redis("FLUSHALL")
    redis("SET", CONTENDED, 1)
    assert node.vote("YIELD") == Busy(token=0)
    assert node.vote("ACQUIRE") == Ok(token=10)
    assert node.vote("YIELD", hold=2, token=11) == Ok(token=10)


def test_recovering_node_accepts_only_a_confirmed_hold(node, redis):
    node.period_ms = LEASE_MS
    for action in ACQUIRES:
        assert node.vote(action) == NotReady()
    assert redis("HGET", MARKER, "cause").decode() != str(CONSTANTS["RECOVERY_DATA_LOSS"])
    assert node.vote("RESTORE") == Ok(token=10)
    assert node.vote("RENEW") == Ok(token=10)
    assert redis("HGET", MARKER, "cause").decode() == str(CONSTANTS["RECOVERY_DATA_LOSS"])
    redis("ACL", "SETUSER", "default", "-info")
    assert node.vote("RESTORE", hold=2) == ServerError()


def test_recovered_node_votes_and_records_no_loss(node, redis):
    node.period_ms = LEASE_MS
    node.init(force=True)
    cause = redis("HGET", MARKER, "cause")
    assert node.vote("ACQUIRE", token=now_us() + DAY_US) == Ok()
    assert redis("HGET", MARKER, "cause") == cause


def test_denied_command_is_not_a_vote(node, redis):
    for token, command in enumerate(["get", "set", "hset"], 1):
        redis("ACL", "SETUSER", "default", "+@all", f"-{command}")
        assert node.vote("ACQUIRE", token=token) == ServerError()
        assert node.holds() == []
    redis("ACL", "SETUSER", "default", "+@all", "-del", "-hdel")
    assert node.vote("ACQUIRE") == Ok(token=10)
    assert node.vote("RESTORE", token=5) == ServerError()
    redis("ACL", "SETUSER", "default", "-@hash")
    assert node.vote("RENEW") == ServerError()
