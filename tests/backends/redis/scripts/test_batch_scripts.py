"""Requests for one lock that share a call: same results as one by one, with one read and write."""

import itertools
import random
import re
from collections import namedtuple
from dataclasses import replace
from pathlib import Path

import pytest

import embed
from cases import SOURCE, await_true
from redis_format import hold_text
from script_replies import Busy, ModeError, NotHeld, Ok, QueueFull, Queued, ServerError, StillHeld
from scripts import NO_KEY, READ, TEXTS, WRITE, Scripts, hold_id, next_message, now_us, permits

FOUR_PERMITS = permits(4)
MINUTE, HOUR = 60000, 3600000
MAX_TOKEN = 2**53 - 1
SUBSCRIBER = "sub"

Waiter = namedtuple("Waiter", "owner hold")
Request = namedtuple("Request", "number mode owner lease_ms wait")  # The arguments of hold().


def hold(number, mode=READ, owner=None, lease_ms=HOUR, wait=False):
    """Hold number N belongs to the owner "N" unless another one is given."""
    return hold_text(
        hold_id(number), owner or number, *mode, lease_ms, subscriber=SUBSCRIBER if wait else ""
    )


def holds(numbers, *args, **options):
    return [hold(number, *args, **options) for number in numbers]


def waiter_of(entry):
    _version, _mode, _subscriber, _deadline_us, count_field, *_ = entry.split("\0")
    owner, id_text = count_field.split(":")
    return Waiter(owner=int(owner), hold=int(id_text, 16))


def codes_of(replies):
    return [reply.code for reply in replies]


class Lock(Scripts):
    def release_all(self, entries, **options):
        return super().release_all(entries, subscriber=SUBSCRIBER, **options)

    def waiters(self):
        entries = self.client.command("ZRANGE", self.queue, 0, -1)
        return [waiter_of(entry.decode()) for entry in entries]

    def count_commands(self, action):
        """The numbers of commands that read holders, and of those that write the record."""
        self.client.command("CONFIG", "RESETSTAT")
        action()
        stats = self.client.command("INFO", "commandstats").decode()
        return {
            kind: sum(map(int, re.findall(rf"cmdstat_(?:{names}):calls=(\d+)", stats)))
            for kind, names in (("reads", "hget|hmget|hgetall"), ("writes", "hset|hdel"))
        }


@pytest.fixture(scope="module")
def patient_scripts():
    """Waiters and provisional grants last for minutes, so that a slow machine changes no result."""
    folder = Path(SOURCE, "src/backend/redis/protocol/lua")
    library = embed.Library(folder)
    for name in ("PROVISIONAL_MS", "WAITER_TIMEOUT_US", "QUEUE_TTL_MS", "SWEEP_INTERVAL_MS"):
        library.definitions[name] = str(int(library.lookup(name)) * 200)
    with pytest.MonkeyPatch.context() as patch:
        for script in ("acquire", "release", "force"):
            lines = library.expand_imports(embed.read_lua(folder / f"{script}.lua"), {})
            patch.setitem(TEXTS, script, library.substitute("\n".join(lines)))
        yield


@pytest.fixture
def subscriber(redis):
    with redis.client() as client:
        client.command("SUBSCRIBE", SUBSCRIBER)
        yield client


@pytest.fixture
def lock(redis, subscriber, patient_scripts):
    with redis.client() as client:
        yield Lock(client)


def deny(redis, command):
    if b"redis_version:5" in redis("INFO", "server"):
        pytest.skip("Redis 5 has no ACL")
    redis("ACL", "SETUSER", "default", "-" + command)


# ---- Random requests ----


def state(lock):
    """Everything but the exact times. Also checks the tokens and the key's TTL."""
    ttl_ms, holders, tokens = lock.pttl(), lock.holders(), lock.tokens()
    assert len(set(tokens)) == len(tokens)
    assert max(tokens, default=0) <= int(lock.client.command("GET", lock.counter) or 0)
    assert all(holder.ttl_ms <= ttl_ms + 1000 for holder in holders)
    rounded = [
        replace(
            holder,
            token=None,
            granted_ms=None,
            ttl_ms=round(holder.ttl_ms / (5 * MINUTE)),
            lease_ms=round(holder.lease_ms / (5 * MINUTE)),
        )
        for holder in holders
    ]
    reply = lock.inspect()
    mode = (reply.mode, reply.limit) if holders else None
    return rounded, mode, lock.holds(), lock.waiters()


