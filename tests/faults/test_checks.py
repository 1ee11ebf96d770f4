"""Each check accepts valid histories and detects invalid ones. Times here are milliseconds."""

import random

import checks
import linear
import pytest
import report
import trends
from history import MS, S, STALL, STORE, Fault, History, Settings
from workload import bad_output

START_MS = 100000


def ns(at):
    return (START_MS + at) * MS


def acquire(n, start, key="k.0.0", mode="exclusive", wait=3000):
    return [(start, f"acquire worker{n}.1 {key} {mode} {wait} owner{n}")]


def hold(n, start, got, release=None, token=None, key="k.0.0", mode="exclusive", age=-1):
    """A grant to worker n, with a deadline 1,900 ms later. age: of the token, if it is a time."""
    token = token or n
    lines = acquire(n, start, key, mode) + [
        (got, f"granted worker{n}.1 {key} {token} 1 {token + age * 1000}"),
        (got, f"held worker{n}.1 1900"),
    ]
    if release:
        lines += [(release, f"release worker{n}.1"), (release + 1, f"released worker{n}.1 PAWL_OK")]
    return lines


def refused(n, start, got, result, **options):
    return acquire(n, start, **options) + [(got, f"refused worker{n}.1 PAWL_{result}")]


def fault(name, target, begin, end, voids=None):
    return [Fault(name, [target], ns(begin), ns(end), ns(voids) if voids else 0)]


def history_of(lines, **settings):
    history = History(
        Settings(2 * S, 1500 * MS, True, True, **settings),
        [line for line in lines if isinstance(line, Fault)],
    )
    history.read(
        f"{ns(line[0])} {line[1]}"
        for line in [(0, "opened observer 1"), *lines]
        if not isinstance(line, Fault)
    )
    return history.sort()


def failed(lines, **settings):
    history = history_of(lines, **settings)
    return {
        check.__name__.removeprefix("check_")
        for check in checks.CHECKS.values()
        if list(check(history))
    }


FIRST, SECOND = hold(1, 0, 5, 20), hold(2, 10, 22, 30)
THIRD = hold(3, 15, 32, 40)
OVERLAP = hold(1, 0, 5, 200) + SECOND
UNRELEASED, AFTER_EXPIRY = hold(1, 0, 5), hold(2, 10, 2050, 2060)
DOUBLE = "exclusion linearizable"
FALLING = hold(1, 0, 5, 20, token=9) + hold(2, 30, 32, 40)
LOSS, CLOCK = fault("restarted_empty", STORE, 22, 23, 23), fault("clock_stepped", STORE, 24, 60, 60)
JOB = [
    (0, "acquire run0.1 k.0.0 exclusive 3000 -"),
    (5, "granted run0.1 k.0.0 1 1 0"),
    (100, "held run0.1 0"),
    (2900, "held run0.1 0"),
    *AFTER_EXPIRY,
]
INNER = FIRST + [(6, "acquire worker1.1.inner k.0.0 exclusive 0 owner1")]
NO_REPLY = FIRST + refused(2, 0, 5, "EINDETERMINATE") + fault("cut_at_a_byte", "worker2", 0, 3)
LOST = hold(1, 0, 5) + [(9000, "lost worker1.1 PAWL_ELOST_TAKEN")]
BUSY = hold(2, 60, 2100, 2200, key="k.0.1") + refused(3, 50, 52, "EBUSY", key="k.0.1", wait=0)
GAVE_UP = refused(1, 0, 3000, "EBUSY", key="k.0.1")
COUNTED_TWICE = FIRST + [(9, "listed k.0.0 owner1 2 500 1 1")]
INNER_COUNTED_TWICE = INNER + [(7, "granted worker1.1.inner k.0.0 1 3 0")]


def takeover(begin, end):
    return fault("isolated_replica_takes_over", STORE, begin, end)


