"""ZooKeeper: sessions, lost replies, authentication, node layout and other lock libraries."""

import contextlib
import socket
import struct
import subprocess
import threading
import time
import uuid
from pathlib import Path

import pytest

from actor import NO_RENEW, Actor
from cases import await_true
from pawl_cli import (
    BUSY,
    DENIED,
    LOST,
    REFUSED,
    UNREACHABLE,
    USAGE,
    Job,
    environment,
    pawl,
    try_lock,
)
from proxy import Proxy
from stores.base import free_port, process_tree, require_backend
from stores.zookeeper import JARS, ZooKeeper, java

kazoo_client = pytest.importorskip("kazoo.client")
NoNodeError = pytest.importorskip("kazoo.exceptions").NoNodeError
make_acl = pytest.importorskip("kazoo.security").make_acl

JAVA_SOURCES = Path(__file__).parent
# Request types.
DELETE, GET_DATA, SYNC, MULTI, CREATE2, CLOSE_SESSION = 2, 4, 9, 14, 15, -11
BEFORE_POLL_MS = 4500  # a waiter with this timeout gets the lock only if it is notified


class ClientProxy(Proxy):
    """cut_at: (request type, whether the server runs it). Disconnects at the next such request.
    on_request: called with each request before it is forwarded.
    on_reply: called with each reply. Returns what to forward.
    """

    cut_at = on_request = on_reply = cut_reply = None

    def receive(self, source):
        length = source.recv(4, socket.MSG_WAITALL)
        return length + source.recv(int.from_bytes(length, "big"), socket.MSG_WAITALL)

    def change(self, number, to_server, data):
        request_id = (number, data[4:8])
        if not to_server:
            data = self.on_reply(data) if self.on_reply else data
            return None if request_id == self.cut_reply else data
        if self.on_request:
            self.on_request(data)
        if self.cut_at and request_type(data) == self.cut_at[0]:
            is_run, self.cut_at, self.cut_reply = self.cut_at[1], None, request_id
            return data if is_run else None
        return data


def request_type(request):
    return int.from_bytes(request[8:12], "big", signed=True)


def sets_watch(request):
    return request_type(request) == GET_DATA and request[-1] == 1


class Clients(contextlib.ExitStack):
    """Runs pawl in one chroot, and looks at the nodes with kazoo."""

    def __init__(self, store, chroot="/pawl"):
        super().__init__()
        self.store, self.chroot = store, chroot
        self.url = store.url_for(store.members, chroot)
        self.kazoo = kazoo_client.KazooClient(f"127.0.0.1:{store.leader().port}", timeout=30)
        self.kazoo.start()
        self.callback(self.kazoo.close)
        self.callback(self.kazoo.stop)

    def contend(self, *args, name="k", url=None):
        return self.enter_context(Job(url or self.url, "--wait", "40s", *args, name=name))

    def next_token(self, url=None):
        job = self.contend(url=url)
        value = job.token()
        job.finish()
        return value

    def assert_busy(self):
        try_lock(self.url, code=BUSY)

    def nodes(self, name="k"):
        with contextlib.suppress(NoNodeError):
            return self.kazoo.get_children(f"{self.chroot}/{name}")
        return []

    def await_nodes(self, count, name="k"):
        await_true(lambda: len(self.nodes(name)) == count, f"{count} nodes", 30)

    def proxy(self, member=None):
        proxy = self.enter_context(ClientProxy((member or self.store.members[0]).port))
        return proxy, self.store.url_for([proxy], self.chroot)

    def actor_behind_proxy(self, member=None):
        proxy, url = self.proxy(member)
        return self.enter_context(Actor(url + "&command_timeout=10s")), proxy

    def add_foreign_node(self, prefix="lock-", acl=None):
        self.kazoo.ensure_path(f"{self.chroot}/k")
        path = f"{self.chroot}/k/{prefix}"
        return self.kazoo.create(path, acl=acl, ephemeral=True, sequence=True)


def lost_create_reply_leaves_no_orphan(zk):
    zk.kazoo.ensure_path(f"{zk.chroot}/k")
    proxy, url = zk.proxy()
    proxy.cut_at = (CREATE2, True)
    job = zk.contend("--lease", "20s", url=url)
    job.token()
    assert proxy.cut_at is None and [node[-10:] for node in zk.nodes()] == ["0" * 10]
    job.finish()
    assert not zk.nodes()


