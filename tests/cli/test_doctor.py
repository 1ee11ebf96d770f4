#!/usr/bin/env python3
"""pawl doctor and pawl acl."""
import json
import os
import re
import shlex
import signal
import subprocess

from clitest import (BUSY, PAWL, SOURCE, USAGE, Redis, await_text, await_true, environment, folder,
                     free_port, pawl, queued, read_file, skip_unless_permitted,
                     started, state_of)


def examine(redis, *args, code=None):
    done = pawl(redis, "doctor", "--json", *args)
    assert done.code in (0, 1, 2), done
    report = json.loads(done.out)
    assert done.code == {"warn": 1, "fail": 2}.get(report["worst"], 0), done
    assert code is None or done.code == code, done
    return report["findings"]


def levels(findings):
    return {f["id"]: f["level"] for f in findings}


def test_a_good_server_is_all_well():
    with Redis("--appendonly", "yes", "--appendfsync", "always") as redis:
        found = examine(redis, code=0)
        assert levels(found)["aof"] == "ok" and levels(found)["rights"] == "ok"
        assert redis("DBSIZE") == 0, redis("KEYS", "*")
        done = pawl(redis, "doctor")
        assert done.code == 0 and "all well" in done.out and "\x1b" not in done.out, done
        assert levels(examine(redis, "--read-only", code=0))["rights"] == "not-permitted"
        assert examine(redis, "--production", code=0)
        assert levels(examine(redis, "--production", "--read-only", code=1))["rights"] == "warn"


