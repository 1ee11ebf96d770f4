#!/usr/bin/env python3
"""The checkers themselves: each is given a small history in which one thing is wrong, and must say
so; and one in which nothing is."""
import collections
import unittest

import checks
import linear
from history import History, Spans
from injector import Fault

MS = 10**6
START_MS = 100000


def history(*lines):
    """Lines like "5 got w1g1.0.1 PAWL_OK 7 2000 1": the time in ms."""
    made = History()
    for line in lines:
        at, kind, *words = line.split()
        made.take((START_MS + int(at)) * MS, kind, words)
    return made


def hold(name, token, ask, got, rel=None, left=1900, key="always0"):
    """An acquire, and its release 1 ms after it was asked for."""
    lines = [f"{ask} ask {name} {key} 3000 o{token}", f"{got} got {name} PAWL_OK {token} {left} 1"]
    if rel is not None:
        lines += [f"{rel} rel {name}", f"{rel + 1} end {name} PAWL_OK"]
    return lines


def fault(name, whom, begin, end, voids=False):
    made = Fault(name, whom, (START_MS + begin) * MS, (START_MS + begin) * MS if voids else None)
    made.end_ns = (START_MS + end) * MS
    return made


def record(*holds, faults=(), odd_clock=()):
    made = history(*(line for lines in holds for line in lines))
    spans = Spans(faults)
    made.arrange(lambda _: 0, odd_clock, spans)
    return checks.Record(made, spans)


FINE = (hold("w1g1.0.1", 1, 0, 5, 20), hold("w2g1.0.1", 2, 10, 22, 30))
TWICE = (hold("w1g1.0.1", 1, 0, 5, 200), hold("w2g1.0.1", 2, 10, 22, 30))
LAPSED = (hold("w1g1.0.1", 1, 0, 5), hold("w2g1.0.1", 2, 10, 2050, 2060))