class Twins:
    """Two pairs of locks get the same requests: one pair in batches, and the other one by one."""

    def __init__(self, client, rng, modes):
        self.batched = [Lock(client, name, "0") for name in "ab"]
        self.single = [Lock(client, name, "1") for name in "cd"]
        self.rng, self.modes = rng, modes
        self.numbers = itertools.count(1)
        self.sent = [{}, {}]  # for each lock: each Request, by hold number

    def new_request(self, which):
        rng, sent = self.rng, self.sent[which]
        if sent and rng.random() < 0.15:
            return hold(*rng.choice(list(sent.values())[-12:]))  # a duplicate
        number = next(self.numbers)
        sent[number] = Request(
            number,
            mode=rng.choice(self.modes),
            owner=rng.randint(1, 40),
            lease_ms=rng.choice((HOUR, 2 * HOUR)),
            wait=rng.random() < 0.6,
        )
        return hold(*sent[number])

    def acquire(self):
        targets = self.rng.choices(
            (0, 1), weights=self.rng.choice(((1, 0), (3, 1))), k=self.rng.randint(1, 8)
        )
        texts = [self.new_request(which) for which in targets]
        keys = [
            key
            for which in (targets if any(targets) else [0])
            for key in self.batched[which].keys()
        ]
        replies = self.batched[0].acquire_all(texts, keys=keys)
        assert codes_of(replies) == [
            self.single[which].send_acquire(text).code for which, text in zip(targets, texts)
        ]
        for which, text, reply in zip(targets, texts, replies):
            if reply == Ok():
                lock, owner = self.batched[which], waiter_of(text).owner
                assert (owner, reply.token) in zip(lock.owners(), lock.tokens())

    def release(self, which):
        rng, sent, lock = self.rng, self.sent[which], self.batched[which]
        # Mostly current holds, and some that are released, queued or refused.
        candidates = lock.holds() * 8 + list(sent)[-2:]
        if not candidates:
            return
        chosen = [sent[number] for number in rng.choices(candidates, k=rng.randint(1, 6))]
        # A batch serves the queue only at its end, which matters if one of its owners waits.
        if {waiter.owner for waiter in lock.waiters()} & {request.owner for request in chosen}:
            del chosen[1:]
        texts = [hold(*request) for request in chosen]
        options = rng.choices(
            ({}, {"min_hold_ms": HOUR}, {"tombstone_until_us": now_us() + 10**9}),
            weights=(60, 1, 2),
        )[0]
        assert codes_of(lock.release_all(texts, **options)) == [
            self.single[which].release(entry=text, **options).code for text in texts
        ]

    def step(self):
        choice = self.rng.random()
        if choice < 0.35:
            self.acquire()
        elif choice < 0.97:
            self.release(int(choice > 0.85))
        elif self.batched[0].holders():
            position = self.rng.randrange(len(self.batched[0].holders()))
            for lock in (self.batched[0], self.single[0]):
                lock.force(token=lock.tokens()[position])
        assert [state(lock) for lock in self.batched] == [state(lock) for lock in self.single]


MODES = {
    "readers": [READ],
    "readers-and-writers": [READ] * 8 + [WRITE],
    "permits": [permits(12)],
    "mixed": [permits(3)] * 20 + [FOUR_PERMITS, READ],
}


@pytest.mark.parametrize("modes", MODES)
@pytest.mark.parametrize("seed", range(3))
def test_batches_equal_single_requests(lock, modes, seed):
    twins = Twins(lock.client, random.Random(seed), MODES[modes])
    for _ in range(80):
        twins.step()


# ---- Acquires ----


def test_new_holders_share_one_read_and_one_write(lock):
    lock.acquire_all([hold(1)])
    few = lock.count_commands(lambda: lock.acquire_all(holds(range(2, 4))))
    assert lock.count_commands(lambda: lock.acquire_all(holds(range(4, 33)))) == few
    assert few["writes"] == 1
    assert lock.owners() == list(range(1, 33))


