"""Real jobs give the same results under pawl run as under flock, except as pawl-run(1) says."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from cases import HANG_TIMEOUT_S, await_true, die_with_parent
from clitest import PAWL, REFUSED, environment, pawl

pytestmark = pytest.mark.slow

SSH_SERVER = """
import asyncio, asyncssh
class Server(asyncssh.SSHServer):
    def begin_auth(self, username): return False
    def connection_requested(self, host, *_): return host == "127.0.0.1"
def answer(process):
    process.stdout.write(process.command + "\\n")
    process.exit(0)
async def serve():
    keys = [asyncssh.generate_private_key("ssh-ed25519")]
    server = await asyncssh.create_server(
        Server, "127.0.0.1", 0, server_host_keys=keys, process_factory=answer)
    print(server.sockets[0].getsockname()[1], flush=True)
    await asyncio.Event().wait()
asyncio.run(serve())
"""
FILES = {
    "work": "#!/bin/sh\nuntil [ -e $HOME/gate ]; do sleep 0.05; done; echo worked >>$HOME/log\n",
    "Makefile": "all: a b c d\na b c d:\n\t@echo $@ >$@\n",
    "ssh.conf": """Host direct proxied
  ControlMaster auto
  ControlPersist 60
Host proxied
  ProxyJump jump
Host *
  HostName 127.0.0.1
  Port {port}
  StrictHostKeyChecking no
  UserKnownHostsFile /dev/null
  LogLevel ERROR
