"""etcd: lost replies, shared leases, leader changes, authentication, etcdctl lock, migration."""

import base64
import collections
import contextlib
import json
import re
import socket
import sqlite3
import struct
import subprocess
import threading
import time

import pytest

from actor import NO_RENEW
from cases import TIMEOUT_S, await_true, preload
from orders_harness import Instance
from pawl_cli import BUSY, DENIED, LOST, REFUSED, UNREACHABLE, pawl, try_lock
from proxy import Proxy, shut_down
from stores.base import free_port
from stores.etcd import Etcd

PATIENT = "command_timeout=10s&connect_timeout=10s&release_timeout=10s"
# With a lease of this length, locks that are acquired within two minutes share one etcd lease.
LONG_MS = 3_600_000
BEFORE_POLL_MS = 4500  # a waiter with this timeout gets the lock only if it is notified
OWNER = "ab" * 16


@pytest.fixture
def etcd():
    with Etcd() as running:
        running.url += f"?{PATIENT}"
        yield running


def entries(etcd, prefix="k/"):
    reply = etcd.etcdctl("get", "--prefix", prefix, "--sort-by=CREATE", "-w", "json")
    return json.loads(reply).get("kvs", [])


def lease_of(etcd, name):
    (entry,) = entries(etcd, f"{name}/")
    return entry["lease"]


def leases(etcd, *flags):
    return {int(word, 16) for word in etcd.etcdctl(*flags, "lease", "list").splitlines()[1:]}


def listed(url):
    return [row["name"] for row in json.loads(pawl(url, "ls", "--json", code=0).out)]


def await_entries(etcd, count, prefix="k/"):
    await_true(lambda: len(entries(etcd, prefix)) == count, f"{count} entries")


class CuttingProxy(Proxy):
    """Disconnects the client at the next request that contains `marker`.

    The server gets that request at once, or with `delay` only when deliver() is called.
    With `through`, it forwards to that proxy, and waits until that one has disconnected the client.
    """

    def __init__(self, etcd, marker=None, delay=False, through=None):
        super().__init__((through or etcd.members[0]).port)
        self.marker, self.delay, self.through = marker, delay, through
        self.held = self.held_number = None
        self.replies, self.delivered = b"", threading.Event()
        self.url = f"etcd://127.0.0.1:{self.port}?{PATIENT}"

    def change(self, number, to_server, data):
        if number == self.held_number:
            self.replies += data
            return b""
        if not (to_server and self.marker and self.marker in data):
            return data
        if self.through and not self.through.held:
            return data
        self.marker, self.held, self.held_number = None, data, number
        if not self.delay:
            self.deliver()
        shut_down(self.pairs[number][0])
        self.delivered.wait()
        return None

    def has_reply(self):
        """Whether the HTTP/2 frames from the server include HEADERS."""
        frames = self.replies
        while len(frames) >= 9 and frames[3] != 1:
            frames = frames[9 + int.from_bytes(frames[:3], "big") :]
        return len(frames) >= 9

    def deliver(self):
        self.pairs[self.held_number][1].sendall(self.held)
        await_true(self.has_reply, "the reply")
        self.delivered.set()

    def __exit__(self, *_):
        super().__exit__()
        assert self.marker is None, "the fault was not injected"


@pytest.mark.parametrize("delay", [False, True])
def test_interrupted_acquire_leaves_no_orphan(etcd, delay):
    with CuttingProxy(etcd, b"pawl2 ", delay) as proxy:
        try_lock(proxy.url, code=0)
        if delay:
            proxy.deliver()
    assert not entries(etcd)


@pytest.mark.parametrize("delay", [False, True])
def test_interrupted_release_is_repeated_and_spares_the_owners_next_lock(etcd, job, delay):
    owner = ["--owner", OWNER]
    with CuttingProxy(etcd, delay=delay) as proxy:
        holder = job(proxy.url, *owner)
        token = holder.token()
        proxy.marker = b"k/"
        holder.finish()
        assert job(etcd.url, *owner).token() > token
        if delay:
            proxy.deliver()
    try_lock(etcd.url, code=BUSY)


def test_lost_renewal_reply_keeps_the_lock(etcd, job):
    with CuttingProxy(etcd) as proxy:
        holder = job(proxy.url, "--lease", "6s")
        holder.token()
        proxy.marker = b"pawl2 "
        await_true(lambda: proxy.held, "the renewal")
        await_true(lambda: entries(etcd)[0]["version"] >= 3, "the second attempt")
        holder.finish()


def test_revoking_a_lease_after_its_renewal_keeps_the_lock(etcd, job):
    """This is what a leader does when it resumes after a pause."""
    holder = job(etcd.url, "--lease", "4s")
    holder.token()
    old = entries(etcd)[0]["lease"]
    await_true(
        lambda: time.sleep(0.3) or f"{old:x}" not in etcd.etcdctl("lease", "list"),
        "the first lease is revoked",
    )
    try_lock(etcd.url, code=BUSY)
    holder.finish()


