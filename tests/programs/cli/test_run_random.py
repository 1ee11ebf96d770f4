"""pawl run under random signals and store pauses. PAWL_TEST_SEED selects the random sequence,
and PAWL_TEST_FULL=1 runs for two minutes."""

import contextlib
import os
import random
import signal
import subprocess
import threading
import time

import redis_format
from clitest import SLOW, await_true, held, parent_of, read_file, started

SECONDS = 120 if os.environ.get("PAWL_TEST_FULL") == "1" else 15
SEED = int(os.environ.get("PAWL_TEST_SEED") or random.randrange(1 << 32))
LEASE_S = SLOW
# Descendants inherit the descriptor and therefore the file lock.
JOB = """
exec 9>>"$1/lock"
flock -n 9 || echo "$$ came in beside another" >>"$1/wrong"
(trap '' TERM; sleep 0.3) &
setsid sleep 0.2 &
sleep "$2"
"""


def run_repeatedly(redis, top, dice, end, stuck):
    while time.monotonic() < end:
        options = dice.choice(([], ["--no-renew"], ["--max-hold", f"{2 * LEASE_S}s"]))
        with started(
            redis,
            "run",
            "--lease",
            f"{LEASE_S}s",
            "--grace",
            "200ms",
            *options,
            "--leftover",
            dice.choice(("stop", "wait")),
            "k",
            "--",
            "bash",
            "-c",
            JOB,
            "job",
            top,
            str(dice.random() * 4 * LEASE_S),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        ) as run:
            try:
                run.wait(60)
            except subprocess.TimeoutExpired:
                stuck.append(run.args)
                return


def signal_holder(redis, dice, killed):
    """Signal only one process of a run: the guarantee needs the other one.

    `killed` has the supervisor PIDs of the runs that have already lost one of their two processes.
    """
    info = redis_format.holder_info(redis, "k")
    if not info or (supervisor := int(info[1])) in killed:
        return
    with contextlib.suppress(ProcessLookupError, FileNotFoundError):
        pid = dice.choice((supervisor, parent_of(supervisor)))
        sig = dice.choice((signal.SIGSTOP, signal.SIGSTOP, signal.SIGTERM, signal.SIGKILL))
        os.kill(pid, sig)
        if sig == signal.SIGKILL:
            killed.add(supervisor)
        elif sig == signal.SIGSTOP:
            time.sleep(dice.random() * 3 * LEASE_S)
            os.kill(pid, signal.SIGCONT)


def test_random_faults_cause_no_overlap_or_leftover_process(redis, top):
    print(f"seed {SEED}")
    dice = random.Random(SEED)
    stuck, killed = [], set()
    end = time.monotonic() + SECONDS
    threads = [
        threading.Thread(
            target=run_repeatedly, args=(redis, top, random.Random(dice.random()), end, stuck)
        )
        for _ in range(3)
    ]
    for thread in threads:
        thread.start()
    while time.monotonic() < end:
        time.sleep(dice.random() * LEASE_S / 2)
        if dice.random() < 0.7:
            signal_holder(redis, dice, killed)
        else:
            redis.pause()
            time.sleep(dice.random() * 1.5 * LEASE_S)
            redis.resume()
    for thread in threads:
        thread.join()
    assert not stuck, stuck
    assert not read_file(f"{top}/wrong"), read_file(f"{top}/wrong")
    await_true(lambda: not held(redis), "the lock is free")
    assert subprocess.call(["flock", "-n", f"{top}/lock", "true"]) == 0, "a job survived"