# name: (the checks that must fail, history)
CASES = {
    "handoff": ("", FIRST + SECOND),
    "expiry": ("", UNRELEASED + AFTER_EXPIRY),
    "nothing granted": ("progress", refused(1, 0, 3000, "EBUSY")),
    "ledger": ("", FIRST + [(30, "write committed"), (40, "ledger 0 5"), (40, "ledger 1 7")]),
    "lost update": ("ledger", FIRST + [(40, "ledger 0 5"), (40, "ledger 0 7")]),
    "stale token": ("ledger", FIRST + [(40, "ledger 0 7"), (40, "ledger 1 5")]),
    "empty ledger": ("ledger", FIRST + [(30, "write rejected")]),
    "two holders": (DOUBLE, OVERLAP),
    "other name": ("", hold(1, 0, 5, 200, key="other.0.0") + SECOND),
    "two holders after data loss": ("", OVERLAP + fault("restarted_empty", STORE, 8, 15, 15)),
    "after earlier data loss": (DOUBLE, OVERLAP + fault("restarted_empty", STORE, -99, 15, -90)),
    "after a covered fault": (DOUBLE, OVERLAP + fault("server_paused", STORE, 8, 15)),
    "reply after the next grant": (DOUBLE, hold(1, 0, 300, 400) + hold(2, 10, 250, 350)),
    "the same after eviction": (
        "",
        hold(1, 0, 300, 400) + hold(2, 10, 250, 350) + fault("locks_evicted", STORE, 200, 240, 240),
    ),
    "token dates the grant": ("exclusion", hold(1, 0, 5, 245) + hold(2, 10, 270, 280, age=200)),
    "not with a stepped clock": (
        "",
        hold(1, 0, 5, 245)
        + hold(2, 10, 270, 280, age=200)
        + fault("clock_stepped", STORE, 100, 260),
    ),
    "two readers": ("", hold(2, 0, 5, 99, mode="shared") + hold(1, 9, 22, 30, mode="shared")),
    "writer after reader": ("exclusion", hold(1, 0, 5, 200, mode="shared") + SECOND),
    "reader after writer": ("exclusion", hold(1, 0, 5, 200) + hold(2, 9, 22, 30, mode="shared")),
    "two permits": ("", [x for n in (1, 2) for x in hold(n, n, 5, 99, mode="semaphore")]),
    "three permits": (
        "exclusion",
        [x for n in (1, 2, 3) for x in hold(n, n, 5, 99, mode="semaphore")],
    ),
    "within the minimum hold": ("exclusion", hold(1, 0, 5, 20, mode="min-hold") + SECOND),
    "held after the next grant": (
        f"{DOUBLE} loss_notification",
        UNRELEASED + [(2100, "held worker1.1 0")] + AFTER_EXPIRY,
    ),
    "job outlives its lease": (f"{DOUBLE} loss_notification", JOB),
    "job of a paused supervisor": ("", JOB + fault("pawl_run_paused", "run0", 104, 2899)),
    "lower token": ("fencing linearizable", FALLING),
    "equal token": ("fencing", FIRST + hold(2, 10, 22, 30, token=1)),
    "token below a reader's": ("fencing", hold(9, 0, 5, 20, mode="shared") + hold(2, 30, 32, 40)),
    "lower token after data loss": ("fencing linearizable", FALLING + LOSS),
    "lower token after a clock step": ("fencing linearizable", FALLING + CLOCK),
    "lower token after both": ("", FALLING + LOSS + CLOCK),
    "equal token after both": ("", FIRST + hold(2, 30, 32, 40, token=1) + LOSS + CLOCK),
    "the client knew the higher one": (
        "fencing",
        FALLING
        + LOSS
        + CLOCK
        + [(8, "acquire worker2.1.x x.0.0 exclusive 0 x"), (9, "granted worker2.1.x x.0.0 10 1 0")],
    ),
    "duplicate order": ("fencing", FIRST + [(0, "problem order placed twice")]),
    "re-entry": ("", INNER + [(7, "granted worker1.1.inner k.0.0 1 2 0")]),
    "re-entry counted twice": ("counts", INNER_COUNTED_TWICE),
    "store lists the holder": ("", FIRST + [(9, "listed k.0.0 owner1 1 500 1 1")]),
    "store counts twice": ("counts", COUNTED_TWICE),
    "twice with two primaries": ("", COUNTED_TWICE + takeover(-9, 2)),
    "twice on older data": ("", COUNTED_TWICE + fault("killed_without_fsync", STORE, 1, 2, 2)),
    "twice after two primaries": ("counts", COUNTED_TWICE + takeover(-9, -1)),
    "twice before two primaries": ("counts", COUNTED_TWICE + takeover(6, 30)),
    "twice in a pause": ("counts", COUNTED_TWICE + fault("server_paused", STORE, 1, 2)),
    "twice in an empty restart": (
        "counts",
        COUNTED_TWICE + fault("restarted_empty", STORE, 1, 2, 2),
    ),
    "twice, and another acquire had two primaries": (
        "counts",
        COUNTED_TWICE + SECOND + takeover(12, 30),
    ),
    "twice, and two primaries after the listing": (
        "counts",
        SECOND + acquire(1, 0) + [(9, "listed k.0.0 owner1 2 500 1 1")] + takeover(12, 30),
    ),
    "three times with two primaries": (
        "counts",
        FIRST + [(9, "listed k.0.0 owner1 3 500 1 1")] + takeover(1, 2),
    ),
    "re-entry of a double count with two primaries": ("", INNER_COUNTED_TWICE + takeover(1, 2)),
    "re-entry counted twice before two primaries": ("counts", INNER_COUNTED_TWICE + takeover(8, 9)),
    "re-entry not counted with two primaries": (
        "counts",
        INNER + [(7, "granted worker1.1.inner k.0.0 1 1 0")] + takeover(1, 9),
    ),
    "no expiry with two primaries": (
        "counts",
        FIRST + [(9, "listed k.0.0 owner1 2 -1 1 1")] + takeover(1, 2),
    ),
    "store has no expiry": ("counts", FIRST + [(9, "listed k.0.0 owner1 1 -1 1 1")]),
    "store has two holders": ("counts", FIRST + [(9, "listed k.0.0 owner1 1 500 2 1")]),
    "takeover": ("", UNRELEASED + AFTER_EXPIRY + fault("client_killed", "worker1", 50, 60)),
    "late takeover": (
        "waits",
        UNRELEASED + hold(2, 10, 4000, 4001) + fault("client_killed", "worker1", 50, 60),
    ),
    "late handoff": ("waits", FIRST + hold(2, 10, 1900, 1901)),
    "late handoff in a stall": ("", FIRST + hold(2, 10, 1900, 1901) + fault(STALL, STORE, 9, 400)),
    "all waiters woken": ("waits", FIRST + SECOND + [(99, f"quiet {ns(0)} 50")]),
    "next waiter invited": ("", FIRST + SECOND + THIRD + [(99, f"quiet {ns(0)} 23")]),
    "more than the next waiter": ("waits", FIRST + SECOND + THIRD + [(99, f"quiet {ns(0)} 24")]),
    "progress": ("", FIRST + [(0, "opened worker1.1 1"), (99, f"quiet {ns(0)} 0")]),
    "idle client": ("progress", FIRST + [(0, "opened worker2.1 1"), (99, f"quiet {ns(0)} 0")]),
    "stuck lock": ("progress", FIRST + acquire(2, 0, "other.0.0") + [(99, f"quiet {ns(0)} 0")]),
    "descriptor leak": ("leaks", FIRST + [(99, f"closed worker1.1 1 {checks.OWN_THREADS:d}")]),
    "key leak": ("leaks", FIRST + [(0, "problem leak a key")]),
    "error": ("results", FIRST + refused(2, 0, 5, "ECONNECT")),
    "error in a fault": ("", NO_REPLY),
    "error in another's fault": ("results", NO_REPLY + refused(3, 0, 5, "ECONNECT")),
    "timeout ignored": ("results", FIRST + refused(2, 0, 6000, "EBUSY")),
    "failed order": ("results", FIRST + [(9, f"order {ns(0)} orders0 503")]),
    "loss": ("losses", LOST),
    "loss in a fault": ("", LOST + fault("client_paused", "worker1", 6000, 8990)),
    "late renewal": ("losses", FIRST + [(9, "late worker1.1")]),
    "orphan expires": ("", NO_REPLY + [(4400, "listed k.0.0 owner2 1 9 1 1")]),
    "orphan remains": ("orphans", NO_REPLY + [(4700, "listed k.0.0 owner2 1 9 1 1")]),
    "orphan and a clock step": ("", NO_REPLY + CLOCK + [(9000, "listed k.0.0 owner2 1 9 1 1")]),
    "overtaking": ("order", hold(1, 0, 5, 900) + hold(3, 100, 950, 960) + hold(2, 600, 902, 930)),
    "busy without a holder": ("linearizable", BUSY + GAVE_UP),
    "busy by an unreported grant": ("", BUSY + GAVE_UP + fault("one_way_lost", "worker1", 1, 2500)),
    "crash": ("output", FIRST + [(0, "problem crash worker1 ended with -11")]),
}


