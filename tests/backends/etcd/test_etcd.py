"""etcd: lost replies, leader changes, authentication, etcdctl lock, and moving from Redis."""
import base64
import contextlib
import json
import re
import socket
import sqlite3
import subprocess
import threading
import time

import pytest

from cases import TIMEOUT_S, await_true
from orders_harness import Instance
from pawl_cli import BUSY, DENIED, LOST, REFUSED, UNREACHABLE, pawl, try_lock
from proxy import Proxy, shut_down
from stores.base import free_port
from stores.etcd import Etcd

PATIENT = "command_timeout=10s&connect_timeout=10s&release_timeout=10s"


@pytest.fixture
def etcd():
    with Etcd() as running:
        running.url += f"?{PATIENT}"
        yield running


def entries(etcd, prefix="k/"):
    reply = etcd.etcdctl("get", "--prefix", prefix, "--sort-by=CREATE", "-w", "json")
    return json.loads(reply).get("kvs", [])


def listed(url):
    return [row["key"] for row in json.loads(pawl(url, "ls", "--json", code=0).out)]


def await_entries(etcd, count, prefix="k/"):
    await_true(lambda: len(entries(etcd, prefix)) == count, f"{count} entries")


class CuttingProxy(Proxy):
    """Disconnects the client at the next request that contains `marker`.

    The server gets that request at once, or with `delay` only when deliver() is called.
    """

    def __init__(self, etcd, marker=None, delay=False):
        super().__init__(etcd.members[0].port)
        self.marker, self.delay = marker, delay
        self.held = self.held_number = None
        self.replies, self.delivered = b"", threading.Event()
        self.url = f"etcd://127.0.0.1:{self.port}?{PATIENT}"

    def change(self, number, to_server, data):
        if number == self.held_number:
            self.replies += data
            return b""
        if not (to_server and self.marker and self.marker in data):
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
            frames = frames[9 + int.from_bytes(frames[:3], "big"):]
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
    with CuttingProxy(etcd, b"pawl1 ", delay) as proxy:
        try_lock(proxy.url, code=0)
        if delay:
            proxy.deliver()
    assert not entries(etcd)


@pytest.mark.parametrize("delay", [False, True])
def test_interrupted_release_is_repeated_and_spares_the_owners_next_lock(etcd, job, delay):
    owner = ["--owner", "ab" * 16]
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
        proxy.marker = b"pawl1 "
        await_true(lambda: proxy.held, "the renewal")
        await_true(lambda: entries(etcd)[0]["version"] >= 3, "the second attempt")
        holder.finish()


def test_revoking_a_lease_after_its_renewal_keeps_the_lock(etcd, job):
    """This is what a leader does when it resumes after a pause."""
    holder = job(etcd.url, "--lease", "4s")
    holder.token()
    old = entries(etcd)[0]["lease"]
    await_true(lambda: time.sleep(0.3) or f"{old:x}" not in etcd.etcdctl("lease", "list"),
               "the first lease is revoked")
    try_lock(etcd.url, code=BUSY)
    holder.finish()


def test_reentry_from_another_process_never_shortens_the_lease(etcd, job):
    owner = ["--owner", "ab" * 16]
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
    owner = ["--owner", "ab" * 16]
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
    entry, = entries(etcd)
    key, value = (base64.b64decode(entry[part]).decode() for part in ("key", "value"))
    end_ms = int((time.time() - ended_s_ago) * 1000)
    etcd.etcdctl("put", "--ignore-lease", key, re.sub(r"\d+\n", f"{end_ms}\n", value, count=1))
    try_lock(etcd.url, code=status)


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


def test_application_keys_are_not_locks(etcd):
    etcd.etcdctl("put", "k/1", "data")
    for command in (["run", "k", "--", "true"], ["run", "-n", "k", "--", "true"],
                    ["show", "k"]):
        assert "other keys" in pawl(etcd.url, *command, code=REFUSED).err
    assert "k" not in listed(etcd.url)
    assert len(entries(etcd)) == 1


