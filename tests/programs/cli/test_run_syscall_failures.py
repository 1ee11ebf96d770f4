"""Fails each system call of pawl run once and checks that the job never outlives the lock."""

import collections
import errno
import os
import signal
import struct
import time
from pathlib import Path

import pytest

from cases import preload
from clitest import (
    LOST,
    REFUSED,
    Redis,
    alive,
    await_true,
    environment,
    folder,
    held,
    supervisor_of,
    pids_in,
    read_file,
    started,
    state_of,
)
from proxy import Proxy

pytestmark = pytest.mark.skipif(
    "PAWL_SANITIZE" in os.environ, reason="nothing can be preloaded before a sanitizer"
)

SHIM = "programs/cli/libcalls_shim.so"
# Errors to inject for each call.
ERRORS = {
    "dup2": ["EMFILE"],
    "execvpe": ["ENOMEM"],
    "fork": ["EAGAIN"],
    "mmap64": ["ENOMEM"],
    "open64": ["ENFILE"],
    "opendir": ["ENFILE"],
    "pidfd_open": ["ENOSYS", "ENFILE"],
    "pidfd_send_signal": ["ENOSYS", "EPERM"],
    "poll": ["EINTR"],
    "readdir64": ["ENOMEM"],
    "readlink": ["ENOMEM"],
    "reallocarray": ["ENOMEM"],
    "setpgid": [],  # only used as a place to stop
    "signalfd": ["ENFILE"],
    "socketpair": ["ENFILE"],
    "timerfd_create": ["ENFILE"],
    "write": ["EINTR", "EAGAIN"],
}
EACH = 20  # per call and process
Outcome = collections.namedtuple("Outcome", "code err pids calls")


def run_once(redis, lease_ms, disturb, fails=""):
    """Run once and return the result, the job PIDs and the call log."""
    with folder() as top:
        pids, calls = os.path.join(top, "pids"), os.path.join(top, "calls")
        job = f"echo $$ >>{pids}; sleep 300 >&- 2>&- & echo $! >>{pids}; wait"
        env = environment(redis, **preload(SHIM, top), PAWL_CALLS=calls, PAWL_CALL_FAILS=fails)
        with started(
            redis,
            "run",
            "--leftover=stop",
            f"--lease={lease_ms}ms",
            "k",
            "--",
            "sh",
            "-c",
            job,
            env=env,
        ) as run:
            await_true(lambda: len(pids_in(pids)) == 2 or run.poll() is not None, "the job")
            if run.poll() is None:
                disturb(redis, pids_in(pids)[0])
            _, err = run.communicate(timeout=10)
            left = [pid for pid in pids_in(pids) if alive(pid)]
            assert not left, f"{fails}: the job outlived pawl; stderr: {err}"
            return Outcome(run.returncode, err.decode(), pids_in(pids), read_file(calls))


def failure_points(calls):
    """List each call with the errors to inject."""
    for line in sorted(set(calls.splitlines())):
        _, call, n = line.split()
        if int(n) <= EACH:
            for error in ERRORS[call]:
                yield f"{line.strip()} {getattr(errno, error)}"


def each_call_fails(code, message, disturb, lease_ms=30000):
    """@code, message: how pawl ends if the job was started."""
    n_hit = 0
    with Redis() as redis:
        whole = run_once(redis, lease_ms, disturb)
        assert whole.code == code and message in whole.err, whole
        for fails in failure_points(whole.calls):
            redis("DEL", "k")
            outcome = run_once(redis, lease_ms, disturb, fails)
            n_hit += "failed" in outcome.calls
            assert redis("PTTL", "k") != -1, f"{fails}: never released"
            if outcome.pids:
                assert outcome.code == code and message in outcome.err, (fails, outcome)
            else:
                assert outcome.code in (126, REFUSED) and outcome.err, (fails, outcome)
    assert n_hit > 30, n_hit


