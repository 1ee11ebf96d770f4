"""pawl lease and pawl verify."""

import json
import re
import signal

import pytest

from clitest import BUSY, UNREACHABLE, USAGE, Redis, await_true, pawl, queued, started


def test_verify_passes_on_a_healthy_store(redis):
    done = pawl(redis, "verify", "--clients", "4", "--seconds", "1", "--json", "k")
    report = json.loads(done.out)
    assert done.code == 0 and report["excludes"], done
    assert report["sections"] > 20 and report["overlaps"] == 0 and report["disorders"] == 0
    assert len(report["per_client"]) == 4 and min(report["per_client"]) > 0, report
    done = pawl(redis, "verify", "--seconds", "1", "k")
    assert done.code == 0 and "mutual exclusion held" in done.out and "#" in done.out, done


def test_verify_detects_overlapping_holders():
    # A hold outlasts a waiter's heartbeat interval, so the waiter finds the deleted lock free.
    with (
        Redis() as redis,
        started(
            redis, "verify", "--clients", "4", "--seconds", "2", "--hold", "1s", "--json", "k"
        ) as verify,
    ):
        while verify.poll() is None:
            redis("DEL", "k")
        report = json.loads(verify.stdout.read())
        assert verify.returncode == 1 and report["overlaps"] > 0, report


def test_verify_survives_a_reconnect(redis):
    with started(redis, "verify", "--seconds", "2", "--json", "k") as verify:
        await_true(lambda: redis("EXISTS", "k"), "verify starts")
        redis("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
        report = json.loads(verify.stdout.read())
        assert report["excludes"] and report["failures"] <= 4, report


def test_interrupted_verify_leaves_a_short_lease(redis):
    with started(redis, "verify", "--hold", "60s", "k") as verify:
        await_true(lambda: redis("EXISTS", "k"), "held")
        verify.send_signal(signal.SIGTERM)
        assert verify.wait(5) == -signal.SIGTERM
        assert redis("PTTL", "k") <= 5000


def test_verify_reports_a_busy_lock(redis):
    assert pawl(redis, "acquire", "--lease", "1h", "k").code == 0
    assert pawl(redis, "verify", "--seconds", "1", "k").code == BUSY


def test_verify_waits_for_a_reply_that_arrives_after_the_end_of_the_run(redis):
    assert pawl(redis, "acquire", "--lease", "30s", "k").code == 0
    with started(redis, "verify", "--clients", "1", "--seconds", "2", "--json", "k") as verify:
        await_true(lambda: queued(redis), "the client waits")
        redis("MULTI")
        redis("DEL", "k")
        redis("CLIENT", "PAUSE", "2100", "ALL")
        redis("EXEC")
        report = json.loads(verify.stdout.read())
        assert report["failures"] == 0 and verify.wait() == 0, report


def test_verify_without_a_store():
    assert pawl("redis://127.0.0.1:1", "verify", "--seconds", "1", "k").code == UNREACHABLE
    assert pawl("redis://127.0.0.1:1", "verify").code == USAGE


@pytest.mark.slow  # A starved machine cannot meet its time bounds.
def test_lease_from_sampled_holds(redis):
    with started(redis, "run", "k", "--", "sleep", "0.8"):
        done = pawl(redis, "lease", "--for", "1500ms", "--every", "50ms", "--json", "k")
    report = json.loads(done.out)
    assert done.code == 0 and report["holds"] == 1 and report["open"] == 0, report
    assert (
        600 < report["p99_ms"] < 1200 and report["lease_ms"] == 3000 or report["lease_ms"] == 2000
    ), report
    assert report["takeover_ms"] == report["lease_ms"] > report["outage_ms"]
    assert pawl(redis, "lease", "--for", "100ms", "--every", "60s", "k", seconds=5).code == 1


def test_lease_sampling_survives_a_restart(redis):
    assert pawl(redis, "acquire", "--lease", "1h", "k").code == 0

    def count_scans():
        return int(re.search(rb"cmdstat_scan:calls=(\d+)", redis("INFO", "commandstats"))[1])

    # A listing takes several scans, and only a failure of the first listing is fatal.
    pawl(redis, "lease", "--for", "1ms", "*", code=0)
    before = count_scans()
    with started(redis, "lease", "--for", "3s", "--every", "50ms", "--json", "*") as lease:
        await_true(lambda: count_scans() > 2 * before, "the second listing")
        redis.kill()
        redis.start()
        report = json.loads(lease.stdout.read())
        assert report["holds"] == 1 and lease.wait(5) == 0, report


def test_lease_from_metrics():
    text = "".join(
        f'pawld_hold_seconds_bucket{{le="{le}"}} {n}\n'
        for le, n in (("0.1", 50), ("1", 99), ("10", 100), ("+Inf", 100))
    )
    done = pawl(None, "lease", "--metrics", "-", "--json", stdin=text.encode())
    report = json.loads(done.out)
    assert done.code == 0 and report["holds"] == 100, done
    assert report["p50_ms"] == 1000 and report["p99_ms"] == 1000 and report["longest_ms"] == 10000
    done = pawl(None, "lease", "--metrics", "-", stdin=text.encode())
    assert "2 to 3 times" in done.out and "crash" in done.out, done
    # The order service exports two histograms of the same holds.
    twice = text + text.replace("pawld_", "pawl_client_")
    done = pawl(None, "lease", "--metrics", "-", "--json", stdin=twice.encode())
    assert json.loads(done.out)["holds"] == 100, done
    # A service that runs for weeks.
    busy = text.replace(" 50\n", " 9950000\n").replace(" 99\n", " 9990000\n")
    busy = busy.replace(" 100\n", " 10000000\n")
    done = pawl(None, "lease", "--metrics", "-", "--json", stdin=busy.encode())
    assert json.loads(done.out)["p99_ms"] == 100, done
    # A second series counts separately, even if its first bucket is larger.
    text += text.replace(" 50\n", " 200\n").replace(" 99\n", " 200\n").replace(" 100\n", " 200\n")
    done = pawl(None, "lease", "--metrics", "-", "--json", stdin=text.encode())
    assert json.loads(done.out)["holds"] == 300, done


def test_long_work_gets_the_default_lease_and_a_long_maximum_hold():
    text = b'job_hold_seconds_bucket{le="200"} 9\n'
    assert "lease 30s (automatic" in pawl(None, "lease", "--metrics", "-", stdin=text).out
    report = json.loads(pawl(None, "lease", "--metrics", "-", "--json", stdin=text).out)
    assert (report["lease_ms"], report["max_hold_ms"]) == (30000, 600000)