def created_path_without_a_slash_is_an_error(zk):
    proxy, url = zk.proxy()
    forward, damaged = proxy.change, []

    def change(number, to_server, data):
        if not to_server and b"/_c_" in data and not damaged:
            damaged.append(data)
            return data[:24] + data[24:].replace(b"/", b"x")
        return forward(number, to_server, data)

    proxy.change = change
    zk.next_token(url + "&release_timeout=20s")
    assert damaged and not zk.nodes()


def lost_delete_is_repeated(zk):
    proxy, url = zk.proxy()
    proxy.cut_at = (DELETE, False)
    zk.next_token(url + "&release_timeout=20s")
    assert proxy.cut_at is None and not zk.nodes()


def timeout_does_not_end_the_session(zk):
    proxy, url = zk.proxy()
    job = zk.contend(url=url + "&release_timeout=20s")
    job.token()
    session = zk.kazoo.exists(f"{zk.chroot}/k/{zk.nodes()[0]}").ephemeralOwner
    requests = []

    def heal_at_reconnect(request):
        requests.append(request)
        proxy.partitioned &= session.to_bytes(8, "big", signed=True) not in request

    proxy.on_request = heal_at_reconnect
    proxy.partitioned = True
    await_true(lambda: not proxy.partitioned, "a request to resume the session")
    zk.assert_busy()
    assert CLOSE_SESSION not in map(request_type, requests)
    job.finish()


def predecessor_that_leaves_during_a_read_does_not_hide_the_holder(zk):
    queue = [zk.add_foreign_node() for _ in range(12)]
    proxy, url = zk.proxy()
    watches_holder = threading.Event()

    def on_request(request):
        if request_type(request) != GET_DATA:
            return
        path, is_watch = request[16:-1].decode(), request[-1]
        if path == queue[0] and is_watch:
            watches_holder.set()
        elif path in queue[1:]:
            queue.remove(path)
            zk.kazoo.delete(path)

    proxy.on_request = on_request
    waiter = zk.contend(url=url)
    await_true(lambda: watches_holder.is_set() or waiter.has_started(), "the waiter's decision")
    assert not waiter.has_started()


def waiter_whose_node_was_deleted_queues_again(zk):
    holder = zk.add_foreign_node()
    waiter = zk.contend()
    zk.await_nodes(2)
    assert not waiter.has_started(1.5)
    deletion = zk.kazoo.transaction()
    for node in zk.nodes():
        deletion.delete(f"{zk.chroot}/k/{node}")
    deletion.create(holder[:-10], ephemeral=True, sequence=True)
    deletion.commit()
    zk.await_nodes(2)
    assert not waiter.has_started()


def partitioned_holder_loses_the_lock(zk):
    proxy, url = zk.proxy()
    holder = zk.contend("--lease", "2s", url=url)
    first = holder.token()
    proxy.partitioned = True
    assert zk.next_token() > first
    assert holder.wait() == LOST


def waiter_with_an_expired_session_queues_again(zk):
    holder = zk.contend()
    holder.token()
    waiter = zk.contend("--lease", "2s")
    zk.await_nodes(2)
    waiter.pause()
    zk.await_nodes(1)
    holder.finish()
    holder = zk.contend()
    second = holder.token()
    waiter.resume()
    zk.await_nodes(2)
    assert not waiter.has_started()
    holder.finish()
    assert waiter.token() > second


def digest_authentication_protects_the_chroot(zk):
    def url(credentials):
        return zk.url.replace("//", "//" + credentials)

    zk.next_token(url("app:s3cret@"))
    for credentials in ("app:s3cret2@", "other:s3cret@", ""):
        assert "s3cret" not in pawl(url(credentials), "run", "k", "--", "true", code=DENIED).text
    assert "interfere" not in pawl(url("app:s3cret@"), "doctor").out


def unusable_settings_are_explained(zk):
    for url, code, text in [
        (zk.url + "&tls=true", USAGE, "TLS"),
        (zk.url.replace("250ms", "20s"), USAGE, "maxSessionTimeout"),
        (zk.url.replace("?", "/..?"), USAGE, "chroot"),
        (f"zookeeper://127.0.0.1:{free_port()}", UNREACHABLE, "refused"),
    ]:
        assert text in try_lock(url, code=code).err


