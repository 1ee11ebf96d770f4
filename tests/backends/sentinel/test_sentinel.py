"""Discovery and failover with real sentinels."""

import contextlib
import itertools
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import redis_format
from actor import Actor
from cases import await_true
from pawl_cli import REFUSED, pawl, try_lock
from proxy import Proxy
from stores.base import free_port
from stores.redis import make_certificates
from stores.sentinel import SERVICE, Sentinel, Server, data_server, fields

NEVER_MS = 600000  # as down_after_ms: only the test starts a failover
PROBES = itertools.count()


def small(cls=Sentinel, **options):
    return cls(**{"n_replicas": 1, "n_sentinels": 1, "down_after_ms": NEVER_MS, **options})


def with_recovery(store, query):
    """Return a URL with a shorter recovery period than the one that the fixture recorded."""
    url = f"{store.url}?{query}"
    store.primary()("FLUSHALL")
    pawl(url, "init", "--force", code=0)
    store.primary().await_replicas(store.n_replicas)
    return url


def await_switch(actor, server):
    """Wait until the client reads from this server."""
    server("SET", "marker", "x")
    await_true(lambda: actor.query("inspect", "marker")[0] == "PAWL_OK", "the switch")


@pytest.mark.slow
@pytest.mark.parametrize("event", ["crash_primary", "failover"])
def test_holder_and_waiter_survive(event):
    with (
        Sentinel(down_after_ms=1500) as store,
        Actor(store.url) as holder,
        Actor(store.url) as waiter,
    ):
        first = holder.hold("a")
        waiter.acq("b", wait=120000)
        holder.await_waiters(1)
        new = getattr(store, event)()
        await_true(lambda: redis_format.is_reclaimed(new, first.token), "the reclaim")
        assert holder.check("a") == "PAWL_OK" and not waiter.find("got")
        assert holder.release("a") == "PAWL_OK"
        second = waiter.got("b", limit=60)
        assert second.result == "PAWL_OK" and second.token > first.token


@pytest.mark.parametrize("query, overlap", [("", False), ("?recovery_period=0", True)])
def test_failover_that_loses_the_lock(query, overlap, capfd):
    with small() as store, Actor(store.url + query) as holder:
        store.await_monitoring()
        old = store.cut_replication()
        holder.hold("a", lease=120000)
        log = []

        def has_logged(text):  # The log has its own thread.
            log.append(capfd.readouterr().err)
            return text in "".join(log)

        await_true(lambda: has_logged(f"down-after-milliseconds is {NEVER_MS}"), "the warning")
        await_true(
            lambda: has_logged("is shortened to the recovery_period of 30000 ms") != overlap,
            "a warning only about a shortened lease",
        )
        holder.stop()  # so that the other client reaches the new primary first
        old.kill()
        new = store.failover()
        assert new("EXISTS", "k") == 0
        with Actor(store.url + query) as other:
            result = other.acquire_despite_refusals("b", wait=1000)
        assert result == ("PAWL_OK" if overlap else "PAWL_ENOTREADY")
        holder.resume()
        if not overlap:
            await_true(lambda: new("EXISTS", "k"), "the reclaim")
            assert holder.holds("a")


@pytest.mark.slow
@pytest.mark.parametrize("acks, overlap", [(1, False), (0, True)])
def test_holder_partitioned_with_the_old_primary(acks, overlap):
    with small() as store:
        url = with_recovery(store, "recovery_period=3s")
        old = store.primary()
        store.await_monitoring()
        # The holder hears no sentinel, and the sentinel cannot demote the old primary.
        forbid_demotion(old)
        with Actor(f"{old.url}?recovery_period=3s&replica_acks={acks}") as holder:
            holder.hold("a")
            store.failover()
            with Actor(url) as other:
                assert other.acquire("b") == "PAWL_OK"
                assert holder.holds("a") == overlap


