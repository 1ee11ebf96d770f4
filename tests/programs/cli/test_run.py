"""pawl run: the job's environment, exit codes and mutual exclusion."""

import json
import os
import resource
import signal
import subprocess
import time
import unittest

import redis_format
from clitest import (
    AS_PID_1,
    BUSY,
    PAWL,
    UNREACHABLE,
    USAGE,
    Redis,
    alive,
    await_text,
    await_true,
    environment,
    folder,
    full_pipe,
    held,
    supervisor_of,
    parent_of,
    pawl,
    queued,
    read_file,
    start,
    started,
    state_of,
)

SHOW = r"""
import json, os, resource, signal, sys
fds = sorted(int(fd) for fd in os.listdir("/proc/self/fd"))
def is_open(fd):
    try:
        os.fstat(fd)
        return True
    except OSError:
        return False
status = dict(line.rstrip("\n").split(":\t", 1) for line in open("/proc/self/status"))
print(json.dumps({
    "env": {k: v for k, v in os.environ.items() if k not in ("_", "LC_CTYPE")},
    "cwd": os.getcwd(), "umask": os.umask(0),
    "fds": [[fd, os.readlink(f"/proc/self/fd/{fd}")] for fd in fds if is_open(fd)
            and not os.readlink(f"/proc/self/fd/{fd}").endswith("/fd")],
    "mask": [status[name] for name in ("SigBlk", "SigIgn")],
    "nice": os.nice(0), "limits": [resource.getrlimit(i) for i in range(16)],
    "stdin": sys.stdin.read(), "argv": sys.argv[1:]}))
"""


def test_job_inherits_the_process_state(redis, top):
    env = environment(redis, X="1", EMPTY="")
    extra = os.open("/dev/null", os.O_RDONLY)
    os.set_inheritable(extra, True)
    script = os.path.join(top, "show.py")
    with open(script, "w", encoding="utf-8") as out:
        out.write(SHOW)
    command = ["/usr/bin/python3", "-S", script, "a b", "$HOME", "--", "-x", "é"]

    def before():
        signal.signal(signal.SIGUSR2, signal.SIG_IGN)
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGURG])
        os.umask(0o27)

    def look(*words):
        out = subprocess.Popen(
            [*words, *command],
            env=env,
            stdin=subprocess.PIPE,
            stdout=open(os.path.join(top, "out"), "w+b"),
            cwd=top,
            close_fds=False,
            preexec_fn=before,
        )
        out.communicate(b"to the job\n")
        assert out.returncode == 0
        seen = json.loads(read_file(os.path.join(top, "out")))
        seen["fds"] = [[fd, "pipe" if "pipe:" in name else name] for fd, name in seen["fds"]]
        return seen

    plain, wrapped = look(), look(PAWL, "run", "k", "--")
    os.close(extra)
    marker = wrapped["fds"].pop(
        [fd >= 10 and name == "pipe" for fd, name in wrapped["fds"]].index(True)
    )
    assert marker not in plain["fds"]
    added = {
        name: wrapped["env"].pop(name)
        for name in ("PAWL_KEY", "PAWL_FENCE", "PAWL_OWNER", "PAWL_DEADLINE")
    }
    assert plain == wrapped, f"\n{plain}\n{wrapped}"
    assert added["PAWL_KEY"] == "k" and int(added["PAWL_FENCE"]) > 0
    assert 86300 < int(added["PAWL_DEADLINE"]) - time.time() < 86402


def test_job_can_call_setsid(redis):
    """setsid(1) forks and exits early if it is a process group leader."""
    done = pawl(redis, "run", "k", "--", "setsid", "sh", "-c", "sleep 0.2; echo done; exit 7")
    assert (done.code, done.out, done.err) == (7, "done\n", ""), done
    for setsid in (True, False):
        with started(
            redis, "run", "k", "--", "python3", "-c", "import os; os.setsid()", setsid=setsid
        ) as run:
            assert run.wait(20) == 0, run.stderr.read()