def dead_and_silent_endpoints_are_skipped(zk):
    proxy, _ = zk.proxy()
    proxy.partitioned = True
    zk.next_token(
        zk.url.replace("127.0.0.1", f"127.0.0.1:{free_port()},127.0.0.1:{proxy.port},localhost")
    )


def any_name_is_listed_and_leaves_no_parent(zk):
    names = ["..", "a%2Fb", "a/b", "订单😀"]
    jobs = [zk.contend(name=name) for name in names]
    for job in jobs:
        job.token()
    listing = pawl(zk, "ls", env=environment(zk, LC_ALL="C.UTF-8"), code=0).out
    assert all(name in listing for name in names), listing
    for job in jobs:
        job.finish()
    zk.await_nodes(0, "")


def parent_of_a_crashed_holder_is_removed(zk):
    job = zk.contend("--lease", "1s")
    first = job.token()
    job.pause()
    zk.await_nodes(0, "")
    assert zk.next_token() > first


def lease_is_capped_by_the_session_timeout(zk):
    """Two ticks of 19 s leave 2 s of the maximum timeout. The first renewal records that."""
    zk.contend("--lease", "2m", url=zk.url.replace("250ms", "19s")).token()
    await_true(lambda: '"lease_ms":2000,' in pawl(zk, "show", "--json", "k").out, "a renewal")


def token_offset_is_never_lowered(zk):
    for offset in (5, 2 * 10**15, 7):
        pawl(zk, "init", "--token-offset", str(offset), code=0)
    holder = zk.contend()
    first = holder.token()
    waiter = zk.contend()
    zk.await_nodes(2)
    holder.finish()
    assert waiter.token() > first > 2 * 10**15


def doctor_states_the_guarantee(zk):
    report = pawl(zk, "doctor").out
    assert all(text in report for text in ("no double grant", "tolerated: 0", "interfere")), report


def kazoo_and_pawl_exclude_each_other(zk):
    lock = zk.kazoo.Lock(f"{zk.chroot}/k", extra_lock_patterns=["-lock-"])
    with lock:
        zk.assert_busy()
    zk.contend().token()
    assert not lock.acquire(blocking=False)


def kazoo_lock_can_be_reused_with_persistent_parents(zk):
    holder = zk.contend(url=zk.url + "&persistent_parents=true")
    holder.token()
    lock = zk.kazoo.Lock(f"{zk.chroot}/k", extra_lock_patterns=["-lock-"])
    assert not lock.acquire(blocking=False)
    holder.finish()
    container = zk.contend("--lease", "1s", name="container")
    container.token()
    container.pause()
    await_true(lambda: zk.nodes("") in ([], ["k"]), "the server's removal of empty containers")
    assert lock.acquire(blocking=False)


def parent_of_another_library_is_kept(zk):
    with Actor(zk.url) as client:
        for name in ("first", "second"):
            client.hold(name)
            client.release(name)
            assert zk.nodes("") == ([] if name == "first" else ["k"])
            zk.kazoo.ensure_path(f"{zk.chroot}/k")


def sequential_node_of_any_library_blocks(zk):
    zk.kazoo.ensure_path(f"{zk.chroot}/k/settings")
    for prefix in ("_c_1-__WRIT__", "_c_1-__READ__", "1__rlock__", ""):
        node = zk.add_foreign_node(prefix)
        zk.assert_busy()
        zk.kazoo.delete(node)
    zk.next_token()


def lost_create_does_not_adopt_the_holders_node(zk):
    zk.contend().token()
    client, proxy = zk.actor_behind_proxy()
    proxy.cut_at = (CREATE2, False)
    client.acq("k")
    await_true(lambda: len(zk.nodes()) == 2 or client.find("got"), "the second attempt")
    assert client.cancel("k") == "PAWL_ECANCELED"


def canceled_acquire_without_a_reply_leaves_no_orphan(zk):
    zk.kazoo.ensure_path(f"{zk.chroot}/k")
    client, proxy = zk.actor_behind_proxy()

    def cancel_and_disconnect(reply):
        if b"/_c_" not in reply:
            return reply
        client.cancel("k")
        return None

    proxy.on_reply = cancel_and_disconnect
    client.acq("k")
    assert client.got("k").result == "PAWL_ECANCELED"
    zk.await_nodes(0)