def test_reentry_from_another_process_never_shortens_the_lease(etcd, job):
    owner = ["--owner", OWNER]
    token = job(etcd.url, *owner, "--lease", "10m").token()
    assert job(etcd.url, *owner, "--lease", "5s").token() == token
    lease = etcd.etcdctl("lease", "timetolive", f"{entries(etcd)[0]['lease']:x}", "-w", "json")
    assert json.loads(lease)["ttl"] > 500


def test_waiter_keeps_waiting_when_its_predecessor_gives_up(etcd, job):
    jobs = []
    for count in (1, 2, 3):
        jobs.append(job(etcd.url))
        await_entries(etcd, count)
    holder, predecessor, waiter = jobs
    predecessor.terminate()
    await_entries(etcd, 2)
    assert not waiter.has_started(0.5)
    holder.finish()
    waiter.token()


def test_waiter_that_becomes_a_reader_stays_behind_the_writer(etcd, job):
    """The owner's entry becomes shared when its other process gives up."""
    owner = ["--owner", OWNER]
    jobs = []
    for options in ([], ["--shared"], owner):
        jobs.append(job(etcd.url, *options))
        await_entries(etcd, len(jobs))
    holder, _, writer = jobs
    reader = job(etcd.url, *owner, "--shared", "--lease", "3s")
    await_true(lambda: entries(etcd)[2]["version"] > 1, "the reader joins the entry")
    writer.terminate()
    writer.wait(TIMEOUT_S)
    version = entries(etcd)[2]["version"]
    await_true(lambda: entries(etcd)[2]["version"] > version, "the reader sees the change")
    assert not reader.has_started(0.5)
    holder.finish()
    reader.token()


def test_minimum_hold_counts_from_the_grant_of_a_detached_hold(etcd):
    for min_hold, status in (("1s", 0), ("1m", BUSY)):
        ticket = pawl(etcd.url, "acquire", "--lease", "1m", "--min-hold", min_hold, "k").out.strip()
        time.sleep(1)
        pawl(etcd.url, "release", "k", ticket, code=0)
        try_lock(etcd.url, code=status)


@pytest.mark.parametrize("ended_s_ago, status", [(0, BUSY), (60, 0)])
def test_minimum_hold_ends_although_its_lease_was_restarted(etcd, ended_s_ago, status):
    """After an election, the lease of an entry without holds runs past the recorded end."""
    pawl(etcd.url, "run", "--min-hold", "10m", "k", "--", "true", code=0)
    (entry,) = entries(etcd)
    key, value = (base64.b64decode(entry[part]).decode() for part in ("key", "value"))
    end_ms = int((time.time() - ended_s_ago) * 1000)
    etcd.etcdctl("put", "--ignore-lease", key, re.sub(r"\d+\n", f"{end_ms}\n", value, count=1))
    try_lock(etcd.url, code=status)


def test_lock_of_a_newer_format_is_neither_foreign_nor_broken(etcd):
    pawl(etcd.url, "run", "--min-hold", "10m", "k", "--", "true", code=0)
    key = base64.b64decode(entries(etcd)[0]["key"]).decode()
    etcd.etcdctl("put", "--ignore-lease", key, "pawl20 unknown fields")
    for words in (["show"], ["break"], ["break", "--now", "--foreign", "--yes"]):
        done = pawl(etcd.url, *words, "k")
        assert done.code != 0 and "data format" in done.err and "--foreign" not in done.err, done
    assert "not listed: 1" in pawl(etcd.url, "ls", code=0).err
    try_lock(etcd.url, code=BUSY)
    etcd.etcdctl("put", "--ignore-lease", key, "pawl2-host")
    pawl(etcd.url, "break", "--now", "--foreign", "--yes", "k", code=0)


def test_waiter_whose_lease_ended_queues_again(etcd, job):
    holder = job(etcd.url)
    holder.token()
    paused = job(etcd.url)
    await_entries(etcd, 2)
    paused.pause()
    etcd.etcdctl("lease", "revoke", f"{entries(etcd)[1]['lease']:x}")
    holder.finish()
    successor = job(etcd.url)
    token = successor.token()
    paused.resume()
    await_entries(etcd, 2)
    assert not paused.has_started()
    successor.finish()
    assert paused.token() > token


@pytest.mark.slow
def test_waiter_notices_its_deleted_entry_while_the_lock_stays_held(etcd, job):
    job(etcd.url).token()
    job(etcd.url, "--lease", "10m")
    await_entries(etcd, 2)
    etcd.etcdctl("lease", "revoke", f"{entries(etcd)[1]['lease']:x}")
    await_true(lambda: time.sleep(0.5) or len(entries(etcd)) == 2, "a new entry")


@pytest.mark.parametrize("path, name", [("", "k"), ("/a/b", "/a/b/k")])
def test_pawl_and_etcdctl_lock_exclude_each_other(etcd, job, path, name):
    url = etcd.url.replace("?", path + "?")
    first = job(url)
    first.token()
    foreign = job(url, command=etcd.etcdctl_command("lock", name))
    await_entries(etcd, 2, name)
    last = job(url)
    await_entries(etcd, 3, name)
    assert not foreign.has_started()
    first.finish()
    assert foreign.has_started(TIMEOUT_S)
    assert "k" in listed(url)
    assert "foreign" in pawl(url, "show", "--json", "k").out
    assert not last.has_started()
    foreign.terminate()
    last.token()