""",
}
SSH = "ssh -F ssh.conf -S $HOME/ssh"
GIT = "git -c user.name=a -c user.email=a@example.com"
POPEN = f"{sys.executable} -c \"import subprocess as s; s.Popen('work', %s)\""


class Shape(NamedTuple):
    line: str
    # Whether the lock stays taken after the job, until the file `gate` exists or `stop` has run.
    under_flock: bool = False
    under_pawl: bool = False
    stop: str = ""


def background(line, stop=""):
    return Shape(line, True, True, stop)


SHAPES = {
    "command": Shape("echo done"),
    "failure": Shape("echo half; exit 3"),
    "pipeline": Shape("seq 100000 | gzip | gunzip | tail -1"),
    "broken-pipe": Shape("yes | head -1"),
    "awaited": Shape("echo a >a & echo b >b & wait; cat a b"),
    "xargs": Shape("seq 4 | xargs -P4 -n1 echo | sort"),
    "own-descriptors": Shape("exec 3>a 4>b 9>c; echo x >&3; flock 9; cat a"),
    "make": Shape("make -sB -j4 && cat a b c d"),
    "tar": Shape("tar czf a.tgz Makefile && tar tzf a.tgz"),
    "timeout": Shape("timeout 0.1 sleep 60; echo $?"),
    "filter": Shape("bash -c 'echo x > >(gzip >x.gz)'"),
    "mail": Shape("echo hi | s-nail -:/ -S nosendwait -S mta=test://mbox -s job a@example.com"),
    "git": Shape(f"git init -q r && cd r && {GIT} commit -qm x --allow-empty && git gc -q --auto"),
    "gpg": Shape(
        "echo secret | gpg --batch -q --passphrase x -c | gpg --batch -q --passphrase x -d",
        stop="gpgconf --kill gpg-agent",
    ),
    "ssh": Shape("ssh -F ssh.conf jump hello"),
    "ssh-shared": Shape(f"{SSH} direct hello", stop=f"{SSH} -O exit direct"),
    "ssh-shared-proxy": Shape(f"{SSH} proxied hello", stop=f"{SSH} -O exit proxied"),
    "daemon": Shape(POPEN % "start_new_session=True"),
    "ampersand": background("work &"),
    "subshell": background("(work; true) >/dev/null 2>&1 &"),
    "nohup": background("nohup work >/dev/null 2>&1 &"),
    "setsid": background("setsid -f work </dev/null >/dev/null 2>&1"),
    "background-pipeline": background("work | cat &"),
    "work-beside-gpg": background("gpg-connect-agent -q /bye; work &", "gpgconf --kill gpg-agent"),
    "ssh-agent": background("ssh-agent -s >>agents", ". ./agents; kill $SSH_AGENT_PID"),
    "git-credentials": background(
        r"printf 'protocol=https\nhost=h\nusername=u\npassword=p\n' | git credential-cache store",
        "git credential-cache exit",
    ),
    "tail": background("tail -f Makefile >/dev/null & echo $! >pid", "kill $(cat pid)"),
    "python-child": Shape(POPEN % "close_fds=True", under_pawl=True),
}
TOOLS = {
    "flock": (["flock", "-n", "lock"], 1),
    "pawl": ([PAWL, "run", "--quiet", "--on-busy", "skip", "k", "--"], REFUSED),
}


@pytest.fixture(scope="module")
def ssh_port():
    command = [sys.executable, "-W", "ignore", "-c", SSH_SERVER]
    with subprocess.Popen(command, stdout=subprocess.PIPE, preexec_fn=die_with_parent) as server:
        yield int(server.stdout.readline())
        server.kill()


def run_twice(tool, shape, redis, home, ssh_port):
    """Return the exit code and output of each run that has started its job."""
    home.mkdir(0o700)
    for name, text in FILES.items():
        (home / name).write_text(text.replace("{port}", str(ssh_port)))
        (home / name).chmod(0o700)
    path = f"{home}:{os.environ['PATH']}"
    env = environment(redis, HOME=str(home), GNUPGHOME=str(home), PATH=path)
    env.update(XDG_CACHE_HOME=str(home))
    prefix, busy_code = TOOLS[tool]

    def start(number):
        with (home / f"out{number}").open("w") as out, (home / f"err{number}").open("w") as err:
            options = {"stdin": subprocess.DEVNULL, "stdout": out, "stderr": err}
            command = [*prefix, "sh", "-c", shape.line]
            return subprocess.Popen(command, env=env, cwd=home, start_new_session=True, **options)

    def end_leftovers():
        (home / "gate").touch()
        subprocess.run(shape.stop, shell=True, env=env, cwd=home, capture_output=True, check=False)

    def await_free():
        subprocess.run(["flock", home / "lock", "true"], timeout=HANG_TIMEOUT_S, check=True)

    with contextlib.ExitStack() as cleanup:
        cleanup.callback(end_leftovers)
        runs = [start(0)]
        is_taken = shape.under_pawl if tool == "pawl" else shape.under_flock
        if is_taken and tool == "pawl":
            # Before this message, the note is briefly missing whenever a leftover starts or exits.
            await_true(lambda: "job has exited" in (home / "err0").read_text(), "the job's end")
            await_true(lambda: "leftovers" in pawl(redis, "show", "k").out, "the note")
        else:
            runs[0].wait(HANG_TIMEOUT_S)
        if not is_taken:
            await_free()
        runs.append(start(1))
        if is_taken:
            assert runs.pop().wait(HANG_TIMEOUT_S) == busy_code
            assert tool == "flock" or "(pid " in (home / "err1").read_text()
            end_leftovers()
        codes = [run.wait(HANG_TIMEOUT_S) for run in runs]
    await_free()
    if "work" in shape.line:
        log = home / "log"
        await_true(lambda: log.exists() and log.read_text() == "worked\n" * len(runs), "the work")
    return [(code, (home / f"out{i}").read_text()) for i, code in enumerate(codes)]


@pytest.mark.parametrize("name", SHAPES)
def test_job_has_the_same_results_as_under_flock(redis, top, ssh_port, name):
    shape = SHAPES[name]
    expected, got = (run_twice(tool, shape, redis, Path(top, tool), ssh_port) for tool in TOOLS)
    assert expected[0][0] == (3 if name == "failure" else 0), Path(top, "flock/err0").read_text()
    assert got == expected[: 1 if shape.under_pawl else 2]