def test_job_receives_systemd_sockets_and_watchdog(redis):
    """LISTEN_PID and WATCHDOG_PID must name the job."""
    line = 'export LISTEN_PID=$$ LISTEN_FDS=1 WATCHDOG_PID=$$ LISTEN_PIDFDID=7; exec "$@"'
    job = "echo $((LISTEN_PID - $$)) $((WATCHDOG_PID - $$)) $LISTEN_FDS ${LISTEN_PIDFDID-none}"
    for first, seen in ((line, "0 0 1 none"), (line.replace("$$", "1"), None)):
        done = subprocess.run(
            ["sh", "-c", first, "sh", PAWL, "run", "k", "--", "sh", "-c", job],
            env=environment(redis),
            check=True,
            stdout=subprocess.PIPE,
            text=True,
        )
        assert (done.stdout == seen + "\n") if seen else done.stdout[0] == "-", done.stdout


def test_a_closed_stdin_stays_closed(redis):
    for fd in (0, 2):
        line = f'exec {fd}<&-; exec "$@"'
        done = subprocess.run(
            [
                "sh",
                "-c",
                line,
                "sh",
                PAWL,
                "run",
                "k",
                "--",
                "sh",
                "-c",
                f"[ ! -e /proc/self/fd/{fd} ]",
            ],
            env=environment(redis),
            check=False,
        )
        assert done.returncode == 0, fd


def test_returns_the_job_exit_code(redis):
    for code in (0, 1, 2, 125, 126, 127, 130, 255):
        assert pawl(redis, "run", "k", "--", "sh", "-c", f"exit {code}").code == code
    for sig in ("TERM", "KILL", "SEGV", "USR1"):
        done = pawl(redis, "run", "k", "--", "sh", "-c", f"ulimit -c 0; kill -{sig} $$")
        assert done.code == 128 + getattr(signal, "SIG" + sig), done
    assert redis("EXISTS", "k") == 0


def test_not_found_and_not_executable_as_in_a_shell(redis, top):
    assert pawl(redis, "run", "k", "--", "/does/not/exist").code == 127
    done = pawl(redis, "run", "k", "--", "does-not-exist")
    assert done.code == 127 and "sh -c" not in done.err, done
    for line in ("cd / && ls", "LANG=C"):
        done = pawl(redis, "run", "k", "--", line)
        assert done.code == 127 and "sh -c" in done.err, done
    assert pawl(redis, "run", "k", "--", top).code == 126
    path = os.path.join(top, "file")
    with open(path, "w", encoding="utf-8") as out:
        out.write("#!/bin/sh\n")
    assert pawl(redis, "run", "k", "--", path).code == 126
    assert redis("EXISTS", "k") == 0


def test_busy_lock_skips_the_job_with_a_configurable_exit_code(redis, top):
    mark = os.path.join(top, "mark")
    with started(redis, "run", "k", "--", "sleep", "30"):
        await_true(lambda: redis("EXISTS", "k"), "held")
        job = ("k", "--", "touch", mark)
        assert pawl(redis, "run", "-n", *job).code == BUSY
        assert pawl(redis, "run", "-q", "-n", *job).err == ""
        begun = time.monotonic()
        assert pawl(redis, "run", "-w", "1500ms", *job).code == BUSY
        assert 1.45 < time.monotonic() - begun < 4.5
        assert pawl(redis, "run", "-n", "-E", "75", *job).code == 75
        assert pawl(redis, "run", "-n", "--exit", "lost=9,busy=3", *job).code == 3
        assert pawl(redis, "run", "-n", "--on-busy", "skip", *job).code == 0
        assert pawl(redis, "run", "--on-busy", "skip", *job).code == 0
        assert pawl(redis, "run", "--on-busy", "fail", *job).code == BUSY
        for wrong in ("x=1", "", "busy=", "256", "busy=1x"):
            assert pawl(redis, "run", "-n", "-E", wrong, *job).code == USAGE, wrong
    dead = "redis://127.0.0.1:1"
    assert pawl(dead, "run", "--wait", "300ms", *job).code == UNREACHABLE
    assert pawl(dead, "run", "-n", "-E", "unreachable=4", *job).code == 4
    assert not os.path.exists(mark)


def test_jobs_never_overlap(redis, top):
    log = os.path.join(top, "log")
    line = f"echo in >>{log}; sleep 0.02; echo out >>{log}"
    jobs = [start(redis, "run", "k", "--", "sh", "-c", line) for _ in range(12)]
    assert [job.wait(30) for job in jobs] == [0] * 12
    for job in jobs:
        job.communicate()
    assert read_file(log).split() == ["in", "out"] * 12


