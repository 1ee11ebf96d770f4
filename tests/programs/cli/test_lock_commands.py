"""pawl ls, show, break, acquire, release, hold."""

import contextlib
import json
import os
import re
import shlex
import signal
import subprocess
import threading
import unicodedata

import pytest

import redis_format
import stores
from clitest import (
    BUSY,
    DENIED,
    LOST,
    MAX_HOLD,
    PAWL,
    REFUSED,
    UNREACHABLE,
    USAGE,
    Redis,
    Terminal,
    alive,
    await_true,
    environment,
    pawl,
    read_file,
    skip_unless_permitted,
    started,
)
from stores.base import require_backend
from stores.redis import acl_words

ODD = ("a b", "q'\"`$(id)", "l1\nl2", "tab\t", "замок-锁-🔒", "{a}b}", "%s%n")


@contextlib.contextmanager
def held(redis, key="k", *options):
    with started(redis, "run", *options, key, "--", "sleep", "60") as run:
        await_true(lambda: redis("EXISTS", key) == 1, "held")
        yield run


def test_ls_says_when_it_may_be_looking_in_the_wrong_place(redis, tmp_path):
    for options in ([], ["--json"]):
        assert "does not exist" in pawl(f"file://{tmp_path}/missing", "ls", *options, code=0).err
    pawl(redis, "run", "--prefix", "shop:", "k", "--", "true", code=0)
    assert "left nothing" in pawl(redis, "ls", "--prefix", "shpo:", code=0).err
    assert "left nothing" not in pawl(redis, "ls", "--prefix", "shop:", code=0).err


def rows(redis, *args):
    done = pawl(redis, "ls", "--json", *args)
    assert done.code == 0, done
    return json.loads(done.out)


def test_ls_counts_minimum_holds_instead_of_listing_them(redis: Redis) -> None:
    for name in ("record:1", "record:2", "wanted"):
        pawl(redis, "run", "--min-hold", "1h", name, "--", "true", code=0)
    with held(redis), started(redis, "run", "wanted", "--", "true"):
        await_true(lambda: redis_format.n_waiters(redis, "wanted"), "the waiter")
        done = pawl(redis, "ls", code=0)
        assert [line.split()[0] for line in done.out.splitlines()] == ["LOCK", "wanted", "k"]
        assert "jobs: 2; add --all" in done.err
        assert pawl(redis, "ls", "--all", code=0).out.count("record:") == 2
        assert len(rows(redis)) == 4


def test_ls_survives_stop_and_continue(redis):
    """Simulates Ctrl-Z and fg during a scan."""
    redis("EVAL", "for i = 1, 300000 do redis.call('SET', 'key:' .. i, '') end", "0")
    with started(redis, "ls") as ls:
        await_true(
            lambda: ls.poll() is not None or b"cmd=scan" in redis("CLIENT", "LIST"),
            "the scan starts",
        )
        ls.send_signal(signal.SIGSTOP)
        ls.send_signal(signal.SIGCONT)
        assert ls.wait(20) == 0, ls.stderr.read()


def test_ls_lists_locks_and_nothing_else(redis):
    assert rows(redis) == [] and pawl(redis, "ls").code == 0
    redis("HSET", "user:1", "name", "x", "age", "7")
    redis("HSET", "numbers", *[str(i) for i in range(40)])
    for key, field in (
        ("sms:1", "code"),
        ("cart:1", "sku:42"),
        ("cart:2", "1001:2"),
        ("cart:3", "8743c9c0-0795-4907-87fd-6c719a6b4586"),
    ):
        redis("HSET", key, field, "482913")
        redis("PEXPIRE", key, "60000")
        assert rows(redis, "--strings") == [] and "482913" not in pawl(redis, "show", key).text
    redis("SET", "plain", "x")
    redis("SET", "setnx", "x", "PX", "60000")
    redis("HSET", "redisson", "6b1f:57", "2")
    redis("PEXPIRE", "redisson", "30000")
    redis("HSET", "rw", "mode", "read", "6b1f:57", "1", "6b1f:58", "1")
    redis("PEXPIRE", "rw", "30000")
    with held(redis, "first"):
        await_true(lambda: rows(redis, "first")[0]["held_ms"] > 1, "a nonzero hold time")
        with held(redis, "second"), started(redis, "run", "second", "--", "true"):
            await_true(
                lambda: [r for r in rows(redis, "second") if r["n_waiters"] == 1], "a waiter"
            )
            found = rows(redis)
            assert [row["name"] for row in found] == ["first", "second", "redisson", "rw"], found
            assert found[0]["state"] == "healthy" and found[0]["count"] == 1
            assert found[2]["layout"] == "hash" and found[2]["count"] == 2
            assert (found[3]["mode"], found[3]["state"]) == ("shared", "foreign")
            assert [h["owner"] for h in found[3]["holders"]] == ["6b1f:57", "6b1f:58"]
            assert [row["name"] for row in rows(redis, "sec*")] == ["second"]
            redis("CONFIG", "RESETSTAT")
            assert [row["name"] for row in rows(redis, "second")] == ["second"]
            assert rows(redis, "plain") == rows(redis, "none") == rows(redis, "user:1") == []
            assert [row["name"] for row in rows(redis, "--strings", "plain")] == ["plain"]
            assert b"cmdstat_scan" not in redis("INFO", "commandstats")
            assert {"setnx"} < {row["name"] for row in rows(redis, "--strings")}
            out = pawl(redis, "ls").out.splitlines()
            assert len(out) == 5 and "sleep@" in out[1] and "healthy" in out[1], out
            assert "\x1b" not in "".join(out)
    assert b"cmdstat_keys" not in redis("INFO", "commandstats")