@contextlib.contextmanager
def through_proxies(store):
    """Yield a proxy for each sentinel, and a URL with which a client uses only those."""
    with contextlib.ExitStack() as stack:
        proxies = [stack.enter_context(Proxy(sentinel.port)) for sentinel in store.sentinels]
        addresses = [f"127.0.0.1:{proxy.port}" for proxy in proxies]
        mapping = ",".join(map("=".join, zip(store.hosts.split(","), addresses)))
        yield proxies, f"redis+sentinel://{','.join(addresses)}/{SERVICE}?address_map={mapping}"


def await_refusal(actor):
    """The probes overlap, because one that is sent before the refusals begin may get no reply."""

    def is_refused():
        name = f"probe{next(PROBES)}"
        actor.acq(name, key=name, wait=0, hold=0)
        time.sleep(0.3)
        return any(event.result == "PAWL_ENOTREADY" for event in actor.find("got")[n_earlier:])

    n_earlier = len(actor.find("got"))
    await_true(is_refused, "a refusal")


def await_agreement(store, server, age_ms=0):
    await_true(lambda: store.agrees_on(server, age_ms), "agreement")


def forbid_demotion(server):
    server("ACL", "SETUSER", "default", "-slaveof", "-replicaof")


@pytest.mark.slow
@pytest.mark.parametrize("period, overlap", [("3s", False), ("0", True)])
def test_client_cut_off_with_its_primary(period, overlap):
    with small(n_sentinels=3) as store, through_proxies(store) as (proxies, proxied):
        url = with_recovery(store, f"recovery_period={period}")
        store.await_monitoring()
        forbid_demotion(store.primary())
        with Actor(f"{proxied}&recovery_period={period}") as holder:
            store.cut_replication()
            holder.hold("a")
            for proxy in proxies:
                proxy.partitioned = True
            store.failover()
            with Actor(url) as other:
                assert other.acquire("b") == "PAWL_OK"
                assert holder.holds("a") == overlap
                assert holder.acquire("c", key="other", wait=0) == (
                    "PAWL_OK" if overlap else "PAWL_ENOTREADY"
                )


def test_late_grant_is_not_accepted_without_a_majority():
    with (
        small(n_replicas=0) as store,
        Proxy(store.primary().port) as proxy,
        Actor(
            f"{store.url}?command_timeout=60s&connect_timeout=500ms&address_map="
            f"127.0.0.1:{store.primary().port}=127.0.0.1:{proxy.port}"
        ) as actor,
    ):
        actor.hold("loads-the-script", key="other")
        proxy.silent = True
        actor.acq("late")
        store.sentinels[0].pause()
        await_refusal(actor)
        proxy.silent = False
        await_true(lambda: store.servers[0]("EXISTS", "k"), "the grant")
        assert actor.query("inspect", "k")[0] == "PAWL_OK"  # its reply follows that of the grant
        assert not actor.find("got", "late")
        store.sentinels[0].resume()
        assert actor.got("late").result == "PAWL_OK"


@pytest.mark.slow
def test_primary_that_is_chosen_again_recovers():
    """It was never demoted, so only the epoch shows that another server has granted locks."""
    with small(n_sentinels=3) as store:
        url = with_recovery(store, "recovery_period=1s")
        first = store.primary()
        forbid_demotion(first)
        await_agreement(store, store.failover())
        pawl(url, "run", "k", "--", "true", code=0)
        # Now nothing but the epoch gives a script a reason to update the marker.
        try_lock(first.url + "?recovery_period=30s", code=0)
        for i, sentinel in enumerate(store.sentinels):  # A peer announces another failover.
            peer = f"127.0.0.1,{store.sentinels[i - 1].port},{(i - 1) % 3:040}"
            hello = f"{peer},9,{SERVICE},127.0.0.1,{first.port},9"
            sentinel("PUBLISH", "__sentinel__:hello", hello)
        await_agreement(store, first)
        assert "grants no locks" in try_lock(store.url, code=REFUSED).err