class Test(unittest.TestCase):
    def assert_found(self, check, made, text):
        found = check(made)
        self.assertTrue(any(text in line for line in found), found)

    def test_right_histories_pass(self):
        for holds in (FINE, LAPSED):
            for _, title, check in checks.CHECKS:
                self.assertEqual(check(record(*holds)), [], title)

    def test_two_grants_at_once(self):
        self.assert_found(checks.check_grants, record(*TWICE), "was granted while")
        self.assert_found(checks.check_linear, record(*TWICE), "was granted while")

    def test_two_grants_at_once_explained_by_a_fault(self):
        lost = fault("server killed (aof none)", "all", 8, 15, voids=True)
        made = record(*TWICE, faults=[lost])
        self.assertEqual(checks.check_grants(made), [])
        self.assertEqual(made.figures["explained"], {lost.name: 1})
        # Not by one that was over long before, nor by one that voids nothing.
        for other in (fault(lost.name, "all", -9000, 15, voids=True),
                      fault("server stopped", "all", 8, 15)):
            self.assert_found(checks.check_grants, record(*TWICE, faults=[other]), "granted")

    def test_a_clock_that_was_set_dates_no_grant(self):
        """It was 200 ms behind when it granted, and right again when the answer came."""
        late = hold("w2g1.0.1", (START_MS + 50) * 1000, 10, 270, 280)
        span = [(START_MS + 100) * MS, (START_MS + 260) * MS]
        made = record(hold("w1g1.0.1", 1, 0, 5, 245), late, odd_clock=[span])
        self.assertEqual(checks.check_grants(made), [])
        self.assert_found(checks.check_grants, record(hold("w1g1.0.1", 1, 0, 5, 245), late),
                          "granted while")

    def test_an_answer_that_came_after_the_next_grant(self):
        """The lower token was granted first, then lost, and its holder heard of it last."""
        late, other = hold("w1g1.0.1", 1, 0, 300, 400), hold("w2g1.0.1", 2, 10, 250, 350)
        evicted = fault("locks evicted", "all", 200, 240, voids=True)
        for check in (checks.check_grants, checks.check_linear):
            self.assertEqual(check(record(late, other, faults=[evicted])), [])
            self.assert_found(check, record(late, other), "(token 2) was granted while")

    def test_said_held_after_the_next_grant(self):
        late = LAPSED[0] + ["2100 chk w1g1.0.1 PAWL_OK 0"]
        self.assert_found(checks.check_told, record(late, LAPSED[1]), "said so 50 ms later")

    def test_job_that_nobody_could_end(self):
        """It speaks once more on waking, after the lease: no hold, unless nothing had stopped."""
        job = ["0 ask r0.1 always0 3000 o1", "5 got r0.1 PAWL_OK 1 0 1", "100 chk r0.1 PAWL_OK 0",
               "2900 chk r0.1 PAWL_OK 0"]
        other = hold("w2g1.0.1", 2, 10, 2050, 2060)
        stopped = fault("pawl run stopped", "r0", 104, 2899)
        for check in (checks.check_grants, checks.check_told, checks.check_linear):
            self.assertEqual(check(record(job, other, faults=[stopped])), [])
            self.assert_found(check, record(job, other), "granted while")
            begun = ["0 ask r0.1 always0 3000 o1", "2900 got r0.1 PAWL_OK 100006000 0 1"]
            early = fault("pawl run stopped", "r0", 7, 2899)
            self.assertEqual(check(record(begun, other, faults=[early])), [])
            late = fault("pawl run stopped", "r0", 2899, 2950)
            self.assertEqual(check(record(job[:3], other, faults=[late])), [])

    def test_stale_write_and_falling_token(self):
        made = record(*FINE)
        made.judge = [(1, "C", "k", 5, "a", True, 0), (2, "C", "k", 6, "b", True, 0),
                      (3, "W", "k", 6, "b", True, 1), (4, "W", "k", 5, "a", True, 1)]
        self.assert_found(checks.check_resource, made, "stale write of 5 got through")
        falls = record(hold("w1g1.0.1", 9, 0, 5, 20), hold("w2g1.0.1", 2, 30, 32, 40))
        self.assert_found(checks.check_resource, falls, "got token 2, not above 9")

    def test_tokens_may_fall_for_who_has_not_heard_of_a_lost_server(self):
        faults = [fault("server killed (aof none)", "all", 22, 23, voids=True),
                  fault("clock stepped back", "all", 24, 60)]
        high, low = hold("w1g1.0.1", 9, 0, 5, 20), hold("w2g1.0.2", 2, 30, 32, 40)
        heard = hold("w2g1.1.1", 10, 8, 9, 10, key="short0")
        for _, title, check in checks.CHECKS:
            self.assertEqual(check(record(high, low, faults=faults)), [], title)
        for made in (record(high, low, heard, faults=faults), record(high, low, faults=faults[:1]),
                     record(high, low, faults=faults[1:])):
            self.assert_found(checks.check_resource, made, "got token 2, not above 9")

    def test_counts(self):
        twice = FINE[0][:2] + ["6 in w1g1.0.1 PAWL_OK 1 3"] + FINE[0][2:]
        self.assert_found(checks.check_counts, record(twice), "its count was 3")
        made = record(*FINE)
        made.looks = [(1, [("k", {"a": 2}, 1, 500)])]
        self.assert_found(checks.check_counts, made, "1 holds")

    def test_late_takeover_and_late_handoff(self):
        made = record(LAPSED[0], hold("w2g1.0.1", 2, 10, 9000, 9001),
                      faults=[fault("worker killed", "w1", 50, 60)])
        self.assert_found(checks.check_waits, made, "dead holder after 8950 ms")
        made = record(FINE[0], hold("w2g1.0.1", 2, 10, 1900, 1901))
        self.assert_found(checks.check_waits, made, "1880 ms later")
        made.late_ns = [300 * MS]
        self.assertEqual(checks.check_waits(made), [])

    def test_failure_without_a_reason(self):
        lines = ["0 ask w1g1.0.1 k 0 o", "5 got w1g1.0.1 PAWL_ECONNECT 0 0 0"]
        self.assert_found(checks.check_results, record(lines), "though nothing was wrong")
        made = record(lines, faults=[fault("server stopped", "all", 0, 3)])
        self.assertEqual(checks.check_results(made), [])

    def test_a_short_limit_on_a_busy_machine(self):
        made = record(["0 ask w1g1.0.1 k 250 o", "251 got w1g1.0.1 PAWL_EINDETERMINATE 0 0 0"])
        self.assert_found(checks.check_results, made, "though nothing was wrong")
        made.late_ns = [230 * MS]
        self.assertEqual(checks.check_results(made), [])

    def test_a_hold_for_nobody(self):
        lines = ["0 ask w1g1.0.1 k 0 o", "5 got w1g1.0.1 PAWL_EINDETERMINATE 0 0 0"]
        cut = fault("cut at a byte", "w1", 0, 3)
        back = fault("clock stepped back", "all", 900, 5000)
        right = fault("clock stepped forward", "all", -900, 1200)  # and back again
        ahead = fault("clock stepped forward", "all", 900, 5000)
        for faults, last, stays in (([cut], 4400, False), ([cut], 4700, True),
                                    ([cut, back], 4700, False), ([cut, right], 4700, False),
                                    ([cut, ahead], 4700, True), ([cut, back], 9900, True)):
            made = record(lines, faults=faults)
            made.looks = [((START_MS + last) * MS, [("k", {"o": 1}, 1, 500)])]
            self.assertEqual(bool(checks.check_results(made)), stays, (faults, last))

    def test_overtaking(self):
        made = record(hold("w1g1.0.1", 1, 0, 5, 900), hold("w2g1.0.1", 3, 100, 950, 960),
                      hold("w3g1.0.1", 2, 600, 902, 930))
        self.assert_found(checks.check_order, made, "overtook w2g1.0.1")

    def test_fallen_tokens_tell_no_order(self):
        """The second's answer came late; then lock and counter were evicted under it."""
        made = record(hold("w1g1.0.1", 10, 0, 5, 20), hold("w2g1.0.1", 11, 10, 100, 200),
                      hold("w3g1.0.1", 5, 50, 150, 160))
        self.assertEqual([op.token for op in made.history.by_key["always0"]], [10, 11, 5])

    def test_an_answer_that_came_after_others_had_come_and_gone(self):
        """The server's clock went forward under the second, and its answer was on the way."""
        made = record(hold("w1g1.0.1", 10, 0, 5, 20), hold("w2g1.0.1", 11, 10, 100, 200),
                      hold("w3g1.0.1", 50, 60, 61, 70), hold("w4g1.0.1", 51, 80, 81, 110))
        self.assertEqual([op.token for op in made.history.by_key["always0"]], [10, 11, 50, 51])

    def test_leaks(self):
        made = record(*FINE)
        made.history.byes.append(["1", "0"])
        self.assert_found(checks.check_leaks, made, "1 descriptors")

    def test_exhaustive_search_agrees_with_the_fast_check(self):
        answers = collections.Counter()
        for shift in range(0, 300, 10):
            made = record(hold("w1g1.0.1", 1, 0, 5, 200), hold("w2g1.0.1", 2, 10, 12 + shift, 400),
                          hold("w3g1.0.1", 3, 20, 401, 410))
            fast = linear.fast(made.history.by_key["always0"], made.excuse)
            steps = linear.steps_of(made.history.ops.values(), made.excuse)
            self.assertEqual(linear.exhaustive(steps), fast is None)
            answers[fast is None] += 1
        self.assertEqual(len(answers), 2)

    def test_busy_needs_a_holder(self):
        busy = ["50 ask w3g1.0.1 always0 0 o", "52 got w3g1.0.1 PAWL_BUSY 0 0 0"]
        made = record(*FINE, busy)
        steps = linear.steps_of(made.history.ops.values(), made.excuse)
        self.assertIs(linear.exhaustive(steps), False)

    def test_busy_by_the_hold_of_one_that_never_heard_of_it(self):
        """Its answer was lost. Asked again after the lease, it was told to wait, in vain."""
        between = hold("w2g1.0.1", 1, 60, 2100, 2200, key="short1")
        busy = ["50 ask w3g1.0.1 short1 0 o", "52 got w3g1.0.1 PAWL_BUSY 0 0 0"]
        for first in (["0 ask w1g1.0.1 short1 3000 o1", "3000 got w1g1.0.1 PAWL_TIMEOUT 0 0 0"],
                      hold("w1g1.0.1", 2, 0, 2600, 2700, key="short1")):
            lines = (first, between, busy)
            self.assert_found(checks.check_linear, record(*lines), "no order explains")
            for whom in ("w1", "w4"):
                lost = fault("one way lost", whom, 1, 2500)
                found = checks.check_linear(record(*lines, faults=[lost]))
                self.assertEqual(bool(found), whom == "w4", found)