@pytest.mark.parametrize("kind", ["redis", "redlock", "cluster"])
def test_waiters_are_found_without_the_prefix(kind):
    with stores.create(kind) as store, contextlib.ExitStack() as jobs:
        pawl(store, "init", "--force", "--prefix", "my:app", code=0)
        for _ in range(4):
            jobs.enter_context(
                started(store, "run", "--prefix", "my:app", "k", "--", "sleep", "60")
            )
        for prefix in ("my:app", "my:", ""):
            await_true(
                lambda: [r["n_waiters"] for r in rows(store, "--prefix", prefix)] == [3],
                f"three waiters under {prefix!r}",
            )
        assert "ok: 3 waiting" in pawl(store, "doctor", "my:appk").out


def test_a_lock_from_acquire_is_neither_dead_nor_late(redis):
    pawl(redis, "acquire", "--lease", "30s", "k", code=0)
    redis_format.shift_grant_time(redis, "k", -20000)
    redis("PEXPIRE", "k", "10000")
    assert [row["state"] for row in rows(redis)] == ["fixed-lease"]
    found = json.loads(pawl(redis, "doctor", "--json", "k").out)["findings"]
    assert {f["severity"] for f in found if f["step"] != "server"} <= {"ok", "info"}, found


def test_chinese_ls_is_translated_and_aligned(redis):
    def width(text):
        return sum(1 + (unicodedata.east_asian_width(c) == "W") for c in text)

    with held(redis):
        header, row = pawl(redis, "ls", env=environment(redis, LANG="zh_CN.UTF-8")).out.splitlines()
    assert row.endswith("正常") and width(header) == width(row), (header, row)


def test_ls_hides_auxiliary_keys(redis):
    """Even without the prefix, a token counter must not look like a stuck lock."""
    with started(redis, "--prefix", "shop:", "run", "k", "--", "sleep", "60"):
        await_true(lambda: redis("EXISTS", "shop:k"), "a holder")
        with started(redis, "--prefix", "shop:", "run", "k", "--", "true"):
            await_true(
                lambda: len(redis("KEYS", "shop:pawl:*")) == 4,
                "a marker, a counter, a queue, heartbeats",
            )
            assert [row["name"] for row in rows(redis, "--strings")] == ["shop:k"]


def test_backward_clock_step_gives_no_negative_age(redis):
    assert pawl(redis, "acquire", "--lease", "30s", "k").code == 0
    redis_format.shift_grant_time(redis, "k", 3600000)
    assert rows(redis)[0]["held_ms"] == 0


def test_ls_of_many_locks(redis):
    for i in range(10000):
        redis_format.write_lock(redis, f"m:{i}", 10**15 + i)
    assert len(rows(redis, "m:*")) == 10000


def test_ls_reads_no_value_of_a_cache(redis):
    """The entries have the fields that IDistributedCache writes."""

    def reads_of_ls():
        redis("CONFIG", "RESETSTAT")
        assert rows(redis) == []
        stats = str(redis("INFO", "commandstats"))
        return dict(re.findall(r"cmdstat_(hm?get\w*|hscan|hvals):calls=(\d+)", stats))

    without_cache = reads_of_ls()
    for i in range(300):
        redis("HSET", f"cache:{i}", "absexp", -1, "sldexp", -1, "data", "private")
    assert reads_of_ls() == without_cache
    pawl(redis, "acquire", "--lease", "30s", "cache:lock", code=0)
    assert [row["name"] for row in rows(redis)] == ["cache:lock"]


def test_ls_handles_prefixes_and_unusual_names(redis):
    with contextlib.ExitStack() as stack:
        for name in ODD:
            stack.enter_context(
                started(redis, "run", "--prefix", "p[1]:", name, "--", "sleep", "60")
            )
        await_true(lambda: len(rows(redis, "--prefix", "p[1]:")) == len(ODD), "all held")
        found = rows(redis, "--prefix", "p[1]:")
        names = {
            bytes.fromhex(r["name_hex"]).decode() if "name_hex" in r else r["name"] for r in found
        }
        assert names == set(ODD), names
        text = pawl(redis, "ls", "--prefix", "p[1]:").out
        assert "l1\\nl2" in text and len(text.splitlines()) == len(ODD) + 1, text
        for name in ODD:
            done = pawl(redis, "show", "--prefix", "p[1]:", "--json", name)
            assert done.code == 0 and json.loads(done.out)["layout"] == "pawl", done


def test_show_prints_holder_and_waiters(redis):
    with held(redis), started(redis, "run", "--label", "next", "k", "--", "true"):
        await_true(
            lambda: json.loads(pawl(redis, "show", "--json", "k").out)["n_waiters"] == 1, "a waiter"
        )
        done = pawl(redis, "show", "k")
        assert done.code == 0
        for word in (
            "owner",
            "token",
            "alive",
            "healthy",
            "of a lease of 30s",
            ":next",
            "waiting     1",
        ):
            assert word in done.out, (word, done)
        assert redis_format.hold_ids(redis, "k")[0] not in done.out


