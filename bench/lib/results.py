"""Saves and loads benchmark results: one file per group, with the samples of one run."""

import datetime
import json
import os
import subprocess
from pathlib import Path

FOLDER = Path(__file__).resolve().parents[1] / "results"
EARLIER = FOLDER / "earlier"


def libraries(run):
    return {name for candidates in run["workloads"].values() for name in candidates}


def load(path):
    return json.loads(path.read_text())


def save(group, workloads, **settings):
    """Replace a group's run. Keep the old one in earlier/ if it has a library that this one lacks.

    `workloads` is {title: {library: [{column: value}, ...]}}.
    """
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
        **settings,
        "workloads": workloads,
    }
    path = FOLDER / f"{group}.json"
    if path.exists() and libraries(old := load(path)) - libraries(run):
        EARLIER.mkdir(exist_ok=True)
        path.rename(EARLIER / f"{group}-{old['date']}-{old['commit']}.json")
    path.write_text(json.dumps(run) + "\n")


def earlier_runs(group, latest):
    """Yield (run, peers), newest first, where `peers` are in no newer run of the group."""
    seen = libraries(latest)
    for path in sorted(EARLIER.glob(f"{group}-*.json"), reverse=True):
        run = load(path)
        if peers := libraries(run) - seen:
            yield run, peers
            seen |= peers