def test_waiter_is_notified_through_the_grpc_proxy(actor):
    """A waiter that is not notified times out, because it polls less often than that."""
    with Etcd(proxy=True) as etcd:
        holder, waiter = actor(etcd.url), actor(etcd.url)
        for name in ("a", "b", "c"):
            holder.hold(name, key=name)
            waiter.acq(name, key=name, wait=4000)
            await_entries(etcd, 2, f"{name}/")
            holder.release(name)
            assert waiter.got(name).result == "PAWL_OK"


def test_names_with_a_slash_or_its_escape_are_independent(etcd, actor):
    client = actor(etcd.url)
    for name in ("k/a", "k%2Fa", "k"):
        assert client.acquire(name, key=name, wait=0) == "PAWL_OK"


def test_application_keys_are_not_locks(etcd):
    etcd.etcdctl("put", "k/1", "data")
    for command in (["run", "k", "--", "true"], ["run", "-n", "k", "--", "true"], ["show", "k"]):
        assert "other keys" in pawl(etcd.url, *command, code=REFUSED).err
    assert "k" not in listed(etcd.url)
    assert len(entries(etcd)) == 1


def test_list_reads_several_pages(etcd, job):
    for page in range(10):
        puts = "".join(f"put a{page}-{i} data\n" for i in range(120))
        subprocess.run(
            etcd.etcdctl_command("txn"),
            input=f"\n{puts}\n\n",
            text=True,
            check=True,
            stdout=subprocess.DEVNULL,
        )
    job(etcd.url).token()
    assert "k" in listed(etcd.url)


def test_dead_and_silent_endpoints_are_skipped(etcd):
    dead = f"etcd://127.0.0.1:{free_port()}"
    assert "refused" in try_lock(dead, code=UNREACHABLE).err
    with socket.create_server(("127.0.0.1", 0)) as silent:
        pawl(
            f"{dead},127.0.0.1:{silent.getsockname()[1]},{etcd.members[0].address}",
            "run",
            "k",
            "--",
            "true",
            code=0,
        )


def enable_auth(etcd, *flags):
    for command in (
        "user add root:root",
        "user grant-role root root",
        "user add app:S3CRET",
        "role add locks",
        "role grant-permission locks --prefix readwrite /locks/",
        "user grant-role app locks",
        "auth enable",
    ):
        etcd.etcdctl(*flags, *command.split())


def test_password_authentication_and_token_refresh(job):
    with Etcd(options=["--bcrypt-cost=4"]) as etcd:
        url = f"etcd://app:S3CRET@{etcd.members[0].address}/locks?{PATIENT}"
        early = job(url)
        early.token()
        enable_auth(etcd)
        early.finish()
        for wrong, reason in [
            (url.replace("S3CRET", "S3CRET2"), "authentication failed"),
            (url.replace("app:S3CRET@", ""), "user name is empty"),
            (url.replace("/locks", "/other"), "permission denied"),
        ]:
            message = try_lock(wrong, code=DENIED).err
            assert reason in message and "S3CRET" not in message
        holder = job(url)
        token = holder.token()
        waiter = job(url)
        await_true(
            lambda: (
                etcd.etcdctl("--user=root:root", "get", "--prefix", "/locks/").count("pawl2") == 2
            ),
            "the waiter is queued",
        )
        for change in ("disable", "enable"):  # invalidates all tokens
            etcd.etcdctl("--user=root:root", "auth", change)
        holder.finish()
        assert waiter.token() > token
        assert "k" in listed(url)


def test_next_login_uses_a_rotated_password(actor, tmp_path):
    with Etcd(options=["--bcrypt-cost=4"]) as etcd:
        enable_auth(etcd)
        (file := tmp_path / "password").write_text("S3CRET")
        client = actor(f"etcd://app@{etcd.members[0].address}/locks?password_file={file}&{PATIENT}")
        client.hold("a")
        file.write_text("NEW")
        for command in ("delete app", "add app:NEW", "grant-role app locks"):
            etcd.etcdctl("--user=root:root", "user", *command.split())
        assert client.acquire("b", key="other") == "PAWL_OK"
        assert client.holds("a") and client.release("a") == "PAWL_OK"


def test_tls_with_a_client_certificate_as_the_user(tmp_path):
    cert, key = tmp_path / "cert.pem", tmp_path / "key.pem"
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-nodes",
            "-subj",
            "/CN=app",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
            "-out",
            cert,
            "-keyout",
            key,
        ],
        check=True,
        capture_output=True,
    )
    with Etcd(
        options=[
            f"--cert-file={cert}",
            f"--key-file={key}",
            f"--trusted-ca-file={cert}",
            "--client-cert-auth",
            "--bcrypt-cost=4",
        ]
    ) as etcd:
        enable_auth(etcd, f"--cacert={cert}", f"--cert={cert}", f"--key={key}")
        url = f"{etcd.url}/locks?{PATIENT}"
        trust, identity = f"&ca_file={cert}", f"&cert_file={cert}&key_file={key}"
        try_lock(url + trust + identity, code=0)
        assert "server's certificate" in try_lock(url + identity, code=DENIED).err
        refused = try_lock(url + trust)  # a reset can hide the alert, and looks like an outage
        assert refused.code in (DENIED, UNREACHABLE) and "client certificate" in refused.err
        assert "etcds://" in try_lock(url.replace("etcds", "etcd"), code=UNREACHABLE).err


