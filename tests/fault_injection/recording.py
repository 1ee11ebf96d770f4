"""Saves and loads the files of a run. The checkers read only these files, so that --check can
check a saved run again.
"""
import json
import os

import checks
from clocks import Clocks
from history import History, Spans
from injector import Fault


def write(folder, faults, watched):
    """Save the faults and the runner's own observations (`watched`, see load())."""
    with open(os.path.join(folder, "faults.json"), "w", encoding="utf-8") as file:
        file.writelines(fault.to_json() + "\n" for fault in faults)
    with open(os.path.join(folder, "watched.json"), "w", encoding="utf-8") as file:
        json.dump(watched, file)


def read_faults(folder):
    with open(os.path.join(folder, "faults.json"), encoding="utf-8") as file:
        return [Fault.from_json(line) for line in file]


def read_resource_log(folder, record):
    with open(os.path.join(folder, "resource.log"), encoding="utf-8") as file:
        for line in file:
            at, what, key, token, owner, ok, value = line.split()
            if what == "T":
                record.late_ns.append(int(value))
            else:
                record.resource_log.append(
                    (int(at), what, key, int(token), owner, ok == "1", int(value)))


def load(folder):
    """Return (Record, duration in seconds)."""
    with open(os.path.join(folder, "watched.json"), encoding="utf-8") as file:
        watched = json.load(file)
    spans = Spans(read_faults(folder))
    history = History().read(folder)
    history.arrange(Clocks(*watched["clocks"]).offset_at, watched["skewed_clock"], spans)
    record = checks.Record(history, spans, watched["recoveries"], watched["mass_kills"])
    read_resource_log(folder, record)
    record.samples, record.workers = watched["samples"], watched["workers"]
    record.problems.update(watched["problems"])
    return record, watched["seconds"]
