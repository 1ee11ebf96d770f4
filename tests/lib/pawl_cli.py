"""Runs the pawl command. `store` is a URL, anything that has one, or None."""

import collections
import os
import select
import signal
import subprocess

from cases import BUILD, DIES_WITH_PARENT, HANG_TIMEOUT_S, TIMEOUT_S
from stores.base import signal_tree

PAWL = os.path.join(BUILD, "bin/pawl")
USAGE, BUSY, UNREACHABLE, DENIED, LOST, MAX_HOLD, REFUSED, UNKNOWN = range(245, 253)


def environment(store=None, **more):
    """An environment without the user's settings. A value of None removes a variable."""
    env = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("PAWL_", "REDIS_URL", "LC_", "LANG", "NO_COLOR"))
        or name == "PAWL_SANITIZE"
    }
    env |= {"PAWL_CONFIG": os.devnull, "PAWL_URL": getattr(store, "url", store), **more}
    return {name: value for name, value in env.items() if value is not None}


class Result(collections.namedtuple("Result", "code out err")):
    @property
    def text(self):
        return self.out + self.err


def pawl(store, *args, code=None, stdin=None, env=None, seconds=HANG_TIMEOUT_S, **options):
    """Run pawl to its end. code: the exit code to require. stdin: its input, as bytes."""
    options.update({"stdin": subprocess.DEVNULL} if stdin is None else {"input": stdin})
    # With a preexec_fn, Python would use fork(). In pytest, that costs three times as much as pawl.
    done = subprocess.run(
        [PAWL, *args],
        env=env or environment(store),
        capture_output=True,
        timeout=seconds,
        check=False,
        **options,
    )
    result = Result(
        done.returncode,
        *(text.decode(errors="surrogateescape") for text in (done.stdout, done.stderr)),
    )
    assert code in (None, result.code), (args, result)
    return result


def try_lock(store, name="k", code=None):
    """Acquire without waiting, and release. The output is the token."""
    return pawl(store, "run", "-n", name, "--", "printenv", "PAWL_FENCE", code=code)


class Job(subprocess.Popen):
    """pawl run with a job that holds the lock until finish(). Leaving `with` kills all of it.

    command: runs instead of pawl. It must print a line when it has the lock.
    env: additions to the environment.
    """

    def __init__(self, store, *args, name="k", command=None, env=None, **options):
        command = command or [
            PAWL,
            "run",
            *args,
            name,
            "--",
            "sh",
            "-c",
            "echo $PAWL_FENCE; exec cat",
        ]
        super().__init__(
            DIES_WITH_PARENT + command,
            env=environment(store, **env or {}),
            text=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            **options,
        )

    def has_started(self, wait_s=0):
        return bool(select.select([self.stdout], [], [], wait_s)[0])

    def token(self):
        assert self.has_started(2 * TIMEOUT_S)
        return int(self.stdout.readline())

    def finish(self):
        self.stdin.close()
        assert self.wait(2 * TIMEOUT_S) == 0

    def pause(self):
        signal_tree(self.pid, signal.SIGSTOP)

    def resume(self):
        signal_tree(self.pid, signal.SIGCONT)

    def __exit__(self, *error):
        if self.poll() is None:
            signal_tree(self.pid, signal.SIGKILL)
        super().__exit__(*error)
