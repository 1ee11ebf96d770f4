"""Runs the conformance program against every store."""
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import native
from cases import BUILD, DIES_WITH_PARENT

PROGRAM = os.path.join(BUILD, "tests/conformance/conformance")


def test_store_conforms(store):
    """Starting a store is expensive and most cases sleep, so they share it and run concurrently."""
    command = [PROGRAM, store.url]

    def run(case):
        return subprocess.run(DIES_WITH_PARENT + command, env=dict(os.environ, PAWL_TEST_CASE=case),
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace",
                              timeout=60, check=False)

    with ThreadPoolExecutor(8) as pool:
        results = list(pool.map(run, native.list_cases(command)))
    assert results, f"{PROGRAM} is not built"
    failures = [result.stdout for result in results if result.returncode != 0]
    assert not failures, "\n".join(failures)
