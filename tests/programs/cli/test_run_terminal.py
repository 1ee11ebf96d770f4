"""pawl run on a terminal: Ctrl-C, Ctrl-Z, fg, bg, reading, closing it."""

import os
import signal
import termios
import time
import types

import pytest

from cases import skip_unless_permitted
from clitest import (
    AS_PID_1,
    PAWL,
    Redis,
    Terminal,
    alive,
    await_renewals,
    await_signals_read,
    await_text,
    await_true,
    environment,
    folder,
    held,
    supervisor_of,
    parent_of,
    queued,
    read_file,
    started,
    state_of,
)
from test_run_signals import RECORDER


def shell_on(redis):
    shell = Terminal(
        "bash",
        "--norc",
        "--noprofile",
        "-i",
        env=environment(
            redis, PS1="ready> ", TERM="xterm", PATH=f"{os.path.dirname(PAWL)}:{os.environ['PATH']}"
        ),
    )
    shell.await_text("ready> ")
    return shell


def test_each_ctrl_c_reaches_the_job_exactly_once(redis, top):
    with shell_on(redis) as shell:
        log, ready = os.path.join(top, "log"), os.path.join(top, "ready")
        script = os.path.join(top, "recorder.py")
        with open(script, "w", encoding="utf-8") as out:
            out.write(RECORDER)
        shell.type(f"pawl run k -- /usr/bin/python3 -S {script} {log} {ready} SIGINT,SIGUSR1\n")
        await_text(ready)
        for presses in (1, 2):
            shell.type("\x03")
            await_true(lambda: read_file(log).count("SIGINT") == presses, "INT")
            # A duplicate SIGINT would arrive before this signal.
            os.kill(parent_of(supervisor_of(redis)), signal.SIGUSR1)
            await_true(lambda: read_file(log).count("SIGUSR1") == presses, "USR1")
            assert read_file(log) == "SIGINT\nSIGUSR1\n" * presses
        os.kill(int(read_file(ready)), signal.SIGKILL)
        shell.await_text("ready> ")
        shell.type("echo code=$?\n")
        shell.await_text("code=137")


def test_ctrl_c_ends_job_and_script(redis):
    """Bash continues a loop unless the command was killed by SIGINT."""
    with shell_on(redis) as shell:
        with folder() as top:
            shell.type(
                f"for i in 1 2; do pawl run k -- sh -c 'echo $$ >{top}/in; exec sleep 60'; done\n"
            )
            await_text(f"{top}/in")
            shell.type("\x03")
            shell.await_text("ready> ")
        shell.type("echo code=$?\n")
        shell.await_text("code=130")
        assert not held(redis)


def test_ctrl_c_during_startup_is_not_lost():
    """Before, while and after the job is started; none may be lost."""
    for _ in range(20):
        with (
            Redis() as redis,
            Terminal(PAWL, "run", "k", "--", "sleep", "60", env=environment(redis)) as run,
        ):
            await_true(lambda: held(redis), "held")
            run.type("\x03")
            assert run.end(5) == -signal.SIGINT
            assert not held(redis)


def test_ctrl_z_fg_and_bg(redis, top):
    with shell_on(redis) as shell:
        ready = os.path.join(top, "ready")
        line = f"echo $$ >{ready}; exec sleep 60"
        shell.type(f"pawl run --lease 600ms k -- sh -c '{line}'\n")
        pid = int(await_text(ready))
        await_true(lambda: state_of(pid) == "S", "sleeps")
        shell.type("\x1a")
        shell.await_text("Stopped")
        assert state_of(pid) == "T"
        await_renewals(redis, 4)
        shell.type("bg\n")
        await_true(lambda: state_of(pid) == "S", "resumes in the background")
        shell.await_text("ready> ")
        shell.type("fg\n")
        shell.await_text("exec sleep")
        await_true(lambda: os.tcgetpgrp(shell.fd) == os.getpgid(pid), "in the foreground")
        shell.type("\x1a")
        shell.await_text("Stopped")
        shell.type("fg\n")
        await_true(lambda: state_of(pid) == "S", "the job resumes")
        shell.type("\x03")
        shell.await_text("ready> ")
        await_true(lambda: not held(redis), "free")


