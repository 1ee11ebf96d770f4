"""Both bindings' Fence on real databases, with a holder that is paused past its lease.

The sellers are python/programs/seller.py and dotnet/Seller.cs. Each reports a step, and then waits:
"locked", "read N" after its claim, "checked" after its write, and "committed". A seller that has
lost its lock rolls back, and reports the reason instead.
"""

import contextlib
import importlib
import json
import os
import signal
import socket
import subprocess
import sys
import urllib.parse
from pathlib import Path

import pytest

import dotnet_sdk
import stores
from cases import BUILD, DIES_WITH_PARENT, SOURCE, await_true

if os.environ.get("PAWL_SANITIZE"):
    pytest.skip("the bindings cannot load an instrumented library", allow_module_level=True)

HERE = Path(__file__).parent
SHORT_LEASE_S, LONG_LEASE_S = 2, 60
# The database, the driver, and the variant of a .NET seller.
SELLERS = [
    "sqlite-sqlite3",
    *(
        pytest.param(name, marks=pytest.mark.slow)
        for name in [
            "postgres-psycopg2",
            "postgres-psycopg",
            "mariadb-pymysql",
            "mariadb-MySQLdb",
            "sqlite-Sqlite",
            "postgres-Npgsql",
            "postgres-Npgsql-ambient",
            "mariadb-MySqlConnector",
            "mariadb-MySqlConnector-ambient",
        ]
    ),
]
DOTNET_DRIVERS = ("Sqlite", "Npgsql", "MySqlConnector")


class Database:
    """A table `stock` with the quantity 10."""

    def __init__(self, driver, arguments, connection_string, count_waits=None):
        self.arguments, self.connection_string = arguments, connection_string
        self.driver, self.count_waits = importlib.import_module(driver), count_waits
        self.run("CREATE TABLE stock AS SELECT 10 AS quantity")

    def run(self, sql):
        with contextlib.closing(self.driver.connect(**self.arguments)) as connection:
            cursor = connection.cursor()
            cursor.execute(sql)
            row = cursor.fetchone() if cursor.description else [None]
            connection.commit()
            return row[0]


@contextlib.contextmanager
def open_database(name, folder):
    if name == "sqlite":
        path = str(folder / "shop.db")
        yield Database("sqlite3", {"database": path, "timeout": 60}, f"Data Source={path}")
        return
    with stores.create(name) as server:
        if name == "mariadb":
            yield Database(
                "pymysql",
                {"unix_socket": server.socket, "database": "shop", "charset": "utf8mb4"},
                f"Server={server.socket};Protocol=Unix;Database=shop;User=pawl",
                "SELECT variable_value > 0 FROM information_schema.global_status "
                "WHERE variable_name = 'innodb_row_lock_current_waits'",
            )
            return
        url = urllib.parse.urlsplit(server.url)
        yield Database(
            "psycopg2",
            {
                "host": url.hostname,
                "port": url.port,
                "dbname": url.path[1:],
                "user": url.username,
                "password": url.password,
            },
            f"Host={url.hostname};Port={url.port};Database={url.path[1:]};"
            f"Username={url.username};Password={url.password}",
            "SELECT count(*) FROM pg_locks WHERE NOT granted",
        )


class Seller:
    """It reports its steps on a socket, because xunit uses the standard streams."""

    def __init__(self, running, argv, env):
        self.socket, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        running.enter_context(self.socket).settimeout(60)
        with theirs:
            self.process = running.enter_context(
                subprocess.Popen(
                    [*DIES_WITH_PARENT, *argv],
                    env={**env, "STEPS_FD": str(theirs.fileno())},
                    stdin=subprocess.DEVNULL,
                    pass_fds=[theirs.fileno()],
                )
            )
        running.callback(self.process.kill)

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)

    def proceed(self):
        self.process.send_signal(signal.SIGCONT)
        self.socket.send(b".")

    def read_step(self):
        return self.socket.recv(100).decode()

    def next_step(self):
        self.proceed()
        return self.read_step()


@pytest.fixture(params=SELLERS)
def shop(request, redis, tmp_path):
    """The database, and a function that starts a seller and waits until it has the lock."""
    name, driver, *variant = request.param.split("-")
    if driver in DOTNET_DRIVERS:
        dotnet_sdk.build(HERE / "dotnet/Tests.csproj")
        argv = [
            dotnet_sdk.find(),
            dotnet_sdk.assembly("Tests"),
            "-explicit",
            "only",
            "-class",
            "Seller",
        ]
    else:
        argv = [sys.executable, HERE / "python/programs/seller.py"]

    def start(lease_s):
        env = {
            **os.environ,
            **dotnet_sdk.ENVIRONMENT,
            "PAWL_URL": redis.url,
            "DRIVER": driver,
            "PAWL_LIBRARY": f"{BUILD}/src/libpawl.so.0",
            "PYTHONPATH": f"{SOURCE}/bindings/python",
            "LEASE_S": str(lease_s),
            "AMBIENT": str(len(variant)),
            "DATABASE": (
                database.connection_string
                if driver in DOTNET_DRIVERS
                else json.dumps(database.arguments)
            ),
        }
        seller = Seller(running, argv, env)
        assert seller.read_step() == "locked"
        return seller

    with open_database(name, tmp_path) as database, contextlib.ExitStack() as running:
        yield database, start


def test_holder_paused_before_its_claim_or_its_write_is_rejected(shop):
    database, start = shop
    before_write = start(SHORT_LEASE_S)
    assert before_write.next_step() == "read 10"
    before_write.pause()
    before_claim = start(SHORT_LEASE_S)
    before_claim.pause()

    current = start(LONG_LEASE_S)
    assert current.next_step() == "read 10"
    assert (before_write.next_step(), before_claim.next_step()) == ("fenced", "fenced")
    assert database.run("SELECT quantity FROM stock") == 10
    assert (current.next_step(), current.next_step()) == ("checked", "committed")
    assert database.run("SELECT quantity FROM stock") == 9


def test_holder_paused_after_its_check_commits_before_the_next_one_reads(shop, request):
    """pawl sees the commit of a TransactionScope, so there it refuses the commit instead."""
    is_ambient = request.node.callspec.id.endswith("-ambient")
    outcome, stock = ("aborted", 10) if is_ambient else ("committed", 9)
    database, start = shop
    paused = start(SHORT_LEASE_S)
    assert (paused.next_step(), paused.next_step()) == ("read 10", "checked")
    paused.pause()

    current = start(LONG_LEASE_S)
    current.proceed()
    if database.count_waits:  # SQLite has only one writer at a time
        await_true(lambda: database.run(database.count_waits), "the claim to wait for the commit")
    assert paused.next_step() == outcome
    assert current.read_step() == f"read {stock}"
    assert (current.next_step(), current.next_step()) == ("checked", "committed")
    assert database.run("SELECT quantity FROM stock") == stock - 1
