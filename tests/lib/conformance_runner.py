"""Runs the conformance program, and pauses the store when the program asks for it."""

import os
import re
import subprocess
import threading
from pathlib import Path

from cases import SOURCE
from stores.base import Store
from stores.postgresql import PostgreSQL

ENVIRONMENT = dict(os.environ)  # pytest changes os.environ while other threads start programs.


class Memory(Store):
    """It exists only inside each test program, so there is nothing to start or to pause."""

    def configure(self):
        self.url = "memory://"


def is_outage(case):
    """Whether the case pauses the store."""
    return case.startswith("outage_")


def runs_alone(case):
    """A load case can delay a busy machine's store for a second, which endangers a short lease."""
    return is_outage(case) or case.startswith("load_")


def is_unsupported(code, output):
    """Whether a case was skipped because the store lacks a capability."""
    return code == 0 and "the store lacks PAWL_CAP_" in output


def documented_capabilities(store):
    """The PAWL_CAP_* bits that the table in the documentation gives this store."""
    page = Path(SOURCE, "docs/backends/README.md").read_text("utf-8").split("## Capabilities")[1]
    lines = re.findall(r"^\| (.*?) +\|$", page, re.M)
    header, _, *rows = (re.split(r" +\| +", line) for line in lines)
    name = type(store).__name__.lower()
    [column] = (i for i, names in enumerate(header) if name in names.lower().split(", "))
    bits = dict(
        re.findall(
            r"#define (PAWL_CAP_\w+) +(0x\w+)u", Path(SOURCE, "include/pawl.h").read_text("utf-8")
        )
    )
    flags = " ".join(row[1] for row in rows if row[column] == "yes")
    return sum(int(bits[flag], 16) for flag in re.findall(r"PAWL_CAP_\w+", flags))


def run(command, store, timeout_s, case, may_pause, env=None):
    """Run one case, with additions to the environment in `env`.

    Return the exit code and the output. conformance/fixture.c describes the controller's protocol.
    """
    env = dict(
        ENVIRONMENT,
        **env or {},
        PAWL_TEST_CASE=case,
        PAWL_TEST_CAPABILITIES=str(documented_capabilities(store)),
    )
    if may_pause:
        env["PAWL_TEST_CONTROLLER"] = "1"
    # PostgreSQL reads all holders of a semaphore at each release. Freeing the default crowd of
    # 2,000 takes over 4 s on an idle machine, and longer than the case's time limit on a busy one.
    # A crowd of 500 still exceeds the limits on a client's batches and requests in flight.
    if isinstance(store, PostgreSQL) and case.startswith("load_crowd_keeps_the_permits"):
        env.setdefault("CROWD_SIZE", "500")
    output = ""
    with subprocess.Popen(
        [*command, store.url],
        env=env,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
        bufsize=1,
    ) as process:
        timeout = threading.Timer(timeout_s, process.kill)
        timeout.start()
        for line in process.stdout:
            output += line
            # glibc may write a long log line in pieces, so the request can follow a part of one.
            if request := re.search(r"store: (pause|resume)\n", line):
                for member in store.members:
                    getattr(member, request[1])()
                process.stdin.write("done\n")
        timeout.cancel()
    for member in store.members if may_pause else []:
        member.resume()
    return process.returncode, output
