"""Saves and loads benchmark results: one file per group, with the samples of one run."""

import datetime
import json
import os
import re
import subprocess
from pathlib import Path

FOLDER = Path(__file__).resolve().parents[1] / "results"


def load(path):
    return json.loads(path.read_text())


def processor() -> str:
    """Return the processor's model, or its architecture where Linux names no model, as on ARM."""
    model = re.search(r"^model name\s*: (.+)", Path("/proc/cpuinfo").read_text(), re.M)
    return model[1] if model else os.uname().machine


def save(group, workloads, **settings):
    """Replace a group's run. `workloads` is {title: {library: [{column: value}, ...]}}."""
    commit = (
        subprocess.run(
            ["git", "rev-parse", "--short", "HEAD"], cwd=FOLDER, text=True, stdout=subprocess.PIPE
        ).stdout.strip()
        or "unknown"
    )
    run = {
        "commit": commit,
        "date": str(datetime.date.today()),
        "cores": os.cpu_count(),
        "processor": processor(),
        **settings,
        "workloads": workloads,
    }
    (FOLDER / f"{group}.json").write_text(json.dumps(run) + "\n")
