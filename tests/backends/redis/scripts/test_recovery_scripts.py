"""The scripts during a recovery period, and the commands that report on it."""

import pytest

from cases import await_true
from pawl_cli import pawl
from redis_format import hold_text
from scripts import (
    DAY_US,
    EDEADLINE,
    MARKER,
    ME,
    NOT_OWNER,
    OTHER,
    REVOKED,
    Scripts,
    codes,
    hold_id,
    now_us,
)

(NOT_READY,) = codes("ENOTREADY")
SHARED, SEMAPHORE = 1, 2


class Recovering(Scripts):
    """Calls the scripts with recovery_period. The marker is missing, so a recovery starts."""

    period = 60000

    def reclaim(self, token, number=1, owner=ME, deadline=None, mode=0, limit=0):
        return self.run(
            "reclaim",
            self.keys(),
            hold_text(hold_id(number), owner, mode, limit),
            deadline or now_us() + DAY_US,
            token,
            f"{hold_id(number)}:{mode}:1 ",
            0,
        )[0]

    def tokens(self):
        return sorted(int(holder[4]) for holder in self.inspect()[6])


@pytest.fixture(name="s")
def scripts_fixture(redis):
    with redis.client() as client:
        yield Recovering(client)


def test_old_record_is_not_trusted(s):
    token = Scripts(s.client).acquire(1)[2]
    for reply in s.acquire(1), s.acquire(2), s.renew(("k", token, 30000)):
        assert reply[0] == NOT_READY


def test_release_hands_nothing_off(s):
    before = Scripts(s.client)
    before.acquire(1)
    before.join(2, "pawl:i:me")
    assert s.release(1, subscriber="pawl:i:me")[0] == 0
    assert s.holds() == []
    assert s.client.command("ZCARD", s.queue) == 1


def test_reclaim_drops_old_holds_and_keeps_reclaimed_ones(s):
    token = Scripts(s.client).acquire(1)[2]
    assert [s.reclaim(token, number) for number in (2, 3, 3)] == [0, 0, 0]
    assert s.holds() == [2, 3]
    assert s.release(2)[2] == 1


def test_higher_token_wins(s):
    assert [s.reclaim(5), s.reclaim(6, 2, OTHER), s.reclaim(5)] == [0, 0, NOT_OWNER]
    assert s.holds() == [2]


@pytest.mark.parametrize("mode, limit", [(SHARED, 0), (SEMAPHORE, 2)])
def test_group_replaces_an_old_writer(s, mode, limit):
    token = Scripts(s.client).acquire(1)[2]
    for offset, number, owner in (2, 2, OTHER), (1, 3, ME), (1, 4, ME):
        assert s.reclaim(token + offset, number, owner, mode=mode, limit=limit) == 0
    assert s.reclaim(token) == NOT_OWNER
    assert s.release(3)[2] == 1
    assert s.tokens() == [token + 1, token + 2]


@pytest.mark.parametrize("order", [1, -1])
def test_writer_and_its_shared_hold_reclaim_separately(s, order):
    for number, mode in [(1, 0), (2, SHARED)][::order]:
        assert s.reclaim(5, number, mode=mode) == 0
    assert s.holds() == [1, 2]
    assert s.reclaim(6, 3, OTHER, mode=SHARED) == NOT_OWNER
    assert s.release(1)[2] == 1
    assert s.reclaim(6, 3, OTHER, mode=SHARED) == 0
    assert s.tokens() == [5, 6]


def test_full_semaphore_drops_only_old_holders(s):
    assert s.reclaim(5, mode=SEMAPHORE, limit=1) == 0
    assert s.reclaim(6, 2, OTHER, mode=SEMAPHORE, limit=1) == NOT_OWNER
    s.client.command("DEL", MARKER)
    assert s.reclaim(6, 2, OTHER, mode=SEMAPHORE, limit=1) == 0
    assert s.tokens() == [6]


def test_reclaim_is_rejected_when_late_or_released(s):
    assert s.reclaim(5, deadline=now_us() - 1) == EDEADLINE
    assert s.release(1)[0] == 0
    assert s.reclaim(5) == NOT_OWNER
    s.run("init", s.keys(), 0, 1)
    assert s.reclaim(5, 2) == EDEADLINE
    assert s.holds() == []


def test_reclaim_does_not_undo_a_force_release(s):
    assert [s.reclaim(5), s.force(immediate=1)[0], s.reclaim(5)] == [0, 0, REVOKED]


def test_reclaim_keeps_other_data(s):
    s.client.command("SET", "k", "data")
    assert s.reclaim(5) == NOT_OWNER
    assert s.client.command("GET", "k") == b"data"


def test_reclaim_works_at_maxmemory(s):
    s.client.command("CONFIG", "SET", "maxmemory", 1)
    assert [s.reclaim(5), s.reclaim(5, 2)] == [0, 0]


def test_tokens_increase_on_a_primary_with_a_slow_clock(s):
    token = now_us() + 2 * DAY_US
    s.reclaim(token)
    s.release(1)
    s.run("init", s.keys(), now_us(), 1)
    assert s.acquire(2)[2] == token + 1
    assert s.client.command("PTTL", s.counter) > 2.9 * DAY_US / 1000


def test_longest_period_of_any_client_applies(s):
    s.run("init", s.keys(), 0, 0)
    s.period = 600000
    assert s.acquire(1)[0] == 0
    s.client.command("HSET", MARKER, "replid", "old", "process", "old")
    s.period = 60000
    assert s.acquire(2)[::2] == [NOT_READY, 600000]


def test_longer_period_expires_with_its_last_lease(s):
    s.period = 100
    s.run("init", s.keys(), 0, 0)
    s.period = 500
    assert s.acquire(1)[0] == 0
    expires_ms = int(s.client.command("HGET", MARKER, "expires"))
    await_true(lambda: now_us() // 1000 > expires_ms, "the end of the longer leases")
    s.client.command("HSET", MARKER, "replid", "old", "process", "old")
    s.period = 100
    assert s.acquire(2)[::2] == [NOT_READY, 100]


def test_recovery_outlasts_the_period_by_the_margin(s):
    s.margin = 2000
    assert s.acquire(1)[::2] == [NOT_READY, s.period + s.margin]


def test_reclaim_waits_for_the_margin(s):
    s.margin = 2000
    assert s.reclaim(5) == NOT_READY
    s.client.command("HINCRBY", MARKER, "start", -2000000)
    assert s.reclaim(5) == 0


def test_counters_expire(s):
    Scripts(s.client).acquire(1)
    assert 0 < s.client.command("PTTL", s.counter) <= 1.1 * DAY_US / 1000


def test_commands_explain_a_new_deployment(redis):
    url = redis.url + "?recovery_period=1m"
    assert "recovery_period is off" in pawl(redis.url, "doctor").text
    assert "pawl init" in pawl(url, "doctor").text
    assert "another 60 s" in pawl(url, "run", "-n", "job", "--", "/bin/true").text
    assert "grants no locks" in pawl(url, "doctor").text
    pawl(url, "init", code=0)
    assert "grants no locks" not in pawl(url, "doctor").text
    assert pawl(url, "run", "-n", "--lease", "1h", "job", "--", "/bin/true").code == 0


def test_missing_permission_is_explained(redis, s):
    s.client.command("ACL", "SETUSER", "default", "-info")
    url = redis.url + "?recovery_period=1m"
    assert "recovery_period needs INFO" in pawl(url, "acquire", "job").text
    assert "no permission for info" in pawl(url, "doctor").text
