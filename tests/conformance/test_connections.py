"""Connections behave alike on all stores with a server, and the log says what is wrong."""

import contextlib
import ctypes
import re
import socket
import time

import pytest

import stores
from cases import await_true
from pawl_cli import USAGE, pawl, try_lock
from proxy import Proxy, ReplyDelay
from stores.base import free_port, require_backend
from stores.etcd import Etcd
from stores.redis import RedisServer, make_certificates

SERVERS = [name for name in stores.names() if name != "file"]
PORT = re.compile(r"(?<=127\.0\.0\.1:)\d+")


def each(names, fast=("redis", "etcd", "postgresql")):
    return [
        pytest.param(
            name,
            marks=[
                pytest.mark.xdist_group(f"connections-{name}"),
                *([] if name in fast else [pytest.mark.slow]),
            ],
        )
        for name in names
    ]


def add_query(url, query):
    return f"{url}{'&' if '?' in url else '?'}{query}"


@pytest.fixture(scope="module", params=each(SERVERS))
def server(request):
    with stores.create(request.param) as running:
        yield running


def test_refused_connection_is_logged_once(server, actor, await_log):
    url = PORT.sub(lambda _: str(free_port()), server.url)
    client = actor(url, "ready_ms=500")
    assert client.wait("ready").name != "PAWL_OK"
    line = rf"cannot connect: .*{PORT.search(url)[0]}.*refused"
    assert len(re.findall(line, await_log(line))) == 1


def test_silent_first_host_is_skipped(server, actor, await_log):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        is_redlock = server.url.startswith("redlock")  # its list of nodes has a fixed length
        hosts = str(port) if is_redlock else rf"{port},127.0.0.1:\g<0>"
        client = actor(PORT.sub(hosts, server.url, 1))
        assert client.acquire("a", key="silent") == "PAWL_OK"
        # Cluster has its slot map long before the timeout, and ZooKeeper starts at a random host.
        if not server.url.startswith(("redis+cluster", "zookeeper")):
            await_log(rf"cannot connect: .*{port}.*no reply")


class DroppingProxy(Proxy):
    drops = False

    def change(self, _number, to_server, data):
        if to_server and self.drops and (b"dropped" in data or b"dropped".hex().encode() in data):
            self.drops = False
            return None
        return data


@contextlib.contextmanager
def behind_proxies(server, proxy_class):
    """Yield a URL that reaches each member through a proxy, and the proxies."""
    with contextlib.ExitStack() as stack:
        proxies = {m.port: stack.enter_context(proxy_class(m.port)) for m in server.members}
        url = PORT.sub(lambda port: str(proxies[int(port[0])].port), server.url)
        if url.startswith("redis+"):
            pairs = (f"127.0.0.1:{port}=127.0.0.1:{proxy.port}" for port, proxy in proxies.items())
            url = add_query(url, "address_map=" + ";".join(pairs))
        yield url, proxies.values()


def test_dropped_connection_is_replaced_and_loses_no_lock(server, actor, await_log):
    with behind_proxies(server, DroppingProxy) as (url, proxies):
        client = actor(url)
        assert client.acquire("a", key="kept") == "PAWL_OK"
        for proxy in proxies:
            proxy.drops = True
        assert client.acquire("b", key="dropped") == "PAWL_OK"
        await_log("connection lost: ")
        assert client.holds("a")


class ForgetfulProxy(Proxy):
    """Discards the traffic of its first connections, like a firewall that has lost its state."""

    n_forgotten = 0

    def change(self, number, _to_server, data):
        return data if number >= self.n_forgotten else b""


@pytest.mark.slow
@pytest.mark.parametrize("lease_s, has_long_lease", [(6, False), (5, True)])
def test_short_lease_outlasts_a_connection_that_dies_silently(
    server, actor, lease_s, has_long_lease
):
    with behind_proxies(server, ForgetfulProxy) as (url, proxies):
        client = actor(url)
        if has_long_lease:
            client.hold("long", key="long")
        granted = client.hold("a", key="short", lease=lease_s * 1000)
        for proxy in proxies:
            proxy.n_forgotten = len(proxy.pairs)
        await_true(
            lambda: time.monotonic() > granted.at + lease_s, "the end of the first lease", 30
        )
        assert client.release("a") == "PAWL_OK"