@pytest.mark.slow
def test_time_without_clients_counts_toward_the_period():
    def await_idle_period(server):
        await_agreement(store, server, 3500)
        await_true(lambda: server.uptime_s() > 4, "an uptime above the period")

    with small(is_initialized=False) as store:
        url = store.url + "?recovery_period=1s"
        await_idle_period(store.primary())
        try_lock(url, code=0)
        promoted = store.failover()
        period_s = promoted.uptime_s() - 3  # with the margin, this is just below the uptime
        try_lock(f"{store.url}?prefix=at-once:&recovery_period={period_s}s", code=REFUSED)
        await_idle_period(promoted)
        try_lock(url, code=0)
        pawl(url + "&prefix=new:", "init", code=0)
        promoted("FLUSHALL")
        try_lock(url, code=REFUSED)


@pytest.mark.slow
def test_connections_of_the_sentinels_prove_a_longer_idle_time():
    """The period is longer than the time since the sentinel's last INFO."""
    with small(n_replicas=0, is_initialized=False) as store:
        server, query = store.primary(), "?recovery_period=9s"
        await_agreement(store, server, 12500)
        await_true(lambda: server.uptime_s() > 12, "an uptime above the period")
        server("ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "-client")
        try_lock(store.url.replace("//", "//app:pw@") + query + "&prefix=denied:", code=REFUSED)
        try_lock(store.url + query, code=0)


@pytest.mark.slow
def test_swapped_database_recovers_like_a_flushed_one():
    with small(n_replicas=0, is_initialized=False) as store:
        url, server = store.url + "?recovery_period=1s", store.primary()
        await_agreement(store, server, 3500)
        await_true(lambda: server.uptime_s() > 4, "an uptime above the period")
        try_lock(url, code=0)
        server("SWAPDB", 0, 1)
        try_lock(url, code=REFUSED)


class BehindOneAddress(Sentinel):
    """The sentinels monitor a proxy, whose target can change like that of a host name."""

    def configure(self):
        super().configure()
        self.address = Proxy(self.servers[0].port)
        for sentinel in self.sentinels:
            sentinel.config.write_text(
                sentinel.config.read_text().replace(
                    f"127.0.0.1 {self.servers[0].port} ", f"127.0.0.1 {self.address.port} "
                )
            )


def disconnect_sentinels(server):
    for line in server("CLIENT", "LIST").decode().splitlines():
        if "name=sentinel-" in line:
            server("CLIENT", "KILL", "ID", line.split()[0].removeprefix("id="))


@pytest.mark.slow
def test_new_process_at_the_primarys_address(tmp_path):
    """The old process keeps serving the holder. The new one has run for longer than a recovery."""
    with (
        data_server(tmp_path / "new") as new,
        small(BehindOneAddress, n_replicas=0, is_initialized=False) as store,
        store.address,
    ):
        old, url = store.servers[0], store.url + "?recovery_period=5s"
        await_agreement(store, old)
        pawl(url, "init", "--force", code=0)
        with Actor(url) as holder:
            holder.hold("a")
            await_true(lambda: new.uptime_s() > 8, "an uptime above the period")
            store.address.target = new.port
            disconnect_sentinels(old)
            with Actor(url) as other:
                other.acq("free", key="free")
                await_agreement(store, new)
                named_at = time.monotonic()
                assert other.got("free").at > named_at + 5
                assert (other.acquire("b", wait=0) == "PAWL_OK") != holder.holds("a")
                holder.hold("c", key="follows")
                assert new("EXISTS", "follows")


def stop_reading_run_ids(store):
    store.sentinels[0]("SENTINEL", "SET", SERVICE, "rename-command", "INFO", "PING")


def announce_failover(store, server):
    """The sentinel then never learns a run id."""
    stop_reading_run_ids(store)
    store.announce(server, epoch=9)


def promote(server):
    server("REPLICAOF", "NO", "ONE")
    return server


@pytest.mark.slow
def test_promoted_replica_is_used_before_the_sentinels_know_its_run_id():
    with small() as store, Actor(store.url) as holder:
        token = holder.hold("a").token
        new = promote(store.servers[1])
        announce_failover(store, new)
        await_true(lambda: redis_format.is_reclaimed(new, token), "the reclaim")
        assert "grants no locks" in try_lock(store.url, "other", code=REFUSED).err
        assert fields(store.sentinels[0]("SENTINEL", "MASTER", SERVICE))["runid"] == ""


@pytest.mark.slow
@pytest.mark.parametrize("impostor", ["new", "restarted from a snapshot", "former primary"])
def test_other_process_is_not_taken_for_the_promoted_replica(impostor):
    with small() as store:
        store.await_monitoring()
        server = store.servers[1]
        if impostor == "former primary":
            store.failover()
            try_lock(store.url, code=REFUSED)  # writes the marker
        else:
            promote(server)("SAVE")
            server("CONFIG", "REWRITE")
            if impostor == "new":
                server.restart_empty()
            else:
                server.restart()
        announce_failover(store, server)
        assert "name this server process" in try_lock(store.url, code=REFUSED).err


@pytest.mark.slow
def test_release_starts_no_recovery_on_a_process_that_is_not_named():
    with small(n_replicas=0) as store, Actor(store.url) as holder:
        holder.hold("a")
        stop_reading_run_ids(store)
        store.servers[0].restart_empty()
        await_refusal(holder)
        assert holder.release("a") != "PAWL_OK"
        assert store.servers[0]("DBSIZE") == 0


@pytest.mark.slow
def test_recovery_of_another_process_does_not_count_from_the_failover(tmp_path):
    """Until the sentinel named it, its vote counted for the promoted replica."""
    with data_server(tmp_path / "new") as new, small() as store:
        sentinel = store.sentinels[0]
        await_agreement(store, store.servers[0])
        announce_failover(store, new)
        sentinel("SENTINEL", "SET", SERVICE, "rename-command", "INFO", "INFO")
        await_agreement(store, new)  # 10 s after its first INFO
        assert "grants no locks" in try_lock(store.url + "?recovery_period=4s", code=REFUSED).err


@pytest.mark.slow
def test_reset_of_the_sentinels_does_not_bring_back_a_replaced_process(tmp_path):
    """With address_map, the client keeps reaching that process, as it would with stale DNS."""
    with (
        data_server(tmp_path / "new") as new,
        small() as store,
        Proxy(store.servers[1].port) as address,
    ):
        old = promote(store.servers[1])
        store.announce(address, epoch=9)
        pawl(store, "init", "--force", code=0)
        with Actor(
            f"{store.url}?address_map=127.0.0.1:{address.port}=127.0.0.1:{old.port}"
        ) as actor:
            actor.hold("a")
            address.target = new.port
            disconnect_sentinels(old)
            await_agreement(store, new)
            await_refusal(actor)
            stop_reading_run_ids(store)
            store.sentinels[0]("SENTINEL", "RESET", SERVICE)
            assert actor.acquire_despite_refusals("b", key="other", wait=3000) == "PAWL_ENOTREADY"


class WithStuckReplica(Sentinel):
    def configure(self):
        super().configure()
        self.servers[2].argv += ["--replica-priority", "0"]


@pytest.mark.slow
def test_leader_of_an_unfinished_failover_names_the_new_process():
    """The second replica cannot be reconfigured, so the only sentinel stays in the failover."""
    with small(WithStuckReplica, n_replicas=2) as store:
        forbid_demotion(store.servers[2])
        sentinel = store.sentinels[0]
        sentinel("SENTINEL", "SET", SERVICE, "failover-timeout", NEVER_MS)
        await_true(
            lambda: (
                len(
                    [
                        replica
                        for replica in sentinel("SENTINEL", "REPLICAS", SERVICE)
                        if fields(replica)["runid"]
                    ]
                )
                == 2
            ),
            "monitoring",
        )
        with Actor(store.url) as holder:
            token = holder.hold("a").token
            new = store.failover()
            await_true(lambda: redis_format.is_reclaimed(new, token), "the reclaim")
            assert (
                "failover_in_progress" in fields(sentinel("SENTINEL", "MASTER", SERVICE))["flags"]
            )


def test_other_sentinels_are_discovered():
    with (
        small(n_sentinels=3) as store,
        Proxy(store.sentinels[2].port) as proxy,
        Actor(f"redis+sentinel://127.0.0.1:{proxy.port}/{SERVICE}") as actor,
    ):
        actor.hold("a")
        proxy.partitioned = True
        await_switch(actor, store.failover())


@pytest.mark.slow
def test_outage_of_the_sentinels_is_known_until_it_ends():
    with small(n_replicas=0) as store, Actor(store.url + "?connect_timeout=1s") as actor:
        actor.hold("a")
        store.sentinels[0].pause()
        time.sleep(5.5)  # The last vote expires after 2 s, and a search takes 2 s.
        assert actor.acquire("try", key="other", wait=0) == "PAWL_ENOTREADY"
        assert actor.got("try").took < 1
        assert actor.acquire_despite_refusals("wait", key="other", wait=100) == "PAWL_ENOTREADY"
        store.sentinels[0].resume()
        time.sleep(2.5)  # No acquire may end the series of refusals.

        store.sentinels[0].pause()
        time.sleep(2.1)
        actor.acq("next-outage", key="other", wait=0)
        time.sleep(0.2)
        store.sentinels[0].resume()
        assert actor.got("next-outage").result == "PAWL_OK"


def test_minority_of_sentinels_grants_nothing():
    with small(n_replicas=0, n_sentinels=3) as store:
        store.sentinels[0].kill()
        report = pawl(store.url, "doctor").text
        assert f"Server 127.0.0.1:{store.servers[0].port}" in report
        assert "cannot use sentinel" in report and f"port {store.sentinels[0].port}" in report
        assert "in a partition; a crash stops new locks for up to 634 s" in report
        assert f"a failover starts only after {NEVER_MS} ms" in report
        with Actor(store.url) as actor:
            actor.hold("a")
            store.sentinels[1].kill()
            await_refusal(actor)
            store.sentinels[1].start()
            assert actor.acquire("b", key="other") == "PAWL_OK"
            assert actor.holds("a")


def test_only_listed_sentinel_is_no_majority():
    with small(n_replicas=0, n_sentinels=3) as store:
        store.sentinels[0].kill()
        store.sentinels[1].kill()
        port = store.sentinels[2].port
        for hosts in (f"127.0.0.1:{port}", f"127.0.0.1:{port},localhost:{port}"):
            url = f"redis+sentinel://{hosts}/{SERVICE}"
            assert "until 2 of the 3 sentinels" in try_lock(url, code=REFUSED).err
            try_lock(url + "?recovery_period=0", code=0)
        with Actor(f"redis+sentinel://127.0.0.1:{port}/{SERVICE}") as lonely:
            await_refusal(lonely)
            lonely.acq("waiting", wait=2000)
            store.sentinels[2].restart()  # Its last reply must not become a majority of one.
            assert lonely.got("waiting").result != "PAWL_OK"


def test_stale_sentinel_is_outvoted(tmp_path):
    with small(n_sentinels=3) as store:
        old = store.primary()
        forbid_demotion(old)
        # This sentinel never learns of the failover.
        config = [
            f"sentinel monitor {SERVICE} 127.0.0.1 {old.port} 9",
            f"sentinel rename-command {SERVICE} SUBSCRIBE ECHO",
            f"sentinel rename-command {SERVICE} PUBLISH ECHO",
            f"sentinel rename-command {SERVICE} INFO PING",
        ]
        with (
            Server(tmp_path / "stale", config, "--sentinel") as stale,
            Actor(f"redis+sentinel://127.0.0.1:{stale.port},{store.hosts}/{SERVICE}") as actor,
        ):
            await_switch(actor, store.failover())
            assert int(stale("SENTINEL", "GET-MASTER-ADDR-BY-NAME", SERVICE)[1]) == old.port


@pytest.mark.slow
@pytest.mark.parametrize("when", ["after", "during"])
def test_cron_job_runs_once_despite_a_failover(when):
    with small(down_after_ms=NEVER_MS if when == "after" else 6000) as store:
        url = with_recovery(store, "recovery_period=2s")
        if when == "after":
            store.failover()("FLUSHALL")  # so that the period starts with the first request
        else:
            store.await_monitoring()
            store.primary().kill()
        command = "run --quiet --on-busy skip --min-hold 5m nightly -- echo ran".split()
        with ThreadPoolExecutor() as hosts:
            results = list(hosts.map(lambda _: pawl(url, *command, code=0), range(3)))
        assert sorted(result.out for result in results) == ["", "", "ran\n"]


def test_user_of_the_sentinels_needs_only_the_sentinel_command():
    with small() as store:
        store.sentinels[0]("ACL", "SETUSER", "app", "on", ">pw", "+sentinel")
        with Actor(store.url + "?sentinel_username=app&sentinel_password=pw") as actor:
            await_switch(actor, store.failover())


def test_empty_login_of_the_sentinels_counts_as_not_set(tmp_path):
    (tmp_path / "password").write_text("pw")
    with small(n_replicas=0) as store:
        for sentinel in store.sentinels:
            sentinel("ACL", "SETUSER", "app", "on", ">pw", "+sentinel")
            sentinel("ACL", "SETUSER", "free", "on", "nopass", "+sentinel")
        for query in (
            "sentinel_username=",
            "sentinel_password=",
            "sentinel_username=&sentinel_password=",
            "sentinel_username=free&sentinel_password=",
            f"sentinel_username=app&sentinel_password=&sentinel_password_file={tmp_path}/password",
        ):
            pawl(f"{store.url}?{query}", "ls", code=0)
        # The default user needs no password, but must not replace a user that has forgotten one.
        assert "exactly one" in pawl(f"{store.url}?sentinel_username=app", "ls").err
        assert pawl(f"{store.url}?sentinel_username=app&sentinel_password=", "ls").code != 0


class WithTls(Sentinel):
    """Every member also has a TLS port, whose certificate has only the name "client"."""

    def configure(self):
        super().configure()
        make_certificates(self.folder)
        for member in self.servers + self.sentinels:
            member.tls_port = free_port()
            member.argv += [
                "--tls-port",
                str(member.tls_port),
                "--tls-auth-clients",
                "no",
                "--tls-cert-file",
                f"{self.folder}/client.crt",
                "--tls-key-file",
                f"{self.folder}/client.key",
            ]


def test_credentials_tls_names_and_address_map_survive_a_failover():
    with small(WithTls, password="data-secret", sentinel_password="other-secret") as store:
        mapping = ",".join(f"127.0.0.1:{s.port}=localhost:{s.tls_port}" for s in store.servers)
        sentinel = store.sentinels[0]
        url = (
            f"rediss+sentinel://:data-secret@localhost:{sentinel.tls_port}/{SERVICE}"
            f"?ca_file={store.folder}/ca.crt&address_map={mapping}&server_name=client"
            "&sentinel_server_name=client&sentinel_password=other-secret"
        )
        for right, wrong, refuser in [
            ("data-secret", "bad-secret", store.servers[0]),
            ("other-secret", "bad-secret", sentinel),
            ("&server_name=client", "", store.servers[0]),
            ("&sentinel_server_name=client", "", sentinel),
        ]:
            done = pawl(url.replace(right, wrong), "ls")
            assert done.code != 0 and "-secret" not in done.text
            assert ('sentinel "localhost"' in done.text) == (refuser is sentinel)
            assert f"port {refuser.tls_port}" in done.text
        plain = url.replace(f":{sentinel.tls_port}/", f":{sentinel.port}/") + "&sentinel_tls=false"
        pawl(plain, "ls", code=0)
        with Actor(url) as actor:
            await_switch(actor, store.failover())


def test_address_forms_and_mistakes():
    with small(n_replicas=0) as store:
        for url in (
            f"{store.hosts},serviceName={SERVICE},defaultDatabase=2,recovery_period=0",
            f"{store.url}/2?recovery_period=0",
        ):
            with Actor(url) as actor, store.primary().client() as redis:
                actor.hold("a")
                redis.command("SELECT", 2)
                assert redis.command("DEL", "k") == 1
        for url, text in [
            (f"redis://{store.hosts}", "use redis+sentinel://"),
            (f"redis+sentinel://{store.hosts}", "the service name is missing"),
            (f"redis+sentinel://{store.hosts}/typo", 'no service named "typo"'),
            (f"redis+sentinel://127.0.0.1:{store.primary().port}/x", "not a sentinel"),
            (f"{store.url}?address_map=a", "address_map must be"),
            (f"{store.url}?sentinel_username=a", "sentinel_password"),
        ]:
            done = pawl(url, "ls")
            assert done.code != 0 and text in done.text and "replica" not in done.text


@pytest.mark.slow
def test_replaced_sentinels_are_named_until_they_are_reset(tmp_path):
    def peers(sentinel):
        return {int(fields(peer)["port"]) for peer in sentinel("SENTINEL", "SENTINELS", SERVICE)}

    log = tmp_path / "client.log"
    with small(n_sentinels=3) as store, contextlib.ExitStack() as stack:
        client = stack.enter_context(Actor(store.url, log=stack.enter_context(log.open("w"))))
        config = [f"sentinel monitor {SERVICE} 127.0.0.1 {store.primary().port} 2"]
        new = [stack.enter_context(Server(tmp_path / name, config, "--sentinel")) for name in "abc"]
        url = f"redis+sentinel://127.0.0.1:{new[0].port}/{SERVICE}"
        for sentinel in new:
            await_true(lambda: len(peers(sentinel)) == 5, "the discovery by the sentinels")
            await_true(lambda: b"name=actor" in sentinel("CLIENT", "LIST"), "that by the client")

        store.sentinels[0].kill()
        warning = f"10 s apart: 127.0.0.1:{store.sentinels[0].port}\n"
        await_true(lambda: warning in log.read_text(), "the warning")
        assert client.acquire("with-majority") == "PAWL_OK"
        await_true(lambda: "SENTINEL RESET" in pawl(url, "doctor").out, "the doctor's warning")
        n_hellos = store.servers[0].calls("publish")
        await_true(
            lambda: store.servers[0].calls("publish") > n_hellos + 6, "two seconds of hellos"
        )
        assert log.read_text().count(warning) == 1

        def names_all(text):
            lines = [line for line in text.splitlines() if "4 of the 6 sentinels" in line]
            return "SENTINEL RESET" in text and all(
                f":{sentinel.port}" in "".join(lines) for sentinel in store.sentinels
            )

        for sentinel in store.sentinels[1:]:
            sentinel.kill()
        await_true(lambda: names_all(try_lock(url, code=REFUSED).err.splitlines()[-1]), "the error")
        assert names_all(pawl(url, "doctor").out)
        await_true(lambda: "no locks are granted" in log.read_text(), "the loss of the majority")

        for sentinel in new:
            sentinel("SENTINEL", "RESET", SERVICE)
            await_true(lambda: len(peers(sentinel)) == 2, "the rediscovery")
        assert client.acquire("after", key="other") == "PAWL_OK"


@pytest.mark.slow
def test_sentinels_of_another_deployment_at_discovered_addresses_do_not_vote(tmp_path):
    with small(n_replicas=0, n_sentinels=3) as store, data_server(tmp_path / "other") as other:
        listed, *discovered = store.sentinels
        if b"redis_version:6.0" in listed("INFO", "server"):
            pytest.skip("SENTINEL MYID needs Redis 6.2")
        for sentinel in discovered:
            sentinel.kill()
            # The ACL keeps our sentinel's hellos out.
            sentinel.config.write_text(
                f"sentinel monitor {SERVICE} 127.0.0.1 {other.port} 2\n"
                "user default on nopass ~* &* +@all -publish\n"
            )
            sentinel.start()
        done = try_lock(f"redis+sentinel://127.0.0.1:{listed.port}/{SERVICE}", code=REFUSED)
        assert "until 2 of the 3 sentinels" in done.err and not other("KEYS", "*")


@pytest.mark.slow
def test_commands_work_after_most_sentinels_of_the_url_were_replaced():
    with small(n_replicas=0, n_sentinels=3) as store:
        hosts = f"127.0.0.1:1,127.0.0.1:2,127.0.0.1:{store.sentinels[0].port}"
        pawl(f"redis+sentinel://{hosts}/{SERVICE}?command_timeout=20s", "ls", code=0)
