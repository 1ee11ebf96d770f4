"""A ten-second soak run, which keeps ./dev soak working."""
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.slow
def test_soak_run_passes():
    subprocess.run([sys.executable, Path(__file__).with_name("soak.py"), "--hours", "0.003"],
                   check=True)