class SlowProxy(Proxy):
    delay_s = 0.15

    def change(self, _number, to_server, data):
        time.sleep(0 if to_server else self.delay_s)
        return data


@pytest.mark.slow
@pytest.mark.parametrize(
    "server", each(["etcd", "postgresql", "redis", "zookeeper"]), indirect=True
)
def test_short_lease_does_not_fail_the_slow_replies_that_a_long_one_survives(server, actor):
    with behind_proxies(server, ReplyDelay) as (url, proxies):
        client = actor(url)
        granted = client.hold("long", key="long-and-slow", lease=15000)
        client.hold("a", key="short-and-slow", lease=3000)
        for proxy in proxies:
            proxy.lag_s = 2.2
        await_true(lambda: time.monotonic() > granted.at + 15, "the end of the first lease", 60)
        assert client.holds("long")


def test_server_that_is_slower_than_the_connect_timeout_is_reached(server, actor):
    with behind_proxies(server, SlowProxy) as (url, _):
        client = actor(url, "ready_ms=0", "connect_timeout_ms=100")
        assert client.acquire("a", key="slow") == "PAWL_OK"
        pawl(add_query(url, "connect_timeout=100ms"), "show", "slow", code=0)
        assert client.release("a") == "PAWL_OK"


@pytest.mark.slow
def test_slow_login_does_not_use_up_the_time_of_the_first_acquires(actor):
    """The login alone takes longer than a try may. Some of the callers wait inside the client."""
    with stores.create("postgresql") as store, behind_proxies(store, SlowProxy) as (url, proxies):
        try_lock(store, code=0)
        for proxy in proxies:
            proxy.delay_s = 1.5
        client = actor(url, "ready_ms=0")
        client.acq("try", key="a", wait=0)
        client.send("line", "waiter", 20, "b", 30000, 100, -1)
        assert client.got("try", limit=60).result == client.got("waiter0").result == "PAWL_OK"
        assert client.got("waiter19").result == "PAWL_EBUSY"


@pytest.mark.slow
def test_login_that_never_ends_does_not_keep_a_try_waiting(actor):
    """The server accepts the user, and then sends parameters for ever."""
    require_backend("postgresql")
    authentication_ok, parameter_status = b"R\0\0\0\x08\0\0\0\0", b"S\0\0\0\x08a\0b\0"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"postgresql://app@127.0.0.1:{listener.getsockname()[1]}/shop?sslmode=disable"
        client = actor(url, "ready_ms=0", "command_timeout_ms=500")
        client.acq("try", wait=0)
        give_up_at = time.monotonic() + 30
        with listener.accept()[0] as connection, contextlib.suppress(ConnectionError):
            connection.recv(1024)
            connection.sendall(authentication_ok)
            while not client.find("got"):
                assert time.monotonic() < give_up_at
                connection.sendall(parameter_status)
                time.sleep(0.1)
        assert client.got("try").result == "PAWL_ECONNECT"


@pytest.mark.parametrize("name", each(SERVERS, fast=["redis"]))
def test_releases_and_close_do_not_wait_for_a_store_that_is_down(name, actor):
    """With this command timeout, each of them would wait for a minute on a slow store."""
    with stores.create(name) as store:
        client = actor(store.url, "command_timeout_ms=60000")
        client.hold_many(3, lease=30000)
        for member in store.members:
            member.kill()
        for hold in ("h0", "h1"):
            client.send("rel", hold)
            assert client.wait("rel", hold, limit=15).result != "PAWL_OK"
        client.process.stdin.close()
        assert client.process.wait(15) == 0


def test_release_waits_for_a_slow_store(actor):
    with stores.create("redis") as store, behind_proxies(store, SlowProxy) as (url, proxies):
        client = actor(url, "command_timeout_ms=60000")
        client.hold("a")
        for proxy in proxies:
            proxy.delay_s = 2
        assert client.release("a") == "PAWL_OK"


