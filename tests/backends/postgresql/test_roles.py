"""Who owns the schema when logins rotate and get their privileges from shared roles."""

import re
import secrets
from collections.abc import Callable, Iterator

import pytest
from postgresql_helpers import PATIENT, SCRIPT

from actor import Actor
from pawl_cli import BUSY, DENIED, pawl, try_lock
from stores.postgresql import PostgreSQL

pytestmark = pytest.mark.xdist_group("postgresql-roles")

OWNERS = """SELECT string_agg(DISTINCT owner::regrole::text, ' ') FROM (
    SELECT nspowner FROM pg_namespace WHERE nspname = 'pawl'
    UNION SELECT proowner FROM pg_proc WHERE pronamespace = 'pawl'::regnamespace
    UNION SELECT relowner FROM pg_class WHERE relnamespace = 'pawl'::regnamespace
    UNION SELECT typowner FROM pg_type WHERE typnamespace = 'pawl'::regnamespace) o (owner)"""
OWNS = "ALTER DATABASE @db OWNER TO @app"
MAY_CREATE = "GRANT CREATE ON DATABASE @db TO @app"
# Since PostgreSQL 16, NOINHERIT applies only to later memberships.
NOINHERIT = "REVOKE @app FROM @old; ALTER ROLE @old NOINHERIT; GRANT @app TO @old"


class Database:
    """The logins @old and @new share the role @app. The login @other is in @staff.

    In SQL, '@' stands for a prefix that makes these names unique on the server.
    """

    def __init__(self, server: PostgreSQL) -> None:
        self.server, self.prefix = server, f"t{secrets.token_hex(4)}_"
        server.sql(f"CREATE DATABASE {self.prefix}db")
        self.sql("CREATE ROLE @app; CREATE ROLE @staff")
        for login, role in (("old", "app"), ("new", "app"), ("other", "staff")):
            self.sql(f"CREATE USER @{login} PASSWORD '{server.password}' IN ROLE @{role}")

    def libpq_url(self, user: str) -> str:
        name = user.replace("@", self.prefix)
        return self.server.url_of(self.server, user=name, database=f"{self.prefix}db")

    def url(self, user: str) -> str:
        return self.libpq_url(user) + PATIENT

    def sql(self, text: str, user: str = "pawl") -> str:
        options = ("-XAtq", "-v", "ON_ERROR_STOP=1", "-c", text.replace("@", self.prefix))
        return self.server.run("psql", *options, self.libpq_url(user)).replace(self.prefix, "@")

    def suggested_fix(self, user: str) -> str:
        error = try_lock(self.url(user), code=DENIED).err.replace(self.prefix, "@")
        return re.findall(r"run: ([^)\n]*)", error)[-1]

    def install_as_own(self, user: str) -> None:
        """Make a login the owner of the schema, as earlier releases did."""
        self.sql(SCRIPT.read_text().replace("set_config('role', owners[1], true)", "1"), user)


@pytest.fixture(scope="module")
def server() -> Iterator[PostgreSQL]:
    with PostgreSQL() as running:
        yield running


@pytest.fixture
def db(server: PostgreSQL) -> Database:
    return Database(server)


@pytest.mark.parametrize(
    "setup",
    [
        OWNS,
        MAY_CREATE,
        "CREATE SCHEMA pawl AUTHORIZATION @app",
        f"{OWNS}; GRANT CREATE ON DATABASE @db TO @old, @staff; GRANT @staff TO @old",
        f"{MAY_CREATE}, PUBLIC; GRANT @staff, pg_monitor TO @old",
        f"{MAY_CREATE}, pg_monitor; GRANT pg_monitor TO @old",
        f"{MAY_CREATE}, @staff; GRANT @staff TO @app",
        f"{OWNS}; ALTER ROLE @app LOGIN CREATEROLE",
        f"{OWNS}; ALTER ROLE @old NOINHERIT; ALTER ROLE @old SET role = @app",
    ],
)
def test_held_lock_survives_the_removal_of_the_first_login(
    db: Database, actor: Callable[..., Actor], setup: str
) -> None:
    db.sql(setup)
    try_lock(db.url("@old"), code=0)
    assert db.sql(OWNERS) == "@app"
    holder = actor(db.url("@new"))
    holder.hold("a")
    db.sql("DROP OWNED BY @old; DROP ROLE @old")
    try_lock(db.url("@new"), code=BUSY)
    try_lock(db.url("@other"), code=DENIED)
    assert holder.release("a") == "PAWL_OK"