def test_show_tolerates_malformed_queue_entries(redis):
    with held(redis):
        with started(redis, "run", "k", "--", "true"):
            queue = await_true(lambda: redis_format.queue_keys(redis), "a waiter")[0]
        redis("DEL", queue)
        redis_format.add_malformed_waiters(redis, queue, 59)
        done = pawl(redis, "show", "--json", "k")
        found = json.loads(done.out)
        assert done.code == 0 and (found["n_waiters"], found["waiters"]) == (59, []), done


def test_short_lease_is_reported_late_before_it_expires(redis):
    with started(
        redis, "hold", "--for-pid", str(os.getpid()), "--no-stop", "--lease", "1900ms", "k"
    ) as hold:
        await_true(lambda: redis("EXISTS", "k") == 1, "held")
        hold.send_signal(signal.SIGSTOP)
        found = await_true(lambda: {row["state"] for row in rows(redis)} - {"healthy"}, "a change")
        assert found == {"late"}


def test_holder_in_another_container_is_not_reported_dead():
    """Its pid or start time is meaningless here, although host name and boot id match."""
    for inner in (["--pid", "--mount-proc"], ["--time", "--boottime", "100000"]):
        skip_unless_permitted("unshare", *inner, "--fork", "true")
        with Redis() as redis:
            inside = subprocess.Popen(
                [
                    "unshare",
                    *inner,
                    "--fork",
                    "--kill-child",
                    PAWL,
                    "run",
                    "k",
                    "--",
                    "sleep",
                    "60",
                ],
                env=environment(redis),
            )
            try:
                await_true(lambda db=redis: db("EXISTS", "k") == 1, "held")
                shown = json.loads(pawl(redis, "show", "--json", "k").out)
                assert shown["state"] == "healthy", shown
                assert "not visible" in pawl(redis, "show", "k").out
                if "--pid" in inner:
                    advice = pawl(redis, "doctor", "--symptom", "stuck", "k").out
                    assert "inside its container: ps" in advice, advice
            finally:
                inside.kill()
                inside.wait()


def test_all_commands_reject_a_bad_url_alike(redis):
    for url in (
        "redis://127.0.0.1:x",
        "redis://127.0.0.1:99999",
        "redis://:x",
        "redis://127.0.0.1:1?db=3",
        "redis://:%00@127.0.0.1:1",
        redis.url + "?db=99",
    ):
        shown = pawl(url, "show", "k")
        why = shown.err[shown.err.rindex(": ", 0, shown.err.index(" (")) + 2 :]
        for command in ("ls", "lease k", "verify k"):
            done = pawl(url, *command.split())
            assert done.code == shown.code and why in done.err, (command, shown, done)


def test_exit_code_reflects_the_cause():
    for command in (["ls"], ["show", "k"], ["break", "--yes", "k"], ["release", "k", "0" * 32]):
        assert pawl("redis://127.0.0.1:1", *command).code == UNREACHABLE, command
        assert pawl("nonsense:", *command).code == USAGE, command
        with Redis("--requirepass", "x") as redis:
            assert pawl(redis, *command).code == DENIED, command
    for command in (
        ["show"],
        ["show", "a", "b"],
        ["ls", "a", "b"],
        ["break"],
        ["release", "k"],
        ["hold", "k"],
        ["break", "--token", "x", "k"],
        ["release", "k", "owner"],
    ):
        assert pawl("redis://127.0.0.1:1", *command).code == USAGE, command


def test_commands_agree_on_the_verdict(redis):
    """ls, show, doctor and break report the same verdict."""

    def compare(verdict):
        shown = json.loads(pawl(redis, "show", "--json", "k").out)
        listed = rows(redis, "--strings", "k")
        found = json.loads(pawl(redis, "doctor", "--json", "k").out)["findings"]
        assert shown["state"] == verdict, shown
        assert [row["state"] for row in listed] == [verdict], listed
        assert verdict in [f["id"] for f in found if f["step"] == "renewal"], found
        state = [
            line for line in pawl(redis, "show", "k").out.splitlines() if line.startswith("state")
        ][0].split(None, 1)[1]
        sentence = re.sub(r"[0-9.]+(ms|s)\b", "TIME", state)
        output = pawl(redis, "break", "--now", "--foreign", "k")
        assert sentence in re.sub(r"[0-9.]+(ms|s)\b", "TIME", output.err), (state, output)
        assert output.code == USAGE and redis("EXISTS", "k") == 1

    assert pawl(redis, "show", "k").code == 1
    with held(redis, "k", "--lease", "1h"):  # A renewal would undo the PERSIST.
        compare("healthy")
        redis("PERSIST", "k")
        compare("no-expiry")
        assert "ALARM" in pawl(redis, "show", "k").out
        redis("PEXPIRE", "k", "25000")
    redis("DEL", "k")
    owner = json.loads(pawl(redis, "acquire", "--lease", "30s", "--json", "k").out)["owner"]
    compare("fixed-lease")
    redis_format.add_owner(redis, "k", "f" * 32)
    compare("corrupt")
    redis_format.remove_owner(redis, "k", owner)
    assert pawl(redis, "break", "--yes", "k").code == 0
    compare("revoked")
    for write in (["SET", "k", "x"], ["HSET", "k", "6b1f40e8-7:57", "2"]):
        redis("DEL", "k")
        redis(*write)
        redis("PEXPIRE", "k", "60000")
        compare("foreign")


