"""What tests written in Python share, whatever they test: where things are, waiting for a
condition, and running the tests of a file so that ./dev test can count them."""
import ctypes
import os
import signal
import subprocess
import sys
import time
import traceback
import unittest

SOURCE = os.environ.get("PAWL_SOURCE") or os.path.realpath(os.path.join(__file__, "../../.."))
BUILD = os.environ.get("PAWL_BUILD") or os.path.join(SOURCE, "build")
# For what merely waits for a test's own preparation; a limit that is tested is written in the test.
PATIENCE = float(os.environ.get("PAWL_TEST_PATIENCE", "20"))


def die_with_parent():
    """Between fork and exec: what a test started ends with it, whatever happens, and can be
    interrupted, also if the tests run in the background of a script."""
    for sig in (signal.SIGINT, signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(sig, signal.SIG_DFL)
    ctypes.CDLL(None).prctl(1, signal.SIGKILL)  # PR_SET_PDEATHSIG


def await_true(condition, what, seconds=None):
    """The first true value of condition()."""
    end = time.monotonic() + (seconds or PATIENCE)
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > end:
            raise AssertionError(f"not within {seconds or PATIENCE:g} s: {what}")
        time.sleep(0.005)


def skip_unless_permitted(*command):
    """Skip the test unless this probe for a privilege or kernel feature succeeds."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except OSError as error:
        raise unittest.SkipTest(str(error)) from None
    if done.returncode != 0:
        raise unittest.SkipTest(f"cannot run {' '.join(command)}: {done.stderr.strip()}")


def finish(passed, failed, skipped):
    print(f"{passed} passed, {failed} failed, {skipped} skipped", flush=True)
    sys.exit(1 if failed else 0)


def outcome_of(test):
    try:
        test()
        return "passed"
    except unittest.SkipTest as why:
        print(f"{test.__name__}: {why}")
        return "skipped"
    except Exception:  # pylint: disable=broad-except # every failure is one failed test
        traceback.print_exc()
        return "failed"


def run_tests(names):
    """Run the functions test_... of a module, given its globals(), or those that the command line
    names."""
    outcomes = []
    for name, test in list(names.items()):
        if name.startswith("test_") and callable(test) and name in (sys.argv[1:] or [name]):
            begin = time.monotonic()
            outcomes.append(outcome_of(test))
            print(f"{outcomes[-1]}: {name} ({time.monotonic() - begin:.1f} s)", flush=True)
    finish(*map(outcomes.count, ("passed", "failed", "skipped")))


def run_cases(program):
    """Run the unittest classes of the calling program, or the tests that the command line names,
    if what they test is built."""
    if not os.path.exists(program):
        print(f"{program} is not built")
        sys.exit(77)
    module = sys.modules["__main__"]
    loader = unittest.defaultTestLoader
    suite = loader.loadTestsFromNames(sys.argv[1:], module) if sys.argv[1:] else \
        loader.loadTestsFromModule(module)
    result = unittest.TextTestRunner(verbosity=2).run(suite)
    # A test may fail in its body, in each of its parts and in its clean-up, and is one failed test.
    failed = len({getattr(test, "test_case", test).id()
                  for test, _ in result.failures + result.errors})
    skipped = len(result.skipped)
    finish(result.testsRun - failed - skipped, failed, skipped)
