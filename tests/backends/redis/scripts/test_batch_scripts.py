"""Requests for one lock that share a call: same results as one by one, with one read and write."""

import itertools
import random
import re
from pathlib import Path

import pytest

import embed
from cases import SOURCE, await_true
from redis_format import hold_text
from scripts import (
    BUSY,
    ESERVER,
    NOT_OWNER,
    QUEUED,
    STILL_HELD,
    TEXTS,
    Scripts,
    codes,
    hold_id,
    now_us,
)

EMODE, EQUEUEFULL = codes("EMODE EQUEUEFULL")
WRITE, READ, FOUR_PERMITS = (0, 0), (1, 0), (2, 4)
MINUTE, HOUR = 60000, 3600000
MAX_TOKEN = 2**53 - 1
SUBSCRIBER = "sub"


def hold(number, mode=READ, owner=None, lease=HOUR, wait=False):
    """Hold number N belongs to the owner "N" unless another one is given."""
    return hold_text(
        hold_id(number), owner or number, *mode, lease, subscriber=SUBSCRIBER if wait else ""
    )


def holds(numbers, *args, **options):
    return [hold(number, *args, **options) for number in numbers]


def code_of(reply):
    if isinstance(reply, list):
        return reply[0]
    return QUEUED if isinstance(reply, int) and reply < 0 else 0


def codes_of(replies):
    return [code_of(reply) for reply in replies]


def token_of(reply):
    return reply if isinstance(reply, int) else reply[2]


class Lock(Scripts):
    def call(self, script, keys, arguments, texts):
        replies = self.run(script, keys, arguments, *texts)
        return replies if len(texts) > 1 else [replies]

    def acquire_all(self, texts, keys=None, min_token=0):
        return self.call("acquire", keys or self.keys(), (now_us() + 10**8, min_token, 0, 0), texts)

    def release_all(self, texts, min_hold=0, tombstone=0):
        return self.call("release", self.keys(), (SUBSCRIBER, 0, min_hold, tombstone, ""), texts)

    def holders(self):
        """In the order of their tokens."""
        reply = self.inspect()
        return reply[6] if reply[0] == 0 else []

    def owners(self):
        return [int(holder[0]) for holder in self.holders()]

    def tokens(self):
        return [int(holder[4]) for holder in self.holders()]

    def waiters(self):
        """The owner and the hold number of each."""
        fields = (
            entry.split(b"\0")[4] for entry in self.client.command("ZRANGE", self.queue, 0, -1)
        )
        return [(int(field[:-33]), int(field[-32:], 16)) for field in fields]

    def count_commands(self, action):
        """The numbers of commands that read holders, and of those that write the record."""
        self.client.command("CONFIG", "RESETSTAT")
        action()
        stats = self.client.command("INFO", "commandstats").decode()
        return [
            sum(map(int, re.findall(rf"cmdstat_(?:{names}):calls=(\d+)", stats)))
            for names in ("hget|hmget|hgetall", "hset|hdel")
        ]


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
    assert all(holder[3] <= ttl_ms + 1000 for holder in holders)
    rounded = [
        (owner, info, n_holds, round(left_ms / (5 * MINUTE)), round(lease_ms / (5 * MINUTE)), *rest)
        for owner, info, n_holds, left_ms, _, _, lease_ms, *rest in holders
    ]
    return rounded, holders and lock.inspect()[3:5], lock.holds(), lock.waiters()