def test_every_command_rejects_a_data_hash(redis):
    for fields in (["name", "Ann"], ["apples", "2", "pears", "3"], redis_format.MALFORMED_RECORD):
        redis("DEL", "u")
        redis("HSET", "u", *fields)
        redis("PEXPIRE", "u", "60000")
        for command in (
            ["show", "u"],
            ["run", "u", "--", "true"],
            ["acquire", "--lease", "30s", "u"],
            ["break", "--now", "--yes", "u"],
            ["break", "--now", "--foreign", "--yes", "u"],
        ):
            done = pawl(redis, *command)
            assert done.code == REFUSED and "not a lock" in done.err, done
        assert rows(redis) == [] and redis("HLEN", "u") == len(fields) // 2


def test_a_waiter_fails_when_the_key_becomes_data(redis):
    redis("HSET", "u", "6b1f:57", "1")
    redis("PEXPIRE", "u", "60000")
    with started(redis, "run", "u", "--", "true") as waiter:
        await_true(lambda: rows(redis)[0]["n_waiters"] == 1, "a waiter")
        redis("HSET", "u", "name", "Ann")
        assert waiter.wait(10) == REFUSED
    assert redis("HLEN", "u") == 2


EVERY = [
    ["ls"],
    ["show", "k"],
    ["break", "--yes", "k"],
    ["acquire", "--lease", "30s", "--wait", "0", "new"],
    ["release", "k", "0" * 32],
    ["lease", "--for", "50ms", "k"],
    ["hold", "--wait", "0", "--for-pid", str(os.getpid()), "--no-stop", "new"],
    ["verify", "--seconds", "1", "k"],
]


def test_every_command_explains_an_unusable_server():
    def refused(redis, word, code, commands=None):
        for command in commands or EVERY:
            done = pawl(redis, *command)
            assert done.code == code and word in done.err, (command, word, done)

    with Redis("--repl-diskless-sync-delay", "0", tcp=True) as redis, Redis(tcp=True) as replica:
        assert pawl(redis, "acquire", "--lease", "1h", "k").code == 0
        replica("REPLICAOF", "127.0.0.1", redis.port)
        refused(replica, "is a replica", UNREACHABLE)
        redis(
            "ACL", "SETUSER", "looker", "on", ">x", *acl_words("~*", "&*"), "+@read", "+@connection"
        )
        refused(redis.url.replace("//", "//looker:x@", 1), "'eval' command", DENIED)
        refused(redis.url.replace("//", "//looker:y@", 1), "WRONGPASS", DENIED)
        # The first acquire after the new replica updates the marker, which Redis allows when full.
        pawl(redis, "run", "new", "--", "true", code=0)
        redis("CONFIG", "SET", "maxmemory", "1kb")
        refused(redis, "memory", REFUSED, [c for c in EVERY if "new" in c or "verify" in c])
        assert rows(redis)[0]["name"] == "k" and pawl(redis, "show", "k").code == 0
        assert pawl(redis, "break", "--yes", "k").code == 0 and redis_format.is_revoked(redis, "k")
        assert pawl(redis, "break", "--yes", "--now", "k").code == 0
        assert redis("EXISTS", "k") == 0


def test_break_now_waits_out_a_short_wait(redis: Redis) -> None:
    pawl(redis, "--prefix", "shop:", "acquire", "--lease", "1h", "o2", code=0)
    # Without the prefix, this command finds no marker, as on a new server.
    redis("DEL", redis_format.DEFAULT_MARKER)
    assert "force-released" in pawl(redis, "break", "--now", "--yes", "shop:o2", code=0).err
    assert not redis("EXISTS", "shop:o2")


def test_break_now_fails_during_a_recovery_period_and_says_until_when(redis: Redis) -> None:
    url = redis.url + "?recovery_period=1h"
    pawl(url, "init", "--force", code=0)
    pawl(url, "acquire", "--lease", "1h", "k", code=0)
    redis("SAVE")
    redis.restart()
    done = pawl(url, "break", "--now", "--yes", "k", code=REFUSED)
    assert re.search(r"was not freed.*Try again in 3[56]\d\d s", done.err)
    assert '"result":"PAWL_ENOTREADY"' in done.err
    assert "force-released" not in done.err
    assert not redis_format.is_revoked(redis, "k")
    pawl(url, "break", "--yes", "k", code=0)
    assert redis_format.is_revoked(redis, "k")


def test_break_promises_no_notification_for_a_lock_that_nobody_renews(redis: Redis) -> None:
    pawl(redis, "acquire", "--lease", "1h", "k", code=0)
    revoked = pawl(redis, "break", "--yes", "k", code=0).err
    assert "nobody is notified" in revoked and "add --now" in revoked
    assert "The holder is notified" not in revoked
    assert "nobody is notified" in pawl(redis, "break", "--now", "--yes", "k", code=0).err