def holder_is_notified_when_its_session_ends(zk):
    client, proxy = zk.actor_behind_proxy()
    client.hold("old")
    proxy.cut_reply = (len(proxy.pairs) - 1, struct.pack(">i", 1))  # The client expects no reply.
    proxy.pairs[-1][1].sendall(struct.pack(">iii", 8, 1, CLOSE_SESSION))
    await_true(lambda: not client.holds("old"), "the loss")
    assert client.check("old") == "PAWL_ELOST_EXPIRED"
    client.hold("new")


def lease_counts_from_the_last_heartbeat(zk):
    """The session timeout is 30.5 s, and no heartbeat completes in the second before the write."""
    zk.kazoo.ensure_path(f"{zk.chroot}/k")
    client, proxy = zk.actor_behind_proxy()
    is_sent = threading.Event()
    proxy.on_request = lambda request: request_type(request) == CREATE2 and is_sent.set()
    proxy.on_reply = lambda reply: is_sent.wait() and reply
    time.sleep(1)
    client.hold("k")
    assert int(client.query("remaining", "k")[0]) < 29500


def write_to_a_node_of_another_session_renews_nothing(zk):
    """A server accepts such a write just before it deletes the nodes of an expired session."""
    client, proxy = zk.actor_behind_proxy()
    client.hold("k", lease=1500)
    session = struct.pack(">q", zk.kazoo.exists(f"{zk.chroot}/k/{zk.nodes()[0]}").ephemeralOwner)
    proxy.on_reply = lambda reply: reply.replace(session, b"stranger")
    await_true(lambda: not client.holds("k"), "the loss")


def reentry_with_a_shorter_lease_uses_the_nodes_session(zk):
    owner = "ab" * 16
    proxy, url = zk.proxy()
    with Actor(url + "&command_timeout=10s") as client:
        client.hold("outer", owner=owner)
        n_connections = len(proxy.pairs)
        # The re-entry writes what is left of the lease. Within the first tick, that length would
        # select the node's session anyway.
        await_true(lambda: int(client.query("remaining", "outer")[0]) < 28500, "1 s to pass")
        assert client.acquire("inner", lease=5000, flags=NO_RENEW, owner=owner) == "PAWL_OK"
        assert len(proxy.pairs) == n_connections, "the re-entry has opened another session"


def reader_keeps_waiting_for_a_writer(zk):
    zk.contend().token()
    reader = zk.contend("--shared")
    zk.await_nodes(2)
    assert not reader.has_started(0.3)


def unreadable_holder_blocks_a_reader(zk):
    zk.add_foreign_node(acl=[make_acl("world", "anyone", write=True)])
    pawl(zk, "run", "--shared", "-n", "k", "--", "true", code=DENIED)


def waiter_behind_an_unreadable_holder_does_not_spin(zk):
    zk.add_foreign_node(acl=[make_acl("world", "anyone", write=True)])
    client, proxy = zk.actor_behind_proxy()
    requests = []
    proxy.on_request = requests.append
    client.acq("k")
    await_true(lambda: any(map(sets_watch, requests)), "the watch")
    for _ in range(5):
        client.query("inspect", "other")
    assert sum(map(sets_watch, requests)) == 1


def holder_with_a_long_node_name_is_not_overlooked(zk):
    """A watch on the truncated name would find no node, and report a release."""
    zk.add_foreign_node("x" * 128)
    assert "127 bytes" in try_lock(zk, code=REFUSED).err


def invalid_offset_refuses_acquires(zk):
    zk.kazoo.create(f"{zk.chroot}/pawl:token-offset", b"text", makepath=True)
    with Actor(zk.url) as client:
        assert client.acquire("k", wait=0) == "PAWL_EVERSION"


def watch_is_set_again_after_a_write_and_a_reconnect(zk):
    holder = zk.add_foreign_node()
    zk.kazoo.set(holder, b"first value")
    client, proxy = zk.actor_behind_proxy()
    replies = []

    def await_watches(count):
        await_true(lambda: b"".join(replies).count(b" value") >= count, f"watch {count}")
        client.query("inspect", "other")  # The client has then handled the reply.

    proxy.on_reply = lambda reply: replies.append(reply) or reply
    client.acq("k", wait=BEFORE_POLL_MS)
    await_watches(1)
    zk.kazoo.set(holder, b"second value")
    await_watches(2)
    proxy.cut()
    await_watches(3)
    zk.kazoo.delete(holder)
    assert client.got("k").result == "PAWL_OK"


