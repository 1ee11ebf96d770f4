"""The dashboard's command breaks the lock from another folder, however the store is configured."""

from __future__ import annotations

import json
import os
import shutil
import threading
from pathlib import Path
from typing import Any

import pytest
from dashboard_servers import Dashboard, job, on_both_servers, paste, until

import stores
from pawl_cli import pawl
from redis_format import write_evicted_lock
from stores.redis import RedisServer

SECRET = "hunter2"


def assert_breaks(board: Dashboard, url: str, folder: Path, **variables: str) -> None:
    """Require that the page asks for exactly these variables, and that its command then works."""
    pawl(url, "acquire", "--lease", "10m", "k", code=0)
    page = until(lambda: (reply := board.api("locks"))["locks"] and reply)
    assert SECRET not in json.dumps(page)
    assert page["break_variables"] == list(variables)
    done = paste(page["locks"][0]["holders"][0]["break_command"], folder, **variables)
    assert done.returncode == 0, done
    assert json.loads(pawl(url, "show", "--json", "k").out)["revoked"]


@pytest.fixture
def url(redis: RedisServer, tmp_path: Path) -> str:
    """The address of `redis`, which requires the password that the file "password" has."""
    (tmp_path / "password").write_text(SECRET)
    redis("CONFIG", "SET", "requirepass", SECRET)
    return redis.url.replace("://", f"://:{SECRET}@")


@on_both_servers
def test_password_in_the_address_is_asked_for(server: type, url: str, tmp_path: Path) -> None:
    with server(tmp_path, url, prefix="-my  shop's:") as board:
        assert_breaks(board, f"{url}?prefix=-my%20%20shop's:", tmp_path, PAWL_URL=url)
        command = board.api("locks")["locks"][0]["holders"][0]["break_command"]
    forgotten = paste(command, tmp_path, PAWL_URL="", REDIS_URL=f"file://{tmp_path}")
    assert forgotten.returncode != 0 and b"PAWL_URL: parameter" in forgotten.stderr


@on_both_servers
def test_relative_path_and_prefix_in_the_address(
    server: type, redis: RedisServer, url: str, tmp_path: Path
) -> None:
    with server(tmp_path, f"{redis.url}?password_file=password&prefix=a%20b:") as board:
        assert_breaks(board, f"{url}?prefix=a%20b:", tmp_path)
        assert board.api("locks")["prefix"] == "a b:"


@on_both_servers
def test_password_variable_in_the_address(
    server: type, redis: RedisServer, url: str, tmp_path: Path
) -> None:
    env = {"STORE_PASS": SECRET, "STORE": "unrelated"}
    with server(tmp_path, f"{redis.url}?password_env=STORE_PASS", env=env) as board:
        assert_breaks(board, url, tmp_path, STORE_PASS=SECRET)


@on_both_servers
def test_folder_whose_name_needs_quotes(server: type, tmp_path: Path) -> None:
    url = (tmp_path / "it's  a folder").as_uri()
    with server(tmp_path, url) as board:
        assert_breaks(board, url, tmp_path)


@on_both_servers
@pytest.mark.parametrize("name", ["file:///srv/report.csv", "db:6379,Password=x"])
def test_name_that_looks_like_an_address(
    server: type, name: str, redis: RedisServer, tmp_path: Path
) -> None:
    with server(tmp_path, redis.url) as board, job(redis.url, name, "export") as holder:
        holder.stdout.readline()
        [lock] = until(lambda: board.api("locks")["locks"])
        done = paste(lock["holders"][0]["break_command"], tmp_path)
        assert done.returncode == 0 and b"is revoked" in done.stderr, done


@on_both_servers
def test_evicted_lock_is_shown_and_freed(server: type, redis: RedisServer, tmp_path: Path) -> None:
    write_evicted_lock(redis, "k")
    with server(tmp_path, redis.url) as board:
        [lock] = until(lambda: board.api("locks")["locks"])
        assert (lock["name"], lock["state"]) == ("k", "evicted")
        assert paste(lock["holders"][0]["break_command"], tmp_path).returncode == 0
    pawl(redis, "run", "-n", "k", "--", "true", code=0)


