"""A server that refuses the address ends even a wait without a timeout. An absent one does not."""

import pytest

import stores
from pawl_cli import DENIED, Job, pawl
from stores.postgresql import PostgreSQL
from stores.redis import RedisServer


def refusal(url):
    return pawl(url, "run", "--wait", "forever", "k", "--", "true", code=DENIED).err


def test_redis_refuses_a_database_or_is_not_trusted():
    with RedisServer(tcp=True, tls=True) as server:
        assert "database 99" in refusal(f"redis://127.0.0.1:{server.port}/99")
        assert "certificate" in refusal(f"rediss://127.0.0.1:{server.tls_port}")


def test_cluster_has_only_one_database():
    with RedisServer(cluster=True) as server:
        assert "database 1" in refusal(f"redis://127.0.0.1:{server.port}/1")


@pytest.mark.parametrize("pooler", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_postgresql_lacks_the_database_or_tls(pooler):
    server = PostgreSQL(pooler=pooler)
    server.pooled_database = "postgres"  # with "*", PgBouncer accepts any name and keeps retrying
    with server:
        assert "postgres_absent" in refusal(f"{server.url}_absent")
        assert "SSL" in refusal(f"{server.url}?sslmode=require")


def test_lock_works_as_soon_as_the_application_has_created_its_database(actor):
    with PostgreSQL() as server:
        client = actor(server.url_of(server.primary(), database="shop"))
        assert client.wait("ready").name == "PAWL_EADDRESS"
        server.sql("CREATE DATABASE shop")
        # The client retries in the background, so the refusal of one login may still be in flight.
        result = client.acquire("first")
        if result == "PAWL_EADDRESS":
            result = client.acquire("second")
        assert result == "PAWL_OK"


@pytest.mark.parametrize("name", ["redis", "postgresql"])
def test_server_that_is_starting_is_waited_for(name):
    with stores.create(name) as store:
        store.members[0].kill()
        with Job(store) as job:
            assert not job.has_started(0.5)
            store.members[0].start()
            job.token()


def test_address_that_has_worked_is_waited_for(actor, await_log):
    with PostgreSQL() as server:
        server.sql("CREATE DATABASE shop")
        client = actor(server.url_of(server.primary(), database="shop"))
        assert client.wait("ready").name == "PAWL_OK"
        server.sql("DROP DATABASE shop WITH (FORCE)")  # as a restore from a backup does
        client.query("inspect", "k")  # an idle client does not reconnect
        await_log("cannot connect: .*shop.* does not exist")
        assert client.query("inspect", "k")[0] == "PAWL_ECONNECT"
