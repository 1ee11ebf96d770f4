"""Short runs on real servers. A run that had to leave out some faults can fail, but not pass."""

import subprocess
import sys
from pathlib import Path

import pytest
from deployments import DEPLOYMENTS

from cases import EXIT_SKIPPED

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


def run(*args):
    code = subprocess.call(
        [sys.executable, Path(__file__).with_name("run.py"), "--seed", "589", *args]
    )
    if code == EXIT_SKIPPED:
        pytest.skip("not all faults ran: they need root, nftables and the store's server")
    assert code == 0


# Two at a time. More would overload a small machine, and the checks would report the slow replies
# as errors without a fault.
@pytest.mark.parametrize(
    "store",
    [
        pytest.param(name, marks=pytest.mark.xdist_group(f"faults{i % 2}"))
        for i, name in enumerate(DEPLOYMENTS)
    ],
)
def test_guarantees_hold_under_faults(store):
    run("--store", store, "--minutes", "2" if store == "redis" else "0.75")


@pytest.mark.overload  # its callers never pause, so they time out on a server that lacks CPU time
def test_soak():
    run("--soak", "--minutes", "0.2")
