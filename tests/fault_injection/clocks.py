"""Tracks the offset between CLOCK_REALTIME and CLOCK_BOOTTIME.

The wall clock, which expires leases, jumps when a frozen virtual machine resumes.
"""
import bisect
import time

from paths import boot_ns

MIN_CHANGE_NS = 10**6
STEP_NS = 50 * 10**6


def offset_ns():
    return time.clock_gettime_ns(time.CLOCK_REALTIME) - boot_ns()


class Clocks:
    def __init__(self, times=None, offsets=None):
        self.last_ns = boot_ns()
        self.times, self.offsets = times or [self.last_ns], offsets or [offset_ns()]
        self.steps = []  # (begin, end)

    def sample(self):
        now_ns, offset = boot_ns(), offset_ns()
        moved = abs(offset - self.offsets[-1])
        if moved > STEP_NS:
            self.steps.append((self.last_ns, now_ns))
        if moved > MIN_CHANGE_NS:
            self.times.append(now_ns)
            self.offsets.append(offset)
        self.last_ns = now_ns

    def offset_at(self, at_ns):
        """Return REALTIME - BOOTTIME at the given time, in nanoseconds."""
        return self.offsets[max(0, bisect.bisect_right(self.times, at_ns) - 1)]