@on_both_servers
def test_second_command_frees_only_the_revoked_holder(
    server: type, redis: RedisServer, tmp_path: Path
) -> None:
    def holders() -> list[Any]:
        return [holder for lock in board.api("locks")["locks"] for holder in lock["holders"]]

    for _ in range(2):
        pawl(redis, "acquire", "--lease=1h", "--shared", "k", code=0)
    with server(tmp_path, redis.url) as board:
        first, other = holders()
        assert "--now" not in first["break_command"]
        assert paste(first["break_command"], tmp_path).returncode == 0
        [revoked] = until(lambda: [holder for holder in holders() if holder["revoked"]])
        for field in ("break_command", "break_code"):  # a script that repeats one forces nothing
            assert revoked.get(field) == first.get(field)
        assert paste(revoked["break_now_command"], tmp_path).returncode == 0
    [left] = json.loads(pawl(redis, "show", "--json", "k").out)["holders"]
    assert (left["token"], left["revoked"]) == (other["token"], False)


@pytest.mark.slow
@on_both_servers
def test_postgresql_user_without_a_password(server: type, tmp_path: Path) -> None:
    with stores.create("postgresql") as store:
        url = store.url.replace(f":{store.password}", "")
        with server(tmp_path, url, env={"PGPASSWORD": store.password}) as board:
            lasting = f"{store.url}?recovery_period=0"  # allows a long lease
            assert_breaks(board, lasting, tmp_path, PGPASSWORD=store.password)
            assert store.password not in json.dumps(board.api("locks"))


def test_store_and_password_file_from_the_environment(
    redis: RedisServer, url: str, tmp_path: Path
) -> None:
    env = {"REDIS_URL": redis.url, "PAWL_PASSWORD_FILE": "password", "PAWL_PREFIX": "shop:"}
    with Dashboard(tmp_path, None, "--username=default", env=env) as board:
        assert_breaks(board, f"{url}?prefix=shop:", tmp_path)


def test_password_variable(redis: RedisServer, url: str, tmp_path: Path) -> None:
    with Dashboard(tmp_path, redis.url, "--password-env=PASS", env={"PASS": SECRET}) as board:
        assert_breaks(board, url, tmp_path, PASS=SECRET)


def test_password_from_a_pipe(redis: RedisServer, url: str, tmp_path: Path) -> None:
    os.mkfifo(pipe := tmp_path / "pipe")
    threading.Thread(target=pipe.write_text, args=[SECRET], daemon=True).start()
    with Dashboard(tmp_path, redis.url, "--password-file=pipe") as board:
        assert_breaks(board, url, tmp_path)


def test_password_in_a_shared_config_file(url: str, tmp_path: Path) -> None:
    (tmp_path / "pawl.conf").write_text(f"url = {url}\nprefix = shop:\naudit = audit.log\n")
    with Dashboard(tmp_path, None, config="pawl.conf") as board:
        assert_breaks(board, f"{url}?prefix=shop:", tmp_path)
    assert json.loads((tmp_path / "audit.log").read_text())["action"] == "revoke"


def test_config_file_that_only_the_dashboard_accepts(url: str, tmp_path: Path) -> None:
    (tmp_path / "dashboard.conf").write_text(f"url = {url}\nmax-keys = 5000\n")
    with Dashboard(tmp_path, None, config="dashboard.conf") as board:
        assert_breaks(board, url, tmp_path, PAWL_URL=url)


def test_relative_certificate_files(tmp_path: Path) -> None:
    files = {"ca": "ca.crt", "cert": "client.crt", "key": "client.key"}
    with RedisServer(tls=True) as redis:
        options = [f"--{kind}-file={name}" for kind, name in files.items()]
        for name in files.values():
            shutil.copy(redis.path(name), tmp_path)
        url = f"rediss://127.0.0.1:{redis.tls_port}"
        with Dashboard(tmp_path, url, "--server-name=localhost", *options) as board:
            assert_breaks(board, redis.url, tmp_path)
