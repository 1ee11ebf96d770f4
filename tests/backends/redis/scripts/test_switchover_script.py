"""switchover.lua, on a server whose marker names a witness."""

import re

import pytest

from script_replies import CONSTANTS, NotReady, Ok
from scripts import DAY_US, MARKER, TEXTS, Scripts, now_us

SWITCHOVER_PROVEN = int(CONSTANTS["SWITCHOVER_PROVEN"])
SWITCHOVER_IMPOSSIBLE = int(CONSTANTS["SWITCHOVER_IMPOSSIBLE"])


@pytest.fixture
def lock(redis):
    with redis.client() as client:
        lock = Scripts(client)
        lock.period_ms = 3600000
        assert lock.acquire() == NotReady()
        redis("HSET", MARKER, "witness", "oldprocess oldhistory")
        yield lock


def proof_for(redis):
    """The INFO of a witness that has followed this server without losing a write."""
    replid = re.search(r"master_replid:(\w+)", redis("INFO", "replication").decode())[1]
    return (
        f"\nrun_id:oldprocess\nserver_time_usec:{now_us() + DAY_US}"
        f"\nmaster_replid:{replid}\nmaster_replid2:oldhistory"
    )


def switch_over(redis, info):
    return redis("EVAL", TEXTS["switchover"], 1, MARKER, "", info)


def test_only_the_proof_ends_the_recovery(redis, lock):
    assert switch_over(redis, "") == b"oldprocess"
    assert lock.acquire() == NotReady()
    assert switch_over(redis, proof_for(redis)) == SWITCHOVER_PROVEN
    assert lock.acquire() == Ok()
    assert switch_over(redis, "") == SWITCHOVER_PROVEN


def test_proof_for_an_earlier_failover_does_not_end_a_later_recovery(redis, lock):
    proof = proof_for(redis)
    redis("REPLICAOF", "127.0.0.1", 1)
    assert switch_over(redis, proof) == SWITCHOVER_IMPOSSIBLE
    redis("REPLICAOF", "NO", "ONE")
    assert switch_over(redis, proof) == SWITCHOVER_IMPOSSIBLE
    assert lock.acquire() == NotReady()


@pytest.mark.parametrize(
    "field, value",
    [
        pytest.param("witness", "", id="no witness"),
        pytest.param("wait", 0, id="the recovery has ended"),
        pytest.param("start", 1, id="the period has passed"),
    ],
)
def test_proof_that_comes_too_late_changes_nothing(redis, lock, field, value):
    redis("HSET", MARKER, field, value)
    marker = redis("HGETALL", MARKER)
    assert switch_over(redis, proof_for(redis)) == SWITCHOVER_IMPOSSIBLE
    assert redis("HGETALL", MARKER) == marker


def test_witness_that_hides_its_clock_proves_nothing(redis, lock):
    assert (
        switch_over(redis, proof_for(redis).replace("server_time_usec", "other")) == b"oldprocess"
    )
    assert lock.acquire() == NotReady()
