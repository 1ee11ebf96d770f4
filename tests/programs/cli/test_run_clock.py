"""pawl run while the wall clock of its host is stepped."""

import contextlib
import ctypes
import os
import subprocess
import time

import pytest

import stores
from cases import HANG_TIMEOUT_S, await_true
from clitest import held, supervisor_of
from pawl_cli import LOST, PAWL, Job, environment, pawl
from proxy import Proxy
from redis_format import set_age
from stores.redis import RedisServer
from wall_clock import CORRECTIONS, WallClock

pytestmark = pytest.mark.slow

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
IGNORES_SIGTERM = ["sh", "-c", "trap '' TERM; echo $PAWL_FENCE; exec cat"]


@pytest.fixture
def clock(tmp_path):
    return WallClock(tmp_path)


class SlowLink(Proxy):
    delay_s = 0

    def change(self, _number, to_server, data):
        time.sleep(0 if to_server else self.delay_s)
        return data


@pytest.mark.parametrize("direction", CORRECTIONS)
def test_corrected_clock_does_not_stop_the_job(redis, clock, direction):
    env = environment(redis, **clock.env)
    with clock.stepping(CORRECTIONS[direction]):
        assert pawl(redis, "run", "k", "--", "sleep", "31", env=env, code=0).err == ""


@pytest.mark.parametrize("steps_s", [[7], [3600], [3600, -3600]], ids=["most", "hour", "both-ways"])
@pytest.mark.parametrize("kind", ["redis", "file"])
def test_job_survives_large_steps_while_the_store_confirms_its_lock(kind, clock, steps_s):
    with stores.create(kind) as store, Job(store, "--lease", "9s", env=clock.env) as job:
        job.token()
        with clock.stepping(steps_s, interval_s=0.5):
            time.sleep(10)
        job.finish()


def test_slow_store_gets_time_to_confirm_a_lease_that_a_step_has_nearly_used_up(clock):
    with (
        RedisServer(tcp=True) as server,
        SlowLink(server.port) as link,
        Job(link, env=clock.env) as job,
    ):
        job.token()
        link.delay_s = 2
        clock.step(26)
        time.sleep(7)
        link.delay_s = 0
        job.finish()


@pytest.mark.parametrize("delay_s", [0.2, 2])
def test_step_in_the_last_lease_before_the_maximum_hold_does_not_stop_the_job(clock, delay_s):
    with (
        RedisServer(tcp=True) as server,
        SlowLink(server.port) as link,
        Job(link, "--max-hold", "30s", env=clock.env) as job,
    ):
        job.token()
        link.delay_s = delay_s
        time.sleep(22)
        clock.step(8)
        time.sleep(2 + 2 * delay_s)
        job.finish()


def test_slow_store_gets_time_to_confirm_a_short_lease(clock):
    with (
        RedisServer(tcp=True) as server,
        SlowLink(server.port) as link,
        Job(link, "--lease", "9s", env=clock.env) as job,
    ):
        job.token()
        link.delay_s = 2
        clock.step(7)
        time.sleep(1)
        link.delay_s = 0
        time.sleep(5)
        job.finish()


def test_job_survives_a_step_and_a_stall_that_fit_into_its_lease(clock):
    with RedisServer() as server, Job(server, env=clock.env) as job:
        job.token()
        server.pause()
        clock.step(19.5)
        time.sleep(6.5)
        server.resume()
        time.sleep(4)
        job.finish()


@pytest.mark.parametrize("left_s", [4, 9])
def test_job_does_not_outlive_a_last_lease_that_a_freeze_has_shortened(redis, clock, left_s):
    command = [PAWL, "run", "--max-hold", "30s", "k", "--", *IGNORES_SIGTERM]
    with Job(redis, command=command, env=clock.env, stderr=subprocess.PIPE) as job:
        job.token()
        expiry = time.monotonic() + left_s
        set_age(redis, "k", (35 - left_s) * 1000)  # The grace period adds 5 s to the maximum hold.
        redis("PEXPIRE", "k", left_s * 1000)
        clock.step(30 - left_s)
        assert job.wait(HANG_TIMEOUT_S) == LOST
        assert time.monotonic() < expiry
        assert "unreachable" not in job.stderr.read()


def test_job_does_not_outlive_its_lease_after_a_freeze_while_the_store_is_silent(clock):
    with RedisServer() as server, Job(server, env=clock.env, stderr=subprocess.PIPE) as job:
        job.token()
        server.pause()
        expiry = time.monotonic() + 9
        clock.step(21)
        assert "stopping the job" in job.stderr.readline()
        assert time.monotonic() < expiry
        server.resume()
        assert job.wait(HANG_TIMEOUT_S) == LOST


def test_job_is_stopped_before_steps_add_up_to_its_lease_while_the_store_is_silent(clock):
    with RedisServer() as server, Job(server, env=clock.env, stderr=subprocess.PIPE) as job:
        job.token()
        server.pause()
        start = time.monotonic()
        with clock.stepping([1], interval_s=1):  # The lease of 30 s is used up after 15 s.
            assert "stopping the job" in job.stderr.readline()
        assert time.monotonic() - start < 15
        server.resume()
        assert job.wait(HANG_TIMEOUT_S) == LOST


def test_step_during_the_grace_period_brings_sigkill_forward(redis, clock):
    command = [PAWL, "run", "--no-renew", "--lease", "90s", "--grace", "30s", "k", "--"]
    command += IGNORES_SIGTERM
    with Job(redis, command=command, env=clock.env, stderr=subprocess.PIPE) as job:
        job.token()
        clock.step(60)
        assert "stopping the job" in job.stderr.readline()
        clock.step(15)  # At most 15 s of the lease remain.
        assert job.wait(18) == LOST


@contextlib.contextmanager
def main_thread_stopped(pid):
    """Unlike SIGSTOP, this lets the library's thread continue."""
    ptrace = ctypes.CDLL(None).ptrace
    if ptrace(PTRACE_SEIZE, pid, None, None) != 0:
        pytest.skip("ptrace is not permitted")
    try:
        assert ptrace(PTRACE_INTERRUPT, pid, None, None) == 0
        os.waitpid(pid, 0)
        yield
    finally:
        ptrace(PTRACE_DETACH, pid, None, None)


class SilentAfterTheAcquire(Proxy):
    has_acquired = False

    def change(self, _number, to_server, data):
        if to_server and b"\r\nk\r\n" in data and not self.has_acquired:
            self.has_acquired = self.silent = True
        return data


def test_step_between_the_grant_and_the_start_delays_the_job(redis, clock):
    pawl(redis, "run", "k", "--", "true", code=0)  # loads the scripts
    with SilentAfterTheAcquire(redis.socket) as link, Job(link, env=clock.env) as job:
        await_true(lambda: held(redis), "the grant")
        with main_thread_stopped(supervisor_of(redis)):
            link.silent = False
            time.sleep(1)  # No event shows that the library has received the grant.
            link.silent = True
            clock.step(3600)
        assert not job.has_started(wait_s=1)
        link.silent = False
        job.token()
        job.finish()
