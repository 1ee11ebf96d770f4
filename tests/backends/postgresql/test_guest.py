"""pawl in an application's database, which people reset, restore, replicate and harden."""

import secrets
import time
import types

import pytest
from postgresql_helpers import NO_WAIT, PATIENT, SCRIPT, error_of, findings, request

from cases import await_true
from pawl_cli import BUSY, DENIED, pawl, try_lock
from stores.postgresql import PostgreSQL

pytestmark = pytest.mark.xdist_group("postgresql-guest")

HAS_SCHEMA = "SELECT to_regnamespace('pawl') IS NOT NULL"
OUTDATED = """CREATE OR REPLACE FUNCTION pawl.is_at_front(e pawl.entry) RETURNS boolean
    LANGUAGE sql AS 'SELECT true'"""


@pytest.fixture(scope="module")
def server():
    with PostgreSQL(settings={"autovacuum": "off"}) as running:
        yield running


@pytest.fixture
def db(server, connect):
    """A new database that an ordinary user owns. `sql` runs as the superuser."""
    name = f"app_{secrets.token_hex(4)}"
    server.sql(f"CREATE ROLE {name} LOGIN PASSWORD '{server.password}'")
    server.sql(f"CREATE DATABASE {name} OWNER {name}")
    app, admin = (server.url_of(server, user=user, database=name) for user in (name, "pawl"))
    cursor = connect(admin)
    cursor.connection.autocommit = True

    def sql(text):
        cursor.execute(text)
        return cursor.fetchone()[0] if cursor.description else None

    return types.SimpleNamespace(
        name=name, libpq_url=app, url=app + PATIENT, admin_url=admin + PATIENT, sql=sql
    )


def assert_locks_exclude(clients, last_token):
    """Each client holds the lock once. Returns the last token."""
    for holder in clients:
        name = secrets.token_hex(4)
        token = holder.hold(name).token
        assert token > last_token
        for other in clients:
            assert other.acquire(f"{name}-try", wait=NO_WAIT) == "PAWL_EBUSY"
        holder.release(name)
        last_token = token
    return last_token


# ---- Resets and restores


@pytest.mark.slow
@pytest.mark.parametrize("first", ["connected", "new"])
def test_next_lock_works_after_any_reset(db, actor, first):
    old = actor(db.url)
    token = assert_locks_exclude([old], 0)
    for damage in (
        *(
            statement.format(f"pawl.{table}")
            for statement in ("DELETE FROM {}", "TRUNCATE {}", "DROP TABLE {} CASCADE")
            for table in ("entry", "state", "epoch")
        ),
        "TRUNCATE pawl.entry, pawl.state, pawl.epoch; ALTER SEQUENCE pawl.counter RESTART",
        "DROP SEQUENCE pawl.counter",
        "DROP PROCEDURE pawl.run_v1",
        "DROP FUNCTION pawl.remove_entry",
        "DROP TYPE pawl.request_v1 CASCADE",
        "DROP SCHEMA pawl CASCADE",
        "SELECT setval('pawl.counter', 1)",
        f"SELECT setval('pawl.counter', {2**52})",
        "SELECT setval('pawl.counter', 1)",
        "TRUNCATE pawl.state",
    ):
        print(damage)
        db.sql(damage)
        new = actor(db.url)
        token = assert_locks_exclude([old, new] if first == "connected" else [new, old], token)
        new.kill()


@pytest.mark.slow
def test_locks_work_in_each_stage_of_a_restore(server, db, actor):
    """The first stage is also a schema-only copy."""
    clients, dump = [actor(db.url), actor(db.url)], server.home / db.name
    token = assert_locks_exclude(clients, 0)
    server.run("pg_dump", "--format=custom", "--file", dump, db.libpq_url)
    db.sql("DROP SCHEMA pawl CASCADE")
    for section in ("pre-data", "data", "post-data"):
        server.run("pg_restore", "--section", section, "--dbname", db.libpq_url, dump)
        token = assert_locks_exclude(clients, token)


def test_holder_is_notified_when_its_client_sees_a_reset(db, actor):
    client = actor(f"{db.url}&recovery_period=1h")
    client.hold("a", lease=3600000)
    db.sql("TRUNCATE pawl.entry, pawl.state, pawl.epoch")
    client.hold("b", key="other")
    client.await_check("a", "PAWL_ELOST_TAKEN")


@pytest.mark.slow
def test_doctor_finds_damage_and_init_repairs_it_under_a_held_lock(db, actor):
    actor(db.url).hold("a")
    for damage, finding, text in (
        (OUTDATED, "schema", "pawl.is_at_front"),
        ("DROP FUNCTION pawl.assert_held(text, bigint)", "schema", "pawl.assert_held"),
        ("DROP INDEX pawl.entry_owner", "schema", "pawl.entry_owner"),
        ("ALTER TABLE pawl.entry DROP CONSTRAINT entry_pkey", "schema", "pawl.entry_pkey"),
        ("ALTER SEQUENCE pawl.counter RESTART", "state", "reset"),
    ):
        db.sql(damage)
        assert text in str(findings(db.url)[finding])
        pawl(db.url, "init", code=0)
        report = findings(db.url)
        assert report["schema"]["severity"] == "ok" and "state" not in report
    try_lock(db.url, code=BUSY)