def test_break_revokes_the_inspected_grant_and_audits(redis, top):
    audit = os.path.join(top, "audit")
    assert pawl(redis, "break", "--yes", "k").code == 1
    with held(redis, "k", "--lease", "3s") as run:
        token = json.loads(pawl(redis, "show", "--json", "k").out)["token"]
        done = pawl(redis, "break", "k")
        assert done.code == USAGE and f"--token {token} --yes" in done.err, done
        assert pawl(redis, "break", "--yes", "--token", str(token + 1), "k").code == 1
        assert run.poll() is None and not redis_format.is_revoked(redis, "k")
        done = pawl(redis, "break", "--json", "k")
        assert done.code == USAGE and json.loads(done.err), done
        done = pawl(redis, "break", "--yes", "--audit", f"{top}/none/audit", "k")
        assert done.code == REFUSED and "nothing was done" in done.err, done
        assert run.poll() is None and not redis_format.is_revoked(redis, "k")
        done = pawl(redis, "break", "--yes", "--token", str(token), "--audit", audit, "k")
        assert done.code == 0 and "renewals will be refused" in done.err, done
        line = json.loads(read_file(audit))
        assert line["token"] == token and line["by"] and line["action"] == "revoke"
        assert line["result"] == "PAWL_OK" and line["owner"], line
        assert line["store"] == redis.url and line["prefix"] == "", line
        assert run.wait(5) == LOST
        assert not redis("EXISTS", "k"), "held until the lease expires"


def test_break_fails_if_the_audit_line_cannot_be_written(redis):
    assert pawl(redis, "acquire", "--lease", "30s", "k").code == 0
    done = pawl(redis, "break", "--yes", "--audit", "/dev/full", "k")
    assert done.code == REFUSED and "No space left" in done.err, done


def test_audit_line_has_the_uid_of_a_user_without_a_name(redis):
    skip_unless_permitted("unshare", "--user", "--map-user=54321", PAWL, "--version")
    assert pawl(redis, "acquire", "--lease", "30s", "k").code == 0
    done = subprocess.run(
        ["unshare", "--user", "--map-user=54321", PAWL, "break", "--yes", "--json", "k"],
        env=environment(redis, SUDO_USER=None),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        check=True,
    )
    assert json.loads(done.stderr.splitlines()[0])["by"] == "54321", done


def test_break_now_hands_off_to_the_next_waiter(redis, top):
    with held(redis):
        mark = os.path.join(top, "mark")
        with started(redis, "run", "k", "--", "touch", mark) as waiter:
            await_true(lambda: rows(redis)[0]["n_waiters"] == 1, "a waiter")
            done = pawl(redis, "break", "--now", "--yes", "k")
            assert done.code == 0 and "DANGER" in done.err, done
            assert waiter.wait(5) == 0 and os.path.exists(mark)
        with held(redis):
            done = pawl(redis, "break", "--now", "--yes", "--json", "k")
            assert json.loads(done.out)["result"] == "PAWL_OK", done
            output = [json.loads(line) for line in done.err.splitlines()]
            assert output[0]["action"] == "break-now" and "message" in output[-1], output


def test_break_prompts_on_a_terminal(redis):
    with held(redis, "k", "--lease", "900ms") as run:
        for answer, code in (("n\n", 1), ("\n", 1), ("y\n", 0)):
            with Terminal(PAWL, "break", "--now", "k", env=environment(redis)) as terminal:
                terminal.await_text("[y/N]")
                terminal.type(answer)
                assert terminal.end() == code
        assert run.wait(5) == LOST


def test_foreign_break_spares_a_new_holder(redis):
    redis("SET", "k", "old", "PX", "60000")
    with Terminal(PAWL, "break", "--now", "--foreign", "k", env=environment(redis)) as terminal:
        terminal.await_text("[y/N]")
        redis("DEL", "k")
        assert pawl(redis, "acquire", "--lease", "30s", "k").code == 0
        terminal.type("y\n")
        assert terminal.end() == 1
    assert redis("EXISTS", "k") == 1


def test_break_of_another_clients_lock(redis):
    redis("SET", "k", "x", "PX", "60000")
    for flags in ([], ["--now"], ["--foreign"]):
        done = pawl(redis, "break", "--yes", *flags, "k")
        assert done.code == USAGE and "--now --foreign" in done.err, done
    assert redis("EXISTS", "k") == 1
    assert pawl(redis, "break", "--yes", "--now", "--foreign", "k").code == 0
    assert redis("EXISTS", "k") == 0


def test_suggested_command_uses_the_same_store(redis, top):
    path = os.path.join(top, "config")
    with open(path, "w", encoding="utf-8") as file:
        file.write(f"url = {redis.url}\n")
    redis("SET", "k", "x")
    done = pawl(None, "--config", path, "break", "k")
    advice = shlex.split(done.err.rsplit(": ", 1)[1])
    assert done.code == USAGE and pawl(None, *advice[1:], "--yes").code == 0, done
    assert redis("EXISTS", "k") == 0


def test_acquire_and_release(redis):
    done = pawl(redis, "acquire", "--lease", "20s", "--label", "script", "k")
    owner = done.out.strip()
    assert done.code == 0 and owner.endswith(":script"), done
    assert 18000 < redis("PTTL", "k") <= 20000
    assert pawl(redis, "acquire", "--lease", "30s", "--wait", "0", "k").code == BUSY
    assert pawl(redis, "release", "k", "0" * 32).code == 1
    assert redis("EXISTS", "k") == 1
    assert pawl(redis, "release", "k", owner).code == 0
    assert redis("EXISTS", "k") == 0
    assert pawl(redis, "release", "k", owner).code == 1
    assert pawl(redis, "acquire", "--lease", "300ms", "k").code == 0
    await_true(lambda: redis("EXISTS", "k") == 0, "the lease expires", 2)


