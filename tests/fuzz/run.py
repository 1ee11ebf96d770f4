#!/usr/bin/env python3
"""Run fuzz targets with libFuzzer: run.py BUILD [--minutes M] [--keep] [TARGET...]

Each target starts from its corpus and the inputs of earlier runs in BUILD. A failing input is
printed as a line for corpus/TARGET.txt. --keep saves a minimized corpus to that file.
"""

import argparse
import glob
import os
import re
import shutil
import subprocess
import sys

import corpus

HERE = os.path.dirname(os.path.abspath(__file__))
LIMITS = ["-timeout=20", "-rss_limit_mb=2048", "-close_fd_mask=3"]
# One input of "client" is a whole simulation, with thousands of coverage features. libFuzzer would
# spend most of its time ranking them, and looking for leaks after each input because Lua frees
# memory late. LeakSanitizer still checks at exit.
TARGET_OPTIONS = {"client": ["-entropic=0", "-detect_leaks=0"]}


def number(regex, text):
    found = re.findall(regex, text)
    return int(found[-1]) if found else 0


class Target:
    def __init__(self, build, name):
        self.name = name
        self.corpus_file = os.path.join(HERE, "corpus", name + ".txt")
        self.program = os.path.join(build, "tests", "fuzz", "fuzz_" + name)
        self.folder = os.path.join(build, "fuzz", name)
        self.faults = os.path.join(self.folder, "faults", "")
        self.inputs = os.path.join(self.folder, "inputs")

    def call(self, *args):
        environment = dict(os.environ, UBSAN_OPTIONS="halt_on_error=1:print_stacktrace=1")
        return subprocess.run(
            [self.program, *args],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            check=False,
        ).stdout

    def run(self, minutes):
        """Return True if the fuzzer found no failure."""
        shutil.rmtree(self.faults, ignore_errors=True)
        os.makedirs(self.faults)
        corpus.unpack(self.corpus_file, self.inputs)
        words = os.path.join(HERE, "words", self.name + ".dict")
        out = self.call(
            *LIMITS,
            f"-max_total_time={int(minutes * 60)}",
            "-print_final_stats=1",
            "-max_len=2048",
            f"-artifact_prefix={self.faults}",
            "-reload=0",
            *TARGET_OPTIONS.get(self.name, []),
            *([f"-dict={words}"] if os.path.exists(words) else []),
            self.inputs,
        )
        faults = sorted(glob.glob(self.faults + "*"))
        print(
            f"{self.name:10} {number(r'stat::number_of_executed_units: *([0-9]+)', out):>10} "
            f"executions, {number(r'cov: ([0-9]+)', out):5} edges, "
            f"{len(os.listdir(self.inputs)):5} inputs, {len(faults)} faults",
            flush=True,
        )
        for path in faults:
            self.print_failure(path)
        if "stat::number_of_executed_units" not in out:
            print(out[-4000:])
        return not faults and "stat::number_of_executed_units" in out

    def print_failure(self, path):
        """Rerun a failing input to show the output that the fuzzer suppressed."""
        with open(path, "rb") as file:
            print("  " + corpus.escape(file.read()))
        print("\n".join("  " + line for line in self.call(path).splitlines()[-60:]), flush=True)

    def keep(self):
        minimized = os.path.join(self.folder, "least")
        shutil.rmtree(minimized, ignore_errors=True)
        os.makedirs(minimized)
        self.call("-merge=1", "-use_counters=0", *LIMITS, minimized, self.inputs)
        corpus.pack(minimized, self.corpus_file)


def main():
    names = sorted(os.path.basename(path)[:-4] for path in glob.glob(HERE + "/corpus/*.txt"))
    parser = argparse.ArgumentParser(prog="./dev fuzz", description="Run fuzz targets.")
    parser.add_argument("build", help=argparse.SUPPRESS)
    parser.add_argument("--minutes", type=float, default=1, help="per target (default: 1)")
    parser.add_argument(
        "--keep", action="store_true", help="save the minimized corpus in tests/fuzz/corpus"
    )
    parser.add_argument("targets", nargs="*", metavar="TARGET", help="of: " + " ".join(names))
    options = parser.parse_intermixed_args()
    for name in options.targets:
        if name not in names:
            parser.error(f"unknown target '{name}'; choose from: {' '.join(names)}")
    good = True
    for name in options.targets or names:
        target = Target(os.path.abspath(options.build), name)
        good = target.run(options.minutes) and good
        if options.keep:
            target.keep()
    sys.exit(0 if good else 1)


if __name__ == "__main__":
    main()