def test_doctor_reports_members_compaction_and_the_guarantee(etcd):
    report = pawl(etcd.url, "doctor", code=1).out
    assert "0 may fail" in report and "never been compacted" in report and "majority" in report
    pawl(etcd.url, "doctor", "--production", code=2)
    etcd.etcdctl("compact", try_lock(etcd.url).out.strip())
    assert "has been compacted" in pawl(etcd.url, "doctor", "--production", code=1).out


def test_order_service_moves_from_redis_on_the_same_database(etcd, redis, tmp_path):
    """The procedure in docs/backends/others.md."""

    def submit(url):
        with Instance(tmp_path, url, "orders") as instance:
            return instance.submit("order-1").outcome

    assert submit(redis.url) == "created"
    with contextlib.closing(sqlite3.connect(tmp_path / "orders.db")) as database:
        (largest,) = database.execute("SELECT max(token) FROM pawl_fence").fetchone()
        database.executescript("DELETE FROM orders")  # so that the fenced order is written again
    assert submit(etcd.url) == "503 stale_token"
    pawl(None, "--url", etcd.url, "init", "--token-offset", str(largest), code=0)
    assert submit(etcd.url) == "created"
    pawl(etcd.url, "init", "--token-offset", "5", code=0)
    assert int(try_lock(etcd.url).out) > largest


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_holder_and_waiter_survive_the_loss_of_their_leader(job, fault):
    with Etcd(size=3, options=["--heartbeat-interval=50", "--election-timeout=500"]) as etcd:
        leader = etcd.leader()
        url = etcd.url_of(*sorted(etcd.members, key=lambda member: member is not leader))
        holder = job(url, "--lease", "10s", "--grace", "100ms")
        token = holder.token()
        waiter = job(url, "--lease", "10s")
        await_entries(etcd, 2)
        getattr(leader, fault)()
        assert not waiter.has_started(11)
        if fault == "pause":  # By its clock, every lease that it knows has now expired.
            leader.resume()
            assert not waiter.has_started(2)
        holder.finish()
        assert waiter.token() == token + 1, "the waiter kept its entry"


@pytest.mark.slow
def test_minority_grants_nothing_and_the_holder_is_stopped(job):
    with Etcd(size=3) as etcd:
        leader = etcd.leader()
        holder = job(etcd.url_of(leader), "--lease", "3s")
        token = holder.token()
        followers = [member for member in etcd.members if member is not leader]
        for member in followers:
            member.kill()
        assert holder.wait(TIMEOUT_S) == LOST
        assert "no leader" in try_lock(etcd.url, code=UNREACHABLE).err
        followers[0].start()
        assert job(etcd.url).token() > token


def test_deletion_in_another_lock_grants_nothing(etcd, actor):
    """The proxy attaches the waiter's watch to another lock, which has the same holder."""
    holder, is_misrouted = actor(etcd.url), threading.Event()
    for key in ("right", "wrong"):
        holder.hold(key, key=key, owner=OWNER)

    def change(_, to_server, data):
        if to_server and re.search(rb"\n.\n\x06right/\x12\x06right0\x2a", data, re.S):
            is_misrouted.set()
            return data.replace(b"right", b"wrong")
        return data

    with Proxy(etcd.members[0].port) as proxy:
        proxy.change = change
        waiter = actor(f"etcd://127.0.0.1:{proxy.port}?{PATIENT}")
        waiter.acq("w", key="right", wait=2000)
        assert is_misrouted.wait(TIMEOUT_S)
        time.sleep(0.2)  # The server confirms a watch in a message that the proxy cannot parse.
        holder.release("wrong")
        assert waiter.got("w").result == "PAWL_EBUSY"


# ---- Shared leases ----


def share_a_lease(client, name="other"):
    """The client's next locks of this length get the same lease."""
    client.hold(name, key=name, lease=LONG_MS)


@pytest.mark.parametrize("how", ["release", "break", "reentry"])
def test_lock_that_leaves_a_shared_lease_spares_the_others(etcd, actor, how):
    client = actor(etcd.url)
    share_a_lease(client)
    client.hold("k", lease=LONG_MS, owner=OWNER)
    assert lease_of(etcd, "k") == lease_of(etcd, "other")
    if how == "release":
        client.release("k")
    elif how == "break":
        pawl(etcd.url, "break", "--now", "--yes", "k", code=0)
    else:
        pawl(etcd.url, "run", "--owner", OWNER, "k", "--", "true", code=0)
    try_lock(etcd.url, "other", code=BUSY)