def test_acquire_has_its_whole_lease_after_a_wait(redis):
    with held(redis) as run, started(redis, "acquire", "--lease", "30s", "k") as waiter:
        await_true(lambda: rows(redis)[0]["n_waiters"] == 1, "a waiter")
        run.terminate()
        assert waiter.wait(10) == 0
        assert redis("PTTL", "k") > 15000


def test_reentry_after_the_lease_prints_a_warning(redis):
    owner = pawl(redis, "acquire", "--lease", "20s", "k").out.strip()
    again = ("acquire", "--lease", "30s", "--owner", owner, "k")
    assert pawl(redis, *again).err == ""
    redis("DEL", "k")
    assert "acquired it again" in pawl(redis, *again).err
    redis("DEL", "k")
    assert pawl(redis, "--quiet", *again).err == ""
    redis("DEL", "k")
    done = pawl(redis, "run", "--owner", owner, "k", "--", "true")
    assert done.code == 0 and "acquired it again" in done.err, done


def test_reentry_is_capped_by_the_maximum_hold(redis):
    owner = pawl(redis, "acquire", "--lease", "20s", "--max-hold", "20s", "k").out.strip()
    done = pawl(redis, "acquire", "--json", "--owner", owner, "--lease", "1h", "k")
    assert done.code == 0 and "maximum hold" in done.err, done
    assert json.loads(done.out)["lease_ms"] < 30000


def test_acquire_releases_if_the_handle_cannot_be_printed(redis):
    with open("/dev/full", "w", encoding="utf-8") as full:
        code = subprocess.call(
            [PAWL, "acquire", "--lease", "30s", "k"],
            env=environment(redis),
            stdout=full,
            stderr=subprocess.DEVNULL,
        )
        assert code == REFUSED and redis("EXISTS", "k") == 0


def test_hold_releases_when_the_process_exits():
    with Redis() as redis:
        owner = pawl(redis, "acquire", "--lease", "600ms", "k").out.strip()
        job = subprocess.Popen(["sleep", "60"])
        with started(
            redis, "hold", "--for-pid", str(job.pid), "--lease", "600ms", "--owner", owner, "k"
        ) as hold:
            await_true(lambda: rows(redis)[0]["held_ms"] > 2 * 600, "renewed beyond its lease")
            assert hold.poll() is None
            job.kill()
            job.wait()
            assert hold.wait(5) == 0 and redis("EXISTS", "k") == 0
        assert pawl(redis, "hold", "--for-pid", str(job.pid), "k").code == USAGE
    end = threading.Event()
    thread = threading.Thread(target=end.wait)
    thread.start()
    done = pawl("redis://127.0.0.1:1", "hold", "--for-pid", str(thread.native_id), "k")
    end.set()
    assert done.code == USAGE and "no process has" in done.err, done


def test_nested_hold_keeps_the_outer_hold(redis):
    with held(redis) as run:
        owner = rows(redis)[0]["owner"]
        job = subprocess.Popen(["sleep", "60"])
        with started(redis, "hold", "--for-pid", str(job.pid), "--owner", owner, "k") as hold:
            await_true(lambda: rows(redis)[0]["count"] == 2, "reentry")
            job.kill()
            job.wait()
            assert hold.wait(5) == 0
        assert rows(redis)[0]["count"] == 1 and run.poll() is None


def test_holds_of_one_owner_last_until_the_last_process_ends(redis):
    with contextlib.ExitStack() as stack:
        jobs = [stack.enter_context(subprocess.Popen(["sleep", "60"])) for _ in range(3)]
        stack.callback(lambda: [job.kill() for job in jobs])
        holds, owner = [], []
        for job in jobs:
            holds.append(
                stack.enter_context(started(redis, "hold", "--for-pid", str(job.pid), *owner, "k"))
            )
            owner = ["--owner", holds[-1].stdout.readline().decode().strip()]
        for job, hold, counts in zip(jobs, holds, ([2], [1], [])):
            job.kill()
            job.wait()
            assert hold.wait(5) == 0 and [row["count"] for row in rows(redis)] == counts


@contextlib.contextmanager
def holding(redis, *options):
    """Runs pawl hold for the duration of the block, and yields what it printed."""
    with (
        subprocess.Popen(["cat"], stdin=subprocess.PIPE) as job,
        started(redis, "hold", "--for-pid", str(job.pid), *options, "k") as hold,
    ):
        yield hold.stdout.readline().decode().strip()
        job.stdin.close()
        assert hold.wait(10) == 0


def test_hold_keeps_the_lock_for_a_live_holder_after_the_first_has_exited(redis):
    with contextlib.ExitStack() as stack:
        with holding(redis) as owner:
            stack.enter_context(holding(redis, "--owner", owner))
        with holding(redis, "--owner", owner):
            pass
        assert pawl(redis, "run", "-n", "k", "--", "true").code == BUSY


