"""The library and pawl run on a kernel whose timers stop during a suspend, as on CentOS 7."""

import errno
import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

import redis_format
from actor import Actor
from cases import HANG_TIMEOUT_S, TIMEOUT_S, await_true, run_captured
from old_kernel import without_boot_timer
from pawl_cli import LOST, MAX_HOLD, PAWL, Job, environment
from stores.base import process_tree
from wall_clock import WallClock

pytestmark = pytest.mark.slow


@pytest.fixture
def clock(tmp_path):
    """The machine has already been suspended once, so its two monotonic clocks differ."""
    clock = WallClock(tmp_path, imitates_suspend=True)
    clock.step(24 * 3600)
    return clock


@pytest.fixture
def client(clock, log_file):
    """On memory://, no network traffic wakes the client, so it depends on its timers."""
    with Actor("memory://", log=log_file, prefix=without_boot_timer(), env=clock.env) as actor:
        yield actor


def start_job(redis, clock, *options):
    """The job's token() is its PID."""
    command = [PAWL, "run", *options, "k", "--", "sh", "-c", "echo $$; exec cat"]
    return Job(redis, command=[*without_boot_timer(), *command], env=clock.env)


def stop_supervisor(redis):
    os.kill(int(redis_format.holder_info(redis, "k")[1]), signal.SIGSTOP)


def cpu_time_s(root):
    ticks = 0
    for pid in process_tree(root):
        fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
        ticks += int(fields[11]) + int(fields[12])  # utime and stime
    return ticks / os.sysconf("SC_CLK_TCK")


def assert_idle(process):
    before_s = cpu_time_s(process.pid)
    time.sleep(2)
    assert cpu_time_s(process.pid) - before_s < 0.2


def test_lock_is_renewed_until_the_wait_of_another_owner_times_out(client):
    client.hold("holder", lease=2000)
    assert client.acquire("waiter", wait=5000) == "PAWL_EBUSY"
    assert client.got("waiter").took >= 5
    assert client.check("holder") == "PAWL_OK"


def test_loss_is_reported_soon_after_a_suspend(client, clock, await_log):
    client.hold("holder", lease=3_600_000)
    assert_idle(client.process)  # the client now waits 20 minutes for its first renewal
    clock.step(3600)
    await_log("the lease expired before it was renewed")


def test_client_without_a_timer_uses_no_cpu(client):
    assert_idle(client.process)


def test_run_uses_no_cpu_while_it_holds_or_waits(redis, clock):
    with start_job(redis, clock) as holder:
        holder.token()
        with start_job(redis, clock) as waiter:
            await_true(lambda: redis_format.n_waiters(redis, "k"), "the waiter")
            assert_idle(holder)
            assert_idle(waiter)
            holder.finish()
            waiter.token()
            waiter.finish()


def test_run_renews_the_lock_until_the_maximum_hold_time(redis, clock):
    with start_job(redis, clock, "--lease", "3s", "--max-hold", "6s") as job:
        job.token()
        assert job.wait(TIMEOUT_S) == MAX_HOLD


def test_run_kills_the_job_of_a_hung_supervisor_before_the_lease_ends(redis, clock):
    with start_job(redis, clock, "--lease", "6s") as job:
        program = Path(f"/proc/{job.token()}/exe")
        stop_supervisor(redis)
        assert program.exists()
        await_true(lambda: not redis("EXISTS", "k"), "the end of the lease")
        assert not program.exists(), "the job ran without the lock"
        assert job.wait(TIMEOUT_S) == LOST


def test_run_kills_the_job_of_a_hung_supervisor_soon_after_a_suspend(redis, clock):
    with start_job(redis, clock, "--lease", "100s") as job:
        job.token()
        stop_supervisor(redis)
        assert_idle(job)  # the frontend is now inside its wait
        clock.step(100)
        assert job.wait(TIMEOUT_S) == LOST


@pytest.mark.parametrize(
    "arguments, message",
    [
        (["ls"], "the client could not be set up"),
        (["run", "k", "--", "true"], "cannot start the job"),
    ],
    ids=["library", "run"],
)
def test_other_failure_of_the_timer_is_an_error(redis, arguments, message):
    command = [*without_boot_timer(errno.EPERM), PAWL, *arguments]
    done = run_captured(command, HANG_TIMEOUT_S, env=environment(redis), stdin=subprocess.DEVNULL)
    assert done.returncode != 0 and f"{message}: Operation not permitted" in done.stderr, done
