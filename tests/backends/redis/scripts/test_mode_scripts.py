"""The rules of shared locks, semaphores and the minimum hold time, on a real redis-server."""

import pytest

from scripts import (
    BUSY,
    NOT_LOCKED,
    NOT_OWNER,
    QUEUED,
    REVOKED,
    STILL_HELD,
    TAKEN,
    Scripts,
    codes,
    hold_id,
)
from cases import await_true
from redis_format import hold_text

EMODE, EUPGRADE = codes("EMODE EUPGRADE")
WRITE, READ, TWO_PERMITS = (0, 0), (1, 0), (2, 2)
LEASE, HOUR = 60000, 3600000


class Lock(Scripts):
    """Hold number N belongs to the owner "N" unless another one is given."""

    def request(self, number, mode, owner=None, lease=LEASE, lifetime=0, wait=False):
        reply = self.send_acquire(
            hold_text(
                hold_id(number),
                owner or number,
                *mode,
                lease,
                lifetime,
                subscriber="sub" if wait else "",
            )
        )
        return 0 if isinstance(reply, int) else reply[0]

    def unlock(self, number, owner=None, min_hold=0):
        return self.release(number, owner or number, subscriber="sub", min_hold=min_hold)[0]

    def holders(self):
        reply = self.inspect()
        return {} if reply[0] == NOT_LOCKED else {int(holder[0]): holder for holder in reply[6]}

    def ttl(self, owner):
        return self.holders()[owner][3]

    def token(self, owner):
        return self.holders()[owner][4]

    def renew_holder(self, owner, lease, token=None):
        reply = self.renew((self.lock, token or int(self.token(owner)), lease), owner=owner)
        return reply[3] if reply[0] == 0 and len(reply) > 2 else reply[0]


@pytest.fixture
def lock(redis):
    with redis.client() as client:
        yield Lock(client)


def test_semaphore_keeps_its_limit_and_leaves_no_key(lock):
    assert [lock.request(n, TWO_PERMITS) for n in (1, 2, 3)] == [0, 0, BUSY]
    assert [lock.unlock(n) for n in (1, 2, 3)] == [0, 0, NOT_OWNER]
    assert lock.pttl() == -2


def test_conflicts_are_refused(lock):
    for held, requested in ((TWO_PERMITS, (2, 3)), (TWO_PERMITS, READ), (WRITE, TWO_PERMITS)):
        assert [lock.request(1, held), lock.request(2, requested), lock.unlock(1)] == [0, EMODE, 0]


def test_reader_excludes_writers_including_its_owner(lock):
    lock.request(1, READ)
    assert [lock.request(2, WRITE), lock.request(3, WRITE, owner=1)] == [BUSY, EUPGRADE]


def test_readers_enter_together_and_in_order(lock):
    lock.request(1, WRITE)
    for number, mode in ((2, READ), (3, READ), (4, WRITE), (5, READ)):
        assert lock.request(number, mode, wait=True) == QUEUED
    lock.request(9, READ, owner=1)
    lock.unlock(1)
    assert list(lock.holders()) == [1, 2, 3]
    assert lock.request(6, READ, wait=True) == QUEUED


@pytest.mark.parametrize(("named", "is_full"), [([3], True), ([9, 3], True), ([4], False)], ids=str)
def test_permit_has_the_full_lease_only_for_a_waiter_that_the_release_names(lock, named, is_full):
    for number in (1, 2, 3, 4):
        lock.request(number, TWO_PERMITS, wait=True)
    reply = lock.release(1, 1, subscriber="sub", successor=" ".join(map(hold_id, named)))
    assert list(lock.holders()) == [2, 3]
    assert reply[3].endswith(b" full") == is_full
    assert (lock.ttl(3) > LEASE / 2) == is_full


def test_retries_count_once(lock):
    assert [lock.request(n, READ, owner=1) for n in (1, 2, 2)] == [0, 0, 0]
    assert [lock.unlock(n, owner=1) for n in (2, 2, 1)] == [STILL_HELD, NOT_OWNER, 0]