def test_no_copy_of_a_handle_frees_the_lock_under_a_live_holder(redis):
    handle = pawl(redis, "acquire", "--lease", "30s", "k").out.strip()
    with holding(redis, "--owner", handle) as owner:
        assert pawl(redis, "release", "k", owner).code == 1
        assert pawl(redis, "release", "k", "--owner", handle).code == 0
        assert pawl(redis, "release", "k", handle).code == 1
        with holding(redis, "--owner", handle):
            pass
        assert rows(redis)[0]["count"] == 1
    assert redis("EXISTS", "k") == 0


def test_nested_release_leaves_the_outer_hold(redis):
    handle = pawl(redis, "acquire", "--lease", "30s", "k").out.strip()
    for outer in (rows(redis)[0]["owner"], handle):
        inner = pawl(redis, "acquire", "--lease", "30s", "--owner", outer, "k").out.strip()
        assert pawl(redis, "release", "k", inner).code == 0
        assert [row["count"] for row in rows(redis)] == [1]
    assert pawl(redis, "release", "other", handle).code == 1
    assert redis("EXISTS", "k") == 1


def test_release_hands_the_lock_to_the_next_waiter(redis):
    handle = pawl(redis, "acquire", "--lease", "10m", "k").out.strip()
    with started(redis, "acquire", "--lease", "30s", "--label", "next", "k") as waiter:
        await_true(lambda: rows(redis)[0]["n_waiters"] == 1, "a waiter")
        waiter.send_signal(signal.SIGSTOP)
        assert pawl(redis, "release", "k", handle).code == 0
        assert rows(redis)[0]["owner"].endswith(":next")
        waiter.send_signal(signal.SIGCONT)
        assert waiter.wait(10) == 0


def test_release_works_during_a_recovery_period(redis):
    handle = pawl(redis, "acquire", "--lease", "30s", "k").out.strip()
    recovering = redis.url + "?recovery_period=60s"
    assert "recovery" in pawl(recovering, "acquire", "--lease", "30s", "--wait", "0", "other").err
    assert pawl(recovering, "release", "k", handle).code == 0 and redis("EXISTS", "k") == 0


def test_release_reports_an_unreachable_store(redis):
    handle = pawl(redis, "acquire", "--lease", "30s", "k").out.strip()
    for url in (
        "redis://127.0.0.1:1",
        "redis+cluster://127.0.0.1:1",
        "redis+sentinel://127.0.0.1:1/main",
        "redlock://127.0.0.1:1,127.0.0.1:2,127.0.0.1:3",
        "etcd://127.0.0.1:1",
    ):
        require_backend(url.partition(":")[0])
        done = pawl(url, "release", "k", handle)
        assert done.code == UNREACHABLE, (url, done)


def test_release_frees_a_revoked_lock(redis):
    handle = pawl(redis, "acquire", "--lease", "30s", "k").out.strip()
    assert pawl(redis, "break", "--yes", "k").code == 0
    assert pawl(redis, "release", "k", handle).code == 0
    assert redis("EXISTS", "k") == 0


def test_hold_reports_a_loss_before_the_process_exited(redis):
    job = subprocess.Popen(["sleep", "60"])
    with started(redis, "hold", "--for-pid", str(job.pid), "k") as hold:
        assert hold.stdout.readline() and redis("DEL", "k") == 1
        job.kill()
        job.wait()
        assert hold.wait(5) == LOST
        output = hold.stderr.read()
        assert b"lost" in output, output


def test_hold_releases_at_the_maximum_hold(redis):
    with started(
        redis, "hold", "--for-pid", str(os.getpid()), "--no-stop", "--max-hold", "400ms", "k"
    ) as hold:
        assert hold.wait(5) == MAX_HOLD
    await_true(lambda: redis("EXISTS", "k") == 0, "released")


def test_maximum_hold_leaves_the_handle_of_a_live_process(redis):
    handle = pawl(redis, "acquire", "--lease", "10m", "k").out.strip()
    done = pawl(
        redis,
        "hold",
        "--for-pid",
        str(os.getpid()),
        "--no-stop",
        "--max-hold",
        "400ms",
        "--owner",
        handle,
        "k",
    )
    assert done.code == MAX_HOLD and redis("EXISTS", "k") == 1, done
    assert pawl(redis, "release", "k", handle).code == 0 and redis("EXISTS", "k") == 0


def test_ls_fits_the_terminal_and_respects_no_color(redis):
    def listing(columns, **variables):
        # The shell waits until the terminal has its size.
        with Terminal(
            "sh",
            "-c",
            'read line; exec "$0" ls',
            PAWL,
            columns=columns,
            env=environment(redis, **variables),
        ) as terminal:
            terminal.type("\n")
            assert terminal.end() == 0
            return terminal.text

    for name in ("long" * 100, "锁" * 100):
        assert pawl(redis, "acquire", "--lease", "30s", name).code == 0
    assert "\x1b[3" in listing(65535, TERM="xterm")
    assert "\x1b" not in listing(80, TERM="dumb")
    for columns in (40, 80):
        text = listing(columns, TERM="xterm", NO_COLOR="1")
        lines = text.strip().splitlines()
        assert "\x1b" not in text and len(lines) == 3 and all("~" in row for row in lines[1:])
        assert all(len(row) + row.count("锁") <= columns for row in lines), text


