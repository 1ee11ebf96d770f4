"""Base classes: a Store is a group of server processes (Member) that clients reach by one URL."""

import contextlib
import functools
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

import setup_step
from cases import BUILD, DIES_WITH_PARENT, poll_interval_s

START_TIMEOUT_S = 60
# The exception for a store that this system cannot run.
Unavailable = RuntimeError if os.environ.get("PAWL_REQUIRE_STORES") == "1" else unittest.SkipTest


def free_port(port=0):
    """Reserve a loopback port (any, by default). Raises OSError if it is in use.

    The port is left in TIME_WAIT. For a minute the kernel does not assign it to anyone else, but a
    server that sets SO_REUSEADDR can bind it.
    """
    with socket.socket() as listener, socket.socket() as client:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(("127.0.0.1", port))
        listener.listen()
        client.connect(listener.getsockname())
        listener.accept()[0].close()
        return listener.getsockname()[1]


def claim_port(port):
    """Like free_port(), but also raises OSError if another test has reserved the port."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", port))
    return free_port(port)


def find_program(*names, error=unittest.SkipTest):
    """Return the path of the first of these programs that is installed, or skip the test."""
    for name in names:
        if path := shutil.which(name, path=os.environ["PATH"] + ":/usr/sbin"):
            return path
    raise error(f"{' or '.join(names)} is not installed; see tools/packages.list")


def require_backend(name):
    """Raise Unavailable if the build has left out this store."""
    header = Path(BUILD, "src/backends.h")
    if header.exists() and f"#undef PAWL_WITH_{name.upper()}" in header.read_text("utf-8"):
        raise Unavailable(f"pawl was built without the {name} store; ./dev build says why")


@functools.cache
def version_output(*command):
    """Return what the command prints. Cached per command, as a test can select another server."""
    return subprocess.check_output(command, text=True)


def require_version(name, minimum, *command):
    """Raise Unavailable if the command prints a version below `minimum`, a (major, minor) pair."""
    found = re.search(r" (\d+)\.?(\d*)", version_output(*command))
    if (int(found[1]), int(found[2] or 0)) < minimum:
        raise Unavailable(
            f"pawl needs {name} {minimum[0]}.{minimum[1]} or later, not {found[0].strip()}"
        )


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def process_tree(pid):
    """Yield a process and then its descendants."""
    yield pid
    children = []
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for task in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                children += (task / "children").read_text().split()
    for child in children:
        yield from process_tree(int(child))


def signal_tree(root, number):
    for pid in list(process_tree(root)):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


class Member:
    """One server process. The kernel kills it when the thread that started it exits.

    command: the program and its arguments. It must stay in the foreground.
    log:     the file that receives its output.
    ready:   returns true once the server accepts requests. OSError counts as "not yet".
    env:     additional environment variables.
    options: passed to subprocess.Popen, for example user= for a server that refuses root.
    """

    stop_signal = signal.SIGTERM

    def __init__(self, command, log, ready, env=None, **options):
        self.argv = [str(word) for word in command]
        self.log = Path(log)
        self.ready = ready
        # Some servers, such as Redis 7.2, exit if the user's locale is not installed.
        self.env = {**os.environ, "LC_ALL": "C", **(env or {})}
        self.options = options
        self.process = None

    @property
    def pid(self):
        return self.process.pid

    @property
    def running(self):
        return self.process is not None and self.process.poll() is None

    def spawn(self):
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                DIES_WITH_PARENT + self.argv,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=self.env,
                start_new_session=True,
                **self.options,
            )

    def wait_ready(self, peers=()):
        """peers: other members, without which this one would never become ready."""
        timeout_s = setup_step.timeout_s(START_TIMEOUT_S)
        start = time.monotonic()
        while (waited_s := time.monotonic() - start) < timeout_s:
            for member in (self, *peers):
                if not member.running:
                    raise member.start_error("it exited")
            with contextlib.suppress(OSError):
                if self.ready():
                    return
            time.sleep(poll_interval_s(waited_s))
        raise self.start_error(f"it was not ready after {timeout_s:g} s")

    def start_error(self, cause):
        return RuntimeError(
            f"{self.argv[0]} did not start: {cause}. End of {self.log}:\n"
            + self.log.read_text("utf-8", "replace")[-2000:]
        )

    def start(self):
        """Start the server on its existing data and ports, and wait until it is ready."""
        self.spawn()
        self.wait_ready()
        return self

    def pause(self):
        signal_tree(self.pid, signal.SIGSTOP)
        # The other threads go on until one has handled the signal.
        with contextlib.suppress(ChildProcessError):
            os.waitid(os.P_PID, self.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def resume(self):
        signal_tree(self.pid, signal.SIGCONT)

    def kill(self):
        """Simulate a crash."""
        if self.running:
            signal_tree(self.pid, signal.SIGKILL)
            self.process.wait()
        self.process = None

    def restart(self):
        self.kill()
        self.start()

    def terminate(self, timeout_s=15):
        """Shut the server down cleanly, or kill it after the timeout."""
        if self.running:
            self.resume()
            self.process.send_signal(self.stop_signal)
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.process.wait(timeout_s)
        self.kill()

    def stop(self):
        self.kill()

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            self.stop()
            raise

    def __exit__(self, *_):
        self.stop()


class Store:
    """A private store, usable as a context manager.

    folder:  holds data and logs, and is kept. The default is a temporary one that stop() removes.
    url:     the URL for pawl clients. Set by start().
    members: the server processes. Set by start().
    """

    kind = "lock"  # or "database": offered by ./dev run --db, and not by the `store` fixture

    def __init__(self, folder=None):
        self.temporary = folder is None
        self.folder = Path(folder or tempfile.mkdtemp(prefix="pawl-test-"))
        self.url = None
        self.members = []

    def configure(self):
        """Set self.url and self.members. self.folder may hold the data of an earlier run."""
        raise NotImplementedError

    def initialize(self):
        """Finish the setup once all members are ready, for example by creating a database."""

    def hints(self):
        """Extra lines for ./dev run to print, such as a command that kills the primary."""
        return []

    def start(self):
        try:
            with setup_step.running(f"starting {type(self).__name__}"):
                self.folder.mkdir(parents=True, exist_ok=True)
                self.configure()
                # A member of a quorum only becomes ready when its peers are running.
                for member in self.members:
                    member.spawn()
                for member in self.members:
                    member.wait_ready(self.members)
                self.initialize()
        except BaseException:
            self.stop()
            raise
        return self

    def stop(self):
        for member in reversed(self.members):
            if self.temporary:
                member.kill()
            else:
                member.terminate()
        if self.temporary:
            shutil.rmtree(self.folder, ignore_errors=True)

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.stop()
