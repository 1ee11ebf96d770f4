"""Connecting, the schema, privileges and the commands for operators."""

import json
import os
import socket
import subprocess
import time
import types
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from postgresql_helpers import SCRIPT, check, error_of, findings

from cases import await_true
from pawl_cli import BUSY, DENIED, UNREACHABLE, environment, pawl, try_lock
from stores.base import find_program, free_port


def add_user(server, name):
    """Return a URL for a new user without privileges."""
    server.sql(f"CREATE ROLE {name} LOGIN PASSWORD '{server.password}'")
    return server.url_of(server.primary(), user=name)


# ---- Connecting


@pytest.mark.slow
def test_client_skips_a_dead_host_a_silent_one_and_a_standby(start):
    server = start(n_standbys=1)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        dead, silent = (
            types.SimpleNamespace(port=port) for port in (free_port(), listener.getsockname()[1])
        )
        url = server.url_of(dead, silent, server.standby(), server.primary())
        pawl(url, "run", "--wait", "10s", "k", "--", "true", code=0)
        assert "standby" in try_lock(server.url_of(server.standby(), dead)).err
        assert "no reply" in try_lock(server.url_of(silent), code=UNREACHABLE).err


def test_host_name_and_password_from_libpqs_environment(server):
    url = f"postgresql://pawl@localhost:{server.port}/postgres"
    assert "password" in try_lock(url, code=DENIED).err
    pawl(url, "run", "k", "--", "true", code=0, env=environment(url, PGPASSWORD=server.password))


def test_wrong_password_is_denied_and_not_shown(any_server):
    result = try_lock(any_server.url.replace(any_server.password, "S3CRET"), code=DENIED)
    assert "authentication failed" in result.err and "S3CRET" not in result.text


def test_new_connection_uses_the_rotated_password(server, actor, tmp_path):
    add_user(server, "app")
    server.sql("GRANT CREATE ON DATABASE postgres TO app")
    file = tmp_path / "password"
    file.write_text(server.password)
    client = actor(f"postgresql://app@127.0.0.1:{server.port}/postgres?password_file={file}")
    file.write_text("rotated")
    server.sql("ALTER ROLE app PASSWORD 'rotated'")
    server.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'")
    client.hold("a")


def make_certificate(primary):
    key, certificate = primary.data / "server.key", primary.data / "server.crt"
    subprocess.run(
        [
            find_program("openssl"),
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-subj",
            "/CN=localhost",
            "-keyout",
            key,
            "-out",
            certificate,
        ],
        check=True,
        capture_output=True,
    )
    os.chown(key, primary.data.stat().st_uid, -1)
    return certificate


def test_tls_verifies_the_name_and_carries_long_replies(server, actor):
    primary = server.primary()
    certificate = make_certificate(primary)
    url = f"{server.url}?sslmode=verify-full&sslrootcert={certificate}"
    assert "SSL" in try_lock(url, code=DENIED).err
    server.sql("ALTER SYSTEM SET ssl = on")
    primary.restart()
    assert "does not match" in try_lock(url, code=DENIED).err

    client = actor(url.replace("127.0.0.1", "localhost"), "permits=300")
    client.hold("a")
    client.send("line", "waiter", 300, "k", 30000, 60000, -1)
    client.await_waiters(1)


# ---- The schema and privileges


def test_ten_clients_create_one_schema(server):
    with ThreadPoolExecutor(10) as pool:
        url = f"{server.url}?connect_timeout=20s&command_timeout=20s"
        list(pool.map(lambda i: try_lock(url, f"k{i}", code=0), range(10)))
    assert "ERROR" not in server.primary().log.read_text()


def test_errors_name_the_fixes_and_they_are_enough(server, actor, connect):
    app, owner = add_user(server, "app"), add_user(server, "owner")
    assert "`pawl init`" in try_lock(app, code=DENIED).err
    server.sql("CREATE SCHEMA pawl AUTHORIZATION owner")
    pawl(owner, "init", code=0)
    server.sql(try_lock(app, code=DENIED).err.split("run: ")[1].split(")")[0])

    cursor = connect(app)
    check(cursor, actor(app).hold("a").token)
    assert "k" in pawl(app, "ls", code=0).out
    assert findings(app)["write"]["severity"] != "fail"
    for statement in (
        "TABLE pawl.entry",
        "DELETE FROM pawl.entry",
        "SELECT pawl.begin_epoch(false)",
        "SELECT nextval('pawl.counter')",
    ):
        assert error_of(cursor.execute, statement) == "42501"
        cursor.connection.rollback()