def test_ls_counts_locks_of_an_unknown_format_version(redis):
    pawl(redis, "acquire", "--lease", "30s", "k")
    redis_format.write_lock_of_newer_format(redis, "newer")
    done = pawl(redis, "ls", "--json")
    assert done.code == 0 and len(json.loads(done.out)) == 1, done
    assert "not listed: 1" in done.err, done
    assert "data format" in pawl(redis, "ls", "newer").err


def test_hold_warns_that_the_original_maximum_hold_applies(redis):
    owner = pawl(redis, "acquire", "--lease", "20s", "--max-hold", "20s", "k").out.strip()
    job = subprocess.Popen(["sleep", "60"])
    with started(
        redis, "hold", "--for-pid", str(job.pid), "--max-hold", "none", "--owner", owner, "k"
    ) as hold:
        assert hold.stdout.readline()
        job.kill()
        job.wait()
        assert hold.wait(5) == 0 and b"original maximum hold" in hold.stderr.read()


def test_terminated_hold_does_not_release_under_a_live_process(redis):
    assert (
        pawl(redis, "hold", "--for-pid", str(os.getpid()), "--no-stop", "--background", "k").code
        == 0
    )
    hold = rows(redis)[0]["pid"]
    os.kill(hold, signal.SIGTERM)
    await_true(lambda: not alive(hold), "the exit of pawl hold", 10)
    assert redis("PTTL", "k") > 0


def test_revoked_hold_does_not_release_under_a_live_process(redis):
    with started(
        redis, "hold", "--for-pid", str(os.getpid()), "--no-stop", "--lease", "9s", "k"
    ) as hold:
        await_true(lambda: redis("EXISTS", "k") == 1, "held")
        assert pawl(redis, "break", "--yes", "k").code == 0
        assert hold.wait(10) == LOST
        assert redis("PTTL", "k") > 0


def test_signal_or_process_exit_cancels_the_wait(redis):
    with held(redis):
        job = subprocess.Popen(["sleep", "60"])
        for command in (
            ["acquire", "--lease", "30s", "k"],
            ["hold", "--for-pid", str(job.pid), "k"],
        ):
            with started(redis, *command) as waiter:
                await_true(lambda: rows(redis)[0]["n_waiters"] == 1, "a waiter")
                waiter.send_signal(signal.SIGTERM)
                assert waiter.wait(5) == 128 + signal.SIGTERM
                await_true(lambda: rows(redis)[0]["n_waiters"] == 0, "the waiter leaves")
        with started(redis, "hold", "--for-pid", str(job.pid), "k") as waiter:
            await_true(lambda: rows(redis)[0]["n_waiters"] == 1, "a waiter")
            job.kill()
            job.wait()
            assert waiter.wait(5) == 1 and b"exited before" in waiter.stderr.read()


def test_hold_in_the_background(redis):
    script = (
        f'"{PAWL}" hold --for-pid $$ --background k || exit; "{PAWL}" run -n k -- true; exit $?'
    )
    done = subprocess.run(
        ["sh", "-c", script],
        env=environment(redis),
        check=False,
        stderr=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        timeout=10,
    )
    assert done.returncode == BUSY
    await_true(lambda: redis("EXISTS", "k") == 0, "released after the script")


def test_background_hold_closes_inherited_descriptors(redis, top):
    job = subprocess.Popen(["sleep", "60"])
    script = (
        f"exec 9>{top}/file; flock 9; "
        f'all=$("{PAWL}" hold --for-pid {job.pid} --background k 2>&1); echo "$all"'
    )
    done = subprocess.run(
        ["bash", "-c", script],
        env=environment(redis),
        check=True,
        stderr=subprocess.PIPE,
        stdout=subprocess.PIPE,
        timeout=10,
    )
    assert len(done.stdout) == 33 and not done.stderr, done
    assert subprocess.call(["flock", "-n", f"{top}/file", "true"]) == 0
    assert redis("EXISTS", "k") == 1
    assert os.readlink(f"/proc/{rows(redis)[0]['pid']}/cwd") == "/"
    job.kill()
    job.wait()
    await_true(lambda: redis("EXISTS", "k") == 0, "released after the job")


def test_killing_the_parent_cancels_a_background_wait(redis):
    with held(redis):
        with started(
            redis,
            "hold",
            "--for-pid",
            str(os.getpid()),
            "--no-stop",
            "--background",
            "k",
            stderr=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
        ) as hold:
            await_true(lambda: rows(redis)[0]["n_waiters"] == 1, "a waiter")
            hold.send_signal(signal.SIGINT)
            assert hold.wait(5) == -signal.SIGINT
        await_true(lambda: rows(redis)[0]["n_waiters"] == 0, "the waiter leaves")


def test_killed_background_process_is_reported(redis):
    with held(redis):
        with started(
            redis, "hold", "--for-pid", str(os.getpid()), "--no-stop", "--background", "k"
        ) as hold:
            await_true(lambda: rows(redis)[0]["n_waiters"] == 1, "a waiter")
            waiter = json.loads(pawl(redis, "show", "--json", "k").out)["waiters"][0]
            os.kill(waiter["pid"], signal.SIGKILL)
            assert hold.wait(5) == REFUSED and b"was killed" in hold.stderr.read()