def test_each_new_holder_has_its_own_token_and_lease(lock):
    replies = lock.acquire_all(
        [hold(1, lease_ms=HOUR), hold(2, lease_ms=MINUTE), hold(3, lease_ms=2 * HOUR)]
    )
    assert [reply.token for reply in replies] == lock.tokens() == sorted(set(lock.tokens()))
    assert [-(-holder.ttl_ms // MINUTE) for holder in lock.holders()] == [60, 1, 120]
    assert lock.pttl() > HOUR


@pytest.mark.parametrize("lead_us", (-1000, 3600 * 10**6))
def test_counter_keeps_the_last_token_of_a_batch(lock, lead_us):
    lock.client.command("SET", lock.counter, now_us() + lead_us)
    lock.acquire_all(holds(range(1, 9)))
    assert int(lock.client.command("GET", lock.counter)) == lock.tokens()[-1]


@pytest.mark.parametrize("n_left", (3, 7, 8))
def test_tokens_of_a_batch_stay_below_2_to_the_53(lock, n_left):
    lock.client.command("SET", lock.counter, MAX_TOKEN - n_left)
    tokens = [reply.token for reply in lock.acquire_all(holds(range(1, 9)))]
    assert len(set(tokens)) == 8
    assert max(tokens) <= MAX_TOKEN
    assert (max(tokens) == MAX_TOKEN) == (n_left == 8)


def test_minimum_token_without_room_is_ignored(lock):
    lock.client.command("SET", lock.counter, MAX_TOKEN - 100)
    replies = lock.acquire_all(holds(range(1, 9)), min_token=MAX_TOKEN - 2)
    assert replies[-1].token == MAX_TOKEN - 92


def test_batch_takes_only_the_free_permits(lock):
    lock.acquire_all([hold(1, FOUR_PERMITS)])
    replies = lock.acquire_all(holds(range(2, 7), FOUR_PERMITS))
    assert replies == [Ok(), Ok(), Ok(), Busy(), Busy()]


def test_reader_does_not_overtake_a_writer_in_its_batch(lock):
    batch = [hold(1), hold(2, WRITE, wait=True), hold(3, wait=True)]
    assert lock.acquire_all(batch) == [Ok(), Queued(), Queued()]


def test_owner_that_has_the_lock_reenters_in_a_batch(lock):
    lock.acquire_all([hold(1)])
    lock.acquire_all([hold(2), hold(3, owner=1)])
    lock.acquire_all([hold(4), hold(5, owner=4)])
    lock.acquire_all([hold(6), hold(7), hold(8, owner=7)])
    assert lock.holds() == list(range(1, 9))
    assert lock.owners() == [1, 2, 4, 6, 7]


def test_canceled_request_is_not_granted_with_its_batch(lock):
    lock.release_all([hold(2)], tombstone_until_us=now_us() + 10**9)
    assert lock.acquire_all(holds((1, 2, 3))) == [Ok(), NotHeld(), Ok()]


def test_batch_grants_each_request_its_own_lock(lock):
    other = Lock(lock.client, "other")
    lock.acquire_all(holds((1, 2, 3)), keys=lock.keys() + other.keys() + lock.keys())
    assert lock.owners() == [1, 3]
    assert other.owners() == [2]


def test_refused_batch_changes_nothing_and_harms_no_other_lock(redis, lock):
    other = Lock(lock.client, "other", "1")
    redis("HSET", lock.counter, "not", "a counter")
    replies = lock.acquire_all(holds((1, 2, 3)), keys=lock.keys() * 2 + other.keys())
    assert replies == [ServerError(), ServerError(), Ok()]
    assert lock.pttl() == NO_KEY


# ---- Waiters of a semaphore ----


@pytest.fixture
def full(lock):
    """A semaphore with the holders 1 to 4, and the waiter 5."""
    lock.acquire_all(holds(range(1, 6), FOUR_PERMITS, wait=True))
    return lock


def test_waiters_join_in_order_with_one_read(full):
    batch = holds(range(20, 5, -1), FOUR_PERMITS, wait=True)
    commands = full.count_commands(lambda: full.acquire_all(batch))
    assert commands == {"reads": 2, "writes": 0}
    assert [waiter.owner for waiter in full.waiters()] == [5, *range(20, 5, -1)]


@pytest.mark.parametrize(
    "text, expected",
    [
        (hold(7, FOUR_PERMITS, owner=1, wait=True), Ok()),
        (hold(7, permits(5), wait=True), ModeError()),
        (hold(7, FOUR_PERMITS), Busy()),
    ],
    ids=("reentry", "another-limit", "try"),
)
def test_only_a_waiter_joins_with_its_batch(full, text, expected):
    assert full.acquire_all([hold(6, FOUR_PERMITS, wait=True), text]) == [Queued(), expected]


def test_new_waiter_finds_an_expired_permit(full):
    full.release_all([hold(5, FOUR_PERMITS, wait=True), hold(4, FOUR_PERMITS)])
    full.acquire_all([hold(6, FOUR_PERMITS, lease_ms=20), hold(7, FOUR_PERMITS, wait=True)])
    await_true(lambda: 6 not in full.owners(), "the expiry")
    full.acquire_all([hold(8, FOUR_PERMITS, wait=True)])
    assert full.owners() == [1, 2, 3, 7]


def test_batch_does_not_overfill_the_queue(full):
    full.client.command(
        "ZADD",
        full.queue,
        *(word for n in range(100, 100 + 9997) for word in (n, hold(n, FOUR_PERMITS, wait=True))),
    )
    replies = full.acquire_all(holds((6, 7, 8), FOUR_PERMITS, wait=True))
    assert replies == [Queued(), Queued(), QueueFull()]


# ---- Releases and handoffs ----


def test_releases_share_one_read_and_one_write(lock):
    lock.acquire_all(holds(range(1, 33)))
    commands = lock.count_commands(lambda: lock.release_all(holds(range(1, 32))))
    assert commands == {"reads": 2, "writes": 1}
    assert lock.owners() == [32]


def test_duplicated_release_does_not_remove_another_holder(lock):
    lock.acquire_all(holds((1, 2)))
    assert lock.release_all(holds((1, 1))) == [Ok(), NotHeld()]
    assert lock.owners() == [2]


def test_release_in_a_batch_removes_only_its_hold(lock):
    lock.acquire_all([hold(1), hold(2, owner=1), hold(3), hold(4)])
    replies = lock.release_all([hold(1), hold(9, owner=3), hold(4)])
    assert replies == [StillHeld(), NotHeld(), Ok()]
    assert lock.holds() == [2, 3]


def test_batch_keeps_minimum_hold_times(lock):
    lock.acquire_all([hold(1), hold(2), hold(3), hold(4, owner=3), hold(5)])
    lock.release_all([hold(1), hold(2), hold(4, owner=3)], min_hold_ms=HOUR)
    lock.release_all(holds((3, 5)))
    assert lock.owners() == [1, 2, 3]
    assert lock.holds() == []


def test_batch_may_begin_with_an_exclusive_hold(lock):
    lock.acquire_all([hold(1, WRITE)])
    assert lock.release_all([hold(1, WRITE), hold(2)]) == [Ok(), NotHeld()]


def test_refused_releases_change_nothing(redis, full):
    deny(redis, "hdel")
    assert full.release_all(holds((1, 2), FOUR_PERMITS)) == [ServerError(), ServerError()]
    assert full.owners() == [1, 2, 3, 4]
    assert len(full.waiters()) == 1


def test_handoff_to_many_has_one_write(lock):
    lock.acquire_all([hold(1, WRITE), *holds(range(2, 33), wait=True)])
    commands = lock.count_commands(lambda: lock.release_all([hold(1, WRITE)]))
    assert commands == {"reads": 0, "writes": 2}
    assert lock.owners() == list(range(2, 33))
    assert lock.waiters() == []


def test_each_handoff_is_announced_once(lock, subscriber):
    lock.acquire_all([hold(1, WRITE), hold(2, owner=1), *holds((3, 4, 5), wait=True)])
    replies = lock.release_all([hold(2, owner=1), hold(1, WRITE)])
    lock.client.command("PUBLISH", SUBSCRIBER, "end")
    first, second, third = (
        f"{hold_id(n)} {token}".encode() for n, token in zip((3, 4, 5), lock.tokens())
    )
    assert replies == [StillHeld(notification=first), Ok(notification=second, is_short=True)]
    assert next_message(subscriber) == third
    assert next_message(subscriber) == b"end"


def test_waiter_that_reenters_leaves_its_permit_to_the_next(full):
    full.acquire_all(
        [hold(6, FOUR_PERMITS, owner=5, wait=True), *holds((7, 8), FOUR_PERMITS, wait=True)]
    )
    full.release_all(holds((1, 2), FOUR_PERMITS))
    assert full.holds() == [3, 4, 5, 7]
    assert full.waiters() == [Waiter(owner=8, hold=8)]


def test_waiter_of_a_revoked_holder_keeps_its_position(full):
    full.force(token=full.tokens()[0])
    full.acquire_all([hold(6, FOUR_PERMITS, owner=1, wait=True), hold(7, FOUR_PERMITS, wait=True)])
    full.release_all(holds((2, 3, 4), FOUR_PERMITS))
    assert full.holds() == [1, 5]
    assert full.waiters() == [Waiter(owner=1, hold=6), Waiter(owner=7, hold=7)]


def test_failed_handoff_drops_only_one_waiter(redis, lock):
    lock.acquire_all([hold(1, WRITE), *holds(range(2, 10), wait=True)])
    redis("DEL", lock.counter)
    redis("HSET", lock.counter, "not", "a counter")
    assert lock.release_all([hold(1, WRITE)]) == [Ok()]
    assert [waiter.owner for waiter in lock.waiters()] == list(range(3, 10))


def test_handoff_to_many_works_at_maxmemory(redis, lock):
    lock.acquire_all([hold(1, WRITE), *holds((2, 3, 4), wait=True)])
    redis("DEL", lock.name)
    redis("CONFIG", "SET", "maxmemory", 1)
    lock.acquire_all([hold(5, WRITE)])
    assert lock.owners() == [2, 3, 4]