def test_routines_of_an_earlier_release_work_and_are_no_damage(server, job):
    has_new_routine = "SELECT to_regproc('pawl.has_room') IS NOT NULL"
    server.sql(SCRIPT.read_text() + Path(__file__).with_name("earlier_routines.sql").read_text())
    app = add_user(server, "app")
    server.sql(try_lock(app, code=DENIED).err.split("run: ")[1].split(")")[0])
    assert findings(app)["schema"]["severity"] == "ok"
    pawl(app, "init", code=0)
    assert server.sql(has_new_routine) == "f"

    for _ in range(3):
        job(app, "--limit", "4").token()
    pawl(server, "init", code=0)
    assert server.sql(has_new_routine) == "t"
    job(app, "--limit", "4").token()
    pawl(app, "run", "-n", "--limit", "4", "k", "--", "true", code=BUSY)
    server.sql("DROP FUNCTION pawl.has_room")
    assert findings(app)["schema"]["severity"] == "fail"


def test_schema_keeps_the_routine_bodies_of_an_earlier_release(server):
    """Its doctor and dashboard look for each body, under any name, and fail if one is missing."""
    bodies = (
        "SELECT string_agg(md5(prosrc), ' ') FROM pg_proc WHERE pronamespace = 'pawl'::regnamespace"
    )
    server.sql(SCRIPT.read_text() + Path(__file__).with_name("earlier_routines.sql").read_text())
    earlier = set(server.sql(bodies).split())
    pawl(server, "init", code=0)
    assert earlier < set(server.sql(bodies).split())


def test_usage_of_the_schema_does_not_allow_locking(server):
    """pg_read_all_data gives that to users who should only read."""
    try_lock(server, code=0)
    reader = add_user(server, "reader")
    server.sql("GRANT USAGE ON SCHEMA pawl TO reader")
    try_lock(reader, code=DENIED)


def test_script_can_run_again_under_held_locks(server, actor, connect):
    """If it waited for a transaction that has checked a lock, all clients would wait behind it."""
    server.sql(SCRIPT.read_text())
    client = actor(server.url)
    check(connect(server.url), client.hold("a").token)
    server.sql("SET lock_timeout = '5s';" + SCRIPT.read_text())
    assert client.release("a") == "PAWL_OK"


def test_client_works_with_a_later_schema_and_never_overwrites_it(server):
    try_lock(server, code=0)
    server.sql("COMMENT ON TYPE pawl.batch IS 'version 2'")
    try_lock(server, code=0)
    server.sql("DROP PROCEDURE pawl.run_v1")
    assert "later release" in try_lock(server).err


# ---- Commands


def test_init_raises_tokens_and_never_lowers_them(server):
    offset = 2**52
    assert abs(int(try_lock(server, code=0).out) / 1e6 - time.time()) < 60
    pawl(server, "init", "--token-offset", str(offset), code=0)
    token = int(try_lock(server, code=0).out)
    pawl(server, "init", "--token-offset", "5", code=0)
    server.primary().restart()
    assert int(try_lock(server, code=0).out) > token > offset


def test_ls_pages_through_the_names_of_its_prefix(server, actor):
    url, client = f"{server.url}?prefix=shop:", actor(f"{server.url}?command_timeout=10s")
    client.send("each", "a", 1100, "shop:", 30000, 60000, -1)
    client.hold("before", key="shop")
    client.hold("after", key="shop;")
    client.wait("got", n=1102)
    locks = json.loads(pawl(url, "ls", "--json", code=0).out)
    assert sorted(int(lock["name"]) for lock in locks) == list(range(1100))


@pytest.mark.parametrize("pooler", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_doctor_describes_the_server(start, pooler):
    server = start(pooler=pooler, settings={"fsync": "on"})
    pawl(server, "init", code=0)
    report = findings(server)
    assert report.get("pooler", {}).get("severity") == ("warn" if pooler else None)
    assert {
        report[id]["severity"] for id in ("version", "schema", "fsync", "snapshot", "dead-rows")
    } == {"ok"}


@pytest.mark.parametrize("sslmode", ["disable", "require"])
def test_production_doctor_finds_a_server_that_asks_for_no_password(start, sslmode):
    server = start()
    make_certificate(server.primary())
    server.sql("ALTER SYSTEM SET ssl = on")
    server.primary().restart()
    url = f"{server.url}?sslmode={sslmode}"
    assert "auth" not in findings(url, "--production")
    server.sql(
        "DO $$ BEGIN EXECUTE format('COPY (SELECT %L) TO %L', 'host all all all trust', "
        "current_setting('hba_file')); END $$; SELECT pg_reload_conf()"
    )
    await_true(lambda: "auth" in findings(url, "--production"), "the warning")


def test_doctor_finds_unsafe_settings(start):
    server = start(n_standbys=1)
    report = findings(f"{server.url}?recovery_period=0", "--production")
    assert report["fsync"]["severity"] == report["guarantee"]["severity"] == "fail"
