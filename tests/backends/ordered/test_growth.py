"""Costs that must not grow with the number of holders, locks or re-entries. Nothing is timed."""

import contextlib
import json
import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import stores
from cases import BUILD, DIES_WITH_PARENT, HANG_TIMEOUT_S
from pawl_cli import PAWL, environment
from proxy import Proxy
from stores.redis import RedisServer

WORKLOAD = f"{BUILD}/tests/backends/ordered/workload"
PATIENT = "command_timeout=20s&connect_timeout=20s"

without_sanitizer = pytest.mark.skipif(
    "PAWL_SANITIZE" in os.environ, reason="a sanitizer changes what is counted"
)


@contextlib.contextmanager
def workload(url: str) -> Iterator[Callable[[str], None]]:
    """Start a client, and yield a function that runs one command of workload.c in it."""
    with subprocess.Popen(
        [*DIES_WITH_PARENT, WORKLOAD, url], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:

        def run(command: str) -> None:
            assert process.stdin and process.stdout
            print(command, file=process.stdin, flush=True)
            assert process.stdout.readline() == "done\n"

        try:
            yield run
        finally:
            process.kill()


class ReplyCounter(Proxy):
    n_bytes = 0

    def change(self, _number: int, to_server: bool, data: bytes) -> bytes:
        if not to_server:
            self.n_bytes += len(data)
        return data


@pytest.mark.parametrize("mode", ["reader", "permit"])
@pytest.mark.parametrize("store_name", ["postgresql", "etcd"])
def test_replies_do_not_grow_with_the_holders(store_name: str, mode: str) -> None:
    with stores.create(store_name) as store, ReplyCounter(store.members[0].port) as proxy:
        url = f"{store.url}?{PATIENT}" + "&recovery_period=0" * (store_name == "postgresql")
        proxied_url = url.replace(f":{store.members[0].port}", f":{proxy.port}")
        with workload(url) as crowd, workload(proxied_url) as caller:

            def count_bytes(action: str, name: str) -> int:
                caller(f"{action} {name} {mode} 1")  # on etcd, a client's first list is complete
                before = proxy.n_bytes
                caller(f"{action} {name} {mode} 10")
                return proxy.n_bytes - before

            crowd(f"hold few {mode} 50")
            crowd(f"hold all {mode} 500")
            for action in ("cycle", "try"):
                assert 0 < count_bytes(action, "all") < 1.5 * count_bytes(action, "few")


@without_sanitizer
@pytest.mark.skipif(not shutil.which("valgrind"), reason="needs valgrind to count instructions")
def test_level_of_reentry_does_not_cost_more_at_depth(tmp_path: Path) -> None:
    def instructions_per_level(depth: int) -> float:
        report = tmp_path / "report"
        subprocess.run(
            [
                "valgrind",
                "--tool=callgrind",
                f"--callgrind-out-file={report}",
                "--toggle-collect=pawli_lease_nest",
                "--toggle-collect=pawli_lease_leave",
                WORKLOAD,
                "memory://",
            ],
            input=f"nest k mutex {depth}\n".encode(),
            capture_output=True,
            check=True,
            timeout=HANG_TIMEOUT_S,
        )
        (total,) = re.findall(r"^totals: (\d+)", report.read_text(), re.MULTILINE)
        return int(total) / depth

    assert 0 < instructions_per_level(2000) < 1.5 * instructions_per_level(200)


@without_sanitizer
def test_ls_needs_memory_only_for_the_list(redis: RedisServer, tmp_path: Path) -> None:
    n_locks, output = 10000, tmp_path / "output"

    def peak_bytes(*args: str) -> int:
        """The peak that wait4() reports would include the memory of this forked interpreter."""
        with subprocess.Popen(
            [PAWL, "ls", *args], env=environment(redis), stdout=subprocess.PIPE
        ) as ls:
            assert ls.stdout
            # Leave more output unread than a pipe holds, so that the command is still running.
            text = ls.stdout.read(n_locks * 80)
            status = Path(f"/proc/{ls.pid}/status").read_text()
            output.write_bytes(text + ls.stdout.read())
        assert ls.returncode == 0
        (kib,) = re.findall(r"VmHWM:\s*(\d+)", status)
        return int(kib) * 1024

    with workload(f"{redis.url}?{PATIENT}") as client:
        client(f"fill order mutex {n_locks}")
        as_json = peak_bytes("--json")
        assert len({lock["name"] for lock in json.loads(output.read_bytes())}) == n_locks
        as_table = peak_bytes()
        assert len(output.read_text().splitlines()) == 1 + n_locks
    assert max(as_json, as_table) < min(as_json, as_table) + 100 * n_locks
    assert as_json < 20 * 2**20 + 1000 * n_locks
