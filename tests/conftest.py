"""pytest configuration for all suites. CONTRIBUTING.md explains how to run and select tests."""

import contextlib
import fnmatch
import functools
import os
import re
import signal
import sys
import tempfile
import warnings
from pathlib import Path

import pytest

# pytest has the setting "pythonpath" only since version 7.
sys.path[:0] = [str(Path(__file__).parents[1] / folder) for folder in ("tests/lib", "tools")]

import dotnet_sdk
import native
import setup_step
import stores
from actor import Actor
from cases import BUILD, SOURCE, await_true
from pawl_cli import Job
from stores.redis import RedisServer, server_version

os.environ.update(PAWL_SOURCE=SOURCE, PAWL_BUILD=BUILD)
os.environ.update(dotnet_sdk.LESS_JIT)
# On a busy disk, the four syncs of an acquire and its first renewal outlast a short lease.
os.environ["ETCD_UNSAFE_NO_FSYNC"] = "true"
# It only ends a hung test. Many slow tests run a compiler, which takes minutes on a busy machine.
SLOW_TIMEOUT_S = 1800
# The marker expression with which ./dev test runs a named suite.
FAST_SELECTION = "not slow and not overload"
LEFT_OUT_OF_CORE = """
These were the core tests. Left out: the browser, third-party frameworks, proxies, other compilers,
packaging, most of ASP.NET Core, each store's own failures, the platform layer, the simulator, the
models, the fuzz corpora and fault injection. ./dev test --all installs their packages and runs them.
./dev test --overload runs the flash sales and the largest crowds.
"""


@pytest.fixture(params=stores.names())
def store(request):
    """A running private store. The test runs once for each module in tests/lib/stores."""
    with stores.create(request.param) as running:
        yield running


@pytest.fixture
def redis():
    with RedisServer() as server:
        yield server


@pytest.fixture
def actor(request):
    """A function that starts an Actor for the rest of the test."""
    log = request.getfixturevalue("log_file") if "await_log" in request.fixturenames else None
    with contextlib.ExitStack() as stack:
        yield lambda url, *options: stack.enter_context(Actor(url, *options, log=log))


@pytest.fixture
def log_file(tmp_path):
    with (path := tmp_path / "actors.log").open("a") as file:
        yield file
    print(path.read_text())


@pytest.fixture
def await_log(log_file):
    """A function that waits for a pattern in the log of the test's actors, and returns that log."""
    path = Path(log_file.name)
    return lambda pattern: await_true(lambda: re.search(pattern, path.read_text()), pattern).string


@pytest.fixture
def job():
    """A function that starts a Job for the rest of the test."""
    with contextlib.ExitStack() as stack:
        yield lambda *args, **options: stack.enter_context(Job(*args, **options))


def pytest_configure(config):
    if hasattr(config, "workerinput"):
        # Linux shares the CPU among sessions, and each server has its own. If all workers had one,
        # the servers and compilers of other tests would starve a client that must renew a lease.
        os.setsid()
    else:  # The workers inherit the variables.
        stack = contextlib.ExitStack()
        config.add_cleanup(stack.close)
        failures = stack.enter_context(tempfile.TemporaryDirectory(prefix="pawl-test-"))
        os.environ[setup_step.FAILURES_VARIABLE] = failures
        stack.enter_context(dotnet_sdk.shared_compiler())
        # The unshare of util-linux 2.36 and 2.37 starts pytest with these signals ignored.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


def pytest_runtest_setup(item):
    if item.get_closest_marker("redis7") and server_version() < (7, 0):
        pytest.skip("this test needs Redis 7 or Valkey")


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_makereport(call):
    """Fail one test for a failed set-up step. The other tests that need it could not run."""
    report = (yield).get_result()
    step = call.excinfo and getattr(call.excinfo.value, "setup_step", None)
    if report.failed and step and not setup_step.is_first_failure(step):
        report.outcome = "skipped"
        report.longrepr = (__file__, 0, f"{step} failed again; see the report of its first failure")


