"""The two servers of the dashboard, and a shell into which a test pastes their commands."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

import pytest

import dotnet_sdk
from cases import BUILD, HANG_TIMEOUT_S
from pawl_cli import PAWL, environment
from proxy import Proxy
from stores.base import Member, free_port

PROGRAM = f"{BUILD}/bin/pawl-dashboard"
T = TypeVar("T")


def until(condition: Callable[[], T], timeout_s: float = 180) -> T:
    """The default timeout is long, because a scan is followed by a pause 20 times as long."""
    deadline = time.monotonic() + timeout_s
    while not (value := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    return value


class Dashboard(Member):
    """pawl-dashboard, running in `folder`. Keywords such as prefix= are options of both servers."""

    base = ""

    def __init__(
        self,
        folder: Path,
        url: str | None,
        *options: object,
        interval: str = "100ms",
        config: object = os.devnull,
        env: dict[str, str] | None = None,
        **settings: str,
    ) -> None:
        self.port = free_port()
        store = ["--url", url] if url else []
        options += tuple(f"--{name}={value}" for name, value in settings.items())
        super().__init__(
            [PROGRAM, *store, "--port", self.port, "--interval", interval, *options],
            folder / "dashboard.log",
            lambda: self.get("/"),
            {"PAWL_URL": "", "PAWL_PREFIX": "", "PAWL_CONFIG": str(config), **(env or {})},
            cwd=folder,
        )

    def __exit__(self, *_: object) -> None:
        process = self.process
        self.terminate()
        assert process.returncode == 0, self.log.read_text()

    def get(self, path: str, method: str = "GET", **headers: str) -> tuple[int, str]:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port)) as connection:
            connection.request(method, self.base + path, headers=headers)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def api(self, path: str) -> Any:
        return json.loads(until(lambda: (r := self.get(f"/api/{path}"))[0] == 200 and r[1]))


class EmbeddedDashboard(Dashboard):
    """In an ASP.NET Core application, under a path base and with a keyed provider."""

    base = "/shop/locks"

    def __init__(
        self, folder: Path, url: str, env: dict[str, str] | None = None, **settings: str
    ) -> None:
        command, self.port = dotnet_sdk.host_command(), free_port()
        command += [f"--ConnectionStrings:Redis={url}", f"--urls=http://127.0.0.1:{self.port}"]
        command += [f"--{name}={value}" for name, value in settings.items()]
        log, env = folder / "application.log", {**dotnet_sdk.ENVIRONMENT, **(env or {})}
        Member.__init__(self, command, log, lambda: self.get("/"), env, cwd=folder)


class SlowScans(Proxy):
    """Delays each SCAN, as a large store does, and passes all other requests at once."""

    delay_s = 0.0
    n_scans = 0

    def change(self, _number: int, to_server: bool, data: bytes) -> bytes:
        if to_server and b"\r\nSCAN\r\n" in data:
            time.sleep(self.delay_s)
            self.n_scans += 1
        return data


on_both_servers = pytest.mark.parametrize(
    "server", [Dashboard, pytest.param(EmbeddedDashboard, marks=pytest.mark.slow)]
)


@contextlib.contextmanager
def job(url: str, name: str | bytes, label: str, *options: str) -> Iterator[Any]:
    """A process that waits for a lock and holds it. It prints a line when it gets the lock."""
    command = [PAWL, "run", "--url", url, "--wait", "2m", "--label", label, *options]
    with subprocess.Popen(
        [*command, name, "--", "sh", "-c", "echo; exec cat"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:
        try:
            yield process
        finally:
            process.terminate()


def paste(command: str, folder: Path, **variables: str) -> subprocess.CompletedProcess[bytes]:
    """Run a command in an operator's shell, and answer its question with yes.

    The shell is in a subfolder of `folder`, and is set up for another store and another prefix.
    """
    home = folder / "operator"
    home.mkdir(exist_ok=True)
    env = environment(f"file://{home}/other-store", PAWL_PREFIX="other:")
    if "/bin/pawl break" not in command:  # an application cannot know where pawl is installed
        env["PATH"] = f"{BUILD}/bin:{env['PATH']}"
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb", buffering=0) as keys, open(terminal, "rb") as stdin:
        keys.write(b"y\n")
        return subprocess.run(
            ["bash", "-c", command],
            cwd=home,
            env=env | variables,
            stdin=stdin,
            capture_output=True,
            timeout=HANG_TIMEOUT_S,
            check=False,
        )