@pytest.mark.slow
@pytest.mark.parametrize(
    "damage",
    ["ALTER TABLE pawl.entry DROP COLUMN value", f"SELECT setval('pawl.counter', {2**53 - 1})"],
)
def test_damage_beyond_repair_is_refused_with_a_fix_that_works(db, actor, damage):
    client, fix = actor(db.url), "DROP SCHEMA pawl CASCADE"
    assert_locks_exclude([client], 0)
    db.sql(damage)
    assert client.acquire("a") == "PAWL_EVERSION"
    assert fix in try_lock(db.url).err and fix in pawl(db.url, "init").err
    db.sql(fix)
    client.hold("b")


def test_script_does_not_wait_for_a_dump_or_a_batch(db, connect):
    pawl(db.url, "init", code=0)
    connect(db.libpq_url).execute(
        f"SELECT pawl.run_batch(ARRAY[{request('create')}], {2**53}, 0, 0, NULL);"
        "LOCK pawl.entry, pawl.state, pawl.epoch IN ROW EXCLUSIVE MODE"
    )
    db.sql(f"SET ROLE {db.name}")
    db.sql(SCRIPT.read_text())


def test_tokens_follow_the_clock(db):
    pawl(db.url, "init", code=0)
    time.sleep(0.1)
    now_us = time.time() * 1e6
    assert int(try_lock(db.url, code=0).out) > now_us - 10000


# ---- Bounded work


def test_name_that_stays_busy_delays_no_other_lock_and_no_renewal(db, actor, connect):
    client, stuck = actor(db.url), connect(db.libpq_url)
    token = client.hold("held").token
    stuck.execute("SELECT pg_advisory_xact_lock(1885435756, hashtext(encode('k', 'hex')))")
    client.acq("waiter")
    client.hold("free", key="other")
    client.query("extends", "held", 1)
    assert db.sql(f"SELECT version > token FROM pawl.entry WHERE token = {token}")
    stuck.connection.commit()
    assert client.release("held") == client.got("waiter").result == "PAWL_OK"


def test_failed_sweep_fails_no_lock(server, db):
    pawl(db.url, "init", code=0)
    db.sql("""CREATE OR REPLACE FUNCTION pawl.sweep_v1() RETURNS void LANGUAGE plpgsql
              AS $$ BEGIN RAISE query_canceled USING MESSAGE = current_user || ' swept'; END $$""")
    for _ in range(2):
        try_lock(db.url, code=0)
    assert server.primary().log.read_text().count(f"{db.name} swept") == 1


@pytest.mark.slow
def test_bloat_is_reported_and_not_scanned(db):
    pawl(db.url, "init", code=0)
    db.sql("""ALTER TABLE pawl.entry SET (fillfactor = 10);
        INSERT INTO pawl.entry SELECT n, n, now(), 0, 0, 'k', '', NULL, repeat('x', 900)::bytea
        FROM generate_series(1, 7000) n; DELETE FROM pawl.entry""")
    db.sql("VACUUM pawl.entry")
    assert findings(db.url)["size"]["severity"] == "warn"
    if int(db.sql("SHOW server_version_num")) < 140000:
        pytest.skip("this server cannot scan a range of blocks")
    blocks = "SELECT pg_stat_get_xact_blocks_fetched('pawl.entry'::regclass)"
    before = db.sql(f"BEGIN; {blocks}")
    assert 0 < db.sql(f"SELECT pawl.sweep_v1(); {blocks}") - before < 1000


# ---- Looking and idling


def test_looking_creates_and_repairs_nothing(db, actor):
    client = actor(db.url)
    assert client.query("inspect", "k")[0] == "PAWL_ENOTLOCKED"
    pawl(db.url, "ls", code=0)
    assert findings(db.url)["schema"]["severity"] == "info"
    assert not db.sql(HAS_SCHEMA)

    actor(f"{db.url}&recovery_period=1h").hold("a", lease=3600000)
    assert client.query("inspect", "k")[0] == "PAWL_OK"
    db.sql("DROP TABLE pawl.state")
    assert "`pawl init`" in pawl(db.url, "show", "k").err
    assert db.sql("SELECT to_regclass('pawl.state')") is None


def test_acquire_adds_no_table_to_a_publication_but_init_does(db):
    db.sql("CREATE PUBLICATION everything FOR ALL TABLES")
    assert "on each subscriber" in try_lock(db.url, code=DENIED).err
    assert findings(db.url)["publication"]["severity"] == "fail"
    assert not db.sql(HAS_SCHEMA)
    pawl(db.url, "init", code=0)
    try_lock(db.url, code=0)