def test_ctrl_z_is_not_undone_by_an_earlier_bg(redis, top):
    """A slow supervisor gets the SIGCONT of bg after the job has been stopped again."""
    with shell_on(redis) as shell:
        shell.type(f"pawl run k -- sh -c 'echo $$ >{top}/ready; exec sleep 60'\n")
        pid = int(await_text(f"{top}/ready"))
        await_true(lambda: read_file(f"/proc/{pid}/comm") == "sleep\n", "sleeps")
        supervisor = parent_of(pid)
        frontend = parent_of(supervisor)
        shell.type("\x1a")
        shell.await_text("Stopped")
        os.kill(supervisor, signal.SIGSTOP)
        await_true(lambda: state_of(supervisor) == "T", "the supervisor lags")
        shell.type("bg; fg\n")
        await_true(lambda: os.tcgetpgrp(shell.fd) == os.getpgid(pid), "in the foreground")
        await_true(lambda: state_of(pid) == state_of(frontend) == "S", "SIGCONT is on its way")
        shell.type("\x1a")
        await_true(lambda: state_of(pid) == "T", "stopped again")
        os.kill(supervisor, signal.SIGCONT)
        shell.await_text("Stopped")
        assert state_of(pid) == "T"
        os.kill(frontend, signal.SIGCONT)
        await_true(lambda: state_of(pid) == "S", "a SIGCONT for pawl alone resumes the job")
        os.kill(pid, signal.SIGKILL)
        await_true(lambda: not held(redis), "free")


@pytest.mark.parametrize("lags", [True, False], ids=["slow-supervisor", "quick-signals"])
def test_sigcont_for_pawl_undoes_the_sigtstp_before_it(redis, top, lags):
    with shell_on(redis) as shell:
        shell.type(f"pawl run k -- sh -c 'echo $$ >{top}/ready; exec sleep 60' &\n")
        pid = int(await_text(f"{top}/ready"))
        supervisor = parent_of(pid)
        frontend = parent_of(supervisor)
        for gap_s in [0] if lags else [0.00005 * 2**n for n in range(7)]:
            if lags:
                os.kill(supervisor, signal.SIGSTOP)
            os.kill(frontend, signal.SIGTSTP)
            if lags:
                await_signals_read(types.SimpleNamespace(pid=frontend))
            time.sleep(gap_s)
            os.kill(frontend, signal.SIGCONT)
            if lags:
                await_signals_read(types.SimpleNamespace(pid=frontend))
                os.kill(supervisor, signal.SIGCONT)
            time.sleep(0.1)  # gives a wrong stop the time to happen
            await_true(lambda: state_of(pid) == state_of(frontend) == "S", "both run")
        os.kill(pid, signal.SIGKILL)
        await_true(lambda: not held(redis), "free")


def test_one_sigcont_resumes_pawl_and_a_job_that_were_stopped_separately(redis, top):
    with shell_on(redis) as shell:
        shell.type(f"pawl run --lease 600ms k -- sh -c 'echo $$ >{top}/ready; exec sleep 60'\n")
        pid = int(await_text(f"{top}/ready"))
        frontend = parent_of(parent_of(pid))
        for process in (frontend, pid):
            os.kill(process, signal.SIGSTOP)
            await_true(lambda process=process: state_of(process) == "T", "stopped")
        await_renewals(redis, 2)  # gives the supervisor time to see the job's stop
        os.kill(frontend, signal.SIGCONT)
        await_true(lambda: state_of(pid) == state_of(frontend) == "S", "both resume")
        os.kill(pid, signal.SIGKILL)
        await_true(lambda: not held(redis), "free")


def test_sigcont_resumes_the_children_of_a_job_with_its_own_process_group(redis, top):
    with shell_on(redis) as shell:
        child = f"echo $$ >{top}/ready; exec sleep 60"
        with open(f"{top}/job.py", "w", encoding="utf-8") as out:
            out.write(f"import os\nos.setpgid(0, 0)\nos.system({child!r})\n")
        shell.type(f"pawl run k -- /usr/bin/python3 -S {top}/job.py\n")
        pid = int(await_text(f"{top}/ready"))
        os.kill(pid, signal.SIGSTOP)
        await_true(lambda: state_of(pid) == "T", "stopped")
        os.kill(parent_of(supervisor_of(redis)), signal.SIGCONT)
        await_true(lambda: state_of(pid) == "S", "the child resumes")
        os.kill(pid, signal.SIGKILL)
        await_true(lambda: not held(redis), "free")


