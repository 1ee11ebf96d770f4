"""Collects the C programs that are registered with Meson's test() as pytest tests.

A program appears under its first source file. Each cmocka case is a separate test that runs in its
own process (see select_case.c), for example tests/unit/test_map.c::CASE. Any other program is one
test, which passes with exit code 0 and is skipped with 77.
"""

import functools
import json
import os
import shlex
import subprocess
import tempfile
from pathlib import Path

import pytest

from cases import BUILD, DIES_WITH_PARENT, EXIT_SKIPPED, HANG_TIMEOUT_S, LOW_PRIORITY

SANITIZER = os.environ.get("PAWL_SANITIZE")
VALGRIND = [
    "valgrind",
    "-q",
    "--error-exitcode=99",
    "--leak-check=full",
    "--show-leak-kinds=definite,indirect",
    "--errors-for-leak-kinds=definite,indirect",
    "--child-silent-after-fork=yes",
]
WRAPPER = DIES_WITH_PARENT + (VALGRIND if SANITIZER == "valgrind" else [])


@functools.cache
def meson_tests():
    """Map the first source file of each test program to Meson's descriptions of its tests."""

    def introspect(what):
        return json.loads(Path(BUILD, f"meson-info/intro-{what}.json").read_bytes())

    sources = {
        target["filename"][0]: target["target_sources"][0]["sources"]
        for target in introspect("targets")
        if target["type"] == "executable"
    }
    tests = {}
    for test in introspect("tests"):
        if test["cmd"][0] in sources:
            tests.setdefault(Path(sources[test["cmd"][0]][0]).resolve(), []).append(test)
    return tests


def list_cases(command):
    """The names of a program's cmocka cases. Empty if it does not use cmocka or is not built."""
    program = Path(command[0])
    if not program.exists() or b"PAWL_TEST_LIST" not in program.read_bytes():
        return []
    output = subprocess.check_output(command, env=dict(os.environ, PAWL_TEST_LIST="1"), text=True)
    return sorted(
        {line.removeprefix("case: ") for line in output.splitlines() if line.startswith("case: ")}
    )


def run_program(command, case=None, env=None):
    """Run a test program, or one of its cmocka cases, and fail or skip the calling test with it."""
    env = {**os.environ, **(env or {}), **({"PAWL_TEST_CASE": case} if case else {})}
    # A pipe would block for as long as any descendant of a crashed test keeps it open.
    with tempfile.TemporaryFile("w+", errors="replace") as log:
        try:
            code = subprocess.call(
                [*WRAPPER, *command],
                env=env,
                cwd=BUILD,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        finally:
            log.seek(0)
            output = log.read()
            print(output)
    check_outcome(command, case, code, output)


def check_outcome(command, case, code, output):
    """Fail or skip the calling test according to a test program's exit code and output."""
    if code not in (0, EXIT_SKIPPED):
        pytest.fail(f"{shlex.join(map(str, command))} exited with {code}", pytrace=False)
    if code == EXIT_SKIPPED or (case and "[  SKIPPED ]" in output):
        reason = " ".join(line for line in output.splitlines() if not line.startswith("["))
        pytest.skip(f"{case or command[0]}: {reason.strip()}")
    if case and "[       OK ]" not in output:
        pytest.fail(f"{case} did not run to completion", pytrace=False)


def path_of(node):
    return getattr(node, "path", None) or Path(node.fspath)  # pytest 6 has only fspath


class Program(pytest.File):
    def collect(self):
        for test in meson_tests()[path_of(self).resolve()]:
            for case in list_cases(test["cmd"]) or [None]:
                yield Case.from_parent(self, name=case or test["name"], test=test, case=case)


class Case(pytest.Item):
    def __init__(self, *, test, case, **kwargs):
        super().__init__(**kwargs)
        self.test, self.case = test, case
        self.add_marker("native")
        timeout_s = max(test["timeout"] * (5 if SANITIZER else 1), HANG_TIMEOUT_S)
        self.add_marker(pytest.mark.timeout(timeout_s))
        for marker in ("slow", "exhaustive"):
            if f"pawl:{marker}" in test["suite"]:
                self.add_marker(marker)

    def runtest(self):
        # Valgrind would check the prefix instead of the program.
        is_low = "pawl:low-priority" in self.test["suite"] and SANITIZER != "valgrind"
        prefix = LOW_PRIORITY if is_low else []
        run_program([*prefix, *self.test["cmd"]], self.case, self.test["env"])

    def reportinfo(self):
        return path_of(self), 0, self.name