def test_nested_run_reenters_only_the_same_lock(redis):
    inner = "\"$0\" run -n k -- sh -c 'echo $PAWL_OWNER $PAWL_FENCE'; echo $PAWL_OWNER $PAWL_FENCE"
    done = pawl(redis, "run", "k", "--", "sh", "-c", inner, PAWL)
    lines = done.out.splitlines()
    assert done.code == 0 and len(lines) == 2 and lines[0] == lines[1], done
    # Reentry also works through an intermediate lock.
    chain = '"$0" run -n b -- "$0" run -n k -- sh -c \'echo $PAWL_KEY\''
    done = pawl(redis, "run", "k", "--", "sh", "-c", chain, PAWL)
    assert done.code == 0 and done.out == "k\n", done
    done = pawl(redis, "run", "k", "--", PAWL, "run", "-n", "--new-owner", "k", "--", "true")
    assert done.code == BUSY, done
    # Two children of one job exclude each other on a lock that the job does not hold.
    both = '"$0" run -n b -- "$0" run -n b -- "$0" run -n --new-owner b -- true'
    assert pawl(redis, "run", "k", "--", "sh", "-c", both, PAWL).code == BUSY


def test_unreleased_reentry_is_reported(redis):
    for command, expected in (
        ("acquire --lease 30s", True),
        ("hold --background --for-pid $$", False),
    ):
        line = f'"$0" {command} --owner "$PAWL_OWNER" k; true'
        done = pawl(redis, "run", "k", "--", "sh", "-c", line, PAWL)
        assert done.code == 0 and ("reentered the lock" in done.err) == expected, done
        assert redis("EXISTS", "k") == expected
        redis("DEL", "k")


def test_inherited_owner_is_used_only_while_it_holds_the_lock(redis, top):
    """Two processes that outlive the enclosing run still exclude each other."""
    with Redis() as elsewhere:
        line = f"env | grep ^PAWL_O >{top}/env"
        assert pawl(redis, "run", "k", "--", "sh", "-c", line).code == 0
        owner = read_file(f"{top}/env").strip().split("=", 1)[1]
        old = environment(redis, PAWL_KEY="k", PAWL_OWNER=owner)
        with started(redis, "run", "k", "--", "sleep", "60", env=old):
            await_true(lambda: held(redis), "held")
            assert pawl(redis, "run", "-n", "k", "--", "true", env=old).code == BUSY
        # The same name on another server is another lock.
        line = (
            '"$0" run --url "$1" k -- sleep 60 & while ! "$0" show --url "$1" k >$2; do :; '
            'done; "$0" run -n --url "$1" k -- true; code=$?; kill $!; wait; exit $code'
        )
        done = pawl(redis, "run", "k", "--", "sh", "-c", line, PAWL, elsewhere.url, os.devnull)
        assert done.code == BUSY, done


def test_deadline_variable_matches_sigterm(redis):
    def left(*options):
        done = pawl(redis, "run", *options, "k", "--", "sh", "-c", "echo $PAWL_DEADLINE")
        return float(done.out) - time.time() if done.out.strip() else None

    assert 86300 < left() < 86401
    assert 9 - 2 < left("--max-hold", "9s") < 9.1  # also shortens the default lease
    assert left("--max-hold", "none") is None
    # 30 s lease minus 5 s grace, even after a handoff.
    assert 22 < left("--no-renew") < 25
    with started(redis, "run", "k", "--", "sleep", "60") as first:
        await_true(lambda: held(redis), "held")
        with started(
            redis, "run", "--no-renew", "k", "--", "sh", "-c", "echo $PAWL_DEADLINE"
        ) as second:
            await_true(lambda: queued(redis), "a waiter")
            first.terminate()
            assert 22 < float(second.communicate()[0]) - time.time() < 25


def test_password_is_withheld_from_the_job():
    with Redis("--requirepass", "secret77") as redis:
        url = redis.url.replace("redis+unix://", "redis+unix://:secret77@")
        env = environment(url, THEPASS="secret77")
        done = pawl(None, "run", "--password-env", "THEPASS", "k", "--", "env", env=env)
        assert done.code == 0 and "secret77" not in done.out, done
        assert f"PAWL_URL={redis.url}" in done.out, done
        done = pawl(None, "run", "--pass-url", "k", "--", "env", env=env)
        assert "secret77@" in done.out
        done = pawl(redis.url + "?password=secret77&prefix=a:", "run", "k", "--", "env")
        assert f"PAWL_URL={redis.url}?prefix=a:\n" in done.out and "secret77" not in done.out, done
        # The password is also withheld if the URL is invalid.
        env = environment("redis://:secret/77@host/0")
        done = pawl(None, "run", "--url", url, "k", "--", "env", env=env)
        assert done.code == 0 and "77@" not in done.out and "secret/" not in done.out, done