class Twins:
    """Two pairs of locks get the same requests: one pair in batches, and the other one by one."""

    def __init__(self, client, rng, modes):
        self.batched = [Lock(client, name, "0") for name in "ab"]
        self.single = [Lock(client, name, "1") for name in "cd"]
        self.rng, self.modes = rng, modes
        self.numbers = itertools.count(1)
        self.sent = [{}, {}]  # for each lock: the arguments of hold(), by hold number

    def new_request(self, which):
        rng, sent = self.rng, self.sent[which]
        if sent and rng.random() < 0.15:
            return hold(*rng.choice(list(sent.values())[-12:]))  # a duplicate
        number = next(self.numbers)
        sent[number] = (
            number,
            rng.choice(self.modes),
            rng.randint(1, 40),
            rng.choice((HOUR, 2 * HOUR)),
            rng.random() < 0.6,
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
        replies = self.batched[0].acquire_all(texts, keys)
        assert codes_of(replies) == [
            code_of(*self.single[which].acquire_all([text])) for which, text in zip(targets, texts)
        ]
        for which, text, reply in zip(targets, texts, replies):
            if code_of(reply) == 0:
                lock, owner = self.batched[which], int(text.split("\0")[4][:-33])
                assert (owner, token_of(reply)) in zip(lock.owners(), lock.tokens())

    def release(self, which):
        rng, sent, lock = self.rng, self.sent[which], self.batched[which]
        # Mostly current holds, and some that are released, queued or refused.
        candidates = lock.holds() * 8 + list(sent)[-2:]
        if not candidates:
            return
        chosen = [sent[number] for number in rng.choices(candidates, k=rng.randint(1, 6))]
        # A batch serves the queue only at its end, which matters if one of its owners waits.
        if {owner for owner, _ in lock.waiters()} & {arguments[2] for arguments in chosen}:
            del chosen[1:]
        texts = [hold(*arguments) for arguments in chosen]
        options = rng.choices(
            ({}, {"min_hold": HOUR}, {"tombstone": now_us() + 10**9}), weights=(60, 1, 2)
        )[0]
        assert codes_of(lock.release_all(texts, **options)) == [
            code_of(*self.single[which].release_all([text], **options)) for text in texts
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
                lock.force(lock.tokens()[position])
        assert [state(lock) for lock in self.batched] == [state(lock) for lock in self.single]


MODES = {
    "readers": [READ],
    "readers-and-writers": [READ] * 8 + [WRITE],
    "permits": [(2, 12)],
    "mixed": [(2, 3)] * 20 + [FOUR_PERMITS, READ],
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
    assert few[1] == 1 and lock.owners() == list(range(1, 33))


def test_each_new_holder_has_its_own_token_and_lease(lock):
    replies = lock.acquire_all(
        [hold(1, lease=HOUR), hold(2, lease=MINUTE), hold(3, lease=2 * HOUR)]
    )
    assert [token_of(reply) for reply in replies] == lock.tokens() == sorted(set(lock.tokens()))
    assert [-(-holder[3] // MINUTE) for holder in lock.holders()] == [60, 1, 120]
    assert lock.pttl() > HOUR


@pytest.mark.parametrize("lead_us", (-1000, 3600 * 10**6))
def test_counter_keeps_the_last_token_of_a_batch(lock, lead_us):
    lock.client.command("SET", lock.counter, now_us() + lead_us)
    lock.acquire_all(holds(range(1, 9)))
    assert int(lock.client.command("GET", lock.counter)) == lock.tokens()[-1]


@pytest.mark.parametrize("n_left", (3, 7, 8))
def test_tokens_of_a_batch_stay_below_2_to_the_53(lock, n_left):
    lock.client.command("SET", lock.counter, MAX_TOKEN - n_left)
    tokens = [token_of(reply) for reply in lock.acquire_all(holds(range(1, 9)))]
    assert len(set(tokens)) == 8 and max(tokens) <= MAX_TOKEN
    assert (max(tokens) == MAX_TOKEN) == (n_left == 8)


def test_minimum_token_without_room_is_ignored(lock):
    lock.client.command("SET", lock.counter, MAX_TOKEN - 100)
    replies = lock.acquire_all(holds(range(1, 9)), min_token=MAX_TOKEN - 2)
    assert token_of(replies[-1]) == MAX_TOKEN - 92


def test_batch_takes_only_the_free_permits(lock):
    lock.acquire_all([hold(1, FOUR_PERMITS)])
    assert codes_of(lock.acquire_all(holds(range(2, 7), FOUR_PERMITS))) == [0, 0, 0, BUSY, BUSY]


def test_reader_does_not_overtake_a_writer_in_its_batch(lock):
    batch = [hold(1), hold(2, WRITE, wait=True), hold(3, wait=True)]
    assert codes_of(lock.acquire_all(batch)) == [0, QUEUED, QUEUED]


def test_owner_that_has_the_lock_reenters_in_a_batch(lock):
    lock.acquire_all([hold(1)])
    lock.acquire_all([hold(2), hold(3, owner=1)])
    lock.acquire_all([hold(4), hold(5, owner=4)])
    lock.acquire_all([hold(6), hold(7), hold(8, owner=7)])
    assert lock.holds() == list(range(1, 9)) and lock.owners() == [1, 2, 4, 6, 7]


def test_canceled_request_is_not_granted_with_its_batch(lock):
    lock.release_all([hold(2)], tombstone=now_us() + 10**9)
    assert codes_of(lock.acquire_all(holds((1, 2, 3)))) == [0, NOT_OWNER, 0]


def test_batch_grants_each_request_its_own_lock(lock):
    other = Lock(lock.client, "other")
    lock.acquire_all(holds((1, 2, 3)), lock.keys() + other.keys() + lock.keys())
    assert [lock.owners(), other.owners()] == [[1, 3], [2]]


def test_refused_batch_changes_nothing_and_harms_no_other_lock(redis, lock):
    other = Lock(lock.client, "other", "1")
    redis("HSET", lock.counter, "not", "a counter")
    replies = lock.acquire_all(holds((1, 2, 3)), lock.keys() * 2 + other.keys())
    assert codes_of(replies) == [ESERVER, ESERVER, 0] and lock.pttl() == -2


# ---- Waiters of a semaphore ----


@pytest.fixture
def full(lock):
    """A semaphore with the holders 1 to 4, and the waiter 5."""
    lock.acquire_all(holds(range(1, 6), FOUR_PERMITS, wait=True))
    return lock


def test_waiters_join_in_order_with_one_read(full):
    batch = holds(range(20, 5, -1), FOUR_PERMITS, wait=True)
    assert full.count_commands(lambda: full.acquire_all(batch)) == [2, 0]
    assert [owner for owner, _ in full.waiters()] == [5, *range(20, 5, -1)]


@pytest.mark.parametrize(
    "text, code",
    [
        (hold(7, FOUR_PERMITS, owner=1, wait=True), 0),
        (hold(7, (2, 5), wait=True), EMODE),
        (hold(7, FOUR_PERMITS), BUSY),
    ],
    ids=("reentry", "another-limit", "try"),
)
def test_only_a_waiter_joins_with_its_batch(full, text, code):
    assert codes_of(full.acquire_all([hold(6, FOUR_PERMITS, wait=True), text])) == [QUEUED, code]


def test_new_waiter_finds_an_expired_permit(full):
    full.release_all([hold(5, FOUR_PERMITS, wait=True), hold(4, FOUR_PERMITS)])
    full.acquire_all([hold(6, FOUR_PERMITS, lease=20), hold(7, FOUR_PERMITS, wait=True)])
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
    assert codes_of(replies) == [QUEUED, QUEUED, EQUEUEFULL]


# ---- Releases and handoffs ----


def test_releases_share_one_read_and_one_write(lock):
    lock.acquire_all(holds(range(1, 33)))
    assert lock.count_commands(lambda: lock.release_all(holds(range(1, 32)))) == [2, 1]
    assert lock.owners() == [32]


def test_duplicated_release_does_not_remove_another_holder(lock):
    lock.acquire_all(holds((1, 2)))
    assert codes_of(lock.release_all(holds((1, 1)))) == [0, NOT_OWNER]
    assert lock.owners() == [2]


def test_release_in_a_batch_removes_only_its_hold(lock):
    lock.acquire_all([hold(1), hold(2, owner=1), hold(3), hold(4)])
    replies = lock.release_all([hold(1), hold(9, owner=3), hold(4)])
    assert codes_of(replies) == [STILL_HELD, NOT_OWNER, 0] and lock.holds() == [2, 3]


def test_batch_keeps_minimum_hold_times(lock):
    lock.acquire_all([hold(1), hold(2), hold(3), hold(4, owner=3), hold(5)])
    lock.release_all([hold(1), hold(2), hold(4, owner=3)], min_hold=HOUR)
    lock.release_all(holds((3, 5)))
    assert lock.owners() == [1, 2, 3] and lock.holds() == []


def test_batch_may_begin_with_an_exclusive_hold(lock):
    lock.acquire_all([hold(1, WRITE)])
    assert codes_of(lock.release_all([hold(1, WRITE), hold(2)])) == [0, NOT_OWNER]


def test_refused_releases_change_nothing(redis, full):
    deny(redis, "hdel")
    assert codes_of(full.release_all(holds((1, 2), FOUR_PERMITS))) == [ESERVER, ESERVER]
    assert full.owners() == [1, 2, 3, 4] and len(full.waiters()) == 1


def test_handoff_to_many_has_one_write(lock):
    lock.acquire_all([hold(1, WRITE), *holds(range(2, 33), wait=True)])
    assert lock.count_commands(lambda: lock.release_all([hold(1, WRITE)])) == [0, 2]
    assert lock.owners() == list(range(2, 33)) and lock.waiters() == []


def test_each_handoff_is_announced_once(lock, subscriber):
    lock.acquire_all([hold(1, WRITE), hold(2, owner=1), *holds((3, 4, 5), wait=True)])
    announced = lock.release_all([hold(2, owner=1), hold(1, WRITE)])
    lock.client.command("PUBLISH", SUBSCRIBER, "end")
    assert [announced[0][3], announced[1], subscriber.read()[2], subscriber.read()[2]] == [
        *(f"{hold_id(n)} {token}".encode() for n, token in zip((3, 4, 5), lock.tokens())),
        b"end",
    ]


def test_waiter_that_reenters_leaves_its_permit_to_the_next(full):
    full.acquire_all(
        [hold(6, FOUR_PERMITS, owner=5, wait=True), *holds((7, 8), FOUR_PERMITS, wait=True)]
    )
    full.release_all(holds((1, 2), FOUR_PERMITS))
    assert full.holds() == [3, 4, 5, 7] and full.waiters() == [(8, 8)]


def test_waiter_of_a_revoked_holder_keeps_its_position(full):
    full.force(full.tokens()[0])
    full.acquire_all([hold(6, FOUR_PERMITS, owner=1, wait=True), hold(7, FOUR_PERMITS, wait=True)])
    full.release_all(holds((2, 3, 4), FOUR_PERMITS))
    assert full.holds() == [1, 5] and full.waiters() == [(1, 6), (7, 7)]


def test_failed_handoff_drops_only_one_waiter(redis, lock):
    lock.acquire_all([hold(1, WRITE), *holds(range(2, 10), wait=True)])
    redis("DEL", lock.counter)
    redis("HSET", lock.counter, "not", "a counter")
    assert codes_of(lock.release_all([hold(1, WRITE)])) == [0]
    assert [owner for owner, _ in lock.waiters()] == list(range(3, 10))


def test_handoff_to_many_works_at_maxmemory(redis, lock):
    lock.acquire_all([hold(1, WRITE), *holds((2, 3, 4), wait=True)])
    redis("DEL", lock.lock)
    redis("CONFIG", "SET", "maxmemory", 1)
    lock.acquire_all([hold(5, WRITE)])
    assert lock.owners() == [2, 3, 4]