def waiter_on_a_second_session_notices_a_release_before_its_watch(zk):
    holder = zk.add_foreign_node()
    client, proxy = zk.actor_behind_proxy()
    proxy.on_request = lambda request: sets_watch(request) and zk.kazoo.delete(holder)
    assert client.acquire("k", lease=20000, wait=BEFORE_POLL_MS) == "PAWL_OK"


def renewals_that_are_due_together_take_few_transactions(zk):
    def stats():
        return [zk.kazoo.exists(path) for path in paths]

    with Actor(zk.url) as client:
        client.hold_many(300, 9000)
        paths = [f"{zk.chroot}/k{i}/{zk.nodes(f'k{i}')[0]}" for i in range(300)]
        await_true(lambda: all(stat.version > 0 for stat in stats()), "the renewals", 30)
        assert len({stat.mzxid for stat in stats()}) < 60
        assert not client.losses(300)


def broken_locks_do_not_fail_their_batch(zk):
    with Actor(zk.url) as client:
        client.hold_many(300, 9000)
        pawl(zk, "break", "--now", "--yes", "k7", code=0)
        pawl(zk, "break", "--yes", "k200", code=0)
        client.await_check("h7", "PAWL_ELOST_TAKEN")
        client.await_check("h200", "PAWL_ELOST_REVOKED")
        assert client.losses(300).keys() == {7, 200}


def lost_reply_to_a_batch_keeps_its_locks(zk):
    proxy, url = zk.proxy()
    with Actor(url) as client:
        client.hold_many(50, 9000)
        proxy.cut_at = (MULTI, True)
        await_true(lambda: proxy.cut_at is None, "a batch")
        await_true(lambda: client.failed_renewals() > 1, "the lost reply")
        path = f"{zk.chroot}/k0/{zk.nodes('k0')[0]}"
        await_true(lambda: zk.kazoo.exists(path).version >= 2, "the next renewal", 30)
        assert not client.losses(50)


@pytest.mark.parametrize(
    "scenarios",
    [
        pytest.param(
            [
                lost_create_reply_leaves_no_orphan,
                lost_delete_is_repeated,
                timeout_does_not_end_the_session,
                digest_authentication_protects_the_chroot,
                unusable_settings_are_explained,
                dead_and_silent_endpoints_are_skipped,
                any_name_is_listed_and_leaves_no_parent,
                lease_is_capped_by_the_session_timeout,
                token_offset_is_never_lowered,
                doctor_states_the_guarantee,
                kazoo_and_pawl_exclude_each_other,
                sequential_node_of_any_library_blocks,
                parent_of_another_library_is_kept,
                created_path_without_a_slash_is_an_error,
                predecessor_that_leaves_during_a_read_does_not_hide_the_holder,
            ],
            id="requests",
        ),
        pytest.param(
            [
                lost_create_does_not_adopt_the_holders_node,
                canceled_acquire_without_a_reply_leaves_no_orphan,
                holder_is_notified_when_its_session_ends,
                lease_counts_from_the_last_heartbeat,
                write_to_a_node_of_another_session_renews_nothing,
                reentry_with_a_shorter_lease_uses_the_nodes_session,
                reader_keeps_waiting_for_a_writer,
                unreadable_holder_blocks_a_reader,
                waiter_behind_an_unreadable_holder_does_not_spin,
                holder_with_a_long_node_name_is_not_overlooked,
                invalid_offset_refuses_acquires,
                watch_is_set_again_after_a_write_and_a_reconnect,
                waiter_on_a_second_session_notices_a_release_before_its_watch,
            ],
            id="faults",
            marks=pytest.mark.slow,
        ),
        pytest.param(
            [
                partitioned_holder_loses_the_lock,
                waiter_with_an_expired_session_queues_again,
                parent_of_a_crashed_holder_is_removed,
                kazoo_lock_can_be_reused_with_persistent_parents,
                waiter_whose_node_was_deleted_queues_again,
            ],
            id="expiry",
            marks=pytest.mark.slow,
        ),
        pytest.param(
            [
                renewals_that_are_due_together_take_few_transactions,
                broken_locks_do_not_fail_their_batch,
                lost_reply_to_a_batch_keeps_its_locks,
            ],
            id="batches",
            marks=pytest.mark.slow,
        ),
    ],
)
def test_single_server(scenarios, subtests):
    """Starting a JVM is expensive, so the scenarios share one, each in its own chroot."""
    with ZooKeeper() as store:
        for scenario in scenarios:
            with subtests.test(scenario.__name__), Clients(store, f"/{uuid.uuid4()}/locks") as zk:
                scenario(zk)