def test_password_variable_of_the_url_is_withheld():
    with Redis("--requirepass", "secret77") as redis:
        url = redis.url + "?password_env=THEPASS&prefix=a:"
        for address, options in (
            (url, []),
            (None, ["--url", url]),
            (url, ["--pass-url"]),
            (url, ["--url", redis.url + "?password=secret77"]),
        ):
            env = environment(address, THEPASS="secret77", THE="kept")
            done = pawl(None, "run", *options, "k", "--", "env", env=env)
            assert done.code == 0 and "THE=kept" in done.out, done.err
            assert ("secret77" in done.out) == ("--pass-url" in options)
        for value in ("THEPASS", '"THEPASS"', " 'THEPASS' ", "\tTHEPASS\r\n"):
            env = environment(f"Host=db;password_env={value};Database=shop", THEPASS="secret77")
            done = pawl(
                None, "run", "--url", redis.url + "?password=secret77", "k", "--", "env", env=env
            )
            assert done.code == 0 and "secret77" not in done.out, done


def test_odd_names_are_used_literally(redis):
    for name in (
        b"a b",
        b"q'\"`$(id)",
        b"l1\nl2",
        b"%s%n",
        "ключ-锁-🔒".encode(),
        b"\xff\xfe",
        b"-x",
        b"{}",
        b"x" * 512,
    ):
        env = environment(redis)
        args = [PAWL, "run", "--", name] if name.startswith(b"-") else [PAWL, "run", name]
        done = subprocess.run(
            [*args, "--", "sh", "-c", 'printf %s "$PAWL_KEY"'],
            env=env,
            stdout=subprocess.PIPE,
            check=False,
        )
        assert done.returncode == 0 and done.stdout == name, (name, done)
    assert pawl(redis, "run", "x" * 513, "--", "true").code == USAGE


def test_background_processes_are_stopped_before_the_release(redis, top):
    pids = os.path.join(top, "pids")
    line = (
        f"sleep 300 & echo $! >>{pids}; setsid sleep 300 & echo $! >>{pids}; "
        f"(sleep 300 & echo $! >>{pids}) & wait %3; exit 5"
    )
    done = pawl(redis, "run", "--quiet", "--leftover", "stop", "k", "--", "sh", "-c", line)
    assert done.code == 5 and "left" in done.err, done
    assert not [pid for pid in read_file(pids).split() if alive(pid)]
    assert redis("EXISTS", "k") == 0


def test_output_filter_can_finish_after_the_job(redis, top):
    """Bash does not wait for process substitutions."""
    log = os.path.join(top, "log")
    line = f"seq 999 > >(while read -r line; do echo $line; done >{log})"

    def is_read():
        done = pawl(redis, "run", "--leftover", "stop", "k", "--", "bash", "-c", line)
        assert done.code == 0, done
        return done.err == "" and read_file(log).endswith("\n999\n")

    # The filter has one second, which a busy machine can miss.
    assert any(is_read() for _ in range(5)), read_file(log)[-20:]


def test_a_background_process_that_ignores_term_is_killed(redis, top):
    pids = os.path.join(top, "pids")
    line = (
        f"trap '' TERM; (echo in >{pids}; while :; do sleep 0.1; done) & "
        f"until [ -s {pids} ]; do :; done"
    )
    begun = time.monotonic()
    assert (
        pawl(redis, "run", "--leftover=stop", "--grace", "1s", "k", "--", "sh", "-c", line).code
        == 0
    )
    # Half a second to exit, then SIGTERM and the full grace period.
    assert 1.5 <= time.monotonic() - begun < 5
    assert redis("EXISTS", "k") == 0


