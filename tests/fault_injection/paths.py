"""Program paths and the clock used for all timestamps."""
import os
import sys
import time

SOURCE = os.environ.get("PAWL_SOURCE") or os.path.dirname(
    os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
BUILD = os.environ.get("PAWL_BUILD") or os.path.join(SOURCE, "build")
sys.path.append(os.path.join(SOURCE, "tests", "lib"))


# Command prefix for the workers.
CHECKER = [os.path.join(SOURCE, "tools", "valgrind.sh")] \
    if os.environ.get("PAWL_SANITIZE") == "valgrind" else []
OWN_THREADS = 1 if os.environ.get("PAWL_SANITIZE") == "thread" else 0  # TSan's background thread


def program(name):
    return os.path.join(BUILD, "tests", "fault_injection", name)


def boot_ns():
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)