@pytest.mark.slow
@pytest.mark.parametrize("name", SERVERS)
def test_wrong_password_is_denied_and_not_logged(name, actor, await_log):
    def login(password):
        return re.sub("://(.*@)?", f"://root:{password}@", store.url)

    with stores.create(name) as store:
        if name == "etcd":
            for command in ("user add root:right", "user grant-role root root", "auth enable"):
                store.etcdctl(*command.split())
        if name == "zookeeper":  # the chroot belongs to the user who creates it
            try_lock(login("right"), code=0)
        assert actor(login("S3CRET")).acquire("a") == "PAWL_EAUTH"
        assert "S3CRET" not in await_log("cannot connect: .*password is wrong")


def test_certificate_option_never_allows_clear_text(server):
    result = pawl(server, "ls", "--server-name", "localhost")
    assert result.code != 0 and "TLS" in result.err


@pytest.mark.parametrize(
    "address, advice",
    [
        ("etcd:/host", "etcd["),
        ("zookeepers://host", "zookeeper://"),
        ("postgresql+pg8000://host", "postgresql://"),
        ("postgres//host", "postgresql://"),
        ("file:locks", "file://"),
        ("/var/lib/pawl", "file://"),
        ("C:\\locks", "file://"),
    ],
)
def test_wrong_address_gets_advice_for_its_own_store(address, advice):
    message = try_lock(address, code=USAGE).err
    assert advice in message and "redis[" not in message and "redis:" not in message


# ---- TLS. ZooKeeper has none, and all Redis stores share their connections.


@pytest.fixture(scope="module", params=each(["redis", "etcd", "postgresql"]))
def secure(request, tmp_path_factory):
    """The URL of a server with TLS, its authority's certificate, and another authority's."""
    own, other = (tmp_path_factory.mktemp("certificates") for _ in range(2))
    make_certificates(other)
    with contextlib.ExitStack() as stack:
        if request.param == "redis":
            redis = stack.enter_context(RedisServer("--tls-auth-clients", "no", tls=True))
            url, own = f"redis://127.0.0.1:{redis.tls_port}", redis.folder
        elif request.param == "etcd":
            make_certificates(own)
            options = [f"--cert-file={own}/server.crt", f"--key-file={own}/server.key"]
            url = stack.enter_context(Etcd(options=options)).url
        else:
            primary = stack.enter_context(stores.create("postgresql")).primary()
            primary.require_tls()
            url, own = primary.url, primary.data
        yield f"{url}?tls=true&connect_timeout=20s", f"{own}/ca.crt", f"{other}/ca.crt"


def test_right_certificate_is_accepted(secure, monkeypatch):
    url, own, _ = secure
    try_lock(f"{url}&ca_file={own}&server_name=localhost", code=0)
    monkeypatch.setenv("SSL_CERT_FILE", own)
    # libpq compares the host with the IP addresses in a certificate only since version 15.
    is_old_libpq = (
        url.startswith("postgresql") and ctypes.CDLL("libpq.so.5").PQlibVersion() < 150000
    )
    try_lock(f"{url}&server_name=localhost" if is_old_libpq else url, code=0)


@pytest.mark.parametrize(
    "query",
    ["", "&ca_file={other}", "&ca_file={own}.missing", "&ca_file={own}&server_name=db.example"],
)
def test_wrong_certificate_is_refused(secure, actor, await_log, query):
    url, own, other = secure
    client = actor(url + query.format(own=own, other=other), "ready_ms=0")
    await_log("cannot connect: .*(certificate|ca_file)")
    assert client.query("inspect", "k")[0] == "PAWL_EADDRESS"


def test_insecure_accepts_any_certificate_and_warns(secure, actor, await_log):
    url, _, other = secure
    assert actor(f"{url}&insecure=true&ca_file={other}").acquire("a", key="any") == "PAWL_OK"
    await_log("insecure TLS")