def test_leftover_wait_holds_until_a_daemon_ends(redis, top):
    pids = os.path.join(top, "pids")
    line = f"setsid sleep 300 & echo $! >{pids}; exit 6"
    with started(redis, "run", "--leftover=wait", "k", "--", "sh", "-c", line) as run:
        pid = int(await_text(pids))
        assert b"holding the lock" in run.stderr.readline()
        assert run.poll() is None and held(redis) and alive(pid)
        os.kill(pid, signal.SIGTERM)
        assert run.wait(5) == 6
        assert redis("EXISTS", "k") == 0
    with started(redis, "run", "--leftover", "leave", "k", "--", "sh", "-c", line) as run:
        assert run.wait(5) == 6 and redis("EXISTS", "k") == 0
        os.kill(int(read_file(pids)), signal.SIGKILL)


def test_orphans_do_not_change_the_exit_code(redis):
    line = "i=0; while [ $i -lt 60 ]; do (true & true) & i=$((i+1)); done; exit 9"
    for _ in range(5):
        assert pawl(redis, "run", "k", "--", "sh", "-c", line).code == 9


def supervisor_outside(outer):
    """Return the supervisor's PID as seen from outside its namespace."""

    def child(pid):
        return int(read_file(f"/proc/{pid}/task/{pid}/children").split()[0])

    return child(child(outer.pid))


def test_reaps_orphans_as_pid_1(redis):
    # Ends once there is no zombie left.
    line = (
        "i=0; while [ $i -lt 200 ]; do (true & true) & i=$((i+1)); done; wait; "
        "while grep -q 'State:.Z' /proc/[0-9]*/status 2>/dev/null; do :; done; echo 0"
    )
    done = subprocess.run(
        ["unshare", "--fork", "--pid", "--mount-proc", PAWL, "run", "k", "--", "sh", "-c", line],
        env=environment(redis),
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        check=False,
    )
    if "unshare" in done.stderr:
        raise unittest.SkipTest(done.stderr.strip())
    assert done.returncode == 0 and int(done.stdout) == 0, done
    # PID 1 ignores unhandled signals, but pawl must still forward them.
    with (
        folder() as top,
        subprocess.Popen(
            [*AS_PID_1, PAWL, "run", "k", "--", "sh", "-c", f"echo x >{top}/in; exec sleep 60"],
            env=environment(redis),
        ) as outer,
    ):
        await_text(f"{top}/in")
        os.kill(parent_of(supervisor_outside(outer)), signal.SIGTERM)
        assert outer.wait(5) == 143 and not held(redis)


def test_stdin_and_stdout_close_with_the_job(redis):
    command = f'("{PAWL}" run k -- sh -c "exec >&-; sleep 30" &) | cat; "{PAWL}" run -n k -- true'
    begun = time.monotonic()
    done = subprocess.run(
        ["sh", "-c", command],
        env=environment(redis),
        check=False,
        timeout=20,
        stderr=subprocess.DEVNULL,
    )
    assert done.returncode == BUSY and time.monotonic() - begun < 5
    info = redis_format.holder_info(redis, "k")
    os.kill(int(info[1]), signal.SIGTERM)
    await_true(lambda: redis("EXISTS", "k") == 0, "the job ended")


def test_survives_a_closed_output_pipe(redis):
    done = subprocess.run(
        ["bash", "-c", f'"{PAWL}" run k -- yes | head -1; echo ${{PIPESTATUS[0]}}'],
        env=environment(redis),
        stdout=subprocess.PIPE,
        text=True,
        check=False,
        timeout=20,
    )
    assert done.stdout == "y\n141\n", done
    assert redis("EXISTS", "k") == 0


def waiters(redis):
    return json.loads(pawl(redis, "show", "--json", "k").out)["waiters"]


def await_note(redis):
    """A waiter prints a notice after two seconds."""
    await_true(lambda: [w for w in waiters(redis) if w["waiting_ms"] > 2200], "a long wait")


def test_unread_stderr_does_not_delay_the_job(redis):
    with (
        full_pipe() as (stderr, read_all),
        started(redis, "run", "k", "--", "cat", stdin=subprocess.PIPE) as first,
    ):
        await_true(lambda: held(redis), "held")
        with started(
            redis, "run", "k", "--", "true", stderr=stderr, stdout=subprocess.DEVNULL
        ) as second:
            await_note(redis)
            first.communicate()
            await_true(lambda: not held(redis), "the second job ran")
            assert "waiting for 'k': held by" in read_all()
            assert second.wait(5) == 0


