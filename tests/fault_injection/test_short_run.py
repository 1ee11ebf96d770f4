"""A short fault-injection run. The seed is fixed so that a failure can be reproduced."""
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_guarantees_hold_under_faults():
    subprocess.run([sys.executable, Path(__file__).with_name("fault_injection.py"),
                    "--minutes", "2", "--seed", "589"], check=True)
