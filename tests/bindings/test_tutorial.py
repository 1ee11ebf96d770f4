"""Follows docs/tutorial.md block by block. PAWL_TEST_SHELL=pwsh runs its commands in PowerShell.

The build's packages and a private Redis stand in for the two docker commands.
"""

import contextlib
import os
import re
import signal
import subprocess
import time
import uuid
from pathlib import Path

import pytest

import dotnet_sdk
from cases import DIES_WITH_PARENT, await_true
from dotnet_apps import code_blocks, replace_once
from stores.base import signal_tree
from stores.redis import RedisServer

PAGE = "docs/tutorial.md"
SHELL = os.environ.get("PAWL_TEST_SHELL", "sh")
DEADLINE_S = 300
LEASE_S = 30
PROMPT = "Press Enter"


class Terminal(subprocess.Popen):
    """Commands that run in a shell. Leaving `with` kills them."""

    def __init__(self, commands, folder):
        self.log = folder / f"{uuid.uuid4()}.log"
        env = {
            **os.environ,
            **dotnet_sdk.ENVIRONMENT,
            **dotnet_sdk.BUILD_ENVIRONMENT,
            "PATH": f"{Path(dotnet_sdk.find()).parent}:{os.environ['PATH']}",
        }
        with self.log.open("w") as log:
            super().__init__(
                [*DIES_WITH_PARENT, "env", "--default-signal=INT", SHELL, "-c", commands],
                cwd=folder,
                env=env,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    @property
    def output(self):
        return self.log.read_text("utf-8")

    def await_text(self, text, times=1):
        def has_printed():
            return self.output.count(text) >= times

        await_true(lambda: has_printed() or self.poll() is not None, text, DEADLINE_S)
        assert has_printed(), self.output
        return self

    def finish(self):
        assert self.wait(DEADLINE_S) == 0, self.output
        return self.output

    def pay(self):
        self.await_text(PROMPT).communicate(b"\n", DEADLINE_S)
        return self.finish()

    def __exit__(self, *error):
        if self.poll() is None:
            signal_tree(self.pid, signal.SIGKILL)
        super().__exit__(*error)


def begins_as_shown(output, shown):
    return re.match(".*".join(map(re.escape, shown.split("..."))), output)


@pytest.fixture
def redis():
    with RedisServer(tcp=True) as server:
        yield server


@pytest.fixture
def terminal(tmp_path):
    with contextlib.ExitStack() as stack:
        yield lambda commands, folder="Shop": stack.enter_context(
            Terminal(commands, tmp_path / folder)
        )


def test_commands_use_no_syntax_that_differs_between_shells():
    for block in code_blocks("sh", PAGE, "docs/bindings/dotnet.md"):
        for line in block.splitlines():
            assert re.fullmatch(r'(cd|docker|dotnet)( [\w./:=-]+| "\$PWD/\w+")+', line)


@pytest.mark.slow
@pytest.mark.timeout(900)  # This also makes its group, which takes longest, start early.
@pytest.mark.xdist_group("nuget")
def test_steps_print_what_the_page_shows(feed, redis, terminal, tmp_path):
    commands = (block for block in code_blocks("sh", PAGE) if not block.startswith("docker "))
    sources, outputs = iter(code_blocks("csharp", PAGE)), iter(code_blocks("text", PAGE))
    program = tmp_path / "Shop/Program.cs"

    # Create a project, without changing the user's NuGet configuration.
    (tmp_path / "clone").mkdir()
    (tmp_path / "clone/packages").symlink_to(feed)
    (config := tmp_path / "nuget.config").write_text("<configuration />")
    dotnet_sdk.forget_packages()
    setup = next(commands)
    if "nuget add source" in setup:
        setup = replace_once(setup, "--name", "--configfile ../nuget.config --name")
    else:  # The page installs a published package, but the test must use this build's.
        dotnet_sdk.run("nuget", "add", "source", feed, "--configfile", config)
    terminal(setup, "clone" if "../Shop" in setup else ".").finish()

    # See a duplicate order.
    program.with_name("Orders.cs").write_text(next(sources))
    program.write_text(next(sources))
    both = terminal(next(commands)).await_text(PROMPT, times=2)
    os.write(both.stdin.fileno(), b"\n")
    assert both.await_text("Created").pay() == next(outputs)

    # Add the lock.
    program.write_text(next(sources))
    assert terminal(next(commands)).pay() == next(outputs)

    # Run two instances, and outlast the lease.
    command, waiting = next(commands), next(outputs)
    holder, waiter = terminal(command).await_text(PROMPT), terminal(command).await_text(waiting)
    time.sleep(LEASE_S + 1)
    assert waiter.output == waiting
    holder.pay()
    assert waiter.finish() == waiting + next(outputs)

    # Kill a holder.
    command = next(commands)
    holder, waiter = terminal(command).await_text(PROMPT), terminal(command).await_text(waiting)
    os.killpg(holder.pid, signal.SIGINT)
    assert waiter.pay() == next(outputs)

    # Move to Redis.
    line = replace_once(next(sources), "6379", str(redis.port))
    program.write_text(re.sub(r"var store = .*\n", line, program.read_text()))
    assert terminal(next(commands)).pay() == next(outputs)

    # Diagnose a stuck lock. On a stalled machine, the holder can be late for a moment.
    program.write_text(
        re.sub(r"using var locks.*\n", rf"\g<0>{next(sources)}", program.read_text())
    )
    holder = terminal(next(commands)).await_text(PROMPT)
    command, shown = next(commands), next(outputs)
    await_true(lambda: begins_as_shown(terminal(command).finish(), shown), shown, DEADLINE_S)
    terminal(next(commands)).finish()
    assert holder.finish().endswith(next(outputs))
    report = terminal(next(commands)).finish().splitlines(keepends=True)
    assert begins_as_shown(report[-1], next(outputs))

    assert not [*commands, *sources, *outputs]
