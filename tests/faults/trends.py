"""Detects growth and slowdown in the samples of a soak run."""

import bisect
import collections
import math
import statistics

from history import MS, S

N_BLOCKS = 20
T_95, T_999 = 2.101, 3.922  # Student's t for N_BLOCKS - 2 degrees of freedom, two-sided
MB_PER_HOUR = 1
MAX_SLOWDOWN = 1.2  # the 99th percentile may rise by this factor
MIN_HOURS = 1 / 6  # after the warm-up
HOUR_NS = 3600 * S
BARS = "▁▂▃▄▅▆▇█"


def series(history):
    """Return {name: {hours since the start: value}} without the warm-up, which is the first quarter
    of the run and at most an hour. The result is empty if the rest is too short.
    """
    found = collections.defaultdict(dict)
    times = [at for at, _ in history.samples]
    hours = [(at - times[0]) / HOUR_NS for at in times]
    first = bisect.bisect(hours, min(1, hours[-1] / 4)) if hours else 0
    if first >= len(hours) or hours[-1] - hours[first] < MIN_HOURS:
        return found
    for hour, (_, values) in zip(hours[first:], history.samples[first:]):
        for name, value in values.items():
            found[name][hour] = value
    calls = [("acquire", op.start, op.got) for op in history.ops if op.held and not op.wait_ns]
    calls += [("order", order.start, order.end) for order in history.orders]
    latencies = collections.defaultdict(list)
    for name, start, end in calls:
        if first <= (i := bisect.bisect(times, end)) < len(times):
            latencies[name, i].append((end - start) / MS)
    for (name, i), values in sorted(latencies.items()):
        found[f"p99_ms {name}"][hours[i]] = sorted(values)[len(values) * 99 // 100]
    return found


def block_means(values, n):
    return [
        statistics.fmean(values[len(values) * i // n : len(values) * (i + 1) // n])
        for i in range(n)
    ]


def grows(name, points):
    """Fit a line through block means, because consecutive samples are correlated."""
    x, y = (block_means(list(values), N_BLOCKS) for values in (points.keys(), points.values()))
    per_hour, offset = statistics.linear_regression(x, y)
    residue = sum((b - offset - per_hour * a) ** 2 for a, b in zip(x, y))
    error = math.sqrt(residue / (N_BLOCKS - 2) / (N_BLOCKS * statistics.pvariance(x)))
    if name.startswith("memory_mb"):
        low, high = per_hour - T_95 * error, per_hour + T_95 * error
        return per_hour >= MB_PER_HOUR or (low > 0 and high >= MB_PER_HOUR)
    # A dozen counts at 95 % confidence would give frequent false positives.
    growth = per_hour * (max(points) - min(points))
    return per_hour > T_999 * error and growth > max(0.5, statistics.fmean(y) / 100)


def slowdown(latency, scheduling_delay):
    """Return the ratio of the last third to the first, pairing samples with similar scheduling
    delay. Return None if there are too few pairs.
    """
    points = [(scheduling_delay[at], value) for at, value in latency.items()]
    third = len(points) // 3
    early, pairs = sorted(points[:third]), []
    for delay, value in sorted(points[-third:]):
        near = min(early, key=lambda point: abs(point[0] - delay), default=None)
        if near and abs(near[0] - delay) <= 0.2 * delay:
            early.remove(near)
            pairs.append((near[1], value))
    if len(pairs) < max(10, third / 5):
        return None
    before, after = map(statistics.median, zip(*pairs))
    return after / before


def verdicts(history):
    """Yield (name, points, verdict, whether it is a violation)."""
    found = series(history)
    for name, points in found.items():
        if name.startswith("p99_ms"):
            factor = slowdown(points, found["scheduling_delay_ms"])
            if factor is None:
                yield name, points, "not checked: the machine's load changed", False
            else:
                yield name, points, f"changed by a factor of {factor:.2f}", factor > MAX_SLOWDOWN
        elif name != "scheduling_delay_ms":
            growing = grows(name, points)
            yield name, points, "grows" if growing else "steady", growing


def check(history):
    yield from (f"{name} {verdict}" for name, _, verdict, bad in verdicts(history) if bad)


def report(history):
    """Yield one sparkline per series."""
    for name, points, verdict, _ in verdicts(history):
        means = block_means(list(points.values()), min(40, len(points)))
        low, high = min(means), max(means)
        bars = (BARS[round((mean - low) / (high - low or 1) * (len(BARS) - 1))] for mean in means)
        yield f"{name:24} {''.join(bars)} {low:.4g} to {high:.4g}, {verdict}"
    if history.samples and not series(history):
        yield "The run is too short to measure growth or slowdown."
