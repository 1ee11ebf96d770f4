"""Writers that update PostgreSQL under a lock, and rely on pawl.assert_held() alone.

Each transaction reads the length of a ledger, and appends that position with its token. A stale
write shows as a repeated position or a falling token.
"""

import collections
import contextlib
import random
import time

import psycopg2

from actor import Actor

NAME = "ledger"
Writer = collections.namedtuple("Writer", "client cursor rng lease_s")


def create_ledger(store):
    store.sql("CREATE TABLE ledger (position bigint, token bigint)")


def read_ledger(store):
    rows = store.sql("SELECT position, token FROM ledger ORDER BY position, token")
    return [row.split("|") for row in rows.splitlines()]


def work(writer):
    """Sometimes the holder is paused beyond its lease. Returns whether it was."""
    if writer.rng.random() > 0.02:
        time.sleep(0.01)
        return False
    writer.client.stop()
    time.sleep(1.3 * writer.lease_s)
    writer.client.resume()
    return True


def append(writer, token, is_checked):
    """Return what happened. The writer never asks its handle whether the lock is still held."""
    try:
        with writer.cursor.connection:
            writer.cursor.execute("SELECT count(*) FROM ledger")
            position = writer.cursor.fetchone()[0]
            was_paused = work(writer)
            if is_checked:
                writer.cursor.execute("SELECT pawl.assert_held(%s, %s)", (NAME, token))
            was_paused |= work(writer)
            writer.cursor.execute("INSERT INTO ledger VALUES (%s, %s)", (position, token))
    except psycopg2.Error as error:
        if error.pgcode != "PW001":
            raise
        return "rejected"
    return "committed_after_a_pause" if was_paused else "committed"


def write_until_stopped(workload, number):
    deployment = workload.deployment
    rng = random.Random(f"{workload.seed} writer{number}")
    lease_ms, n_locks = deployment.lease_s * 1000, 0
    with Actor(deployment.store.url) as client:
        while not workload.stopping.wait(0.1):
            with (
                contextlib.suppress(psycopg2.OperationalError, psycopg2.InterfaceError),
                contextlib.closing(psycopg2.connect(deployment.database_url)) as database,
            ):
                writer = Writer(client, database.cursor(), rng, deployment.lease_s)
                while not workload.stopping.wait(0.1):
                    op = str(n_locks := n_locks + 1)
                    client.acq(op, NAME, lease_ms, 3000)
                    if (grant := client.got(op, limit=60)).result != "PAWL_OK":
                        continue
                    try:
                        workload.record(
                            "write", append(writer, grant.token, deployment.protection != "off")
                        )
                    finally:
                        client.release(op)
