"""The checks detect each kind of violation, and a short run passes them."""
import os
import subprocess
import sys
from pathlib import Path

import hold_checks as checks
import pytest
from cases import skip_unless_permitted
from stores.base import find_program


def hold(token, start, released, deadline=99, key="k", **mode):
    return checks.Hold(token, key, token, start - 0.1, start, deadline, released, **mode)


@pytest.mark.parametrize("count, holds", [
    (0, [hold(1, 1, 2), hold(2, 3, 4)]),
    (1, [hold(1, 1, 5), hold(2, 3, 4)]),
    (0, [hold(1, 1, 5, deadline=2), hold(2, 3, 4)]),
    (0, [hold(1, 1, 5, key="other"), hold(2, 3, 4)]),
    (0, [hold(1, 1, 5, shared=True), hold(2, 3, 4, shared=True)]),
    (1, [hold(1, 1, 5, shared=True), hold(2, 3, 4)]),
    (1, [hold(1, 1, 5), hold(2, 3, 4, shared=True)]),
    (1, [hold(n, n, 5, limit=2) for n in (1, 2, 3)]),
    (1, [hold(1, 1, 2, min_hold=3), hold(2, 3, 4)]),
])
def test_double_grants(count, holds):
    assert len(list(checks.double_grants(holds))) == count


def test_token_order():
    assert list(checks.token_regressions([hold(2, 1, 2), hold(2, 3, 4)]))
    reader = hold(2, 1, 2, shared=True)
    assert list(checks.token_regressions([reader, hold(1, 3, 4)]))
    assert not list(checks.token_regressions([reader, hold(1, 3, 4, shared=True), hold(3, 5, 6)]))


def test_stale_writes():
    paused = hold(2, 1, 9, deadline=2)
    assert checks.fenced_writes([paused, hold(3, 3, 4)]) == (1, [])
    assert checks.fenced_writes([paused, hold(2, 3, 4)])[1]
    assert checks.fenced_writes([paused, hold(1, 3, 4)])[1]


def test_progress():
    assert checks.without_progress([hold(1, 1, 2), hold(2, 3, 4)], 2, [1, 2, "k", "x"]) == {1, "x"}


@pytest.mark.slow
@pytest.mark.skipif("PAWL_SANITIZE" in os.environ,
                    reason="Python cannot load an instrumented library")
def test_short_run():
    skip_unless_permitted("unshare", "--net", "setpriv", "--regid=60000", "--clear-groups",
                          find_program("nft"), "add table inet t; add chain inet t c; "
                          "add rule inet t c ct mark set 1")
    subprocess.run([sys.executable, Path(__file__).with_name("store_faults.py"),
                    "--store", "all", "--minutes", "0.33"], check=True)
