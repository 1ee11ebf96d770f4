"""Stalled server processes, the choice between two primaries, and libpq's files."""

import os
import signal
import subprocess
import threading
import time

import pytest
from postgresql_helpers import NO_WAIT, PATIENT, await_sql, findings

from cases import await_true
from pawl_cli import DENIED, PAWL, environment, pawl, try_lock
from proxy import Proxy
from stores.base import Member, find_program, free_port, is_listening
from stores.postgresql import PostgreSQL

PROCESSES = "FROM pg_stat_activity WHERE application_name = 'pawl'"
STALLED_MAX = 3


def processes(server):
    return {int(pid) for pid in server.sql(f"SELECT pid {PROCESSES}").split()}


def await_reply(client):
    await_true(lambda: client.query("inspect", "k")[0] == "PAWL_OK", "a reply")


# ---- Idle clients


@pytest.mark.parametrize("demand", ["try", "inspect", "ready"])
def test_idle_client_reconnects_only_on_demand(server, actor, await_log, demand):
    client = actor(server.url + PATIENT, "verbose=1")
    assert client.acquire("a") == client.release("a") == "PAWL_OK"
    assert client.query("inspect", "k")[0] == "PAWL_ENOTLOCKED"
    server.sql(f"SELECT pg_terminate_backend(pid) {PROCESSES}")
    await_log("closed the idle connection")
    time.sleep(0.3)  # gives a wrong login time to happen
    await_sql(server, f"SELECT count(*) {PROCESSES}", "0")
    if demand == "try":
        assert client.acquire("b", wait=NO_WAIT) == "PAWL_OK"
    elif demand == "inspect":
        assert client.query("inspect", "k")[0] == "PAWL_ENOTLOCKED"
    else:
        assert client.query("ready") == ["PAWL_OK"]
    assert len(processes(server)) == 1


def test_holder_reconnects_before_its_next_renewal(server, actor):
    client = actor(f"{server.url}{PATIENT}&recovery_period=1h")
    client.hold("a", lease=3600000)
    await_reply(client)
    before = processes(server)
    server.sql(f"SELECT pg_terminate_backend(pid) {PROCESSES}")
    await_true(lambda: processes(server) - before, "a new connection")


# ---- Stalls


def test_stall_does_not_cost_the_only_connection(server, actor, await_log):
    server.sql(
        f"CREATE USER app PASSWORD '{server.password}'; GRANT CREATE ON DATABASE postgres TO app"
    )
    client = actor(server.url_of(server.primary(), user="app"))
    client.hold("a")
    server.sql("ALTER USER app CONNECTION LIMIT 0")
    await_sql(server, f"SELECT count(*) {PROCESSES}", "1")
    (pid,) = processes(server)
    os.kill(pid, signal.SIGSTOP)
    client.acq("b", key="other")
    await_log("too many connections")
    os.kill(pid, signal.SIGCONT)
    assert client.got("b").result == "PAWL_OK"
    assert client.release("a") == "PAWL_OK"


class ForgetfulProxy(Proxy):
    """Discards the traffic of its first `n_dead` connections, and never closes them."""

    def __init__(self, target):
        self.n_dead, self.closed = 0, threading.Event()
        super().__init__(target)

    def receive(self, source):
        if not (data := super().receive(source)):
            self.closed.wait()
        return data

    def close(self):
        self.closed.set()
        super().close()

    def change(self, number, _to_server, data):
        return data if number >= self.n_dead else b""


@pytest.mark.slow
def test_dead_connections_are_replaced_and_leave_no_process(any_server, actor):
    with ForgetfulProxy(any_server.port) as proxy:
        client = actor(f"{any_server.url_of(proxy)}?command_timeout=300ms")
        assert client.acquire("a") == "PAWL_OK"
        for _ in range(2 * STALLED_MAX):
            proxy.n_dead = len(proxy.pairs)
            await_reply(client)
        assert client.holds("a")
        await_sql(any_server, f"SELECT count(*) <= {STALLED_MAX} {PROCESSES}")


@pytest.mark.slow
def test_processes_that_hang_do_not_pile_up(server, actor, await_log):
    client = actor(f"{server.url}?recovery_period=1h")
    client.hold("a", lease=3600000)
    for _ in range(STALLED_MAX):
        await_reply(client)
        for pid in processes(server):
            os.kill(pid, signal.SIGSTOP)
    client.acq("b", key="other", wait=20000)  # outlasts the first probe
    assert client.got("b", limit=40).result != "PAWL_OK"
    await_log("earlier connections")
    assert len(processes(server)) <= STALLED_MAX + 1
    server.primary().resume()
    await_reply(client)
    await_sql(server, f"SELECT count(*) {PROCESSES}", "1")


@pytest.mark.slow
def test_logins_that_hang_do_not_pile_up(server, actor, connect):
    blocker = connect(server.url)
    blocker.execute("LOCK pg_db_role_setting")  # every login reads it
    client = actor(f"{server.url}?connect_timeout=300ms&command_timeout=300ms", "ready_ms=0")
    assert client.acquire("a", wait=4000) != "PAWL_OK"
    blocker.execute("SELECT count(*) FROM pg_locks WHERE NOT granted")
    assert 1 <= blocker.fetchone()[0] <= STALLED_MAX + 1  # autovacuum may wait too
    blocker.connection.commit()
    await_true(lambda: client.query("inspect", "k")[0] == "PAWL_ENOTLOCKED", "a connection")


