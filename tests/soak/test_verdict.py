#!/usr/bin/env python3
"""Tests the soak rules on synthetic records: they detect leaks and slowdowns, and ignore noise."""
import random
import unittest
import xml.dom.minidom

import plot
import verdict

HOURS = 0.75


def record_of(**functions):
    """Sample each function(hours, rng) every 5 s."""
    record, rng = verdict.Record(HOURS * 900), random.Random(1)
    for at in range(0, int(HOURS * 3600), 5):
        record.add(at, {name.replace("_", " "): function(at / 3600, rng)
                        for name, function in functions.items()})
    return record


def grown(**functions):
    return [name for name, _, grows in verdict.slopes(record_of(**functions)) if grows]


def busy(hours, rng):
    """Scheduling delay on a machine with increasing load."""
    return 0.1 * (1 + hours) * rng.uniform(0.5, 2)


class Growth(unittest.TestCase):
    def test_detects_memory_leak(self):
        self.assertEqual(grown(rss_a=lambda h, rng: 10 + 1.5 * h + rng.gauss(0, 0.2),
                               rss_b=lambda h, rng: 10 + 0.3 * h + rng.gauss(0, 0.2)), ["rss a"])

    def test_ignores_warm_up(self):
        self.assertEqual(grown(rss_a=lambda h, rng: 10 + min(8 * h, 1.4)), [])

    def test_detects_descriptor_leak_but_not_noise(self):
        self.assertEqual(grown(fds_a=lambda h, rng: 20 + (h > 0.5),
                               fds_b=lambda h, rng: 20 + rng.randrange(4),
                               threads_a=lambda h, rng: 7), ["fds a"])

    def test_detects_key_leak(self):
        self.assertEqual(grown(keys_locks=lambda h, rng: 100 + rng.randrange(20) + 20 * h,
                               keys_queues=lambda h, rng: rng.randrange(20)), ["keys locks"])


class Slowdown(unittest.TestCase):
    def test_is_measured_where_the_machine_was_equally_busy(self):
        record = record_of(processor_ms=busy)
        record.columns["x"] = [5 * wait for wait in record.columns["processor ms"]]
        self.assertAlmostEqual(verdict.slowdown(record, "x"), 1, delta=0.1)
        record.columns["x"] = [5 * wait * (1 + at / 3600) for wait, at in
                               zip(record.columns["processor ms"], record.times)]
        self.assertGreater(verdict.slowdown(record, "x"), verdict.MAX_SLOWDOWN)

    def test_skipped_without_comparable_load(self):
        record = record_of(processor_ms=lambda h, rng: 1 + 10 * (h > 0.4), x=lambda h, rng: 1)
        self.assertIsNone(verdict.slowdown(record, "x"))


class Trouble(unittest.TestCase):
    def test_counts_increases_outside_faults(self):
        record = record_of(late=lambda h, rng: (h > 0.2) + (h > 0.5))
        record.faults = [(715, 716, "restart")]
        self.assertEqual(verdict.unexplained(record, "late", record.faults, 10), 1)
        record.faults.append((1795, 1796, "restart"))
        self.assertEqual(verdict.unexplained(record, "late", record.faults, 10), 0)


class Plot(unittest.TestCase):
    def test_is_well_formed_with_a_line_per_column(self):
        record = record_of(rss_a=lambda h, rng: h, rss_b=lambda h, rng: 5, acquire_p99=busy)
        record.faults = [(60, 61, "a & b")]
        picture = xml.dom.minidom.parseString(plot.svg(record, "<title>"))
        self.assertEqual(len(picture.getElementsByTagName("polyline")), 3)
        self.assertEqual(len(plot.bars(record).splitlines()), 3)
