"""Looking, idling and a refused request leave every store as it was."""

import json
import re
import time
import urllib.error
import urllib.request

import pytest

import stores
from cases import BUILD, await_true
from pawl_cli import BUSY, USAGE, environment, pawl, try_lock
from stores.base import Member, free_port
from stores.redis import RedisServer

pytestmark = pytest.mark.slow

IDLE_S = 6  # longer than the period of every ping and poll
# What the tests, the servers themselves and a client that follows the topology send to Redis.
TOPOLOGY_COMMANDS = {"info", "ping", "publish", "replconf", "role", "cluster"}


def redis_servers(store):
    members = getattr(store, "servers", store.members)
    return [member for member in members if isinstance(member, RedisServer)]


def contents(store):
    """A value that changes with the store's data."""
    if store.url.startswith("file"):
        return {path: path.is_file() and path.read_bytes() for path in store.folder.rglob("*")}
    if store.url.startswith("etcd"):
        return store.members[0].traffic()[1]
    if store.url.startswith("zookeeper"):
        return re.search(r"Node count: \d+", store.members[0].command("srvr"))[0]
    if store.url.startswith("postgresql"):
        return store.sql("SELECT nspname FROM pg_namespace ORDER BY 1")
    primaries = [server for server in redis_servers(store) if server("ROLE")[0] == b"master"]
    return [{key: server("DUMP", key) for key in server("KEYS", "*")} for server in primaries]


def activity(store):
    """A value that changes with each request that an idle client must not send."""
    if store.url.startswith("file"):
        return contents(store)
    if store.url.startswith("etcd"):
        return store.members[0].traffic()
    if store.url.startswith("zookeeper"):
        return store.members[0].traffic()[1]  # only writes, because a session needs heartbeats
    if store.url.startswith("postgresql"):
        return store.sql(
            "SELECT pid, query_start FROM pg_stat_activity WHERE application_name = 'pawl' ORDER BY 1"
        )
    allowed = TOPOLOGY_COMMANDS if store.url.startswith("redis+") else {"info"}
    statistics = b"".join(server("INFO", "commandstats") for server in redis_servers(store))
    calls = re.findall(r"cmdstat_(\w+)\S*:calls=(\d+)", statistics.decode())
    return [(name, count) for name, count in calls if name not in allowed]


def view_dashboard(store, folder):
    port, opener = free_port(), urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def has_served_all():
        for path in ("api/locks", "api/doctor", "metrics"):
            try:
                opener.open(f"http://127.0.0.1:{port}/{path}").close()
            except urllib.error.HTTPError as error:
                if b"folder does not exist" not in error.read():
                    raise
        return True

    command = [f"{BUILD}/bin/pawl-dashboard", "--port", port]
    with Member(command, folder / "dashboard.log", has_served_all, environment(store)):
        pass


def test_looking_creates_nothing(store, actor, tmp_path):
    for server in redis_servers(store):
        if server("ROLE")[0] == b"master":
            server("FLUSHALL")  # the recovery markers of the set-up
    before = contents(store)
    assert actor(store.url).query("inspect", "k")[0] == "PAWL_ENOTLOCKED"
    pawl(store, "ls", code=0)
    pawl(store, "show", "k", code=1)
    assert json.loads(pawl(store, "doctor", "--json", "--production", "k").out)["findings"]
    view_dashboard(store, tmp_path)
    assert contents(store) == before


def test_idle_client_sends_nothing(store, actor):
    holder, waiter, _unused = (actor(store.url) for _ in range(3))
    assert holder.acquire("a") == "PAWL_OK"
    waiter.acq("b")
    if not store.url.startswith("redlock"):  # it has no queue
        holder.await_waiters(1)
    holder.release("a")
    assert waiter.got("b").result == "PAWL_OK"
    waiter.release("b")
    last, changed_at = None, 0

    def has_been_quiet():
        nonlocal last, changed_at
        time.sleep(0.5)
        if (current := activity(store)) != last:
            last, changed_at = current, time.monotonic()
        return time.monotonic() - changed_at > IDLE_S

    await_true(has_been_quiet, "a time without requests", 60)


@pytest.mark.parametrize("name", [name for name in stores.names() if name != "zookeeper"])
def test_refused_requests_leave_the_lock_as_it_was(name):
    """ZooKeeper has no detached locks."""

    def holders():
        shown = json.loads(pawl(store, "show", "--json", "k", code=0).out)
        return [(holder["owner"], holder["token"]) for holder in shown["holders"]]

    with stores.create(name) as store:
        for mode in [[]] if name == "redlock" else [[], ["--shared"]]:
            handle = pawl(
                store, "acquire", *mode, "--lease", "30s", "--label", "night", "k", code=0
            ).out.strip()
            before = holders()
            for refused in (
                ["release", "k", handle[:-1]],
                ["release", "k", handle.replace(handle.split(".")[1], "0" * 32)],
                ["release", "other", handle],
                ["break", "--yes", "--now", "--token", "1", "k"],
            ):
                assert pawl(store, *refused).code not in (0, USAGE), refused
                try_lock(store, code=BUSY)
                assert holders() == before
            pawl(store, "release", "k", handle, code=0)
