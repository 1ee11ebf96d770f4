"""An acquire reads INFO only if the server's last check is too old for it."""

import pytest

from cases import await_true
from redis_format import DEFAULT_MARKER, hold_text, pack
from scripts import ME, TEXTS, Scripts, hold_id, now_us

SET_CHECK_AGE = """
local now = redis.call('TIME')
redis.call('HSET', KEYS[1], 'checked', string.format('%.0f', now[1] * 1e6 + now[2] - ARGV[1]))
"""


@pytest.fixture
def reads_info(redis):
    """Returns whether an acquire that follows a busy one reads INFO, after a check of this age."""
    keys = [*Scripts(redis).keys(), DEFAULT_MARKER]
    sha = redis("SCRIPT", "LOAD", TEXTS["acquire"])

    def acquire(age_us):
        shared = pack("d", now_us() + 10**8, 0, 0, 0, "")
        with redis.client() as client:
            before = redis.calls("hmget")
            client.command("MULTI")  # on a busy machine, a round trip would age the check
            client.command("EVAL", SET_CHECK_AGE, 1, DEFAULT_MARKER, age_us)
            client.command("EVALSHA", sha, len(keys), *keys, shared, hold_text(hold_id(1), ME))
            client.command("EXEC")
        return redis.calls("hmget") > before  # Only the full check reads several fields.

    return acquire


def test_tries_of_a_busy_lock_share_a_fresh_check(reads_info):
    await_true(lambda: not reads_info(age_us=0), "an acquire within 5 ms of the check")


def test_try_of_a_busy_lock_repeats_an_older_check(reads_info):
    assert reads_info(age_us=6000)
