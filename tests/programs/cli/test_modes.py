"""--shared, --limit and --min-hold, and the commands that inspect and break such locks."""

import json

from clitest import BUSY, PAWL, REFUSED, USAGE, held, pawl


def try_run(redis, *options):
    return pawl(redis, "run", "-n", *options, "k", "--", "echo", "ran")


def show(redis):
    return json.loads(pawl(redis, "show", "--json", "k").out)


def test_readers_share_the_lock_and_exclude_writers(redis):
    handles = [
        pawl(redis, "acquire", "--lease", "30s", "--shared", "k").out.strip() for _ in range(2)
    ]
    assert try_run(redis, "-s").code == 0
    assert "2 holders (shared)" in pawl(redis, "ls").out
    for handle in handles:
        assert try_run(redis).code == BUSY
        assert pawl(redis, "release", "k", handle).code == 0
    assert not held(redis)


def test_nested_run_reenters_the_last_permit(redis):
    assert pawl(redis, "acquire", "--lease", "30s", "--limit", "2", "k").code == 0
    outer = ["run", "--limit", "2", "k", "--", PAWL, "run", "-n", "--limit", "2"]
    assert pawl(redis, *outer, "k", "--", "true").code == 0
    assert pawl(redis, *outer, "--new-owner", "k", "--", "true").code == BUSY


def test_nested_upgrade_fails_instead_of_waiting(redis):
    result = pawl(redis, "run", "-s", "k", "--", PAWL, "run", "k", "--", "true")
    assert result.code == USAGE and "cannot be upgraded" in result.err, result


def test_conflicting_limit_names_both_values(redis):
    pawl(redis, "acquire", "--lease", "30s", "--limit", "2", "k")
    result = try_run(redis, "--limit", "5")
    assert result.code == REFUSED and "limit 5" in result.err and "limit 2" in result.err, result


def test_min_hold_runs_a_short_job_once(redis):
    options = ["--min-hold", "10m", "--on-busy", "skip"]
    assert [try_run(redis, *options).out for _ in range(2)] == ["ran\n", ""]
    assert show(redis)["state"] == "min-hold"
    assert pawl(redis, "break", "--yes", "k").code == 0
    assert not held(redis)


def test_break_takes_one_holder_by_token_or_all(redis):
    for _ in range(3):
        pawl(redis, "acquire", "--lease", "30s", "--shared", "k")
    tokens = [holder["token"] for holder in show(redis)["holders"]]
    assert pawl(redis, "break", "--yes", "--token", str(tokens[1]), "k").code == 0
    assert [holder["revoked"] for holder in show(redis)["holders"]] == [False, True, False]
    audit = pawl(redis, "break", "--yes", "--now", "--json", "--quiet", "k").err
    assert [json.loads(line)["token"] for line in audit.splitlines()] == tokens
    assert not held(redis)


def test_invalid_options_are_named():
    for options in (["--limit", "0"], ["--limit", "2", "--shared"], ["--min-hold", "31d"]):
        result = try_run(None, *options)
        assert result.code == USAGE and options[0] in result.err, result