def test_unread_stderr_does_not_delay_the_release(redis):
    """pawl hold must release and exit even if stderr is blocked."""
    with (
        full_pipe() as (stderr, read_all),
        started(redis, "run", "k", "--", "cat", stdin=subprocess.PIPE) as first,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE) as work,
    ):
        await_true(lambda: held(redis), "held")
        with started(redis, "hold", "--for-pid", str(work.pid), "k", stderr=stderr) as hold:
            await_note(redis)
            first.communicate()
            await_true(lambda: supervisor_of(redis) == hold.pid, "the handoff")
            work.communicate()
            await_true(lambda: not held(redis), "released")
            assert "waiting for 'k': held by" in read_all()
            hold.wait(5)


def test_messages_wait_on_a_full_nonblocking_stderr():
    """Another program on the same pipe or terminal may have made it non-blocking."""
    with full_pipe() as (stderr, read_all):
        os.set_blocking(stderr, False)
        with started(None, "release", stderr=stderr) as process:
            await_true(lambda: state_of(process.pid) in "SZ", "queued or exited")
            assert "exactly one lock name" in read_all()


def test_log_size_limit_does_not_cancel_the_wait(redis, top):
    with (
        open(os.path.join(top, "log"), "wb") as log,
        started(redis, "run", "k", "--", "cat", stdin=subprocess.PIPE) as first,
    ):
        await_true(lambda: held(redis), "held")
        with started(redis, "run", "k", "--", "true", stderr=log) as second:
            await_true(lambda: queued(redis), "a waiter")
            resource.prlimit(waiters(redis)[0]["pid"], resource.RLIMIT_FSIZE, (0, 0))
            await_note(redis)
            first.communicate()
            assert second.wait(5) == 0


def test_waiting_for_possible_data_prints_a_warning(redis):
    """A record with one counter cannot be distinguished from another client's lock."""
    redis("HSET", "user:1", "age", "7")
    with started(redis, "run", "user:1", "--", "true") as run:
        line = run.stderr.readline().decode()
        assert "application data" in line and "pid" not in line, line


def test_warns_when_waiting_for_an_ancestor(redis):
    """sudo and env -i remove PAWL_OWNER, and pawl acquire never reads it."""
    bare = ["env", "-i", f"PAWL_URL={redis.url}"]
    for inner in (
        [*bare, PAWL, "run", "k", "--", "true"],
        [PAWL, "acquire", "--lease", "30s", "--wait", "1m", "k"],
    ):
        with started(redis, "run", "--pass-url", "k", "--", *inner) as run:
            assert b"waiting for 'k': held by" in run.stderr.readline()
            assert b"PAWL_OWNER" in run.stderr.readline()


def test_warns_about_suspicious_lock_names(redis):
    """A mistyped name is a different lock, so jobs could overlap."""
    for words, expected in (
        (["order:1\r"], "part of the lock name"),
        ([" order:1"], "part of the lock name"),
        (["order:"], "variable"),
        (["order:$ID"], "variable"),
        (["--prefix", "shop:", "order: 1"], None),
    ):
        for done in (
            pawl(redis, "run", *words, "--", "true"),
            pawl(redis, "acquire", "--lease", "30s", *words),
        ):
            assert done.code == 0 and (expected or "") in done.err, (words, done)
            assert expected is not None or done.err == "", (words, done)
        assert pawl(redis, "run", "-q", "-n", *words, "--", "true").err == "", words
    reader, writer = os.pipe()
    os.close(reader)
    with started(redis, "run", "job:", "--", "true", stderr=writer) as run:
        os.close(writer)
        assert run.wait(5) == 0, "blocked on unread stderr"


def test_password_is_removed_from_every_url_form(redis):
    for url, expected in (
        ("redis://h?password=x", "redis://h"),
        ("redis://u:x@h?password=x&prefix=p", "redis://u@h?prefix=p"),
        ("redis://h?db=1&password=x", "redis://h?db=1"),
        ("redis://h?password_file=/f", "redis://h?password_file=/f"),
        ("redis://h?auth=x", "redis://h"),
        ("redis://x@h", "(invalid URL)"),
        ("redis://u@h?password_file=/f", "redis://u@h?password_file=/f"),
        ("h:1, Password=x=,ssl=True", "h:1,ssl=True"),
    ):
        done = pawl(url, "run", "--url", redis.url, "k", "--", "printenv", "PAWL_URL")
        assert done.out == expected + "\n", done