def collect_file(file_path, parent, **location):
    if file_path.suffix == ".c" and file_path.resolve() in native.meson_tests():
        return native.Program.from_parent(parent, **location)
    return None


def pytest_collectstart(collector):
    """Let a test import the helper modules next to it. Helper names must be unique."""
    # Not a Package, which is a Module too: stores/redis.py would hide redis-py.
    if type(collector) is pytest.Module and str(native.path_of(collector).parent) not in sys.path:
        sys.path.insert(0, str(native.path_of(collector).parent))


@functools.cache
def read_patterns(name):
    """Return the lines of slow.txt or core.txt as fnmatch patterns for test ids."""
    lines = Path(SOURCE, "tests", name).read_text("utf-8").splitlines()
    patterns = [f"tests/{line}*" for line in lines if line and not line.startswith("#")]
    for path in map(file_part, patterns):
        if not any(Path(SOURCE).glob(path)):
            warnings.warn(f"tests/{name}: no file matches {path}")
    return patterns


def file_part(pattern):
    return pattern.partition("::")[0]


def matches(text, patterns):
    return any(fnmatch.fnmatchcase(text, pattern) for pattern in patterns)


def ignore_collect(collection_path, config):
    """Do not load a file that has no selected test: its imports may not be installed."""
    if not collection_path.is_file():
        return None
    path = os.path.relpath(collection_path, config.rootpath)
    selection = config.option.markexpr
    if selection == "core" and not matches(path, map(file_part, read_patterns("core.txt"))):
        return True
    if selection == FAST_SELECTION and matches(path, read_patterns("slow.txt")):
        return True
    return None


if pytest.__version__.startswith("6."):  # Its hooks have other parameters, which are not Paths.

    def pytest_collect_file(path, parent):
        return collect_file(Path(path), parent, fspath=path)

    def pytest_ignore_collect(path, config):
        return ignore_collect(Path(path), config)

else:

    def pytest_collect_file(file_path, parent):
        return collect_file(file_path, parent, path=file_path)

    pytest_ignore_collect = ignore_collect


def position_in_core_list(item):
    patterns = read_patterns("core.txt")
    positions = (n for n, pattern in enumerate(patterns) if matches(item.nodeid, [pattern]))
    return next(positions, len(patterns))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    for item in items:
        if matches(item.nodeid, read_patterns("slow.txt")):
            item.add_marker("slow")
        is_fast = not item.get_closest_marker("slow") and not item.get_closest_marker("overload")
        if is_fast and matches(item.nodeid, read_patterns("core.txt")):
            item.add_marker("core")
    if config.option.markexpr == "core":
        items.sort(key=position_in_core_list)
    items.sort(key=runs_for_minutes, reverse=True)
    for item in items:
        if item.get_closest_marker("slow") and not runs_for_minutes(item):
            item.add_marker(pytest.mark.timeout(SLOW_TIMEOUT_S), append=False)


def runs_for_minutes(item):
    """Tests with a raised timeout start first, so that the others run alongside them."""
    timeout = item.get_closest_marker("timeout")
    return timeout is not None and timeout.args[0] > float(item.config.getini("timeout"))


def pytest_unconfigure(config):
    """End the output with the totals in a fixed format."""
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    if reporter is None or hasattr(config, "workerinput") or config.option.collectonly:
        return

    def tests(*outcomes):
        return {report.nodeid for name in outcomes for report in reporter.stats.get(name, [])}

    if config.option.markexpr == "core":
        print(LEFT_OUT_OF_CORE)
    elif config.option.markexpr == FAST_SELECTION and not tests("passed", "failed", "skipped"):
        print("No fast test ran. Add --all to include the slow tests.")
    failed = tests("failed", "error")
    print(
        f"{len(tests('passed') - failed)} passed, {len(failed)} failed, "
        f"{len(tests('skipped'))} skipped"
    )
