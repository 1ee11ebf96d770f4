"""Imports the package from the source tree, and runs programs that use it."""

import os
import re
import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest

from cases import BUILD, DIES_WITH_PARENT, SOURCE

if os.environ.get("PAWL_SANITIZE"):
    pytest.skip("Python cannot load an instrumented library", allow_module_level=True)

PACKAGE = f"{SOURCE}/bindings/python"
PROGRAMS = Path(__file__).with_name("programs")
# The interpreter of the programs. Another one can have other versions of the frameworks.
PYTHON = os.environ.get("PAWL_TEST_PYTHON", sys.executable)
ENVIRONMENT = {
    **os.environ,
    "PAWL_LIBRARY": f"{BUILD}/src/libpawl.so.0",
    "PYTHONPATH": f"{PACKAGE}:{PROGRAMS}",
}

sys.path.append(PACKAGE)
with mock.patch.dict(os.environ, PAWL_LIBRARY=ENVIRONMENT["PAWL_LIBRARY"]):
    import pawl


def start_python(*arguments, env=None, **options):
    return subprocess.Popen(
        [*DIES_WITH_PARENT, PYTHON, *map(str, arguments)],
        text=True,
        env={**ENVIRONMENT, **(env or {})},
        **options,
    )


def run_python(*arguments, **options):
    """Return what the program wrote to stdout and stderr. Fail unless it succeeds."""
    with start_python(
        *arguments, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options
    ) as program:
        try:
            output, _ = program.communicate(timeout=200)
        finally:
            program.kill()
    assert program.returncode == 0, output
    return output


def with_client(url, code):
    """The arguments that run `code`, in which `client` is connected to `url`."""
    return "-c", f"import os, signal, sys, pawl\nclient = pawl.Client({url!r})\n{code}"


def examples(document):
    """The blocks of Python code in a Markdown file."""
    return re.findall(r"```python\n(.*?)```", Path(SOURCE, document).read_text("utf-8"), re.S)


def is_free(client, *names):
    """Whether a new owner gets the lock at once."""
    handle = client.lock(*names, owner=pawl.Owner()).try_acquire()
    if handle:
        handle.release()
    return handle is not None