@pytest.mark.slow
def test_client_cannot_create_more_paths_than_a_session_can_end_with(actor):
    """Each path has 1.5 kB, because '/' is escaped. With 1 MB the server would corrupt its log."""
    with ZooKeeper() as store, Clients(store) as zk:
        client = actor(zk.url)
        client.send("each", "lock", 800, "/" * 490, 10000, 60000, -1)
        client.wait("got", n=800, limit=120)
        results = {event.result: event.name for event in client.find("got")}
        assert results.keys() == {"PAWL_OK", "PAWL_ENOSPACE"}
        client.release(results["PAWL_OK"])
        client.hold("next", key="/" * 490, lease=10000)
        client.kill()
        zk.await_nodes(0, "")
        store.members[0].restart()
        zk.next_token()


def test_acquire_that_was_never_sent_needs_no_cleanup():
    """Otherwise each one keeps retrying until the outage ends, and closing waits for it."""
    require_backend("zookeeper")
    url = f"zookeeper://127.0.0.1:{free_port()}?release_timeout=60s"
    pawl(url, "run", "--wait", "200ms", "k", "--", "true", code=UNREACHABLE)


@pytest.mark.slow
def test_connection_limit_is_named_only_if_the_server_accepts_and_closes():
    with ZooKeeper(settings={"maxClientCnxns": 3}) as store, contextlib.ExitStack() as stack:
        for i in range(3):
            stack.enter_context(Job(store.url, "--wait", "40s", name=f"k{i}")).token()
        url = store.url + "&connect_timeout=1s"
        assert "maxClientCnxns (60 by default)" in try_lock(url, code=UNREACHABLE).err
        store.members[0].kill()
        refused = try_lock(url, code=UNREACHABLE).err
        assert "is ZooKeeper running?" in refused and "maxClientCnxns" not in refused


def test_exceeded_quota_is_named_and_harms_no_held_lock(actor):
    """The quota has room for the chroot, and for one lock's parent node and holder."""
    with ZooKeeper(settings={"enforceQuota": "true"}) as store, Clients(store) as zk:
        zk.kazoo.ensure_path(zk.chroot)
        quota = f"/zookeeper/quota{zk.chroot}/zookeeper_"
        zk.kazoo.create(quota + "limits", b"count=-1,bytes=-1=;countHardLimit=3", makepath=True)
        zk.kazoo.create(quota + "stats", b"count=0,bytes=0")
        client = actor(zk.url + "&command_timeout=10s")
        client.hold("a")
        assert "quota is exceeded" in try_lock(zk.url, "other", code=REFUSED).err
        n_requests = store.members[0].traffic()[0]
        assert client.acquire("b", key="other", wait=0) == "PAWL_ENOSPACE"
        assert store.members[0].traffic()[0] - n_requests < 60, "a refused try was repeated"
        assert client.acquire("c", key="other", wait=1000) == "PAWL_ENOSPACE"
        assert client.release("a") == "PAWL_OK"
        await_true(lambda: try_lock(zk.url, "other").code == 0, "a lock within the quota")


@pytest.mark.slow
def test_curator_and_pawl_exclude_each_other():
    command = java(
        *(
            f"{JARS}/{name}.jar"
            for name in ("curator-client", "curator-framework", "curator-recipes", "guava")
        )
    )
    with ZooKeeper() as store, Clients(store) as zk:
        command += [
            JAVA_SOURCES / "CuratorLock.java",
            f"127.0.0.1:{store.members[0].port}",
            "/pawl/k",
        ]
        curator = zk.enter_context(Job(None, command=command, bufsize=1))
        holder = zk.contend()
        holder.token()
        curator.stdin.write("try acquire\n")
        assert curator.stdout.readline() == "not held\n"
        zk.await_nodes(2)
        holder.finish()
        assert curator.stdout.readline() == "held\n"
        zk.assert_busy()
        waiter = zk.contend()
        zk.await_nodes(2)
        assert not waiter.has_started()
        curator.stdin.write("release\n")
        waiter.token()


