"""Counts the instructions that Redis executes per lock operation, using callgrind.

The count covers parsing and running the commands that the library sends. Unlike a time, it does not
depend on the load of the machine.
"""

import argparse
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE / "lib"), str(HERE.parent / "tests/lib"), str(HERE.parent / "tools")]

import embed  # noqa: E402
import results  # noqa: E402
from cases import BUILD, await_true  # noqa: E402
from peer_drivers import Driver  # noqa: E402
from stores.redis import RedisServer  # noqa: E402

GRANTS = 320
HELD_LOCKS = 256
RENEWAL_INTERVAL_S = 3.5
WORKLOADS = {  # name: callers, locks (0: a new name each time), mode, clients (default: 1)
    "Acquire and release": (16, 16, "exclusive"),
    "The same with one caller": (1, 1, "exclusive"),
    "The same with unique names": (16, 0, "exclusive"),
    "The same with a nested acquire": (16, 16, "nested"),
    "Join and handoff": (8, 1, "exclusive"),
    "Join and handoff, 64 callers in 4 clients": (64, 1, "exclusive", 4),
    "Reader, alone": (16, 16, "shared"),
    "Reader, one of 8": (8, 1, "shared"),
    "Reader, one of 64": (64, 1, "shared"),
    "Semaphore, alone": (16, 16, "semaphore"),
    "Semaphore, 8 callers for 4 permits": (8, 1, "semaphore"),
    "Semaphore, 16 callers for 4 permits": (16, 1, "semaphore"),
    "Semaphore, 64 callers in 4 clients": (64, 1, "semaphore", 4),
}


class ProfiledServer(RedisServer):
    """Counts only while it serves a client. ECHO makes it write the count and start again."""

    def __init__(self):
        super().__init__()
        self.argv[:0] = [
            "valgrind",
            "--tool=callgrind",
            "--toggle-collect=readQueryFromClient",
            "--dump-before=echoCommand",
            f"--callgrind-out-file={self.path('count')}",
        ]

    @property
    def url(self):
        """Under callgrind, a busy machine can exceed the default timeouts."""
        return f"{super().url}?command_timeout=10s&release_timeout=10s"

    def take_count(self):
        self("ECHO", "")
        [dump] = Path(self.folder).glob("count.*")
        count = int(re.search(r"^totals: (\d+)", dump.read_text(), re.MULTILINE)[1])
        dump.unlink()
        return count


def per_grant(server, url, callers, locks, mode, clients=1):
    with Driver("pawl-async") as driver:
        # The first run connects.
        for grants in (2 * callers, GRANTS):
            server.take_count()
            driver.request(
                "run", "pawl-async", url, mode, callers, locks, clients, 60000, 0, mode, grants
            )
        return server.take_count() / GRANTS


def per_renewal(server):
    """Pauses the client until all renewals are due, so that the batches are always the same."""
    with Driver("pawl") as driver:

        def renewals():
            return driver.request("renewals", "pawl", server.url, "held")[0]

        driver.request("hold", "pawl", server.url, "held", HELD_LOCKS)
        # The first round aligns the renewals.
        for _ in range(2):
            server.take_count()
            before = renewals()
            driver.send_signal(signal.SIGSTOP)
            time.sleep(RENEWAL_INTERVAL_S)
            driver.send_signal(signal.SIGCONT)
            await_true(lambda: renewals() >= before + HELD_LOCKS, "the renewals")
        return server.take_count() / (renewals() - before)


def measure_eviction(server):
    """A policy that can evict costs something only when memory is short."""
    workload = WORKLOADS["Acquire and release"]
    server("CONFIG", "SET", "maxmemory-policy", "volatile-lru")
    server("CONFIG", "SET", "maxmemory", "100mb")
    yield "Acquire and release under volatile-lru", per_grant(server, server.url, *workload)
    server("SETRANGE", "cache", 80 * 2**20, "x")
    per_grant(server, server.url, *workload)
    time.sleep(2)  # until the server's list of held locks is complete
    yield "The same while memory is short", per_grant(server, server.url, *workload)
    server("CONFIG", "SET", "maxmemory-policy", "noeviction")


def measure(server):
    # Compiling a script costs as much as 30 handoffs, and happens once in a server's life.
    for path in HERE.parent.glob("src/backend/redis/protocol/lua/*.lua"):
        server("SCRIPT", "LOAD", embed.expand(path))
    for name, workload in WORKLOADS.items():
        yield name, per_grant(server, server.url, *workload)
    yield "Renewal", per_renewal(server)
    yield from measure_eviction(server)
    server("FLUSHALL")
    url = f"{server.url}&recovery_period=30s"
    subprocess.run(
        [f"{BUILD}/bin/pawl", "--url", url, "-q", "init", "--force"],
        check=True,
        stdout=subprocess.DEVNULL,
    )
    yield (
        "Acquire and release with a recovery period",
        per_grant(server, url, *WORKLOADS["Acquire and release"]),
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--save", action="store_true", help="write results/instructions.json")
    options = parser.parse_args()
    counts = {}
    with ProfiledServer() as server:
        for name, count in measure(server):
            counts[name] = [{"instructions_k": round(count / 1000, 1)}]
            print(f"{name:44}{count / 1000:6.1f} thousand", flush=True)
    if options.save:
        results.save("instructions", {"Operation": counts})


if __name__ == "__main__":
    main()
