"""The wall clock against the one that never steps, all through a run. A machine that was frozen, as
when a snapshot of it is taken, goes on with a step of the first: leases end by that one."""
import bisect
import time

from paths import boot_ns

NOTED_NS = 10**6
STEP_NS = 50 * 10**6


def offset_ns():
    return time.clock_gettime_ns(time.CLOCK_REALTIME) - boot_ns()


class Clocks:
    def __init__(self, times=None, offsets=None):
        self.last_ns = boot_ns()
        self.times, self.offsets = times or [self.last_ns], offsets or [offset_ns()]
        self.steps = []  # (begin, end)

    def look(self):
        now_ns, offset = boot_ns(), offset_ns()
        moved = abs(offset - self.offsets[-1])
        if moved > STEP_NS:
            self.steps.append((self.last_ns, now_ns))
        if moved > NOTED_NS:
            self.times.append(now_ns)
            self.offsets.append(offset)
        self.last_ns = now_ns

    def offset_at(self, at_ns):
        """REALTIME - BOOTTIME as it was then."""
        return self.offsets[max(0, bisect.bisect_right(self.times, at_ns) - 1)]