@pytest.mark.slow
def test_order_survives_sequence_overflow(tmp_path):
    subprocess.run([*java(), JAVA_SOURCES / "SequenceSnapshot.java", tmp_path / "1"], check=True)
    with ZooKeeper(tmp_path, size=1) as store, Clients(store) as zk:
        jobs, tokens = [], []
        while len(jobs) < 8:
            jobs.append(zk.contend())
            zk.await_nodes(len(jobs))
        assert any(node.endswith(str(2**31 - 1)) for node in zk.nodes())
        while jobs:
            tokens.append(jobs[0].token())
            if len(jobs) > 2:  # wakes the waiter behind it
                jobs.pop(1).terminate()
                zk.await_nodes(len(jobs))
            zk.assert_busy()
            assert not any(map(Job.has_started, jobs[1:]))
            jobs.pop(0).finish()
        zk.kazoo.delete("/pawl/k")
        tokens.append(zk.next_token())
        assert tokens == sorted(set(tokens))


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_holder_and_waiter_survive_a_leader_failure(fault):
    with ZooKeeper(size=3) as store, Clients(store) as zk:
        holder = zk.contend(url=zk.url + "&release_timeout=20s")
        first = holder.token()
        waiter = zk.contend()
        zk.await_nodes(2)
        zk.kazoo.stop()
        getattr(store.leader(), fault)()
        zk.url = store.url_for([store.leader()])
        zk.assert_busy()
        assert not waiter.has_started()
        holder.finish()
        assert waiter.token() > first


class PartitionedEnsemble(ZooKeeper):
    def __init__(self, **settings):
        super().__init__(size=3, **settings)
        self.links = {}

    def quorum_port(self, source, target):
        self.links[source, target] = Proxy(target.quorum_port)
        return self.links[source, target].port

    def stop(self):
        super().stop()
        for link in self.links.values():
            link.close()


def try_on_a_lagging_follower_sees_a_release(zk, leader, follower):
    link = zk.store.links[follower, leader]
    holder = zk.add_foreign_node()
    client, proxy = zk.actor_behind_proxy(follower)

    def catch_up_at_sync(request):
        if request_type(request) == SYNC:
            link.silent = False

    proxy.on_request = catch_up_at_sync
    link.silent = True
    zk.kazoo.delete(holder)
    assert client.acquire("k", wait=0) == "PAWL_OK"


def lagging_follower_does_not_hide_the_holder(zk, leader, follower):
    """The first session carries the watches. The second, for another lease, lists the nodes."""
    client, proxy = zk.actor_behind_proxy(follower)
    proxy.target = leader.port
    zk.store.links[follower, leader].silent = True
    zk.add_foreign_node()
    requests = []
    proxy.on_request = requests.append
    client.acq("k", lease=20000)
    await_true(lambda: sum(map(sets_watch, requests)) > 1 or client.find("got"), "a second watch")
    assert client.cancel("k") == "PAWL_ECANCELED"


def holder_on_an_isolated_follower_stops_before_the_next_grant(zk, leader, follower):
    """The follower replies to reads for ten more ticks, which is longer than the session lives."""
    holder = zk.contend("--lease", "2s", url=zk.store.url_for([follower], zk.chroot))
    first = holder.token()
    job = Path(f"/proc/{list(process_tree(holder.pid))[-1]}")
    zk.store.links[follower, leader].partitioned = True
    assert zk.contend(url=zk.store.url_for([leader], zk.chroot)).token() > first
    assert not job.exists()
    assert holder.wait() == LOST


@pytest.mark.slow
def test_follower(subtests):
    with PartitionedEnsemble(tick_ms=1000) as store:
        leader = store.leader()
        follower = next(member for member in store.members if member is not leader)
        for scenario in (
            try_on_a_lagging_follower_sees_a_release,
            lagging_follower_does_not_hide_the_holder,
            holder_on_an_isolated_follower_stops_before_the_next_grant,
        ):
            with subtests.test(scenario.__name__), Clients(store, f"/{uuid.uuid4()}") as zk:
                scenario(zk, leader, follower)
            store.links[follower, leader].silent = False