def test_list_reads_several_pages(etcd, job):
    for page in range(10):
        puts = "".join(f"put a{page}-{i} data\n" for i in range(120))
        subprocess.run(etcd.etcdctl_command("txn"), input=f"\n{puts}\n\n", text=True, check=True,
                       stdout=subprocess.DEVNULL)
    job(etcd.url).token()
    assert "k" in listed(etcd.url)


def test_dead_and_silent_endpoints_are_skipped(etcd):
    dead = f"etcd://127.0.0.1:{free_port()}"
    assert "refused" in try_lock(dead, code=UNREACHABLE).err
    with socket.create_server(("127.0.0.1", 0)) as silent:
        pawl(f"{dead},127.0.0.1:{silent.getsockname()[1]},{etcd.members[0].address}",
             "run", "k", "--", "true", code=0)


def enable_auth(etcd, *flags):
    for command in ("user add root:root", "user grant-role root root", "user add app:S3CRET",
                    "role add locks", "role grant-permission locks --prefix readwrite /locks/",
                    "user grant-role app locks", "auth enable"):
        etcd.etcdctl(*flags, *command.split())


def test_password_authentication_and_token_refresh(job):
    with Etcd(options=["--bcrypt-cost=4"]) as etcd:
        url = f"etcd://app:S3CRET@{etcd.members[0].address}/locks?{PATIENT}"
        early = job(url)
        early.token()
        enable_auth(etcd)
        early.finish()
        for wrong, reason in [(url.replace("S3CRET", "S3CRET2"), "authentication failed"),
                              (url.replace("app:S3CRET@", ""), "user name is empty"),
                              (url.replace("/locks", "/other"), "permission denied")]:
            message = try_lock(wrong, code=DENIED).err
            assert reason in message and "S3CRET" not in message
        holder = job(url)
        token = holder.token()
        waiter = job(url)
        await_true(lambda: etcd.etcdctl("--user=root:root", "get", "--prefix", "/locks/")
                   .count("pawl1") == 2, "the waiter is queued")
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
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-nodes", "-subj", "/CN=app",
                    "-pkeyopt", "ec_paramgen_curve:P-256", "-addext", "subjectAltName=IP:127.0.0.1",
                    "-out", cert, "-keyout", key], check=True, capture_output=True)
    with Etcd(options=[f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={cert}",
                       "--client-cert-auth", "--bcrypt-cost=4"]) as etcd:
        enable_auth(etcd, f"--cacert={cert}", f"--cert={cert}", f"--key={key}")
        url = f"{etcd.url}/locks?{PATIENT}"
        trust, identity = f"&ca_file={cert}", f"&cert_file={cert}&key_file={key}"
        try_lock(url + trust + identity, code=0)
        assert "server's certificate" in try_lock(url + identity, code=UNREACHABLE).err
        assert "client certificate" in try_lock(url + trust, code=UNREACHABLE).err
        assert "etcds://" in try_lock(url.replace("etcds", "etcd"), code=UNREACHABLE).err


def test_doctor_reports_members_compaction_and_the_guarantee(etcd):
    report = pawl(etcd.url, "doctor", code=1).out
    assert "0 may fail" in report and "never been compacted" in report and "majority" in report
    pawl(etcd.url, "doctor", "--production", code=2)
    etcd.etcdctl("compact", try_lock(etcd.url).out.strip())
    assert "has been compacted" in pawl(etcd.url, "doctor", "--production", code=1).out


def test_order_service_moves_from_redis_on_the_same_database(etcd, redis, tmp_path):
    """The procedure in docs/backends/etcd.md."""
    def submit(url):
        with Instance(tmp_path, url, "orders") as instance:
            return instance.submit("order-1").outcome

    assert submit(redis.url) == "created"
    with contextlib.closing(sqlite3.connect(tmp_path / "orders.db")) as database:
        largest, = database.execute("SELECT max(token) FROM pawl_fence").fetchone()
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
        holder.hold(key, key=key, owner="ab" * 16)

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