def test_init_the_script_and_repairs_leave_nothing_to_a_login(db: Database) -> None:
    db.sql(OWNS)
    pawl(db.url("@old"), "init", code=0)
    db.sql("DROP TABLE pawl.entry CASCADE")
    try_lock(db.url("@new"), code=0)
    db.sql("DROP TABLE pawl.bound")
    assert db.sql(SCRIPT.read_text() + "SELECT current_user", "@old") == "@old"
    db.sql("DROP ROLE @old, @new")
    assert db.sql(OWNERS) == "@app"


@pytest.mark.parametrize(
    "setup",
    [
        "GRANT CREATE ON DATABASE @db TO @old",
        "GRANT CREATE ON DATABASE @db TO PUBLIC",
        f"{MAY_CREATE}, @old",
        f"{MAY_CREATE}; ALTER DATABASE @db OWNER TO @old",
        f"{OWNS}; ALTER ROLE @old SUPERUSER",
        f"{OWNS}; ALTER ROLE @old CREATEROLE",
        f"{OWNS}; GRANT pg_read_server_files TO @old",
        f"{OWNS}; GRANT CREATE ON DATABASE @db TO @old; {NOINHERIT}",
    ],
)
def test_login_with_rights_of_its_own_shares_nothing(db: Database, setup: str) -> None:
    db.sql(setup)
    try_lock(db.url("@old"), code=0)
    try_lock(db.url("@old"), code=0)
    assert db.sql(OWNERS) == "@old"
    try_lock(db.url("@new"), code=DENIED)


def test_login_does_not_take_a_role_that_it_does_not_inherit(db: Database) -> None:
    db.sql(f"{OWNS}; {NOINHERIT}")
    try_lock(db.url("@old"), code=DENIED)
    try_lock(f"{db.url('@old')}&options=-c%20role%3D{db.prefix}app", code=0)
    assert db.sql(OWNERS) == "@app"


def test_login_that_may_not_set_the_role_still_locks(db: Database) -> None:
    if int(db.sql("SHOW server_version_num")) < 160000:
        pytest.skip("needs PostgreSQL 16")
    db.sql(f"{OWNS}; GRANT @app TO @old WITH SET FALSE")
    try_lock(db.url("@old"), code=0)
    assert db.sql(OWNERS) == "@old"


def test_two_possible_owners_are_refused_with_a_fix_that_works(db: Database) -> None:
    db.sql(f"{MAY_CREATE}, @staff; GRANT @staff TO @old")
    db.sql(db.suggested_fix("@old"), "@old")
    try_lock(db.url("@old"), code=0)
    assert db.sql(OWNERS) == "@app"


@pytest.mark.parametrize("setup", [OWNS, MAY_CREATE])
def test_schema_of_a_login_keeps_working_and_moves_under_a_held_lock(
    db: Database, actor: Callable[..., Actor], setup: str
) -> None:
    db.sql(setup)
    db.install_as_own("@old")
    pawl(db.url("@old"), "init", code=0)
    holder = actor(db.url("@old"))
    holder.hold("a")
    db.sql(db.suggested_fix("@new"), "@old")
    assert db.sql(OWNERS) == "@app"
    try_lock(db.url("@new"), code=BUSY)
    assert holder.release("a") == "PAWL_OK"
    db.sql("DROP ROLE @old")
    try_lock(db.url("@new"), code=0)


@pytest.mark.parametrize("installer", ["pawl", "@old"])
def test_fix_grants_to_the_shared_role_and_moves_no_other_table(
    db: Database, installer: str
) -> None:
    db.sql(OWNS)
    db.install_as_own(installer)
    db.sql("CREATE TABLE orders ()", installer)
    db.sql(db.suggested_fix("@new"))
    assert db.sql(OWNERS) == installer
    db.sql("DROP ROLE @new")
    db.sql(f"CREATE USER @next PASSWORD '{db.server.password}' IN ROLE @app")
    try_lock(db.url("@next"), code=0)
    assert db.suggested_fix("@other").endswith("TO @other")