@pytest.mark.parametrize("name", CASES)
def test_history(name):
    expected, lines = CASES[name]
    assert failed(lines) == set(expected.split())


def test_every_check_has_a_failing_history():
    covered = {f"check_{name}" for names, _ in CASES.values() for name in names.split()}
    assert {check.__name__ for check in checks.CHECKS.values()} == covered | {"check"}


def test_an_unprotected_run_needs_a_double_grant():
    assert failed(FIRST + SECOND, unprotected=True) == {"exclusion"}


def test_report_counts_each_excused_double_count_once():
    lines = COUNTED_TWICE + [(12, "listed k.0.0 owner1 2 500 1 1")] + takeover(1, 2)
    assert "wrong hold counts: 1, of which 1 with two primaries or older data" in report.lines(
        history_of(lines), {}
    )


def test_light_faults_do_not_excuse_a_loss():
    assert failed(CASES["loss in a fault"][1], keeps_locks=True) == {"losses"}


@pytest.mark.parametrize("token, stale", [(3, False), (2, True), (1, True)])
def test_write_of_a_paused_holder(token, stale):
    history = history_of(hold(2, 0, 5, 9000) + hold(4, 2000, 2050, 2060, token=token))
    assert stale == any("stale write" in text for text in checks.check_fencing(history))