def test_syscall_failures_during_leftover_cleanup():
    each_call_fails(
        128 + signal.SIGTERM,
        "left 1 processes behind; stopping them",
        lambda redis, job: os.kill(job, signal.SIGTERM),
    )


def test_syscall_failures_during_lock_loss():
    each_call_fails(LOST, "stopping the job: ", lambda redis, job: redis("DEL", "k"), lease_ms=600)


def test_syscall_failures_after_the_supervisor_is_killed():
    each_call_fails(
        LOST,
        "the supervisor process was killed",
        lambda redis, job: os.kill(supervisor_of(redis), signal.SIGKILL),
    )


def test_job_does_not_start_after_the_lock_expired(redis, top):
    """The supervisor is suspended between the grant and the start of the job."""
    calls, mark = os.path.join(top, "calls"), os.path.join(top, "mark")

    def run(fails=""):
        return started(
            redis,
            "run",
            "--lease",
            "2s",
            "k",
            "--",
            "touch",
            mark,
            env=environment(redis, **preload(SHIM, top), PAWL_CALLS=calls, PAWL_CALL_FAILS=fails),
        )

    with run() as whole:
        assert whole.wait(10) == 0
    os.unlink(mark)
    fork = [line for line in read_file(calls).splitlines() if " fork " in line][-1]
    with run(f"{fork.strip()} stop") as late:
        await_true(lambda: held(redis), "granted")
        supervisor = supervisor_of(redis)
        await_true(lambda: state_of(supervisor) == "T", "stopped")
        late.send_signal(signal.SIGSTOP)  # otherwise the frontend would kill the supervisor
        await_true(lambda: not held(redis), "the lease expires")
        os.kill(supervisor, signal.SIGCONT)
        await_true(lambda: not alive(supervisor), "the supervisor exits")
        late.send_signal(signal.SIGCONT)
        _, err = late.communicate(timeout=10)
    # The message depends on whether the child or the supervisor notices first.
    reported = b"lock" in err or b"lost" in err
    assert late.returncode == LOST and reported, (late.returncode, err)
    assert not os.path.exists(mark)


@pytest.mark.parametrize("step_s", [1, 3600])
def test_job_starts_once_a_new_lock_is_confirmed(redis, top, step_s):
    """The wall clock jumps while the acquire is in flight, as when a virtual machine resumes."""
    clock = Path(top, "clock")
    clock.write_bytes(bytes(8))

    class JumpDuringAcquire(Proxy):
        def change(self, _number, to_server, data):
            if to_server and b"job-lock" in data:
                with clock.open("r+b") as file:
                    file.write(struct.pack("q", step_s * 10**9))
                time.sleep(0.3)
            return data

    shim = preload("lib/libclock_shim.so", top)
    env = environment(redis, **shim, PAWL_CLOCK_FILE=str(clock))
    with (
        JumpDuringAcquire(redis.socket) as proxy,
        started(redis, "run", "--url", proxy.url, "job-lock", "--", "echo", "ran", env=env) as run,
    ):
        out, err = run.communicate(timeout=60)
    assert (run.returncode, out) == (0, b"ran\n"), err


def test_job_is_killed_if_the_supervisor_hangs_right_after_the_fork(redis, top):
    calls, pids = os.path.join(top, "calls"), os.path.join(top, "pids")
    # The supervisor calls setpgid() for itself, for the group leader and then for the job.
    env = environment(
        redis, **preload(SHIM, top), PAWL_CALLS=calls, PAWL_CALL_FAILS="0.1 setpgid 3 stop"
    )
    with started(
        redis,
        "run",
        "--lease",
        "3s",
        "k",
        "--",
        "sh",
        "-c",
        f"echo $$ >{pids}; exec sleep 300",
        env=env,
    ) as run:
        await_true(lambda: read_file(pids), "the job starts")
        await_true(lambda: not held(redis), "the lease expires")
        assert not alive(int(read_file(pids))), "the job ran without the lock"
        assert run.wait(5) == LOST
