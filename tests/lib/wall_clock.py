"""Steps the wall clock of other processes, through clock_shim.c."""

import contextlib
import itertools
import mmap
import tempfile
import threading

from cases import preload

# What a time service may do without aborting any work: these steps in seconds, one every 5 s.
CORRECTIONS = {"forward": [2], "back-and-forth": [2, -2]}


class WallClock:
    """The wall clock of the processes that have `env` in their environment.

    imitates_suspend: a step also moves CLOCK_BOOTTIME, but no timer of the kernel.
    """

    def __init__(self, folder, imitates_suspend=False):
        with tempfile.NamedTemporaryFile(dir=folder, prefix="clock-", delete=False) as file:
            file.truncate(8)
            self._offset_ns = memoryview(mmap.mmap(file.fileno(), 8)).cast("q")
        self.env = {**preload("lib/libclock_shim.so", folder), "PAWL_CLOCK_FILE": file.name}
        if imitates_suspend:
            self.env["PAWL_CLOCK_SUSPENDS"] = "1"

    def step(self, seconds):
        self._offset_ns[0] += int(seconds * 1e9)

    @contextlib.contextmanager
    def stepping(self, steps_s, interval_s=5):
        """Repeat the steps in the background until the block ends."""
        stopped = threading.Event()

        def run():
            steps = itertools.cycle(steps_s)
            while not stopped.wait(interval_s):
                self.step(next(steps))

        threading.Thread(target=run, daemon=True).start()
        try:
            yield
        finally:
            stopped.set()