def test_the_server_s_settings():
    with Redis() as redis:
        assert levels(examine(redis, code=2))["aof"] == "fail"
        redis("CONFIG", "SET", "appendonly", "yes")
        assert levels(examine(redis, code=1))["appendfsync"] == "warn"
        redis("CONFIG", "SET", "appendfsync", "always")
        redis("CONFIG", "SET", "maxmemory", "100mb")
        assert examine(redis, code=0)
        redis("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        assert levels(examine(redis, code=2))["eviction"] == "fail"
        redis("CONFIG", "SET", "maxmemory-policy", "noeviction")
        redis("CONFIG", "SET", "maxmemory", "1kb")
        assert levels(examine(redis, code=2))["memory"] == "fail"
        redis("CONFIG", "SET", "maxmemory", "0")
        with Redis(tcp=True) as master:
            redis("REPLICAOF", "127.0.0.1", master.port)
            await_true(lambda: b"connected_slaves:1" in master("INFO", "replication"), "replica")
            assert levels(examine(redis, code=2))["role"] == "fail"
            assert levels(examine(master))["min-replicas"] == "warn"
            master("CONFIG", "SET", "min-replicas-to-write", "1")
            assert levels(examine(master))["min-replicas"] == "ok"
            master("CONFIG", "SET", "min-replicas-max-lag", "0")
            assert levels(examine(master))["min-replicas"] == "warn"


def test_fsync_suspended_during_rewrites_is_a_warning():
    with Redis("--appendonly", "yes", "--no-appendfsync-on-rewrite", "yes") as redis:
        assert levels(examine(redis))["fsync-on-rewrite"] == "warn"


def test_min_replicas_report_matches_what_the_server_does():
    """Redis 6 and 7 differ. Select the server with PAWL_REDIS_SERVER."""
    with Redis("--min-replicas-to-write", "1") as redis:
        granted = pawl(redis, "run", "-n", "k", "--", "true").code == 0
        out = pawl(redis, "doctor", "--production").out
        assert not granted or "nothing is granted" not in out and "nobody gets" not in out, out
        assert ("before Redis 7" in out) == (b"redis_version:6" in redis("INFO")), out


def test_cluster_node_must_serve_all_slots():
    with Redis("--cluster-enabled", "yes", "--cluster-require-full-coverage", "no",
               "--cluster-port", free_port(), tcp=True) as redis:
        redis("CLUSTER", "ADDSLOTSRANGE", 0, 5460)
        await_true(lambda: b"cluster_state:ok" in redis("CLUSTER", "INFO"), "cluster is up")
        assert levels(examine(redis, "--production"))["cluster"] == "fail"
        redis("CLUSTER", "ADDSLOTSRANGE", 5461, 16383)
        assert levels(examine(redis, "--production"))["cluster"] == "info"
        redis("ACL", "SETUSER", "default", "-cluster")
        assert levels(examine(redis, "--production"))["cluster"] == "warn"


def test_a_server_that_reads_its_aof_is_not_said_to_have_none():
    with Redis("--appendonly", "yes", "--rdbcompression", "no", "--key-load-delay", "1000",
               "--loading-process-events-interval-bytes", "1024") as redis:
        redis("EVAL", "for i = 1, 5000 do redis.call('SET', i, string.rep('x', 1024)) end", 0)
        redis("BGREWRITEAOF")
        await_true(lambda: b"aof_rewrite_in_progress:0" in redis("INFO", "persistence"), "written")
        redis.kill()
        redis.start()
        found = levels(examine(redis))
        assert found["loading"] == "warn" and "aof" not in found, found


def test_a_name_of_all_servers_is_the_master_s():
    """The library finds it behind the replica's address; so must doctor."""
    skip_unless_permitted("unshare", "--mount", "mount", "--bind", "/etc/hosts", "/etc/hosts")
    with folder() as top, Redis("--bind", "127.0.0.1", "127.0.0.2", tcp=True) as master:
        with Redis("--bind", "127.0.0.3", "--port", master.port, "--replicaof", "127.0.0.1",
                   master.port):
            with open(os.path.join(top, "hosts"), "w", encoding="ascii") as hosts:
                hosts.write("127.0.0.3 every-server\n127.0.0.2 every-server\n")
            line = 'mount --bind "$0" /etc/hosts && exec "$@"'
            done = subprocess.run(["unshare", "--mount", "sh", "-c", line, hosts.name, PAWL,
                                   "doctor", "--json"], capture_output=True, check=False,
                                  env=environment(f"redis://every-server:{master.port}"))
            assert levels(json.loads(done.stdout)["findings"])["role"] == "ok", done


def test_a_server_that_refuses_to_write_comes_first():
    for name, value, word in (("min-replicas-to-write", "1", "NOREPLICAS"),
                              ("maxmemory", "1kb", "OOM")):
        with Redis() as redis:
            redis("CONFIG", "SET", name, value)
            done = pawl(redis, "doctor")
            assert done.code == 2 and f"begin with: the server refuses to write: {word}" in done.out


def test_what_made_locks_vanish_is_told():
    with Redis() as redis:
        assert not {"flushed", "evicted"} & set(levels(examine(redis)))
        redis("FLUSHALL")
        redis("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        redis("SET", "k", "x")
        redis("CONFIG", "SET", "maxmemory", "1")
        redis("SET", "k", "x")
        redis("CONFIG", "SET", "maxmemory", "0")
        found = levels(examine(redis))
        assert found["flushed"] == "info" and found["evicted"] == "warn", found


def test_one_answer_to_everything_is_told_once():
    with Redis("--maxclients", "1") as redis:
        found = examine(redis, code=2)
        assert len(found) == 1 and "max number of clients" in found[0]["seen"], found
    with Redis("--busy-reply-threshold", "1") as redis:
        redis.connection.send("EVAL", "while true do end", "0")
        await_true(lambda: examine(redis)[0]["id"] == "PAWL_ENOTREADY", "the script is noticed")
        found = examine(redis, code=2)
        assert len(found) == 1 and "SCRIPT KILL" in found[0]["advice"], found
        with redis.client() as other:
            other.command("SCRIPT", "KILL")


def test_a_lock_under_a_similar_name_is_found():
    with Redis() as redis:
        assert pawl(redis, "--prefix", "shop:", "acquire", "order:1").code == 0
        for words in (["order:1"], ["--prefix", "shp:", "order:1"],
                      ["--prefix", "shop:", "shop:order:1"], ["Order:1"], ["order:1\r\n"],
                      ["--prefix", "shop:", "order: 1"]):
            found = [f for f in examine(redis, *words) if f["id"] == "namesake"]
            assert found and found[0]["advice"].endswith("shop:order:1"), (words, found)
        for words in (["rder:1"], ["order:2"], ["--prefix", "shop:", "order:1"]):
            assert "namesake" not in levels(examine(redis, *words)), words
        # Both may be held: that is how two get in at once.
        assert pawl(redis, "acquire", "order:1\r").code == 0
        for words in (["--prefix", "shop:", "order:1"], ["order:1\r"]):
            found = levels(examine(redis, "--symptom", "oversold", *words))
            assert found.get("namesake") == "info", (words, found)
        assert redis("DEL", "order:1\r") == 1
        found = levels(examine(redis, "--symptom", "oversold", "--prefix", "shop:", "order:1"))
        assert "namesake" not in found, found
        # The wrong prefix is that of every command, and what is advised must not get it again.
        wrong = environment(redis, PAWL_PREFIX="shp:")
        advice = re.search("differ: pawl (.*)", pawl(redis, "doctor", "order:1", env=wrong).out)
        assert "'shop:order:1' ends in" in pawl(redis, *shlex.split(advice[1]), env=wrong).out


def test_a_lock_in_another_database_is_found():
    with Redis() as redis:
        assert pawl(redis, "--prefix", "shop:", "acquire", "order:1").code == 0
        elsewhere = redis.url + "?db=3"
        assert pawl(elsewhere, "acquire", "mine").code == 0
        found = examine(elsewhere, "--prefix", "shop:", "order:1")
        assert [f["seen"] for f in found if f["id"] == "other-database"] == [
            "database 0 has a key of this name"], found
        for url, words in (redis, ["order:1"]), (elsewhere, ["order:1"]), (elsewhere, ["mine"]):
            assert "other-database" not in levels(examine(url, *words)), words


def test_a_million_keys_are_enough():
    """A server with a hundred million would keep whoever is in a hurry for minutes."""
    with Redis("--enable-debug-command", "yes") as redis:
        redis("DEBUG", "POPULATE", "1100000", "x", "1")
        assert pawl(redis, "acquire", "k").code == 0
        assert levels(examine(redis, "k"))["many-keys"] == "info"
        scans = re.search("cmdstat_scan:calls=([0-9]+)", redis("INFO", "commandstats").decode())
        assert int(scans[1]) == 1000


def test_what_a_managed_server_refuses_is_no_failure():
    refused = [word for name in ("CONFIG", "CLIENT", "SLOWLOG", "ROLE")
               for word in ("--rename-command", name, "")]
    with Redis("--appendonly", "yes", "--appendfsync", "always", *refused) as redis:
        assert levels(examine(redis, "--production", code=1))["appendfsync"] == "warn"
        assert "all well" not in pawl(redis, "doctor").out
        found = examine(redis, code=0)
        assert levels(found)["appendfsync"] == levels(found)["slow"] == "not-permitted", found
        assert levels(found)["rights"] == "ok" and redis("DBSIZE") == 0


def test_what_cannot_be_reached_is_said():
    found = examine("redis://127.0.0.1:1", code=2)
    assert found[0]["id"] == "PAWL_ECONNECT" and found[0]["advice"]
    assert examine("redis://no.such.host.invalid", code=2)[0]["id"] == "PAWL_ERESOLVE"
    found = examine("http://127.0.0.1:1", code=2)  # no firewall is to blame for it
    assert "unknown scheme" in found[0]["seen"] and not found[0]["advice"], found
    with Redis("--requirepass", "x") as redis:
        assert examine(redis, code=2)[0]["id"] == "PAWL_EAUTH"
        wrong = redis.url.replace("redis+unix://", "redis+unix://:bad@")
        assert examine(wrong, code=2)[0]["id"] == "PAWL_EAUTH"
    assert pawl("redis://127.0.0.1:1", "doctor", "--symptom", "x").code == USAGE


def test_production_asks_what_no_tool_can_see():
    found = examine("redis://127.0.0.1:1", "--production", code=2)
    assert sum(f["level"] == "question" for f in found) >= 8
    page = read_file(os.path.join(SOURCE, "docs", "production-checklist.md"))
    for finding in found:
        if finding["level"] == "question":
            assert finding["seen"].split("?")[0] in page.replace("\n", " "), finding


def test_a_held_lock():
    with Redis() as redis:
        assert levels(examine(redis, "k"))["PAWL_NOT_LOCKED"] == "ok"
        with started(redis, "run", "k", "--", "sleep", "60") as run:
            await_true(lambda: redis("EXISTS", "k"), "held")
            for symptom in ("stuck", "oversold", "twice", "never"):
                found = levels(examine(redis, "--symptom", symptom, "k"))
                assert found[symptom] == "info"
            assert found["fine"] == "ok" and found["process"] == "ok" and found["cycle"] == "ok"
            redis("PERSIST", "k")
            assert levels(examine(redis, "k", code=2))["no-expiry"] == "fail"
            redis("PEXPIRE", "k", "3600000")
            assert levels(examine(redis, "k"))["long-expiry"] == "warn"
            assert pawl(redis, "run", "-n", "k", "--", "true").code == BUSY
            found = levels(examine(redis, "k"))
            assert found["expiry"] == "ok" and found["owners"] == "ok"
            redis("HSET", "k", "other", "1")
            assert levels(examine(redis, "k", code=2))["owners"] == "fail"
            redis("HDEL", "k", "other")
            os.kill(int(redis("HGET", "k", "@w").split()[1]), signal.SIGKILL)
            run.wait(5)
            assert levels(examine(redis, "k"))["process"] == "warn"
        redis("DEL", "k")
        redis("LPUSH", "k", "x")
        assert levels(examine(redis, "k", code=2))["PAWL_EWRONGTYPE"] == "fail"


def test_a_holder_that_does_nothing_is_called_so():
    """Killed, but nobody has waited for it; or its job is stopped, while the lock is renewed."""
    with Redis() as redis, started(redis, "hold", "--for-pid", str(os.getpid()), "k") as hold:
        await_true(lambda: redis("EXISTS", "k"), "held")
        hold.kill()
        os.waitid(os.P_PID, hold.pid, os.WEXITED | os.WNOWAIT)
        assert levels(examine(redis, "k"))["process"] == "warn"
    with Redis() as redis, folder() as top:
        pid = os.path.join(top, "pid")
        with started(redis, "run", "k", "--", "sh", "-c", f"echo $$ >{pid}; kill -STOP $$"):
            job = int(await_text(pid))
            await_true(lambda: state_of(job) == "T", "stopped")
            assert f"begin with: its process {job} is stopped" in pawl(redis, "doctor", "k").out
            assert f"(its process {job} is stopped)" in pawl(redis, "show", "k").out
            found = [f for f in examine(redis, "k") if f["id"] == "stopped"]
            assert found[0]["level"] == "warn" and f"kill -CONT {job}" in found[0]["advice"], found


def on_host(name, *words):
    return ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', name, *words]


def test_a_waiter_that_is_gone_is_known_on_its_own_host_only():
    """web1 is the beginning of web10, and another machine. Of a long name only the beginning is
    kept."""
    skip_unless_permitted(*on_host("probe", "true"))
    with Redis() as redis:
        for name, others in (("web1", ["web10", "web"]), ("w" * 30, ["w" * 23])):
            assert pawl(redis, "acquire", name).code == 0
            with subprocess.Popen(on_host(name, PAWL, "acquire", name),
                                  env=environment(redis)) as waiter:
                await_true(lambda key=name: queued(redis, key) == 1, "it waits")
                waiter.kill()
            for host in (name, *others):
                done = subprocess.run(on_host(host, PAWL, "doctor", "--json", name), check=False,
                                      env=environment(redis), stdout=subprocess.PIPE)
                found = levels(json.loads(done.stdout)["findings"])
                assert ("ghosts" in found) == (host == name), (name, host, found)


def test_a_cycle_is_found():
    with Redis() as redis:
        # One owner of its own holds a and waits for b, the other the other way round.
        owners = ["1" * 32, "2" * 32]
        for owner, key in zip(owners, "ab"):
            assert pawl(redis, "acquire", "--owner", owner, key).code == 0
        with started(redis, "acquire", "--owner", owners[0], "b"), \
                started(redis, "acquire", "--owner", owners[1], "a"):
            await_true(lambda: levels(examine(redis, "a")).get("cycle") == "fail", "cycle")
            found = [f for f in examine(redis, "a", code=2) if f["id"] == "cycle"]
            assert "a -> b -> a" in found[0]["seen"], found


def test_a_cycle_of_nested_runs_is_found():
    # Each run has an owner of its own: only the processes tell that one waits for the other.
    with Redis() as redis, folder() as top:
        script = f'touch "$1"; until [ -e "$2" ]; do sleep 0.01; done; "{PAWL}" run "$3" -- true'
        go = [os.path.join(top, name) for name in "ab"]
        with started(redis, "run", "a", "--", "sh", "-c", script, "sh", *go, "b"), \
                started(redis, "run", "b", "--", "sh", "-c", script, "sh", *reversed(go), "a"), \
                started(redis, "run", "c", "--", "sleep", "60"):
            await_true(lambda: levels(examine(redis, "a")).get("cycle") == "fail", "cycle")
            found = [f for f in examine(redis, "a", code=2) if f["id"] == "cycle"][0]
            assert "a -> b -> a" in found["seen"], found
            assert levels(examine(redis, "c"))["cycle"] == "ok"
            # The advice can be followed as it stands, and it helps.
            command = found["advice"].split(": ", 1)[1]
            assert pawl(redis, *shlex.split(command)[1:], "--yes", "--now").code == 0, command
            await_true(lambda: levels(examine(redis, "b")).get("cycle") != "fail", "no cycle")


def user(redis, *changes):
    line = pawl(None, "acl", "--user", "app", "--prefix", "p:", "--operator").out
    redis(*shlex.split(line.replace(">PASSWORD", ">pw")), *changes)
    return redis.url.replace("redis+unix://", "redis+unix://app:pw@")


def test_acl_line_is_enough_and_each_missing_right_is_named():
    with Redis("--appendonly", "yes", "--appendfsync", "always") as redis:
        url = user(redis)
        assert isinstance(redis("ACL", "GETUSER", "app"), list)
        found = examine(url, "--prefix", "p:", code=0)
        assert levels(found)["rights"] == "ok"
        assert not redis("ACL", "LOG"), redis("ACL", "LOG")
        with started(url, "run", "--prefix", "p:", "k", "--", "sleep", "0.5"):
            await_true(lambda: redis("EXISTS", "p:k"), "held")
            assert pawl(url, "run", "--prefix", "p:", "k", "--", "true").code == 0
        assert pawl(url, "ls", "--prefix", "p:").code == 0
        commands = json.loads(pawl(None, "--json", "acl").out)["commands"]
        assert len(commands) > 25
        for command in commands:
            url = user(redis, "-" + command)
            done = pawl(url, "run", "--prefix", "p:", "--wait", "300ms", "--lease", "300ms", "x",
                        "--", "true")
            assert done.code in (0, 247, 248, 251, 252), (command, done)
            assert done.code == 0 or done.err, command
            if command not in ("select", "client|setname", "info", "role"):
                done = pawl(url, "doctor", "--prefix", "p:")
                named = rf"no right to [^;]*\b{command}\b|{command.upper()} is refused"
                assert re.search(named, done.out), (command, done)


def test_the_right_to_wake_redisson_is_tried_for_who_needs_it():
    with Redis() as redis:
        url = user(redis)
        assert levels(examine(url, "--prefix", "p:"))["rights"] == "ok"
        assert levels(examine(url, "--prefix", "p:", "--redisson"))["redisson"] == "warn"
        url = user(redis, "&redisson_lock__channel:*")
        assert levels(examine(url, "--prefix", "p:", "--redisson"))["rights"] == "ok"


def test_who_forgets_the_prefix_is_reminded():
    with Redis() as redis:
        url = user(redis)
        assert "--prefix" in pawl(url, "run", "-n", "k", "--", "true").err
        found = [f for f in examine(url, "k", code=2) if f["id"] == "PAWL_ENOPERM"]
        assert "--prefix" in found[0]["advice"], found


def test_acl_agrees_with_the_protocol_page():
    page = read_file(os.path.join(SOURCE, "docs", "protocol.md"))
    line = pawl(None, "acl", "--prefix", "shop:", "--user", "shop").out
    there = {word for word in shlex.split(page.split("ACL SETUSER shop", 1)[1].split("\n", 1)[0])
             if word.startswith("+")}
    assert there == {word for word in shlex.split(line) if word.startswith("+")}
    # Also in a shell, where a bare | would be a pipe.
    for word in line.split():
        assert "|" not in word or word[0] == "'", word


def test_acl_lists_the_same_rights_as_json():
    for options in ([], ["--operator"], ["--redisson"]):
        line = pawl(None, "acl", *options).out
        listed = json.loads(pawl(None, "acl", "--json", *options).out)["commands"]
        assert listed == [word[1:] for word in shlex.split(line) if word[0] == "+"], listed


def test_acl_quotes_the_prefix():
    done = pawl(None, "acl", "--prefix", "it's *")
    assert shlex.split(done.out)[8] == r"~it's \**", done
    listed = json.loads(pawl(None, "acl", "--json", "--prefix", "it's *").out)
    assert listed["keys"] == r"it's \**", listed
    assert pawl(None, "acl", "--user", "a b").code == USAGE


def test_acl_gives_no_more_than_the_prefix_that_is_set():
    with folder() as top:
        config = os.path.join(top, "config")
        with open(config, "w", encoding="utf-8") as file:
            file.write("prefix = shop:\n")
        for env in (environment(PAWL_PREFIX="shop:"), environment(PAWL_CONFIG=config)):
            assert "~shop:*" in shlex.split(pawl(None, "acl", env=env).out)