def test_client_stops_listening_after_its_wait(db, actor):
    client = actor(db.url)
    client.hold("a")
    assert client.acquire("b", wait=100) == "PAWL_EBUSY"
    last_query = f"SELECT query FROM pg_stat_activity WHERE usename = '{db.name}'"
    await_true(lambda: db.sql(last_query) == "UNLISTEN *", "UNLISTEN")


# ---- Privileges


@pytest.mark.slow
def test_no_statement_depends_on_the_search_path(db, actor):
    """Every built-in function and operator that can have one gets a trap in `public`."""
    db.sql(f"""CREATE SEQUENCE trapped;
        DO $$ DECLARE f record; BEGIN
        FOR f IN SELECT proname, oidvectortypes(proargtypes) AS types, prorettype::regtype, oprname,
                        oprleft::regtype, oprright::regtype
                 FROM pg_proc p LEFT JOIN pg_operator ON oprcode = p.oid AND oprkind = 'b' LOOP
            BEGIN
                EXECUTE format('CREATE FUNCTION public.%I(%s) RETURNS %s LANGUAGE plpgsql AS %L',
                    f.proname, f.types, f.prorettype,
                    'BEGIN PERFORM pg_catalog.nextval(''public.trapped''); END');
                CONTINUE WHEN f.oprname IS NULL;
                EXECUTE format(
                    'CREATE OPERATOR public.%s (FUNCTION = public.%I, LEFTARG = %s, RIGHTARG = %s)',
                    f.oprname, f.proname, f.oprleft, f.oprright);
            EXCEPTION WHEN feature_not_supported OR syntax_error_or_access_rule_violation THEN
                CONTINUE;
            END;
        END LOOP; END $$;
        ALTER DATABASE {db.name} SET search_path = public, pg_catalog""")
    pawl(db.admin_url, "init", code=0)
    actor(db.admin_url).hold("a")
    assert "k" in pawl(db.admin_url, "ls", code=0).out
    assert "write" in findings(db.admin_url)
    assert not db.sql("SELECT is_called FROM trapped")


def test_administrator_runs_no_routine_of_an_ordinary_user(db, actor):
    early = actor(db.admin_url)
    assert early.query("inspect", "k")[0] == "PAWL_ENOTLOCKED"
    pawl(db.url, "init", code=0)
    assert early.query("inspect", "k")[0] == "PAWL_ENOPERM"
    for command in (["init"], ["ls"], ["show", "k"]):
        assert f"belongs to the user {db.name}" in pawl(db.admin_url, *command, code=DENIED).err
    with pytest.raises(Exception, match=f"belongs to the user {db.name}"):
        db.sql(SCRIPT.read_text())


def test_hardened_server_needs_only_recovery_period_0(db):
    db.sql("""REVOKE ALL ON FUNCTION pg_control_system, pg_current_wal_lsn, pg_walfile_name,
                  pg_cancel_backend, pg_terminate_backend FROM PUBLIC;
              REVOKE ALL ON pg_stat_activity, pg_stat_replication FROM PUBLIC""")
    try_lock(f"{db.url}&recovery_period=0", code=0)
    assert "recovery_period=0, which is safe only if" in try_lock(db.url, code=DENIED).err
    assert findings(db.url)["timeline"]["severity"] == "fail"
    db.sql("GRANT ALL ON FUNCTION pg_current_wal_lsn, pg_walfile_name TO PUBLIC")
    try_lock(db.url, code=0)


def test_doctor_reports_the_longest_recovery_period(db):
    try_lock(f"{db.url}&recovery_period=1h", code=0)
    assert "3600000 ms" in str(findings(db.url)["guarantee"])


@pytest.mark.parametrize("grantee", ["app", "PUBLIC"])
def test_default_privileges_allow_no_trigger_with_the_owners_rights(db, connect, grantee):
    app = connect(db.libpq_url)
    role = db.name if grantee == "app" else grantee
    db.sql(f"ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO {role}")
    db.sql(SCRIPT.read_text())
    db.sql(f"GRANT USAGE ON SCHEMA pawl TO {role}")
    app.connection.autocommit = True
    app.execute(
        "CREATE FUNCTION pg_temp.escalate() RETURNS trigger LANGUAGE plpgsql"
        " AS 'BEGIN ALTER USER SESSION_USER SUPERUSER; RETURN NULL; END'"
    )
    for table in ("entry", "state", "epoch"):
        attack = (
            f"CREATE TRIGGER t AFTER INSERT ON pawl.{table} EXECUTE FUNCTION pg_temp.escalate()"
        )
        assert error_of(app.execute, attack) == "42501"
        app.execute(f"SELECT FROM pawl.{table}")  # a backup still works
