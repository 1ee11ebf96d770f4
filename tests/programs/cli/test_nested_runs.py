"""pawl run: parallel nested runs of one lock take turns."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
from clitest import BUSY, PAWL, await_true, environment, held, pawl, read_file, started

# `work` fails if it overlaps with another. It ends once $1 runs have said that they wait, so every
# sibling has had its chance to overlap. `hold` works until the file `done` exists.
SCRIPTS = {
    "work": """mkdir inside || { touch overlap; exit 1; }
until [ -e overlap ] || [ "$(grep -c 'another nested run' log)" -ge "$1" ]; do sleep 0.02; done
echo >>count; rmdir inside""",
    "hold": 'echo $PPID >"${1:-holding}"; until [ -e done ]; do sleep 0.02; done',
    "after": 'until [ -s "$1" ]; do sleep 0.02; done; shift; exec "$@"',
    "run": f'exec {PAWL} run "$@" 2>>log',
}


@pytest.fixture
def env(redis, top):
    for name, text in SCRIPTS.items():
        Path(top, name).write_text(f"#!/bin/sh\n{text}\n")
        Path(top, name).chmod(0o755)
    return environment(redis, PATH=f"{top}:{os.environ['PATH']}")


@pytest.fixture
def job(env, top):
    """A function that runs a shell line under the lock k, and returns its output."""
    return lambda line, *options: (
        pawl(None, "run", *options, "k", "--", "sh", "-c", line, env=env, cwd=top, code=0).out
    )


@pytest.mark.parametrize(
    "line, options, n_runs",
    [
        ("run k -- work 1 & run k -- work 1; wait", [], 2),
        ("seq 3 | xargs -P 3 -I{} run k -- work 2", [], 3),
        ("run a -- run k -- work 1 & run b -- run k -- work 1; wait", [], 2),
        ("run k -- sh -c 'run k -- work 1 & run k -- work 1; wait'", [], 2),
        ("run k -- run k -- work 1 & run k -- work 1; wait", [], 2),
        ("run -s k -- work 1 & run k -- work 1; wait", [], 2),
        ("seq 3 | xargs -P 3 -I{} run --on-busy skip k -- work 2", [], 3),
        ("run -n -E 0 k -- work 1 & run -n -E 0 k -- work 1; wait", [], 2),
        ("printf 'a b c:\\n\\t+@run k -- work 2' | make -j3 -f- a b c | cat", [], 3),
        ("(run k -- work 1 & run k -- work 1; wait) | run -q k -- cat", [], 2),
        ("run k -- work 1 | run -q k -- cat & run k -- work 1 | run -q k -- cat; wait", [], 2),
        ("run --limit 2 k -- work 1 & run --limit 2 k -- work 1; wait", ["--limit", "2"], 2),
    ],
    ids=[
        "two",
        "xargs",
        "other-locks",
        "deeper",
        "uneven",
        "reader-and-writer",
        "skip",
        "exit-0",
        "make",
        "into-a-run",
        "two-pipelines",
        "one-permit",
    ],
)
def test_parallel_nested_runs_take_turns(job, top, line, options, n_runs):
    job(line, *options)
    assert not Path(top, "overlap").exists()
    assert read_file(f"{top}/count") == "\n" * n_runs


@pytest.mark.parametrize("options", ["-n", "--wait 100ms"])
def test_lock_is_busy_while_another_nested_run_has_its_turn(job, top, options):
    second = f"after holding run {options} k -- echo ran; echo $?"
    assert job(f"run k -- hold & {second}; touch done; wait") == f"{BUSY}\n"
    assert "another nested run holds the lock" in read_file(f"{top}/log")


def test_nested_runs_in_sequence_and_in_depth_do_not_wait(job):
    deep = "run -n k -- run -n b -- run -n k -- run -n k -- echo 3"
    assert job(f"run -n k -- echo 1; run -n k -- echo 2; {deep}") == "1\n2\n3\n"


@pytest.mark.parametrize(
    "outer, nested",
    [([], "-s"), (["-s"], "-s"), ([], '--owner "$PAWL_OWNER"')],
    ids=["readers-in-a-writer", "readers", "explicit-owner"],
)
def test_readers_and_runs_with_an_explicit_owner_go_together(job, outer, nested):
    second = f"after holding run -n {nested} k -- echo ran"
    assert job(f"run {nested} k -- hold & {second}; touch done; wait", *outer) == "ran\n"


def test_nested_runs_in_another_store_need_no_turn(job):
    nested = "run -n --prefix other: --limit 2 k"
    assert (
        job(f"{nested} -- hold & after holding {nested} -- echo ran; touch done; wait") == "ran\n"
    )


MANY = "run k -- seq 100000"


@pytest.mark.parametrize(
    "line",
    [
        f"{MANY} | run k -- tail -1",
        f"after holding {MANY} | run k -- sh -c 'echo >holding; tail -1'",
        "run k -- sh -c 'echo >holding; seq 100000' | after holding run k -- tail -1",
        f"{MANY} | gzip | gunzip | run k -- tail -1",
        f"{MANY} | run k -- cat | run k -- tail -1",
        f"run k -- {MANY} | run k -- run k -- tail -1",
        f"bash -c 'run k -- tail -1 <({MANY})'",
    ],
    ids=["two", "reader-first", "writer-first", "filters", "three", "deeper", "substitution"],
)
def test_nested_runs_of_one_pipeline_go_together(job, line):
    assert job(line) == "100000\n"


def test_run_waits_for_an_earlier_stage_of_its_pipeline_that_can_end_by_itself(job, top):
    job("run k -- sh -c 'echo line; work 1' | while read -r x; do run k -- work 1; done")
    assert not Path(top, "overlap").exists()
    assert read_file(f"{top}/count") == "\n\n"


def test_killed_run_gives_up_its_turn(job):
    kill = "after holding sh -c 'kill -9 $0 $(cat holding)' $!"
    assert job(f"run k -- hold & {kill}; run k -- echo ran") == "ran\n"


def test_signal_ends_the_wait_for_a_turn(job):
    waiter = "after holding run k -- echo ran & after log kill $!; wait $!; echo $?"
    assert job(f"run k -- hold & {waiter}; touch done; wait") == f"{128 + signal.SIGTERM}\n"


def test_run_that_gets_its_turn_after_the_enclosing_run_has_ended_has_a_new_owner(redis, env, top):
    line = """echo $PAWL_OWNER >outer; run k -- hold &
        after holding run k -- sh -c 'echo $PAWL_OWNER >late' & after log true"""
    arguments = ["run", "--leftover", "leave", "k", "--", "sh", "-c", line]
    silent = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    try:
        with started(redis, *arguments, env=env, cwd=top, **silent) as outer:
            assert outer.wait() == 0
    finally:
        Path(top, "done").touch()
    await_true(lambda: read_file(f"{top}/late") and not held(redis), "the late run")
    assert read_file(f"{top}/late") != read_file(f"{top}/outer")
