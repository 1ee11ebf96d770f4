"""What the tests of the PostgreSQL backend share."""

import itertools
import json
import time
from pathlib import Path

import psycopg2
import pytest

from cases import SOURCE, await_true
from pawl_cli import pawl

SCRIPT = Path(SOURCE, "src/backend/postgresql/sql/schema.sql")
NOT_HELD = "PW001"
NO_WAIT = -2  # PAWL_NO_WAIT
NO_DEADLINE_US = 2**53
PATIENT = "?command_timeout=20s&connect_timeout=20s"


def check(cursor, token, name=b"k"):
    cursor.execute("SELECT pawl.assert_held(%s, %s)", (name, token))


def error_of(function, *args):
    """Return the SQLSTATE with which the call fails."""
    with pytest.raises(psycopg2.Error) as raised:
        function(*args)
    return raised.value.pgcode


def check_fails(cursor, token, name=b"k"):
    """Return the SQLSTATE, and end the transaction."""
    code = error_of(check, cursor, token, name)
    cursor.connection.rollback()
    return code


def request(op, name="k", min_token=0):
    """A request of another client, as SQL."""
    fields = f"'{op}', '{name}', {min_token}, true, repeat('a', 32), 0, 0, 30000, 0, 0, '', NULL"
    return f"({fields})::pawl.request_v1"


def await_sql(server, query, expected="t"):
    await_true(lambda: server.sql(query) == expected, f"{expected} from {query}")


def await_wait_event(server, event):
    await_sql(server, f"SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = '{event}'")


def configure(server, setting, value):
    server.sql(f"ALTER SYSTEM SET {setting} = '{value}'")
    server.sql("SELECT pg_reload_conf()")
    await_sql(server, f"SHOW {setting}", value)


def pause_past_lease(server, holder):
    """Pause the only holder, and move its expiry. A short lease could end before the pause."""
    holder.stop()
    server.sql("UPDATE pawl.entry SET expires_at = now()")


def findings(url, *args):
    report = json.loads(pawl(url, "doctor", "--json", *args).out)
    return {finding["id"]: finding for finding in report["findings"]}


def show(url, name="k"):
    return json.loads(pawl(url, "show", "--json", name, code=0).out)


def assert_prompt_handoff(holder, waiter, free_lock):
    """A waiter also lists the queue every 5 s. It must not need that after free_lock(name).

    A stall of the machine can delay one handoff, so a slow one is repeated.
    """
    names = map(str, itertools.count())

    def is_prompt(name):
        holder.hold(name)
        started = time.monotonic()
        waiter.acq(f"next{name}")
        holder.await_waiters(1)
        free_lock(name)
        granted = waiter.got(f"next{name}")
        assert granted.result == waiter.release(granted.name) == "PAWL_OK"
        return granted.at - started < 4

    await_true(lambda: is_prompt(next(names)), "a prompt handoff")


def assert_keeps_waiting(client, name):
    """Each request of the client gives a wrong grant time to happen."""
    for _ in range(20):
        client.query("inspect", "k")
    assert not client.find("got", name)
