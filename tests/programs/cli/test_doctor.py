"""pawl doctor and pawl acl."""

import json
import os
import re
import shlex
import signal
import subprocess

import pytest

import redis_format
from clitest import (
    BUSY,
    PAWL,
    SOURCE,
    USAGE,
    Redis,
    await_text,
    await_true,
    environment,
    folder,
    free_port,
    pawl,
    read_file,
    skip_unless_permitted,
    started,
    state_of,
)
from stores.etcd import Etcd
from stores.redis import RedisServer, acl_words
from stores.redlock import Redlock


# These checks measure time, so on a busy machine they rightly warn about a healthy server.
TIMING_CHECKS = ("latency", "slow")
EXIT_CODES = {"warn": 1, "fail": 2}


def diagnose(redis, *args, code=None):
    """Return the findings. code: the exit code that those outside TIMING_CHECKS must amount to."""
    done = pawl(redis, "doctor", "--json", *args)
    assert done.code in (0, 1, 2), done
    report = json.loads(done.out)
    assert done.code == EXIT_CODES.get(report["worst"], 0), done
    codes = [(f["id"], EXIT_CODES.get(f["severity"], 0)) for f in report["findings"]]
    assert done.code == max(n for _, n in codes), done
    assert code in (None, max(n for check, n in codes if check not in TIMING_CHECKS)), done
    return report["findings"]


def levels(findings):
    return {f["id"]: f["severity"] for f in findings}


@pytest.mark.redis7
def test_safe_server_passes():
    with Redis("--appendonly", "yes", "--appendfsync", "always") as redis:
        found = diagnose(redis, code=0)
        assert levels(found)["aof"] == "ok" and levels(found)["permissions"] == "ok"
        assert redis("KEYS", "*") == [redis_format.DEFAULT_MARKER.encode()]
        done = pawl(redis, "doctor")
        assert done.code == 0 and "all checks passed" in done.out and "\x1b" not in done.out, done
        assert levels(diagnose(redis, "--read-only", code=0))["permissions"] == "skipped"
        assert levels(diagnose(redis, "--production", code=1))["auth"] == "warn"
        redis("CONFIG", "SET", "requirepass", "pw")
        url = redis.url.replace("://", "://:pw@")
        assert diagnose(url, "--production", code=0)
        strict = diagnose(url, "--production", "--read-only", code=1)
        assert levels(strict)["permissions"] == "warn"