def test_stalled_connection_terminates_no_process_of_a_pooler(start, actor, connect):
    server = start(pooler=True)
    with ForgetfulProxy(server.port) as proxy:
        client = actor(server.url_of(proxy))
        client.hold("a")
        application = connect(server.url)
        application.execute("SELECT 1")  # takes the process that has served the client
        proxy.n_dead = len(proxy.pairs)
        await_reply(client)
        application.execute("SELECT 1")


# ---- Two primaries


@pytest.fixture
def split(start):
    """A store whose standby was promoted while its primary keeps running."""
    server = start(n_standbys=1)
    server.servers[1].promote()
    return server


@pytest.mark.slow
@pytest.mark.parametrize("order", [(0, 1), (1, 0)], ids=["old first", "new first"])
def test_client_returns_to_its_host_after_a_lost_connection(split, actor, order):
    first, second = (split.servers[i] for i in order)
    client = actor(f"{split.url_of(first, second)}?connect_timeout=20s")
    client.hold("a")
    first.sql(f"SELECT pg_terminate_backend(pid) {PROCESSES}")
    assert client.acquire("b", wait=1000) == "PAWL_EBUSY"


@pytest.mark.slow
def test_old_primary_is_refused_while_the_new_one_restarts(split, actor, await_log):
    old, new = split.servers
    client = actor(f"{split.url_of(new, old)}?connect_timeout=20s&recovery_period=1h")
    client.hold("a")
    new.kill()
    await_log("old primary")
    assert client.query("inspect", "k")[0] == "PAWL_ENOTPRIMARY"
    new.start()
    await_reply(client)


@pytest.mark.slow
def test_old_primary_is_used_only_after_the_new_one_has_gone(split, actor):
    old, new = split.servers
    client = actor(f"{split.url_of(new, old)}?connect_timeout=20s&recovery_period=1s")
    admin = split.url_of(new, database="template1")
    for statement in (
        "ALTER DATABASE postgres ALLOW_CONNECTIONS false",
        f"SELECT pg_terminate_backend(pid) {PROCESSES}",
    ):
        split.run("psql", "-Xc", statement, admin)
    client.acq("a")
    await_true(
        lambda: new.log.read_text().count("not currently accepting") >= 12 or client.find("got"),
        "attempts for longer than the period",
        60,
    )
    assert not client.find("got")
    new.kill()
    assert client.got("a").result == "PAWL_OK"


# ---- TLS


@pytest.mark.parametrize("query", ["", "?sslmode=require"])
def test_unreadable_home_does_not_turn_tls_off(server, tmp_path, query):
    server.primary().require_tls()
    (home := tmp_path / "home").mkdir(mode=0)
    unprivileged = ["setpriv", "--bounding-set=-all"] if os.getuid() == 0 else []
    try:
        subprocess.run(
            [*unprivileged, PAWL, "run", "--wait", "30s", "k", "--", "true"],
            env=environment(server.url + query, HOME=str(home)),
            check=True,
        )
    finally:
        home.rmdir()


def test_failed_tls_is_not_reported_as_a_wrong_password(server, actor, await_log):
    primary = server.primary()
    primary.require_tls()
    actor(f"{server.url}?sslcert={primary.data}/PG_VERSION", "ready_ms=0")
    await_log("could not read certificate")


@pytest.mark.parametrize("setting", ["cert_file", "key_file"])
def test_unusable_client_certificate_is_not_retried(server, tmp_path, setting):
    server.primary().require_tls()
    files = {"cert_file": tmp_path / "client.crt", "key_file": tmp_path / "client.key"}
    words = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=pawl -out".split()
    subprocess.run([*words, files["cert_file"], "-keyout", files["key_file"]], check=True)
    files[setting].write_text("not PEM")
    url = f"{server.url}?sslmode=require&sslcert={files['cert_file']}&sslkey={files['key_file']}"
    result = pawl(url, "run", "--wait", "10s", "k", "--", "true", code=DENIED)
    assert files[setting].name in result.err


@pytest.mark.slow
def test_doctor_keeps_the_recovery_period_if_pgpool_reads_from_a_standby():
    with PostgreSQL(n_standbys=1) as server:
        port, config = free_port(), server.home / "pgpool.conf"
        settings = {
            "port": port,
            "pcp_port": free_port(),
            "num_init_children": 4,
            "allow_clear_text_frontend_auth": "on",
            "pool_passwd": "",
            "sr_check_user": "pawl",
            "sr_check_password": server.password,
            # With such a list, every other function counts as a read.
            "write_function_list": "nextval,setval",
            "pid_file_name": server.home / "pgpool.pid",
            # Its name changed in version 4.4. The other one is ignored.
            **dict.fromkeys(["socket_dir", "unix_socket_directories"], server.home),
            **dict.fromkeys(["pcp_socket_dir", "logdir"], server.home),
        }
        for number, member in enumerate(server.servers):
            settings[f"backend_hostname{number}"] = "127.0.0.1"
            settings[f"backend_port{number}"] = member.port
            settings[f"backend_weight{number}"] = number
        config.write_text("".join(f"{name} = '{value}'\n" for name, value in settings.items()))
        (server.home / "pcp.conf").touch()
        command = [find_program("pgpool"), "-n", "-f", config, "-F", server.home / "pcp.conf"]
        url = f"postgresql://pawl:{server.password}@127.0.0.1:{port}/postgres"
        log = server.folder / "pgpool.log"
        with Member(command, log, lambda: is_listening(port), **server.run_as):
            try_lock(url, code=0)
            await_true(lambda: server.standby().sql("SELECT to_regclass('pawl.state')"), "replay")
            found = findings(url)
    assert found["standby-reads"]["severity"] == "warn"
    assert "timeline" not in found and "recovery_period=0" not in str(found)
