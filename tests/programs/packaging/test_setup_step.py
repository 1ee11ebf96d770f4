"""How pytest treats a store that starts slowly, or not at all. See tests/lib/setup_step.py."""

import os
import shutil
import sys

import pytest

from commands import SOURCE, run, write

pytestmark = pytest.mark.slow

TESTS = """
import os, time, pytest
from stores.base import Member, Store

class Sample(Store):
    def configure(self):
        command = ["sh", "-c", "echo >>starts; echo a line of the $0;" + os.environ["SERVER"], "log"]
        self.members = [Member(command, self.folder / "log", lambda: os.path.exists("ready"))]

@pytest.mark.parametrize("number", range(4))
def test_works(number):
    with Sample():
        pass

def test_hangs():
    with Sample():
        time.sleep(60)
"""


def run_tests(folder, server_script, *arguments, **env):
    shutil.copy(os.path.join(SOURCE, "tests/conftest.py"), folder)
    write(folder, "pytest.ini", f"[pytest]\npythonpath = '{SOURCE}/tests/lib'\n")
    write(folder, "test_sample.py", TESTS)
    env = dict(os.environ, SERVER=server_script, **env)
    command = [sys.executable, "-m", "pytest", "--tb=short", "-rs", *arguments]
    return run(*command, cwd=folder, env=env, ok=False)


def test_slow_start_does_not_count_but_the_test_still_has_its_limit(tmp_path):
    server = "test -e ready || sleep 4; touch ready; exec sleep 600"
    output = run_tests(tmp_path, server, "--timeout=3")
    assert "\n4 passed, 1 failed, 0 skipped" in output
    assert "time.sleep(60)\nE   Failed: Timeout" in output


def test_failed_start_is_reported_once_with_its_log(tmp_path):
    output = run_tests(tmp_path, "exit 1", "-n2")
    assert "\n0 passed, 1 failed, 4 skipped" in output
    assert "it exited" in output and output.count("a line of the log") == 1
    assert "starting Sample failed" in output


def test_start_that_hangs_is_not_tried_again(tmp_path):
    output = run_tests(tmp_path, "exec sleep 600", PAWL_SETUP_TIMEOUT_S="3")
    assert "\n0 passed, 1 failed, 4 skipped" in output
    assert "not ready after 3 s" in output and "a line of the log" in output
    assert (tmp_path / "starts").read_text() == "\n"