def test_ctrl_z_and_bg_while_a_daemon_is_waited_for(redis, top):
    with shell_on(redis) as shell:
        shell.type(f"pawl run --leftover wait k -- sh -c 'sleep 60 & echo $! >{top}/pid'\n")
        shell.await_text("holding the lock")
        pid = int(read_file(f"{top}/pid"))
        shell.type("\x1a")
        shell.await_text("Stopped")
        shell.type("bg\n")
        await_true(lambda: state_of(pid) == "S", "resumes in the background")
        assert held(redis)
        os.kill(pid, signal.SIGKILL)
        await_true(lambda: not held(redis), "released")


def test_ctrl_z_while_the_job_is_being_started(redis, top):
    """A long PATH makes the moment between fork and exec long enough to hit."""
    with shell_on(redis) as shell:
        with open(f"{top}/start", "w", encoding="utf-8") as out:
            out.write("PATH=" + "/-:" * 40000 + "$PATH\nexec pawl run k -- sleep 60\n")
        shell.type(f"sh {top}/start\n")
        await_true(lambda: held(redis), "held")
        children = "/proc/{0}/task/{0}/children".format(supervisor_of(redis))
        # Before the fork, Ctrl-Z would cancel the acquire instead.
        await_true(lambda: read_file(children), "the fork")
        shell.type("\x1a")
        shell.await_text("Stopped")
        shell.type("fg\n")
        shell.await_text(f"sh {top}/start")
        await_true(
            lambda: "sleep" in read_file(f"/proc/{read_file(children).strip()}/comm"), "runs"
        )
        # If Ctrl-Z came after the exec, the stopped job already has that name. Bash resumes the job
        # only after it has given it the terminal. An earlier Ctrl-C would go to bash.
        await_true(lambda: state_of(int(read_file(children))) == "S", "the job resumes")
        shell.type("\x03")
        await_true(lambda: not held(redis), "ended")


def test_ctrl_z_while_waiting_leaves_the_queue(redis, top):
    with shell_on(redis) as shell:
        mark = os.path.join(top, "mark")
        with started(redis, "run", "k", "--", "sleep", "60") as holder:
            await_true(lambda: held(redis), "held")
            shell.type(f"pawl run k -- touch {mark}\n")
            await_true(lambda: queued(redis), "a waiter")
            shell.type("\x1a")
            shell.await_text("Stopped")
            await_true(lambda: not queued(redis), "left the queue")
            holder.send_signal(signal.SIGTERM)
            holder.wait(5)
        assert not held(redis) and not os.path.exists(mark)
        shell.type("fg\n")
        await_true(lambda: os.path.exists(mark), "granted after fg")
        shell.await_text("ready> ")


def test_ctrl_z_has_no_effect_without_job_control(redis):
    """Under ssh -t, no shell could resume the job."""
    with started(redis, "run", "k", "--", "sleep", "60") as holder:
        await_true(lambda: held(redis), "held")
        with Terminal(PAWL, "run", "k", "--", "true", env=environment(redis)) as run:
            await_true(lambda: queued(redis), "a waiter")
            run.type("\x1a")
            run.await_text("^Z")
            holder.terminate()
            assert run.end(5) == 0
        with Terminal(PAWL, "run", "k", "--", "cat", env=environment(redis)) as run:
            await_true(lambda: held(redis), "held")
            run.type("\x1a")
            run.await_text("^Z")
            run.type("on\n")
            run.await_text("on\r\non\r\n")
            run.type("\x04")
            assert run.end(5) == 0