def test_logs_are_searched_for_secrets_and_crashes():
    assert list(bad_output("connected\nredis://u:s3cret@host\ndouble free", {"s3cret"})) == [
        "a secret in the output",
        "double free",
    ]


def test_exhaustive_search_agrees_with_the_fast_check():
    for got in range(12, 300, 10):
        grants = history_of(hold(1, 0, 5, 200) + hold(2, 10, got, 400)).grants["k.0.0"]
        steps = linear.steps_of(grants, [], lambda op: op.until)
        assert (
            linear.exhaustive(steps)
            == (not linear.fast(grants, lambda op: op.until))
            == (got >= 200)
        )


@pytest.mark.parametrize(
    "name, value, bad",
    [
        ("memory_mb x", lambda hour, noise: 10 + 1.5 * hour + noise, True),
        ("memory_mb x", lambda hour, noise: 10 + 0.3 * hour + noise / 2, False),
        ("memory_mb x", lambda hour, noise: 10 + min(8 * hour, 1.4), False),  # warm-up
        ("fds x", lambda hour, noise: 20 + (hour > 0.5), True),
        ("fds x", lambda hour, noise: 20 + int(4 * noise), False),
        ("threads x", lambda hour, noise: 7, False),
        ("keys x", lambda hour, noise: 100 + 20 * (noise + hour), True),
        # The scheduling delay is (1 + hour) * (1 + 3 * noise).
        ("p99_ms x", lambda hour, noise: (1 + hour) * (1 + 3 * noise), False),
        ("p99_ms x", lambda hour, noise: (1 + hour) ** 2 * (1 + 3 * noise), True),
    ],
)
def test_trends(name, value, bad):
    history, rng = history_of([]), random.Random(1)
    for second in range(0, 2700, 5):
        hour, noise = second / 3600, rng.random()
        history.samples.append(
            (
                second * S,
                {name: value(hour, noise), "scheduling_delay_ms": (1 + hour) * (1 + 3 * noise)},
            )
        )
    assert bool(list(trends.check(history))) == bad
    assert len(list(trends.report(history))) == 1


def test_slowdown_needs_comparable_load():
    delay = {at: 1 + 10 * (at > 50) for at in range(100)}
    assert trends.slowdown(delay, delay) is None