@pytest.mark.redis7
def test_unsafe_settings_are_reported(redis):
    unprotected = redis.unprotected_url
    assert levels(diagnose(unprotected, code=2))["aof"] == "fail"
    assert levels(diagnose(unprotected))["uptime"] == "info"
    for url in (redis.url, redis.url + "?recovery_period=1s"):
        protected = levels(diagnose(url))
        assert protected["aof"] == "ok" and "uptime" not in protected, protected
    redis("CONFIG", "SET", "appendonly", "yes")
    assert levels(diagnose(unprotected, code=1))["appendfsync"] == "warn"
    redis("CONFIG", "SET", "appendfsync", "always")
    redis("CONFIG", "SET", "maxmemory", "100mb")
    assert diagnose(redis, code=0)
    redis("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    assert levels(diagnose(redis, code=1))["eviction"] == "warn"
    assert levels(diagnose(unprotected, code=2))["eviction"] == "fail"
    redis("CONFIG", "SET", "maxmemory-policy", "noeviction")
    redis("CONFIG", "SET", "maxmemory", "1kb")
    assert levels(diagnose(redis, code=2))["memory"] == "fail"
    redis("CONFIG", "SET", "maxmemory", "0")
    with Redis("--repl-diskless-sync-delay", "0", tcp=True) as master:
        redis("REPLICAOF", "127.0.0.1", master.port)
        await_true(lambda: b"connected_slaves:1" in master("INFO", "replication"), "replica")
        assert levels(diagnose(redis, code=2)) == {"PAWL_ENOTPRIMARY": "fail"}
        assert "use the primary's address, or list both" in diagnose(redis)[0]["fix"]
        assert "set min-replicas-to-write" not in pawl(master, "doctor").out
        with Redis("--replicaof", "127.0.0.1", master.port):
            await_true(lambda: b"connected_slaves:2" in master("INFO"), "a second replica")
            assert levels(diagnose(master))["min-replicas"] == "warn"
        master("CONFIG", "SET", "min-replicas-to-write", "1")
        await_true(lambda: b"good_slaves:0" not in master("INFO"), "a replica in sync")
        assert levels(diagnose(master))["min-replicas"] == "ok"
        master("CONFIG", "SET", "min-replicas-max-lag", "0")
        assert levels(diagnose(master))["min-replicas"] == "warn"


@pytest.mark.redis7
def test_following_the_advice_makes_a_replicated_server_safe():
    """A managed Redis: one address, a replica, and no AOF."""
    with Redis(tcp=True) as primary, Redis("--replicaof", "127.0.0.1", primary.port):
        await_true(lambda: b"connected_slaves:1" in primary("INFO"), "a replica")
        unprotected = primary.unprotected_url
        found = {f["id"]: f for f in diagnose(unprotected, "--production", code=2)}
        for check in ("aof", "recovery"):
            assert found[check]["severity"] == "fail", found
            assert found[check]["fix"] == "remove recovery_period=0 from the address"
        assert "set replica_acks" in found["replica-acks"]["fix"]
        found = levels(diagnose(primary, "--production"))
        assert found["aof"] == found["recovery"] == "ok"
        primary("CONFIG", "SET", "appendonly", "yes", "appendfsync", "always")
        assert levels(diagnose(unprotected, code=1))["recovery"] == "warn"
        assert levels(diagnose(unprotected, "--production", code=2))["recovery"] == "fail"
        assert levels(diagnose(primary.url + "?recovery_period=30s"))["recovery"] == "ok"


def test_promoted_server_needs_a_recovery_period_even_without_replicas():
    with Redis("--appendonly", "yes", "--replicaof", "127.0.0.1", free_port()) as redis:
        redis("REPLICAOF", "NO", "ONE")
        assert levels(diagnose(redis.unprotected_url, "--production", code=2))["recovery"] == "fail"


@pytest.mark.redis7
def test_clients_must_have_the_same_recovery_period(redis):
    url = redis.url + "?recovery_period=20s"
    pawl(url, "init", code=0)
    pawl(url, "run", "k", "--", "true", code=0)
    assert "same-period" not in levels(diagnose(url, code=0))
    for other in ("", "?recovery_period=0", "?recovery_period=5s"):
        assert levels(diagnose(redis.url + other))["same-period"] == "warn", other


def test_a_named_user_does_not_hide_an_open_default_user(redis):
    redis("ACL", "SETUSER", "app", "on", ">pw", *acl_words("~*", "&*"), "+@all")
    url = redis.url.replace("://", "://app:pw@")
    assert levels(diagnose(url, "--production"))["auth"] == "warn"
    redis("ACL", "SETUSER", "default", "off")
    assert "auth" not in levels(diagnose(url, "--production"))
    redis("ACL", "SETUSER", "app", "-acl")
    assert levels(diagnose(url, "--production"))["auth"] == "warn"


def test_hidden_cluster_settings_are_warnings():
    with RedisServer("--rename-command", "CONFIG", "", cluster=True) as redis:
        assert levels(diagnose(redis, "--production"))["coverage"] == "warn"


def test_redlock_nodes_on_one_host_are_a_warning():
    with Redlock(size=3) as redlock:
        assert levels(diagnose(redlock, "--production"))["same-host"] == "warn"


def test_production_asks_etcd_for_a_password():
    with Etcd(size=1) as etcd:
        for url in (etcd.url, etcd.url.replace("://", "://app:ignored@")):
            assert levels(diagnose(url, "--production"))["auth"] == "warn", url


def test_fsync_suspended_during_rewrites_is_a_warning():
    with Redis("--appendonly", "yes", "--no-appendfsync-on-rewrite", "yes") as redis:
        assert levels(diagnose(redis.unprotected_url))["fsync-on-rewrite"] == "warn"


def test_missing_replicas_are_found_without_config_or_a_write():
    with Redis("--min-replicas-to-write", "1", "--rename-command", "CONFIG", "") as redis:
        is_refused = pawl(redis, "run", "-n", "k", "--", "true").code != 0
        assert (levels(diagnose(redis, "--read-only")).get("min-replicas") == "fail") == is_refused


def test_min_replicas_report_matches_what_the_server_does():
    """Redis 6 and 7 differ. Select the server with PAWL_REDIS_SERVER."""
    with Redis("--min-replicas-to-write", "1") as redis:
        granted = pawl(redis, "run", "-n", "k", "--", "true").code == 0
        out = pawl(redis, "doctor", "--production").out
        assert not granted or "no lock is granted" not in out, out
        assert ("before Redis 7" in out) == (b"redis_version:6" in redis("INFO")), out


@pytest.mark.redis7
def test_cluster_must_serve_all_slots():
    with Redis(
        "--cluster-enabled",
        "yes",
        "--cluster-require-full-coverage",
        "no",
        "--cluster-port",
        free_port(),
        tcp=True,
    ) as redis:
        redis("CLUSTER", "ADDSLOTSRANGE", 0, 5460)
        await_true(lambda: b"cluster_state:ok" in redis("CLUSTER", "INFO"), "cluster is up")
        assert levels(diagnose(redis, "--production"))["cluster"] == "fail"
        redis("CLUSTER", "ADDSLOTSRANGE", 5461, 16383)
        assert levels(diagnose(redis, "--production"))["cluster"] == "ok"
        redis("ACL", "SETUSER", "default", "-cluster", "+cluster|slots")
        assert levels(diagnose(redis, "--production"))["cluster"] == "warn"


@pytest.mark.redis7
def test_loading_server_is_not_reported_as_lacking_aof():
    with Redis(
        "--appendonly",
        "yes",
        "--rdbcompression",
        "no",
        "--key-load-delay",
        "1000",
        "--loading-process-events-interval-bytes",
        "1024",
    ) as redis:
        redis("EVAL", "for i = 1, 5000 do redis.call('SET', i, string.rep('x', 1024)) end", 0)
        redis("BGREWRITEAOF")
        await_true(lambda: b"aof_rewrite_in_progress:0" in redis("INFO", "persistence"), "written")
        redis.kill()
        redis.start()
        found = levels(diagnose(redis))
        assert found["PAWL_ENOTREADY"] == "fail" and "aof" not in found, found


def test_host_with_several_addresses_checks_the_primary(top):
    """The name resolves to the replica first."""
    skip_unless_permitted("unshare", "--mount", "mount", "--bind", "/etc/hosts", "/etc/hosts")
    with Redis("--bind", "127.0.0.1", "127.0.0.2", tcp=True) as master:
        with Redis(
            "--bind", "127.0.0.3", "--port", master.port, "--replicaof", "127.0.0.1", master.port
        ):
            with open(os.path.join(top, "hosts"), "w", encoding="ascii") as hosts:
                hosts.write("127.0.0.3 every-server\n127.0.0.2 every-server\n")
            line = 'mount --bind "$0" /etc/hosts && exec "$@"'
            done = subprocess.run(
                ["unshare", "--mount", "sh", "-c", line, hosts.name, PAWL, "doctor", "--json"],
                capture_output=True,
                check=False,
                env=environment(f"redis://every-server:{master.port}"),
            )
            assert levels(json.loads(done.stdout)["findings"])["role"] == "ok", done


@pytest.mark.redis7
def test_refused_writes_are_the_headline():
    for name, value, word in (
        ("min-replicas-to-write", "1", "NOREPLICAS"),
        ("maxmemory", "1kb", "OOM"),
    ):
        with Redis() as redis:
            redis("CONFIG", "SET", name, value)
            done = pawl(redis, "doctor")
            assert done.code == 2 and f"FAIL: the server refuses to write: {word}" in done.out
            assert done.out.endswith("\nResult: FAIL\n")


def test_flushes_and_evictions_are_reported(redis):
    assert not {"flushed", "evicted"} & set(levels(diagnose(redis)))
    redis("FLUSHALL")
    redis("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    redis("SET", "k", "x")
    redis("CONFIG", "SET", "maxmemory", "1")
    redis("SET", "k", "x")
    redis("CONFIG", "SET", "maxmemory", "0")
    found = levels(diagnose(redis))
    assert found["flushed"] == "info" and found["evicted"] == "warn", found


def test_unusable_server_gives_one_finding():
    with Redis() as redis:
        redis("CONFIG", "SET", "maxclients", "1")
        found = diagnose(redis, code=2)
        assert len(found) == 1 and "max number of clients" in found[0]["message"], found
    with Redis("--lua-time-limit", "1") as redis:
        redis.connection.send("EVAL", "while true do end", "0")
        await_true(lambda: diagnose(redis)[0]["id"] == "PAWL_ENOTREADY", "the script is detected")
        found = diagnose(redis, code=2)
        assert len(found) == 1 and "SCRIPT KILL" in found[0]["message"], found
        with redis.client() as other:
            other.command("SCRIPT", "KILL")


def test_a_lock_under_a_similar_name_is_found(redis):
    assert pawl(redis, "--prefix", "shop:", "acquire", "--lease", "30s", "order:1").code == 0
    for words in (
        ["order:1"],
        ["--prefix", "shp:", "order:1"],
        ["--prefix", "shop:", "shop:order:1"],
        ["Order:1"],
        ["order:1\r\n"],
        ["--prefix", "shop:", "order: 1"],
    ):
        found = [f for f in diagnose(redis, *words) if f["id"] == "namesake"]
        assert found and found[0]["fix"].endswith("shop:order:1"), (words, found)
    for words in (["rder:1"], ["order:2"], ["--prefix", "shop:", "order:1"]):
        assert "namesake" not in levels(diagnose(redis, *words)), words
    # If both spellings are held, two holders overlap.
    assert pawl(redis, "acquire", "--lease", "30s", "order:1\r").code == 0
    for words in (["--prefix", "shop:", "order:1"], ["order:1\r"]):
        found = levels(diagnose(redis, "--symptom", "oversold", *words))
        assert found.get("namesake") == "info", (words, found)
    assert redis("DEL", "order:1\r") == 1
    found = levels(diagnose(redis, "--symptom", "oversold", "--prefix", "shop:", "order:1"))
    assert "namesake" not in found, found
    # The suggested command must override a wrong PAWL_PREFIX.
    wrong = environment(redis, PAWL_PREFIX="shp:")
    advice = re.search("differ: pawl (.*)", pawl(redis, "doctor", "order:1", env=wrong).out)
    assert "'shop:order:1' expires in" in pawl(redis, *shlex.split(advice[1]), env=wrong).out


@pytest.mark.redis7
def test_deadlock_search_stops_after_a_million_keys():
    with Redis("--enable-debug-command", "yes") as redis:
        redis("DEBUG", "POPULATE", "1100000", "x", "1")
        assert pawl(redis, "acquire", "--lease", "1h", "k").code == 0
        assert levels(diagnose(redis, "k"))["many-keys"] == "info"
        scans = re.search("cmdstat_scan:calls=([0-9]+)", redis("INFO", "commandstats").decode())
        assert int(scans[1]) == 1000


@pytest.mark.redis7
def test_disabled_commands_skip_their_checks():
    refused = [
        word
        for name in ("CONFIG", "CLIENT", "SLOWLOG", "ROLE")
        for word in ("--rename-command", name, "")
    ]
    with Redis("--appendonly", "yes", "--appendfsync", "always", *refused) as redis:
        url = redis.unprotected_url
        assert levels(diagnose(url, "--production", code=1))["appendfsync"] == "warn"
        assert "all checks passed" not in pawl(url, "doctor").out
        found = diagnose(url, code=0)
        assert levels(found)["appendfsync"] == levels(found)["slow"] == "skipped", found
        assert levels(found)["permissions"] == "ok" and not redis_format.keys_left(redis)


def test_connection_errors_are_reported():
    found = diagnose("redis://127.0.0.1:1", code=2)
    assert found[0]["id"] == "PAWL_ECONNECT" and found[0]["fix"]
    assert diagnose("redis://no.such.host.invalid", code=2)[0]["id"] == "PAWL_ERESOLVE"
    found = diagnose("http://127.0.0.1:1", code=2)
    assert "unknown scheme" in found[0]["message"] and not found[0]["fix"], found
    with Redis("--requirepass", "x") as redis:
        assert diagnose(redis, code=2)[0]["id"] == "PAWL_EAUTH"
        wrong = redis.url.replace("redis+unix://", "redis+unix://:bad@")
        assert diagnose(wrong, code=2)[0]["id"] == "PAWL_EAUTH"
    assert pawl("redis://127.0.0.1:1", "doctor", "--symptom", "x").code == USAGE


def test_production_lists_the_manual_checks():
    found = diagnose("redis://127.0.0.1:1", "--production", code=2)
    assert sum(f["severity"] == "question" for f in found) >= 8
    page = read_file(os.path.join(SOURCE, "docs", "production.md"))
    for finding in found:
        if finding["severity"] == "question":
            assert finding["message"].split("?")[0] in " ".join(page.split()), finding


def test_findings_for_a_held_lock(redis):
    assert levels(diagnose(redis, "k"))["PAWL_ENOTLOCKED"] == "ok"
    with started(redis, "run", "k", "--", "sleep", "60") as run:
        await_true(lambda: redis("EXISTS", "k"), "held")
        for symptom in ("stuck", "oversold", "twice", "never"):
            found = levels(diagnose(redis, "--symptom", symptom, "k"))
            assert found[symptom] == "info"
        assert found["healthy"] == "ok" and found["process"] == "ok" and found["cycle"] == "ok"
        redis("PERSIST", "k")
        assert levels(diagnose(redis, "k", code=2))["no-expiry"] == "fail"
        redis("PEXPIRE", "k", "3600000")
        assert levels(diagnose(redis, "k"))["long-expiry"] == "warn"
        assert pawl(redis, "run", "-n", "k", "--", "true").code == BUSY
        found = levels(diagnose(redis, "k"))
        assert found["expiry"] == "ok" and found["owners"] == "ok"
        redis_format.add_owner(redis, "k", "other")
        assert levels(diagnose(redis, "k", code=2))["owners"] == "fail"
        redis_format.remove_owner(redis, "k", "other")
        os.kill(int(redis_format.holder_info(redis, "k")[1]), signal.SIGKILL)
        run.wait(5)
        assert levels(diagnose(redis, "k"))["process"] == "warn"
    redis("DEL", "k")
    redis("LPUSH", "k", "x")
    assert levels(diagnose(redis, "k", code=2))["PAWL_EWRONGTYPE"] == "fail"


def test_dead_and_stopped_holders_are_reported():
    """First the holder is a zombie. Then its job is stopped while the lock is still renewed."""
    with (
        Redis() as redis,
        started(redis, "hold", "--for-pid", str(os.getpid()), "--no-stop", "k") as hold,
    ):
        await_true(lambda: redis("EXISTS", "k"), "held")
        hold.kill()
        os.waitid(os.P_PID, hold.pid, os.WEXITED | os.WNOWAIT)
        assert levels(diagnose(redis, "k"))["process"] == "warn"
    with Redis() as redis, folder() as top:
        pid = os.path.join(top, "pid")
        with started(redis, "run", "k", "--", "sh", "-c", f"echo $$ >{pid}; kill -STOP $$"):
            job = int(await_text(pid))
            await_true(lambda: state_of(job) == "T", "stopped")
            assert f"WARN: process {job} is stopped" in pawl(redis, "doctor", "k").out
            assert f"(process {job} is stopped)" in pawl(redis, "show", "k").out
            found = [f for f in diagnose(redis, "k") if f["id"] == "stopped"]
            assert found[0]["severity"] == "warn" and f"kill -CONT {job}" in found[0]["fix"], found


def test_show_names_the_stopped_job_of_each_holder(redis, tmp_path):
    def stopping_reader(name):
        script = f"echo $$ >{tmp_path / name}; kill -STOP $$"
        return started(redis, "run", "--shared", "k", "--", "sh", "-c", script)

    with stopping_reader("first"), stopping_reader("second"):
        jobs = [int(await_text(str(tmp_path / name))) for name in ("first", "second")]
        await_true(lambda: {state_of(job) for job in jobs} == {"T"}, "stopped")
        shown = pawl(redis, "show", "k").out
    assert [shown.count(f"(process {job} is stopped)") for job in jobs] == [1, 1]


def test_detects_a_deadlock(redis):
    # Each owner holds one lock and waits for the other.
    owners = ["1" * 32, "2" * 32]
    for owner, key in zip(owners, "ab"):
        assert pawl(redis, "acquire", "--lease", "30s", "--owner", owner, key).code == 0
    with (
        started(redis, "acquire", "--lease", "30s", "--owner", owners[0], "b"),
        started(redis, "acquire", "--lease", "30s", "--owner", owners[1], "a"),
    ):
        await_true(lambda: levels(diagnose(redis, "a")).get("cycle") == "fail", "cycle")
        found = [f for f in diagnose(redis, "a", code=2) if f["id"] == "cycle"]
        assert "a -> b -> a" in found[0]["message"], found


def test_detects_a_deadlock_between_nested_runs(redis, top):
    # Each run has its own owner, so only the process tree reveals the deadlock.
    script = f'touch "$1"; until [ -e "$2" ]; do sleep 0.01; done; "{PAWL}" run "$3" -- true'
    go = [os.path.join(top, name) for name in "ab"]
    with (
        started(redis, "run", "a", "--", "sh", "-c", script, "sh", *go, "b"),
        started(redis, "run", "b", "--", "sh", "-c", script, "sh", *reversed(go), "a"),
        started(redis, "run", "c", "--", "sleep", "60"),
    ):
        await_true(lambda: levels(diagnose(redis, "a")).get("cycle") == "fail", "cycle")
        found = [f for f in diagnose(redis, "a", code=2) if f["id"] == "cycle"][0]
        assert "a -> b -> a" in found["message"], found
        assert levels(diagnose(redis, "c"))["cycle"] == "ok"
        # The suggested command resolves the deadlock.
        command = found["fix"].split(": ", 1)[1]
        assert pawl(redis, *shlex.split(command)[1:], "--yes", "--now").code == 0, command
        await_true(lambda: levels(diagnose(redis, "b")).get("cycle") != "fail", "no cycle")


@pytest.mark.parametrize(
    ("labels", "is_related"),
    [(("request-1", "request-1"), True), (("request-1", "leader"), False), (("", ""), False)],
)
def test_names_a_chain_only_if_the_waiter_belongs_to_the_holder(redis, actor, labels, is_related):
    def owner(number, label):
        return f"{number:032x}" + (label and f":{label}")

    def named(check):
        found = [f for f in diagnose(redis, "a") if f["id"] == check]
        return any("a -> b" in f["message"] for f in found)

    first, second = actor(redis.url), actor(redis.url)
    first.hold("held", "a", owner=owner(1, labels[0]))
    second.hold("held", "b", owner=owner(2, labels[1]))
    first.acq("wanted", "b", wait=600000, owner=owner(3, labels[1]))
    first.await_waiters(1, "b")
    assert named("chain") == is_related
    second.acq("wanted", "a", wait=600000, owner=owner(4, labels[0]))
    second.await_waiters(1, "a")
    # A closed cycle is evidence even without labels, unless it runs through a standby.
    assert named("cycle") == ("leader" not in labels)


def test_show_and_doctor_report_a_long_hold(redis, actor):
    def shown():
        return json.loads(pawl(redis, "show", "--json", "k", code=0).out)["holders"][0]["long_hold"]

    token = actor(redis.url).hold("a", lease=600000).token
    assert shown() is False
    assert "long hold" not in pawl(redis, "show", "k", code=0).out
    assert "long-hold" not in levels(diagnose(redis, "k"))
    redis_format.make_long_hold(redis, "k")
    assert shown() is True
    [finding] = [f for f in diagnose(redis, "k") if f["id"] == "long-hold"]
    assert finding["severity"] == "warn"
    assert "set a maximum hold time" in finding["fix"]
    assert f"break --token {token}" in finding["fix"]
    text = pawl(redis, "show", "k", code=0).out
    assert finding["message"] in text
    assert finding["fix"] in text


def user(redis, *changes):
    line = pawl(None, "acl", "--user", "app", "--prefix", "p:", "--operator").out
    redis(*acl_words(*shlex.split(line.replace(">PASSWORD", ">pw"))), *changes)
    return redis.url.replace("redis+unix://", "redis+unix://app:pw@")


@pytest.mark.redis7
def test_acl_rule_suffices_and_missing_permissions_are_named():
    with Redis("--appendonly", "yes", "--appendfsync", "always") as redis:
        url = user(redis)
        assert isinstance(redis("ACL", "GETUSER", "app"), list)
        found = diagnose(url, "--prefix", "p:", code=0)
        assert levels(found)["permissions"] == "ok"
        assert not redis("ACL", "LOG"), redis("ACL", "LOG")
        with started(url, "run", "--prefix", "p:", "k", "--", "sleep", "0.5"):
            await_true(lambda: redis("EXISTS", "p:k"), "held")
            assert pawl(url, "run", "--prefix", "p:", "k", "--", "true").code == 0
        assert pawl(url, "ls", "--prefix", "p:").code == 0
        commands = json.loads(pawl(None, "--json", "acl").out)["commands"]
        assert len(commands) > 25
        for command in commands:
            url = user(redis, "-" + command)
            run = "run --prefix p: --wait 300ms x -- true".split()
            done = pawl(url + "?release_timeout=300ms", *run)
            redis("DEL", "p:x")  # The release may have been denied.
            assert done.code in (0, 247, 248, 251, 252), (command, done)
            assert done.code == 0 or done.err, command
            # The last five are for replica_acks and clusters, which this server does not use.
            if command not in (
                "select",
                "client|setname",
                "info",
                "role",
                "wait",
                "asking",
                "cluster|slots",
                "cluster|info",
                "cluster|nodes",
            ):
                done = pawl(url, "doctor", "--prefix", "p:")
                named = rf"(FAIL|WARN): .*\b{re.escape(command)}\b"
                assert re.search(named, done.out, re.I), (command, done)


def test_permission_error_suggests_the_prefix(redis):
    url = user(redis)
    assert "--prefix" in pawl(url, "run", "-n", "k", "--", "true").err
    found = [f for f in diagnose(url, "k", code=2) if f["id"] == "PAWL_ENOPERM"]
    assert "--prefix" in found[0]["fix"], found


def test_acl_agrees_with_the_protocol_page():
    page = read_file(os.path.join(SOURCE, "docs", "protocol.md"))
    line = pawl(None, "acl", "--prefix", "shop:", "--user", "shop").out
    there = {
        word
        for word in shlex.split(page.split("ACL SETUSER shop", 1)[1].split("\n", 1)[0])
        if word.startswith("+")
    }
    assert there == {word for word in shlex.split(line) if word.startswith("+")}
    # A shell would read an unquoted | as a pipe.
    for word in line.split():
        assert "|" not in word or word[0] == "'", word


def test_acl_json_lists_the_same_commands():
    for options in ([], ["--operator"]):
        line = pawl(None, "acl", *options).out
        listed = json.loads(pawl(None, "acl", "--json", *options).out)["commands"]
        assert listed == [word[1:] for word in shlex.split(line) if word[0] == "+"], listed


def test_acl_quotes_the_prefix():
    done = pawl(None, "acl", "--prefix", "it's *")
    assert shlex.split(done.out)[8] == r"~it's \**", done
    listed = json.loads(pawl(None, "acl", "--json", "--prefix", "it's *").out)
    assert listed["keys"] == r"it's \**", listed
    assert pawl(None, "acl", "--user", "a b").code == USAGE


def test_acl_uses_the_configured_prefix():
    with folder() as top:
        config = os.path.join(top, "config")
        with open(config, "w", encoding="utf-8") as file:
            file.write("prefix = shop:\n")
        for env in (environment(PAWL_PREFIX="shop:"), environment(PAWL_CONFIG=config)):
            assert "~shop:*" in shlex.split(pawl(None, "acl", env=env).out)
    assert "~my shop:*" in shlex.split(pawl("rediss://h?prefix=my%20shop:&ca_file=x", "acl").out)


def test_library_findings_are_translated():
    with Redis("--maxmemory-policy", "allkeys-lru") as redis:
        done = pawl(redis, "doctor", "--json", env=environment(redis, LANG="zh_CN.UTF-8"))
        [finding] = [f for f in json.loads(done.out)["findings"] if f["id"] == "eviction"]
        assert "allkeys-lru：内存" in finding["message"] and "设置" in finding["fix"], finding
        assert finding["server"] == redis.socket


def test_production_requires_tls_except_on_loopback():
    with Redis(tcp=True) as redis:
        assert "tls" not in levels(diagnose(redis, "--production"))
        # Linux connects 0.0.0.0 to this host, but it is not a loopback address.
        assert levels(diagnose(f"redis://0.0.0.0:{redis.port}", "--production"))["tls"] == "warn"


def test_ls_without_scan_permission_fails(redis):
    done = pawl(user(redis, "-scan"), "ls", "--prefix", "p:")
    assert done.code == 248 and "--operator" in done.err, done


def test_acl_rejects_stores_other_than_redis():
    for url in ("etcd://h", "etcds://u:S3cret@h", "zookeeper://h", "memory://"):
        done = pawl(url, "acl")
        assert done.code == USAGE and not done.out, done
        assert "Redis ACL" in done.err and "S3cret" not in done.err, done
    assert pawl("etcd-host:6379", "acl").code == pawl("redlock://a,b,c", "acl").code == 0


def test_other_stores_get_no_advice_for_redis(top):
    assert pawl(f"file://{top}", "ls", code=0).err.startswith("pawl: no locks\n")
    [finding] = diagnose("file:///proc/locks/x", code=2)
    assert "folder" in finding["fix"], finding
