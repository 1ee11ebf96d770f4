#!/usr/bin/env python3
"""Apply each mutant to a copy of the source tree and check that its killing test fails."""

import argparse
import json
import os
import queue
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import mutants

SOURCE = Path(__file__).resolve().parents[2]


class Tree:
    """A copy of the sources with an unoptimised build. It is kept, so that builds are incremental."""

    def __init__(self, number):
        self.path = SOURCE / "build-mutants" / str(number)
        self.passing = set()  # the killing tests that have passed without a mutant
        self.path.mkdir(parents=True, exist_ok=True)
        self.check(
            "rsync",
            "-rlp",
            "--checksum",
            "--delete",
            "--exclude=/.git",
            f"--exclude-from={SOURCE}/.gitignore",
            f"{SOURCE}/",
            ".",
        )
        if not (self.path / "build/build.ninja").exists():
            print(f"building in {self.path} for the first time", flush=True)
            self.check("meson", "setup", "build", "-Doptimization=0", "-Ddebug=false")
        self.check("ninja", "-C", "build")
        targets = json.loads((self.path / "build/meson-info/intro-targets.json").read_bytes())
        self.programs = {
            Path(target["target_sources"][0]["sources"][0]): target["filename"][0]
            for target in targets
            if target["type"] == "executable"
        }

    def run(self, *command):
        env = dict(os.environ, PAWL_SOURCE=str(self.path), PAWL_BUILD=str(self.path / "build"))
        env["RunAnalyzers"] = "false"  # for MSBuild: they take half of the time of a C# build
        return subprocess.run(
            command,
            cwd=self.path,
            env=env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
        )

    def check(self, *command):
        done = self.run(*command)
        if done.returncode != 0:
            raise RuntimeError(f"{command[0]} failed:\n{done.stdout[-1500:]}{done.stderr}")

    def first_failure(self, selection, *options):
        """Build and run a test, file or folder. Return the id of the first failure, or None."""
        path = self.path / selection.partition("::")[0]
        # C tests outside unit/ may start the helper programs next to them and in lib/.
        scope = path.parent if path.is_file() and path.parent.name != "unit" else path
        self.check(
            "ninja",
            "-C",
            "build",
            "outputs.stamp",
            *(
                os.path.relpath(program, self.path / "build")
                for source, program in self.programs.items()
                if source.is_relative_to(scope) or source.parent.name == "lib"
            ),
        )
        done = self.run(sys.executable, "-m", "pytest", "-qx", "-rf", *options, selection)
        # xdist appends "@group" to an id, which then no longer selects the test.
        failed = re.findall(
            r"^(?:FAILED|.*SUBFAIL.*?) (tests/.+?)(?:@[\w-]+)?(?: - .*)?$", done.stdout, re.M
        )
        return failed[0] if failed else None

    def search_in(self, path):
        """Return a failing test of a file or folder, or None. A second run rules out a flaky one."""
        found = self.first_failure(path, "-n4", "--dist=loadgroup")
        return found and self.first_failure(found)

    def find_killer(self, mutant, search):
        """Return a test that fails with the mutant and passes without it, or None."""
        known = "tests/" + mutant.fields["seen by"]
        path, _, test_name = known.partition("::")
        with mutant.applied(self.path):
            killer = self.first_failure(known) if test_name else self.search_in(path)
            if not killer and search and test_name:
                killer = self.search_in(path) or self.search_in(os.path.dirname(path))
        if killer and killer not in self.passing:
            if self.first_failure(killer):
                raise RuntimeError(f"{killer} also fails without the mutant")
            self.passing.add(killer)
        return killer


def main():
    parser = argparse.ArgumentParser(prog="./dev mutants", description=__doc__)
    parser.add_argument(
        "words", metavar="WORD", nargs="*", help="a part of a name, or a source file or folder"
    )
    parser.add_argument(
        "--update",
        action="store_true",
        help="search for new killing tests where needed, and record them",
    )
    options = parser.parse_args()
    selected = [
        mutant
        for mutant in mutants.read_all()
        if any(
            word in mutant.name or mutant.fields["file"].startswith(word)
            for word in options.words or [""]
        )
    ]
    if not selected:
        sys.exit(f"no mutant matches {' '.join(options.words)}")
    jobs = min(int(os.environ.get("JOBS", "2")), 4, len(selected))
    trees = queue.SimpleQueue()
    for number in range(jobs):
        trees.put(Tree(number))

    def test(mutant):
        tree, start = trees.get(), time.monotonic()
        try:
            killer = tree.find_killer(mutant, options.update)
            result = killer or "SURVIVED"
        except (OSError, RuntimeError, ValueError) as error:
            killer, result = None, f"ERROR: {error}"
        finally:
            trees.put(tree)
        print(f"{mutant.name}: {result} ({time.monotonic() - start:.0f} s)", flush=True)
        return killer

    killed = 0
    with ThreadPoolExecutor(jobs) as pool:
        for mutant, killer in zip(selected, pool.map(test, selected)):
            killed += bool(killer)
            if killer and options.update:
                mutant.record_killer(killer.removeprefix("tests/"))
    print(f"killed {killed} of {len(selected)}")
    if killed < len(selected):
        sys.exit(1 if options.update else "If tests were renamed, run ./dev mutants --update.")


if __name__ == "__main__":
    main()