def test_reading_the_terminal_and_pipelines(redis, top):
    with shell_on(redis) as shell:
        shell.type("pawl run k -- sh -c 'echo ask$((1+1)); read x; echo got:$x; stty size'\n")
        shell.await_text("ask2")
        shell.type("hello\n")
        shell.await_text("got:hello")
        shell.await_text("24 80")
        shell.type("pawl run k -- seq 3 | sh -c 'cat; read x </dev/tty; echo tty:$x'\n")
        shell.await_text("3\r\n")
        shell.type("more\n")
        shell.await_text("tty:more")
        shell.await_text("ready> ")
        shell.type(f"pawl run k -- sh -c 'echo $$ >{top}/pid; exec cat' &\n")
        pid = int(await_text(f"{top}/pid"))
        front = parent_of(supervisor_of(redis))
        await_true(lambda: state_of(pid) == state_of(front) == "T", "stopped by SIGTTIN")
        shell.type("\n")
        shell.await_text("Stopped")
        shell.type("fg\n")
        await_true(lambda: state_of(pid) == "S", "the job resumes")
        shell.type("line\n")
        shell.await_text("line\r\nline")
        shell.type("\x04")
        shell.await_text("ready> ")


def test_reading_the_terminal_in_a_pid_namespace(redis):
    """The inherited process group has no ID inside the namespace."""
    skip_unless_permitted("unshare", "--pid", "--fork", "--mount-proc", "true")
    inside = (*AS_PID_1, PAWL, "run", "k", "--")
    with Terminal(*inside, "sh", "-c", "read line; echo got $line", env=environment(redis)) as run:
        run.type("it\n")
        run.await_text("got it")
        assert run.end() == 0 and not held(redis)
    with Terminal(*inside, "sleep", "60", env=environment(redis)) as run:
        await_true(lambda: held(redis), "held")
        run.type("\x03")
        assert run.end() != 0 and not held(redis)


def test_a_closed_terminal_ends_the_job():
    """Test with a shell, and without one (ssh -t), where only pawl receives SIGHUP."""
    for with_shell in (True, False):
        with Redis() as redis, folder() as top:
            line = f"echo $$ >{top}/pid; exec sleep 60"
            if with_shell:
                terminal = shell_on(redis)
                terminal.type(f"pawl run k -- sh -c '{line}'\n")
            else:
                terminal = Terminal(
                    PAWL, "run", "k", "--", "sh", "-c", line, env=environment(redis)
                )
            pid = int(await_text(f"{top}/pid"))
            os.close(terminal.fd)
            await_true(lambda: not alive(pid) and not held(redis), "exit and release", 5)
            os.waitpid(terminal.pid, 0)


def test_terminal_is_restored_after_the_job_is_killed(redis, top):
    """Killed password prompts and shells cannot restore the terminal themselves."""
    with shell_on(redis) as shell:
        for job in ("sh -c 'stty -echo -icanon; sleep 60'", "bash --norc -i"):
            with open(f"{top}/script", "w", encoding="utf-8") as script:
                script.write(
                    f"pawl run --lease 500ms --max-hold 500ms k -- {job}\n"
                    "read -p 'name? ' name; echo \"name=$name\"\n"
                )
            shell.type(f"sh {top}/script\n")
            shell.await_text("name? ")
            modes = termios.tcgetattr(shell.fd)[3]
            assert modes & termios.ECHO and modes & termios.ICANON, job
            shell.type("joe\n")
            shell.await_text("name=joe")
            shell.await_text("ready> ")


def test_pager_keeps_its_terminal_modes_after_the_job_is_killed(redis, top):
    with shell_on(redis) as shell:
        with open(f"{top}/pager", "w", encoding="utf-8") as pager:
            pager.write(
                f"read pid; stty -echo -icanon </dev/tty; echo $pid >{top}/pid; cat\n"
                "read key </dev/tty; stty sane </dev/tty\n"
            )
        shell.type(f"pawl run k -- sh -c 'echo $$; exec sleep 60' | sh {top}/pager\n")
        pid = int(await_text(f"{top}/pid"))
        front = parent_of(supervisor_of(redis))
        os.kill(pid, signal.SIGTERM)
        await_true(lambda: not alive(front), "pawl exits")
        modes = termios.tcgetattr(shell.fd)[3]
        assert not modes & termios.ECHO and not modes & termios.ICANON
        shell.type("q\n")
        shell.await_text("ready> ")


def test_inherited_alarm_reaches_the_job(redis):
    with Terminal(
        "perl",
        "-e",
        "alarm 1; exec @ARGV",
        PAWL,
        "run",
        "k",
        "--",
        "sleep",
        "60",
        env=environment(redis),
    ) as run:
        assert run.end(10) == 128 + signal.SIGALRM