def test_holder_counts_only_the_rest_of_a_shared_lease(etcd, actor):
    client = actor(etcd.url)
    share_a_lease(client)
    time.sleep(1)
    client.hold("k", lease=LONG_MS)
    first_ms, second_ms = (int(client.query("remaining", name)[0]) for name in ("other", "k"))
    assert lease_of(etcd, "k") == lease_of(etcd, "other")
    assert second_ms <= first_ms + 100  # The drift margin is smaller for a shorter time.


def test_acquire_and_release_take_one_request_each(etcd, actor):
    client = actor(etcd.url)
    share_a_lease(client)
    before = etcd.members[0].traffic()[0]
    for i in range(20):
        client.hold(f"k{i}", lease=LONG_MS)
        client.release(f"k{i}")
    assert etcd.members[0].traffic()[0] - before == 40


def test_locks_that_are_acquired_together_have_different_tokens(etcd, actor):
    assert len({event.token for event in actor(etcd.url).hold_many(100, LONG_MS)}) == 100


def test_lease_has_a_limited_number_of_keys(etcd, actor):
    """With authentication, the cost of a write grows with that number."""
    actor(etcd.url).hold_many(300, LONG_MS)
    keys_by_lease = collections.Counter(entry["lease"] for entry in entries(etcd, "k"))
    assert sorted(keys_by_lease.values()) == [44, 128, 128]


@pytest.mark.parametrize("delay", [False, True])
def test_interrupted_acquire_leaves_no_orphan_on_a_shared_lease(etcd, actor, delay):
    with CuttingProxy(etcd, delay=delay) as proxy:
        client = actor(proxy.url)
        share_a_lease(client)
        proxy.marker = b"pawl2 "
        assert client.acquire("k", lease=LONG_MS) == "PAWL_OK"
        assert lease_of(etcd, "k") != lease_of(etcd, "other"), "a late abort could match this entry"
        client.release("k")
        await_true(lambda: entries(etcd, "pawl:aborted-"), "the abort")
        if delay:
            proxy.deliver()
    assert not entries(etcd)
    try_lock(etcd.url, "other", code=BUSY)


def test_late_abort_of_an_acquire_spares_the_granted_lock(etcd, actor):
    """The entry is created without a reply. The request to undo that arrives after the grant."""
    with CuttingProxy(etcd) as first, CuttingProxy(etcd, delay=True, through=first) as second:
        client = actor(second.url)
        share_a_lease(client)
        first.marker = second.marker = b"pawl:aborted-"
        assert client.acquire("k", lease=LONG_MS) == "PAWL_OK"
        second.deliver()
        await_true(lambda: entries(etcd, "pawl:aborted-"), "the abort")
    try_lock(etcd.url, code=BUSY)


def test_reentry_does_not_move_a_lock_to_a_lease_that_ends_earlier(etcd, actor):
    inner, outer = actor(etcd.url), actor(etcd.url)
    share_a_lease(inner)
    outer.hold("k", lease=LONG_MS, owner=OWNER)
    inner.hold("k", lease=LONG_MS, owner=OWNER)
    assert lease_of(etcd, "k") != lease_of(etcd, "other")


