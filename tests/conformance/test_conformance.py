"""Runs the conformance program against every store."""
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import native
from cases import BUILD, DIES_WITH_PARENT, SOURCE

PROGRAM = os.path.join(BUILD, "tests/conformance/conformance")


def documented_capabilities(store):
    """The PAWL_CAP_* bits that the table in the documentation gives this store."""
    page = Path(SOURCE, "docs/backends/README.md").read_text("utf-8").split("## Capabilities")[1]
    header, *rows = (line.strip("| ").split(" | ") for line in re.findall(r"^\| .*", page, re.M))
    column = [name.lower() for name in header].index(type(store).__name__.lower())
    bits = dict(re.findall(r"#define (PAWL_CAP_\w+) +(0x\w+)u",
                           Path(SOURCE, "include/pawl.h").read_text("utf-8")))
    return sum(int(bits[row[1].strip("`")], 16) for row in rows if row[column] == "yes")


def test_store_conforms(store):
    """Starting a store is expensive and most cases sleep, so they share it and run concurrently."""
    command = [PROGRAM, store.url]
    env = dict(os.environ, PAWL_TEST_CAPABILITIES=str(documented_capabilities(store)))

    def run(case):
        return subprocess.run(DIES_WITH_PARENT + command, env=dict(env, PAWL_TEST_CASE=case),
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace",
                              timeout=60, check=False)

    with ThreadPoolExecutor(8) as pool:
        results = list(pool.map(run, native.list_cases(command)))
    assert results, f"{PROGRAM} is not built"
    failures = [result.stdout for result in results if result.returncode != 0]
    assert not failures, "\n".join(failures)
