"""After a data loss in Redis, a client restores its minimum holds and detached locks."""

import time

import pytest
from python_binding import pawl

from cases import await_true
from pawl_cli import pawl as command

# The client must call in within 1.5 s, which a starved machine cannot promise.
pytestmark = pytest.mark.slow
MODES = {"exclusive": {}, "shared": {"shared": True}, "semaphore": {"limit": 1}}


def is_free(redis, name="job", **options):
    """Tries the lock in a new client. Raises an error during a recovery period."""
    with pawl.Client(redis.url) as rival:
        handle = rival.lock(name, **options).try_acquire()
        if handle:
            handle.release()
        return handle is not None


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("saved", [None, "before", "while held", "after"])
def test_minimum_hold_survives_a_restart_without_a_recovery_period(redis, client, saved, mode):
    with client.lock("job"):
        redis("SAVE" if saved == "before" else "PING")
    if saved == "before" and mode != "exclusive":
        redis("SAVE")  # only an exclusive grant proves that the earlier holder has ended
    with client.lock("job", min_hold=20, **MODES[mode]):
        redis("SAVE" if saved == "while held" else "PING")
    redis("SAVE" if saved == "after" else "PING")
    redis.restart()
    assert not is_free(redis, **(MODES[mode] if mode == "semaphore" else {}))
    assert is_free(redis, "other")
    assert 10000 < redis("PTTL", "job") <= 30000


def test_minimum_hold_is_restored_during_a_fixed_recovery_period(redis):
    url = redis.url + "?recovery_period=3s"
    command(url, "init", "--force", code=0)
    with pawl.Client(url) as client:
        client.lock("job", lease=3, min_hold=60).acquire().release()
        redis.restart()
        client.lock("other", lease=3, wait=20).acquire().release()
        assert client.lock("job", lease=3).try_acquire() is None


@pytest.mark.parametrize("has_other_loss", [False, True], ids=["wait", "recovery"])
def test_detached_lock_survives_a_restart_and_can_be_released(redis, client, has_other_loss):
    hold = client.lock("job", lease=600).acquire_detached()
    held = client.lock("held").acquire() if has_other_loss else None
    redis.restart()
    await_true(lambda: redis("EXISTS", "job"), "the restored lock")
    if held:
        await_true(lambda: redis("EXISTS", "held"), "the restored lock")
        command(redis, "init", "--force", code=0)
        held.release()
    assert not is_free(redis)
    with pawl.Client(redis.url) as worker:
        assert worker.release_detached(hold.text)
    assert is_free(redis)


@pytest.mark.parametrize("released", ["long before", "before a clean restart", "in the wait"])
def test_released_detached_lock_does_not_come_back(redis, client, released):
    hold = client.lock("job", lease=600).acquire_detached()
    with pawl.Client(redis.url) as worker:
        if released == "in the wait":
            redis("FLUSHALL")
        worker.release_detached(hold.text)
    if released == "long before":
        time.sleep(3)  # until the client has checked the lock
        redis.restart()
    elif released == "before a clean restart":
        redis("SAVE")
        redis.restart()
    assert is_free(redis)


def test_broken_minimum_hold_does_not_come_back_after_a_clean_restart(redis, client):
    client.lock("job", min_hold=3600).acquire().release()
    command(redis, "break", "--now", "--yes", "job", code=0)
    redis("SAVE")
    redis.restart()
    assert is_free(redis)


def test_minimum_hold_that_is_broken_during_a_recovery_does_not_come_back(redis):
    url = redis.url + "?recovery_period=30s"
    command(url, "init", "--force", code=0)
    with pawl.Client(url) as client:
        client.lock("job", min_hold=600).acquire().release()
        redis("FLUSHALL")
        await_true(lambda: redis("EXISTS", "job"), "the restored lock")
        command(url, "break", "--yes", "job", code=0)
        # The client checks its minimum holds every 10 s.
        time.sleep(11)
        assert not redis("EXISTS", "job")


def test_checkpoint_does_not_outlive_a_flush(redis, client):
    client.lock("job", min_hold=7 * 24 * 3600).acquire().release()
    redis("FLUSHALL")
    assert is_free(redis)


def test_client_stops_calling_in_when_its_minimum_hold_has_ended(redis, client):
    client.lock("job", min_hold=2).acquire().release()
    time.sleep(3)
    n_calls = redis.calls("evalsha")
    time.sleep(1.2)
    assert redis.calls("evalsha") == n_calls
