"""What a run leaves in its folder, and the record made of it. Each run is judged from these files,
so that a kept folder can be judged again: ./dev fault_injection --judge FOLDER"""
import json
import os

import checks
from clocks import Clocks
from history import History, Spans
from injector import Fault


def write(folder, faults, watched):
    """@watched: what no process of the world writes down itself; see record_of()."""
    with open(os.path.join(folder, "faults.json"), "w", encoding="utf-8") as file:
        file.writelines(fault.as_line() + "\n" for fault in faults)
    with open(os.path.join(folder, "watched.json"), "w", encoding="utf-8") as file:
        json.dump(watched, file)


def read_faults(folder):
    with open(os.path.join(folder, "faults.json"), encoding="utf-8") as file:
        return [Fault.of_line(line) for line in file]


def read_judge(folder, record):
    with open(os.path.join(folder, "judge.log"), encoding="utf-8") as file:
        for line in file:
            at, what, key, token, owner, ok, value = line.split()
            if what == "T":
                record.late_ns.append(int(value))
            else:
                record.judge.append((int(at), what, key, int(token), owner, ok == "1", int(value)))


def record_of(folder):
    """The record for the checkers, and how many seconds the run took."""
    with open(os.path.join(folder, "watched.json"), encoding="utf-8") as file:
        watched = json.load(file)
    spans = Spans(read_faults(folder))
    history = History().read(folder)
    history.arrange(Clocks(*watched["clocks"]).offset_at, watched["odd_clock"], spans)
    record = checks.Record(history, spans, watched["calms"], watched["crowds"])
    read_judge(folder, record)
    record.looks, record.workers = watched["looks"], watched["workers"]
    record.problems.update(watched["problems"])
    return record, watched["seconds"]

