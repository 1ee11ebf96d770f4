"""./dev run and ./dev stop, and the private stores that they share with the tests."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import stores
from commands import BUILD, await_true, fetch, free_ports, run, run_tool, started, tool


def launcher(folder, *args, **kwargs):
    """Call the launcher directly: ./dev could rebuild programs that other tests are running."""
    return run_tool("launcher.py", *args, env=dict(os.environ, PAWL_RUN_DIR=str(folder)), **kwargs)


def pids(folder):
    lines = (folder / "pids").read_text().splitlines()
    return {name: int(pid) for name, pid in map(str.split, lines)}


def alive(pid):
    return Path(f"/proc/{pid}").exists()


def submit(port, order_id):
    status, body = fetch(port, "/api/order/submit", {"orderId": order_id, "userId": "u001"})
    assert status == 200, body
    return json.loads(body)


@contextlib.contextmanager
def running(folder, *options):
    port = free_ports(5)
    try:
        launcher(folder, "run", "--port", str(port), "--detach", *options)
        yield port
    finally:
        launcher(folder, "stop")


@pytest.mark.parametrize("name", stores.names())
def test_services_stop_and_restart_with_their_data(name, tmp_path):
    for is_restart in (False, True):
        with running(tmp_path, "--store", name) as port:
            processes = pids(tmp_path).values()
            # Before any order: a missing lock folder would be an error.
            await_true(lambda: fetch(port + 4, "/api/locks")[0] == 200, "the dashboard")
            assert bool(submit(port, "1001").get("duplicate")) == is_restart
            assert all(submit(port + number, "1001")["duplicate"] for number in (1, 2, 3))
        assert not any(map(alive, processes))


@pytest.mark.parametrize("name", ["a b%41@ü", "deep/" * 20], ids=["special", "long"])
def test_run_folder_may_have_any_name(name, tmp_path):
    with running(tmp_path / name) as port:
        submit(port, "1001")


def test_every_instance_is_in_demonstration_mode(tmp_path):
    with running(tmp_path) as port:
        for number in (1, 2, 3):
            assert fetch(port + number, "/demo/sale", {"stock": 1})[0] == 200


def test_dashboard_finds_the_default_store_safe(tmp_path):
    with running(tmp_path) as port:
        await_true(lambda: fetch(port + 4, "/api/doctor")[0] == 200, "the diagnosis")
        assert "locks stay exclusive" in str(report := fetch(port + 4, "/api/doctor")[1])
        assert '"severity":"fail"' not in str(report)


def test_second_run_is_refused(tmp_path):
    with running(tmp_path) as port:
        again = ("run", "--detach", "--port", str(port))
        assert "already running" in launcher(tmp_path, *again, ok=False)
        assert f"cannot use port {port}" in launcher(tmp_path / "other", *again, ok=False)
        assert all(map(alive, pids(tmp_path).values()))


def test_other_services_continue_when_one_is_killed(tmp_path):
    with running(tmp_path) as port:
        victim = pids(tmp_path)["orders-2"]
        os.kill(victim, signal.SIGKILL)
        await_true(lambda: not alive(victim), "orders-2 exits")
        for number in range(20):
            submit(port, f"k{number}")


def test_ctrl_c_stops_everything(tmp_path):
    with started(
        sys.executable,
        tool("launcher.py"),
        "run",
        "--port",
        str(free_ports(5)),
        env=dict(os.environ, PAWL_RUN_DIR=str(tmp_path)),
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        assert any("Ctrl-C" in line for line in process.stdout)
        processes = pids(tmp_path).values()
        os.killpg(process.pid, signal.SIGINT)
        assert process.wait() == 130
    assert not any(map(alive, processes))


def test_stop_ignores_a_stale_pid(tmp_path):
    with started("sleep", "60") as unrelated:
        (tmp_path / "lock").write_text(str(unrelated.pid))
        assert "nothing is running" in launcher(tmp_path, "stop")
        assert unrelated.poll() is None


@pytest.mark.parametrize("option", ["--port=x", "--port=0", "--port=65534", "--store=x", "--db=x"])
def test_bad_option_is_rejected(option, tmp_path):
    assert "./dev run: error:" in launcher(tmp_path, "run", option, ok=False)


def test_store_grants_locks_after_a_pause_and_a_restart(store):
    if not store.members:
        pytest.skip("this store has no server to pause")
    member = store.members[0]
    member.pause()
    await_true(lambda: "(stopped)" in Path(f"/proc/{member.pid}/status").read_text(), "the pause")
    member.resume()
    member.restart()
    run(f"{BUILD}/bin/pawl", "run", "--url", store.url, "--wait", "60s", "job", "--", "true")