def test_each_holder_has_its_own_lease(lock):
    lock.request(1, TWO_PERMITS)
    lock.request(2, TWO_PERMITS, lease=20)
    await_true(lambda: 2 not in lock.holders(), "the expiry")
    assert [lock.request(n, TWO_PERMITS) for n in (3, 4)] == [0, BUSY]


def test_a_short_lease_does_not_end_the_group(lock):
    lock.request(1, READ)
    lock.request(2, READ, lease=1000)
    assert lock.pttl() > LEASE / 2


def test_renewal_never_shortens_and_stops_at_the_lifetime(lock):
    lock.request(1, READ, lifetime=2 * LEASE)
    assert lock.renew_holder(1, 1000) == 0 and lock.ttl(1) > LEASE / 2
    assert lock.renew_holder(1, HOUR) == 0 and LEASE < lock.ttl(1) <= 2 * LEASE
    assert lock.renew_holder(1, HOUR, token=7) == TAKEN


def test_downgrade_keeps_token_and_lease(lock):
    lock.request(1, WRITE)
    token = lock.token(1)
    lock.request(2, WRITE, owner=1)
    lock.request(3, READ, owner=1, lease=1000)
    assert lock.extend(3, int(token), 1000, owner=1)[0] == 0
    assert [lock.unlock(1), lock.request(5, READ)] == [STILL_HELD, BUSY]
    assert [lock.unlock(2, owner=1), lock.request(5, READ)] == [STILL_HELD, 0]
    assert lock.token(1) == token and lock.ttl(1) > LEASE / 2


def test_revoke_stops_one_holder_and_keeps_its_permit(lock):
    lock.request(1, TWO_PERMITS)
    lock.request(2, TWO_PERMITS)
    assert lock.force(lock.token(1))[0] == 0
    assert [lock.renew_holder(n, LEASE) for n in (1, 2)] == [REVOKED, 0]
    assert lock.request(3, TWO_PERMITS, owner=1) == BUSY
    lock.unlock(1, min_hold=HOUR)
    assert list(lock.holders()) == [2]


def test_min_hold_blocks_even_the_owner(lock):
    for mode in (WRITE, (2, 1)):
        lock.request(1, mode)
        lock.request(2, mode, owner=1)
        assert [lock.unlock(2, owner=1, min_hold=HOUR), lock.unlock(1)] == [STILL_HELD, 0]
        assert HOUR - LEASE < lock.ttl(1) <= HOUR
        assert lock.request(3, mode, owner=1) == BUSY
        assert lock.renew_holder(1, LEASE) == TAKEN
        assert lock.force()[0] == 0 and lock.pttl() == -2


def test_elapsed_min_hold_frees_the_lock(lock):
    lock.request(1, WRITE)
    await_true(lambda: lock.pttl() < LEASE - 20, "the minimum hold time")
    assert lock.unlock(1, min_hold=10) == 0 and lock.pttl() == -2


def test_holders_renew_and_release_at_maxmemory(lock):
    lock.request(1, READ)
    lock.request(2, READ, owner=1)
    lock.client.command("CONFIG", "SET", "maxmemory", 1)
    assert lock.renew_holder(1, HOUR) == 0
    assert [lock.unlock(2, owner=1), lock.unlock(1, min_hold=HOUR)] == [STILL_HELD, 0]


def test_crowd_is_admitted_no_faster_than_it_is_confirmed(lock):
    readers = [hold_text(hold_id(n), n, *READ, LEASE, 0, subscriber="sub") for n in range(2, 402)]
    lock.request(1, WRITE)
    for reader in readers:
        lock.send_acquire(reader)
    lock.heartbeat(subscriber="sub")

    def n_waiting():
        return lock.client.command("ZCARD", lock.queue)

    lock.unlock(1)
    assert n_waiting() == 400 - 256
    lock.heartbeat(*readers[:10], subscriber="sub")
    assert n_waiting() == 400 - 266
    lock.unlock(2)
    assert n_waiting() == 400 - 266


def test_readers_of_clients_that_poll_enter_together(lock):
    lock.request(1, WRITE)
    for number in (2, 3, 4):
        lock.send_acquire(
            hold_text(hold_id(number), number, *READ, LEASE, 0, subscriber=f"~{number}")
        )
    lock.unlock(1)
    assert list(lock.holders()) == [2, 3, 4]
