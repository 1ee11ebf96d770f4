"""Pure functions that detect growth and slowdown in a soak record."""
import math
import statistics

N_BLOCKS = 20
T_95, T_999 = 2.101, 3.922  # Student's t for N_BLOCKS - 2 degrees of freedom, two-sided
RSS_MB_PER_HOUR = 1
MAX_SLOWDOWN = 1.2  # the 99th percentile may rise by this factor
MIN_DURATION_S = 600  # minimum duration for trend analysis


class Record:
    """One value per column and sample, or None if there was no data."""

    def __init__(self, warm_up_s):
        self.warm_up_s = warm_up_s
        self.times = []
        self.columns = {}
        self.faults = []  # (begin, end, name)
        self.stalls = []  # (begin, end, name)
        self.bad = []
        self.left = None  # leaked keys; None until checked

    def add(self, at_s, row):
        self.times.append(at_s)
        for name, value in row.items():
            self.columns.setdefault(name, [None] * (len(self.times) - 1)).append(value)

    def after_warm_up(self, name):
        """[(seconds, value)]"""
        return [(at, value) for at, value in zip(self.times, self.columns[name])
                if at >= self.warm_up_s and value is not None]


class Slope:
    """Least-squares fit over block means, because consecutive samples are correlated."""

    def __init__(self, points):
        size = len(points) / N_BLOCKS
        blocks = [points[int(i * size):int((i + 1) * size)] for i in range(N_BLOCKS)]
        x = [statistics.fmean(at for at, _ in block) / 3600 for block in blocks]
        y = [statistics.fmean(value for _, value in block) for block in blocks]
        middle, self.mean = statistics.fmean(x), statistics.fmean(y)
        spread = sum((a - middle) ** 2 for a in x)
        self.per_hour = sum((a - middle) * (b - self.mean) for a, b in zip(x, y)) / spread
        rest = sum((b - self.mean - self.per_hour * (a - middle)) ** 2 for a, b in zip(x, y))
        error = math.sqrt(rest / (N_BLOCKS - 2) / spread)
        self.low, self.high = self.per_hour - T_95 * error, self.per_hour + T_95 * error
        self.significant = self.per_hour > T_999 * error
        self.growth = self.per_hour * (points[-1][0] - points[0][0]) / 3600


def grows_in_memory(slope):
    """The rule for memory, in MB."""
    return slope.per_hour >= RSS_MB_PER_HOUR or (slope.low > 0 and slope.high >= RSS_MB_PER_HOUR)


def grows_in_number(slope):
    """The rule for counts: growth above 0.5 and above 1 %. Uses 99.9 % confidence, because a
    dozen series at 95 % would give frequent false positives.
    """
    return slope.significant and slope.growth > max(0.5, slope.mean / 100)


RULES = {"rss": grows_in_memory, "data": grows_in_memory, "fds": grows_in_number,
         "threads": grows_in_number, "keys": grows_in_number, "counters": grows_in_number}


def slopes(record):
    """Return [(column, Slope, grows)]. A column's first word selects its rule."""
    found = []
    for name in record.columns:
        grows = RULES.get(name.split()[0])
        if grows:
            slope = Slope(record.after_warm_up(name))
            found.append((name, slope, grows(slope)))
    return found


def slowdown(record, name):
    """Return the ratio of the last third to the first, pairing samples with similar scheduling
    delay. Return None if there are too few pairs.
    """
    points = [(wait, value) for wait, value, at in
              zip(record.columns["processor ms"], record.columns[name], record.times)
              if at >= record.warm_up_s and value is not None and wait is not None]
    third = len(points) // 3
    early, pairs = sorted(points[:third]), []
    for wait, value in sorted(points[-third:]):
        near = min(early, key=lambda point: abs(point[0] - wait), default=None)
        if near and abs(near[0] - wait) <= 0.2 * wait:
            early.remove(near)
            pairs.append((near[1], value))
    if len(pairs) < max(10, third / 5):
        return None
    return statistics.median(late for _, late in pairs) / \
        statistics.median(first for first, _ in pairs)


def unexplained(record, name, reasons, after_s):
    """Return a counter's increase outside the `reasons` intervals, each extended by after_s."""
    found, last_at, last = 0, 0, 0
    for at, value in zip(record.times, record.columns[name]):
        if value > last and not any(begin < at and last_at < end + after_s
                                    for begin, end, _ in reasons):
            found += value - last
        last_at, last = at, value
    return found