def test_lease_that_is_lengthened_for_another_process_is_private(etcd, actor):
    inner, outer = actor(etcd.url), actor(etcd.url)
    outer.hold("k", lease=LONG_MS, owner=OWNER)
    inner.hold("k", lease=LONG_MS // 2, owner=OWNER)
    share_a_lease(inner)
    assert lease_of(etcd, "k") != lease_of(etcd, "other")


@pytest.mark.parametrize("how", ["no_renew", "extend"])
def test_full_lease_is_private_and_revoked_at_release(etcd, actor, how):
    client = actor(etcd.url)
    share_a_lease(client)
    flags = {"no_renew": NO_RENEW, "extend": 0}[how]
    assert client.acquire("k", lease=LONG_MS, flags=flags) == "PAWL_OK"
    if how == "extend":
        client.query("extends", "k", 3)
    assert lease_of(etcd, "k") != lease_of(etcd, "other")
    client.release("k")
    await_true(lambda: leases(etcd) == {lease_of(etcd, "other")}, "the revocation")


def test_many_lease_lengths_leave_few_leases_behind(etcd, actor):
    client = actor(etcd.url)
    for i in range(30):
        client.hold(f"k{i}", lease=LONG_MS - 1000 * i)
        client.release(f"k{i}")
    await_true(lambda: len(leases(etcd)) <= 8, "the revocations")


def test_lease_from_before_a_freeze_is_not_reused(etcd, actor, tmp_path, monkeypatch):
    (clock := tmp_path / "clock").write_bytes(struct.pack("q", 0))
    with monkeypatch.context() as patch:
        for name, value in preload("lib/libclock_shim.so", tmp_path).items():
            patch.setenv(name, value)
        patch.setenv("PAWL_CLOCK_FILE", str(clock))
        client = actor(etcd.url)
    share_a_lease(client)
    old = lease_of(etcd, "other")
    with clock.open("r+b") as file:
        file.write(struct.pack("q", 300 * 10**9))
    client.hold("k", lease=LONG_MS)
    assert lease_of(etcd, "k") != old


@pytest.mark.parametrize("wait_ms", [0, 5000])
def test_shared_lease_that_has_vanished_is_replaced(etcd, actor, wait_ms):
    client = actor(etcd.url)
    share_a_lease(client)
    etcd.etcdctl("lease", "revoke", f"{lease_of(etcd, 'other'):x}")
    assert client.acquire("k", lease=LONG_MS, wait=wait_ms) == "PAWL_OK"


def test_application_keys_get_no_entry_on_a_shared_lease(etcd, actor):
    client = actor(etcd.url)
    share_a_lease(client)
    etcd.etcdctl("put", "k/1", "data")
    assert client.acquire("k", lease=LONG_MS) == "PAWL_EWRONGTYPE"
    assert len(entries(etcd, "")) == 2 and entries(etcd, "other/")


def test_lock_needs_no_permission_for_the_others_on_its_lease(actor):
    """Recent versions of etcd check all keys of the lease that a transaction names."""
    with Etcd(options=["--bcrypt-cost=4"]) as etcd:
        for command in (
            "user add root:root",
            "user grant-role root root",
            "user add app:S3CRET",
            "role add locks",
            "user grant-role app locks",
            "role grant-permission locks --prefix readwrite pawl:",
            "role grant-permission locks --prefix readwrite k",
            "role grant-permission locks --prefix readwrite other/",
            "auth enable",
        ):
            etcd.etcdctl(*command.split())
        url = f"etcd://app:S3CRET@{etcd.members[0].address}?{PATIENT}"
        client = actor(url)
        share_a_lease(client)
        client.hold("k1", key="k1", lease=LONG_MS)
        etcd.etcdctl("--user=root:root", "role", "revoke-permission", "locks", "--prefix", "other/")
        pawl(url, "break", "--yes", "k1", code=0)
        assert client.acquire("k2", key="k2", lease=LONG_MS) == "PAWL_OK"


def test_graceful_break_keeps_the_lease(etcd, actor):
    actor(etcd.url).hold("k", lease=LONG_MS)
    lease = lease_of(etcd, "k")
    pawl(etcd.url, "break", "--yes", "k", code=0)
    assert lease_of(etcd, "k") == lease


def test_crashed_holders_locks_end_with_their_lease(etcd, actor):
    """etcd expires leases at a limited rate, so there must be few of them."""
    client, successor = actor(etcd.url), actor(etcd.url)
    client.hold_many(300, 3000)
    client.kill()
    assert len(leases(etcd)) < 60
    assert successor.acquire("k", key="k150", wait=15000) == "PAWL_OK"


def test_lease_is_rounded_up_to_seconds(etcd, actor):
    actor(etcd.url).hold("k", lease=60_001)
    assert "TTL(61s)" in etcd.etcdctl("lease", "timetolive", f"{lease_of(etcd, 'k'):x}")


@pytest.mark.parametrize("same_client", [False, True])
def test_shared_lease_that_replaces_a_private_one_is_not_revoked(etcd, actor, same_client):
    outer = actor(etcd.url)
    inner = outer if same_client else actor(etcd.url)
    share_a_lease(inner)
    assert outer.acquire("outer", flags=NO_RENEW, owner=OWNER) == "PAWL_OK"
    inner.hold("inner", lease=LONG_MS, owner=OWNER)
    assert lease_of(etcd, "k") == lease_of(etcd, "other")
    inner.release("inner")
    outer.release("outer")
    try_lock(etcd.url, "other", code=BUSY)


def test_invalid_offset_refuses_acquires_and_changes_nothing(etcd, actor):
    inner, outer = actor(etcd.url), actor(etcd.url)
    outer.hold("k", owner=OWNER)
    etcd.etcdctl("put", "pawl:token-offset", "text")
    for key in ("k", "free"):
        assert inner.acquire(key, key=key, lease=LONG_MS, owner=OWNER) == "PAWL_EVERSION"
    await_entries(etcd, 0, "free/")
    assert entries(etcd)


# ---- Late messages ----

DATA, HEADERS, RST_STREAM, END_STREAM = 0, 1, 3, 1  # HTTP/2's frame types, and a flag
# Patterns of messages. They follow the encoding of etcd.proto.
LEASE_GRANT = rb"^.{5}\x08\x90\x1c$"  # for LONG_MS
WATCH = rb"^.{5}\n.\n.k/"
WATCH_CREATED = rb"\x18\x01$"
DELETION = rb"\x08\x01\x12.\n.k/"
LIST = rb"k/.*token-offset"
CREATE = rb"pawl:aborted-.*pawl2 "
ABORT = rb"pawl:aborted-(?!.*pawl2 )"


class Delay:
    """The next message that matches the pattern, and those behind it in the same call."""

    def __init__(self, proxy, pattern, to_server):
        self.proxy, self.pattern, self.to_server = proxy, pattern, to_server
        self.call, self.frames = None, b""

    def wait(self):
        """Returns the client's socket and the server's."""
        await_true(lambda: self.frames, f"a message with {self.pattern}")
        return self.proxy.pairs[self.call[0]]

    def fail(self):
        """End the call for the client only."""
        self.wait()[0].sendall(struct.pack(">xHBx4s4x", 4, RST_STREAM, self.call[1]))

    def deliver(self):
        sink = self.wait()[self.to_server]
        with self.proxy.lock:
            self.proxy.delays.remove(self)
            sink.sendall(self.frames)

    def complete(self):
        self.deliver()
        await_true(lambda: self.call in self.proxy.completed, "the reply")


class DelayingProxy(Proxy):
    """Delays single gRPC calls, while the others on the connection continue."""

    def __init__(self, etcd):
        super().__init__(etcd.members[0].port)
        self.delays, self.completed, self.lock = [], set(), threading.Lock()
        self.url = f"etcd://127.0.0.1:{self.port}?{PATIENT}"

    def delay(self, pattern, to_server=True):
        self.delays.append(delay := Delay(self, pattern, to_server))
        return delay

    def receive(self, source):
        header = source.recv(9, socket.MSG_WAITALL)
        is_preface = header.startswith(b"PRI")
        length = 15 if is_preface else int.from_bytes(header[:3], "big")
        return header + source.recv(length, socket.MSG_WAITALL)

    def change(self, number, to_server, data):
        call = (number, data[5:9])
        if data[3] == HEADERS and data[4] & END_STREAM:
            self.completed.add(call)
        with self.lock:
            for delay in self.delays:
                if data[3] != DATA or delay.to_server != to_server:
                    continue
                if not delay.call and re.search(delay.pattern, data[9:], re.S):
                    delay.call = call
                if delay.call == call:
                    delay.frames += data
                    return b""
        return data


@pytest.fixture
def proxy(etcd):
    with DelayingProxy(etcd) as running:
        yield running


def test_failed_lease_request_is_repeated(proxy, actor):
    client, grant = actor(proxy.url), proxy.delay(LEASE_GRANT)
    client.acq("k", lease=LONG_MS, wait=5000)
    grant.fail()
    assert client.got("k").result == "PAWL_OK"


def test_lease_that_is_shorter_than_requested_is_not_used(etcd, proxy, actor):
    client, grant = actor(proxy.url), proxy.delay(LEASE_GRANT)
    client.acq("k", lease=LONG_MS)
    grant.wait()
    grant.frames = grant.frames[:-1] + b"\x01"  # 144 s
    grant.deliver()
    assert client.got("k").result == "PAWL_OK"
    assert "TTL(3600s)" in etcd.etcdctl("lease", "timetolive", f"{lease_of(etcd, 'k'):x}")


def test_late_create_on_a_private_lease_leaves_no_orphan(etcd, proxy, actor):
    client, create = actor(proxy.url), proxy.delay(b"pawl2 ")
    client.acq("k", lease=LONG_MS, flags=NO_RENEW)
    create.fail()
    assert client.got("k").result == "PAWL_OK"
    client.release("k")
    create.complete()
    await_entries(etcd, 0)


def test_aborted_reentry_spares_the_owners_lock_on_the_same_lease(etcd, proxy, actor):
    inner, outer = actor(proxy.url), actor(etcd.url)
    token = outer.hold("k", owner=OWNER).token
    inner.hold("first", lease=LONG_MS, owner=OWNER)
    inner.release("first")
    create, abort, read = proxy.delay(CREATE), proxy.delay(ABORT), proxy.delay(b"k/")
    inner.acq("second", lease=LONG_MS, owner=OWNER)
    create.fail()
    abort.complete()
    read.deliver()
    assert inner.got("second").token == token


def test_entry_of_a_late_create_is_written_again_before_its_grant(etcd, proxy, actor):
    """The second attempt finds the entry of the first, whose abort is still on its way."""
    client = actor(proxy.url)
    first, second, abort = proxy.delay(CREATE), proxy.delay(CREATE), proxy.delay(ABORT)
    client.acq("k", lease=LONG_MS)
    first.fail()
    second.wait()
    first.complete()
    second.deliver()
    assert client.got("k").result == "PAWL_OK"
    abort.complete()
    try_lock(etcd.url, code=BUSY)


def test_late_deletion_event_does_not_hide_the_owners_next_entry(etcd, proxy, actor):
    holder, client = actor(etcd.url), actor(proxy.url)
    holder.hold("old", owner=OWNER)
    created, deletion = proxy.delay(WATCH_CREATED, False), proxy.delay(DELETION, False)
    client.acq("first")
    created.deliver()
    holder.release("old")
    holder.acq("new", owner=OWNER)
    holder.await_waiters(1)
    client.acq("second")
    client.await_waiters(2)
    listing = proxy.delay(LIST)
    client.cancel("first")
    assert holder.got("new").result == "PAWL_OK"
    listing.wait()
    deletion.deliver()
    listing.complete()
    client.await_waiters(1)
    assert client.cancel("second") == "PAWL_ECANCELED"


@pytest.mark.parametrize("change", ["release", "downgrade"])
def test_reader_notices_a_change_before_its_watch_starts(etcd, proxy, actor, job, change):
    holder, watch = actor(etcd.url), proxy.delay(WATCH)
    holder.hold("k", owner=OWNER)
    if change == "downgrade":
        job(etcd.url, "--shared", "--owner", OWNER).token()
    reader = job(proxy.url, "--shared", "--wait", f"{BEFORE_POLL_MS}ms")
    watch.wait()
    holder.release("k")
    watch.deliver()
    reader.token()


@pytest.mark.parametrize("fault", ["late", "disconnected"])
def test_waiter_notices_a_release_that_its_watch_missed(etcd, proxy, actor, fault):
    holder, waiter, watch = actor(etcd.url), actor(proxy.url), proxy.delay(WATCH)
    holder.hold("k")
    waiter.acq("k", wait=BEFORE_POLL_MS)
    watch.wait()
    holder.release("k")
    if fault == "late":
        watch.deliver()
    else:
        proxy.cut()
    assert waiter.got("k").result == "PAWL_OK"


# ---- Batched renewals ----


def await_renewal_of_all(etcd, prefix, count, *flags):
    """Returns the entries, once this many have been written again."""

    def renewed():
        time.sleep(0.2)
        reply = json.loads(etcd.etcdctl(*flags, "get", "--prefix", prefix, "-w", "json"))
        found = [entry for entry in reply["kvs"] if entry["mod_revision"] > revision]
        return len(found) >= count and found

    revision = etcd.members[0].traffic()[1]
    return await_true(renewed, "the renewals", 30)


def test_renewals_that_are_due_together_take_few_transactions(etcd, actor):
    client = actor(etcd.url)
    client.hold_many(300, 9000)
    renewed = await_renewal_of_all(etcd, "k", 300)
    assert len({entry["mod_revision"] for entry in renewed}) < 60
    assert not client.losses(300)


def test_handoff_after_a_long_wait_renews_the_lease_first(etcd, actor):
    holder, waiter = actor(etcd.url), actor(etcd.url)
    holder.hold("k")
    waiter.acq("k", lease=LONG_MS)
    await_entries(etcd, 2)
    time.sleep(2.1)  # A more recent write would need no confirmation.
    holder.release("k")
    assert waiter.got("k").result == "PAWL_OK"
    assert entries(etcd)[0]["version"] == 2


@pytest.mark.parametrize("options", [[], ["--max-txn-ops=4"]], ids=["default", "small-limit"])
def test_broken_locks_do_not_fail_their_batch(actor, options):
    with Etcd(options=options) as etcd:
        client = actor(f"{etcd.url}?{PATIENT}")
        client.hold_many(300, 9000)
        pawl(etcd.url, "break", "--now", "--yes", "k7", code=0)
        pawl(etcd.url, "break", "--yes", "k200", code=0)
        client.await_check("h7", "PAWL_ELOST_TAKEN")
        client.await_check("h200", "PAWL_ELOST_REVOKED")
        assert client.losses(300).keys() == {7, 200}
        assert client.failed_renewals() == 0


def test_denied_lock_changes_nothing_and_does_not_fail_its_batch(actor):
    root = "--user=root:root"
    with Etcd(options=["--bcrypt-cost=4"]) as etcd:
        for command in (
            "user add root:root",
            "user grant-role root root",
            "user add app:S3CRET",
            "role add locks",
            "user grant-role app locks",
            "role grant-permission locks --prefix readwrite pawl:",
            "role grant-permission locks --prefix readwrite k0/",
            "role grant-permission locks readwrite k1 l",
            "auth enable",
        ):
            etcd.etcdctl(*command.split())
        client = actor(f"etcd://app:S3CRET@{etcd.members[0].address}?{PATIENT}")
        revision = etcd.members[0].traffic()[1]
        for name in "abc":
            assert client.acquire(name, key="denied", lease=LONG_MS) == "PAWL_ENOPERM"
        assert etcd.members[0].traffic()[1] == revision
        await_true(lambda: len(leases(etcd, root)) == 1, "the revocation of all private leases")

        client.hold_many(50, 9000)
        etcd.etcdctl(root, "role", "revoke-permission", "locks", "--prefix", "k0/")
        await_renewal_of_all(etcd, "k", 49, root)
        assert client.losses(50).keys() <= {0}


def test_request_that_is_too_large_is_not_undone(actor):
    """An undo would end the use of the shared lease, so that each acquire leaves a lease behind."""
    with Etcd(options=["--max-request-bytes=800"]) as etcd:
        client = actor(f"{etcd.url}?{PATIENT}")
        for name in "abc":
            assert client.acquire(name, key="k" * 500, lease=LONG_MS, wait=0) == "PAWL_ESERVER"
        assert len(leases(etcd)) == 1


@pytest.mark.slow
def test_many_locks_survive_a_paused_leader(actor):
    """By its own clock, every lease that the leader knows expires during the pause."""
    with Etcd(size=3, options=["--heartbeat-interval=50", "--election-timeout=500"]) as etcd:
        leader = etcd.leader()
        client = actor(etcd.url_of(*sorted(etcd.members, key=lambda member: member is not leader)))
        client.hold_many(300, 15000)
        leader.pause()
        time.sleep(16)
        leader.resume()
        time.sleep(2)
        await_renewal_of_all(etcd, "k", 300)
        assert not client.losses(300)
