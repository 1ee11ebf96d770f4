"""Logins that never end, mistyped passwords, and the parameters that libpq knows."""

import contextlib
import socket
import threading
import time
import types
from collections.abc import Iterator
from urllib.parse import quote

import psycopg2
import pytest

from cases import await_true
from pawl_cli import BUSY, DENIED, USAGE, environment, pawl, try_lock
from stores.postgresql import PostgreSQL

pytestmark = pytest.mark.xdist_group("postgresql-login")

SECRET = "Tr0ub4dor"
AUTHENTICATION_OK, PASSWORD_REQUEST = b"R\0\0\0\x08\0\0\0\0", b"R\0\0\0\x08\0\0\0\x03"
PARAMETER_STATUS = b"S\0\0\0\x08a\0b\0"


@pytest.fixture(scope="module")
def server() -> Iterator[PostgreSQL]:
    """In the database template1, pg_hba.conf admits nobody."""
    with PostgreSQL() as running:
        (running.primary().data / "pg_hba.conf").write_text(
            "host template1 all all reject\nhost all all all scram-sha-256\n"
        )
        running.sql("SELECT pg_reload_conf()")
        url = running.url_of(running, database="template1")
        await_true(lambda: pawl(url, "ls").code == DENIED, "the new pg_hba.conf")
        yield running


@pytest.mark.parametrize(
    "first, repeated, command_timeout",
    [(AUTHENTICATION_OK, PARAMETER_STATUS, "4s"), (b"", PASSWORD_REQUEST, "500ms")],
    ids=["status", "password"],
)
@pytest.mark.slow
def test_next_host_is_tried_if_a_login_never_ends(
    server: PostgreSQL, first: bytes, repeated: bytes, command_timeout: str
) -> None:
    def serve(listener: socket.socket) -> None:
        with contextlib.suppress(OSError), listener.accept()[0] as connection:
            connection.recv(1024)
            connection.sendall(first)
            while True:
                connection.sendall(repeated)
                time.sleep(0.1)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, args=[listener], daemon=True).start()
        url = server.url_of(types.SimpleNamespace(port=listener.getsockname()[1]), server)
        url += f"?sslmode=disable&command_timeout={command_timeout}"
        result = pawl(url, "run", "-v", "--wait", "20s", "k", "--", "true", code=0, seconds=25)
    assert "does not complete the login" in result.err


@pytest.mark.parametrize(
    "address",
    [
        *(
            f"postgresql://{login}@HOST/{database}"
            for login in (
                *(f"app{wrong}{SECRET}" for wrong in (";", " ", "%3A", ".", "@", "", "；", "%0A")),
                SECRET,
                f"app;{SECRET}:rest",
                f"app;{SECRET}{'é' * 40}",
            )
            for database in ("template1", "")
        ),
        f"postgresql://HOST/template1?user=app:{SECRET}",
        f"Host=HOST;Username=app Password {SECRET}",
        f"Host=HOST;Username=app;Database=shop,Password:{SECRET}",
        f"Host=HOST;Username=pawl;Password=RIGHT;Database=postgresql://app:{SECRET}@db/shop",
    ],
)
def test_mistyped_address_does_not_show_the_password(server: PostgreSQL, address: str) -> None:
    url = address.replace("HOST", f"127.0.0.1:{server.port}").replace("RIGHT", server.password)
    for command in (["run", "-n", "k", "--", "true"], ["doctor"], ["ls", "-v"]):
        result = pawl(url, *command, env=environment(url, PGPASSWORD="old"))
        assert result.code != 0 and SECRET not in result.text, result


def test_hidden_user_leaves_the_cause_and_a_plain_one_is_shown(server: PostgreSQL) -> None:
    url = f"postgresql://a@127.0.0.1:{server.port}/postgres"
    result = pawl(url, "ls", env=environment(url, PGPASSWORD="old"), code=DENIED)
    assert 'password authentication failed for user "***"' in result.err
    assert 'for user "app"' in try_lock(server.url_of(server, user="app"), code=DENIED).err


@pytest.mark.parametrize("user", ["a;b", "a b", "a:b", "first.last@example.com", "AD\\a", "应用"])
def test_unusual_user_logs_in(server: PostgreSQL, user: str) -> None:
    server.sql(f"""CREATE USER "{user}" SUPERUSER PASSWORD '{server.password}'""")
    try_lock(server.url_of(server, user=quote(user)), code=0)
    url = f"postgresql://{quote(user)}@127.0.0.1:{server.port}/postgres"
    env = environment(url, PGPASSWORD=server.password)
    assert pawl(url, "run", "k", "--", "printenv", "PAWL_URL", env=env, code=0).out.strip() == url


def test_suggested_command_keeps_a_user_that_has_logged_in(server: PostgreSQL) -> None:
    url = f"postgresql://pawl@127.0.0.1:{server.port}/postgres"
    env = environment(None, PGPASSWORD=server.password)
    for given, shown in ((url, url), (f"{url}?sslpassword={SECRET}", url), (server.url, ":***@")):
        words = ("acquire", "--url", given, "--lease", "30s", "--wait", "0", "hint")
        pawl(None, *words, env=env)
        error = pawl(None, *words, env=env, code=BUSY).err
        assert shown in error and SECRET not in error and f":{server.password}@" not in error


def test_parameters_of_libpq_reach_it(server: PostgreSQL) -> None:
    url = f"{server.url}?application_name=nightly&max_protocol_version=3.0"
    query = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'nightly'"
    job = [str(server.programs / "psql"), "-XAtc", query, server.url]
    assert pawl(url, "run", "k", "--", *job, code=0).out == "1\n"
    for name in ("replication", "aplication_name"):
        assert f'"{name}"' in try_lock(f"postgresql://127.0.0.1:1?{name}=1", code=USAGE).err


def test_parameters_of_libpq_18_are_honoured_or_refused(server: PostgreSQL) -> None:
    """pawl may use another libpq than psycopg2. Both outcomes are therefore checked."""
    result = try_lock(f"{server.url}?min_protocol_version=3.0&oauth_client_id=a")
    if result.code == USAGE:
        assert "min_protocol_version" in result.err and psycopg2.extensions.libpq_version() < 180000
        return
    assert result.code == 0
    for name in ("min_protocol_version", "scram_client_key"):
        error = try_lock(f"{server.url}?{name}={SECRET}", code=USAGE).err
        assert f"rejects the value of {name}" in error and SECRET not in error
    if int(server.sql("SHOW server_version_num")) < 180000:
        assert "protocol version" in try_lock(f"{server.url}?min_protocol_version=3.2").err
