"""Options, durations, config file, exit codes and help."""

import errno
import json
import os
import re
import subprocess
import unittest

import pytest

from clitest import (
    PAWL,
    REFUSED,
    UNREACHABLE,
    USAGE,
    Redis,
    environment,
    pawl,
    skip_unless_permitted,
)
from redis_format import DEFAULT_MARKER

COMMANDS = [
    "run",
    "ls",
    "show",
    "break",
    "acquire",
    "release",
    "hold",
    "doctor",
    "acl",
    "lease",
    "verify",
]


def test_help_of_every_command_fits_a_screen_and_has_examples():
    for command in [[], *([c] for c in COMMANDS)]:
        done = pawl(None, *command, "--help")
        assert done.code == 0, done
        lines = done.out.splitlines()
        assert len(lines) <= 40 and max(map(len, lines)) <= 100, (command, len(lines))
        assert done.err == ""
        if command:
            assert f"pawl {command[0]} " in done.out.split("\n\n", 1)[1], f"no example: {done.out}"
            assert pawl(None, "help", *command).out == done.out
    overview = pawl(None, "--help").out
    assert len(overview.splitlines()) <= 24
    for command in COMMANDS:
        assert f" {command}" in overview, command


def test_version_names_commit_and_library():
    done = pawl(None, "--version")
    assert done.code == 0 and "commit " in done.out and "libpawl " in done.out
    for words in (
        ["--json", "--version"],
        ["--version", "--json"],
        ["run", "--version", "-j"],
        ["ls", "--version", "-j"],
    ):
        assert set(json.loads(pawl(None, *words).out)) == {"pawl", "commit", "library"}, words


def test_unknown_commands_and_options_are_usage_errors():
    for args in (
        [],
        ["nonsense"],
        ["--nonsense"],
        ["run", "--nonsense", "k", "--", "true"],
        ["run"],
        ["run", "k"],
        ["run", "k", "--"],
        ["help", "nonsense"],
    ):
        done = pawl("redis://127.0.0.1:1", *args)
        assert done.code == USAGE, (args, done)


def test_options_of_other_commands_are_refused():
    """Ignoring them would mislead the user."""
    for args in (
        ["acquire", "--background", "k"],
        ["acquire", "--for-pid", "1", "k"],
        ["acquire", "--grace", "1s", "k"],
        ["release", "--lease", "5s", "k", "0" * 32],
    ):
        done = pawl("redis://127.0.0.1:1", *args)
        assert done.code == USAGE and args[1] in done.err, (args, done)


def test_a_bare_number_is_refused_with_a_hint():
    for option in ("--wait", "--lease", "--max-hold", "--grace"):
        done = pawl("redis://127.0.0.1:1", "run", option, "30", "k", "--", "true")
        assert done.code == USAGE and "30s" in done.err and option in done.err, done
    for bad in ("", "s", "-1s", "1x", "1s 2s", "1.s.", "99999999999999999999s", "1e3s", "1h2"):
        done = pawl("redis://127.0.0.1:1", "run", "--lease", bad, "k", "--", "true")
        assert done.code == USAGE, (bad, done)
        assert "write 1h2s" not in done.err, "the hint changes the duration"


def test_range_errors_name_the_option():
    def refused(command, option, value, word):
        done = pawl("redis://127.0.0.1:1", command[0], option, value, *command[1:])
        assert done.code == USAGE and f"{option} must be" in done.err, done
        assert word in done.err and value in done.err, done

    run = ["run", "k", "--", "true"]
    for command in (run, ["acquire", "k"], ["hold", "--for-pid", str(os.getpid()), "k"]):
        refused(command, "--lease", "50ms", "100ms")
        refused(command, "--lease", "2h", "1h")
        refused(command, "--max-hold", "50ms", "30d")
        refused(command, "--wait", "8d", "7d")
    refused(run, "--grace", "2m", "60s")


def test_missing_store_error_explains_the_configuration():
    done = pawl(None, "run", "k", "--", "true")
    assert done.code == USAGE and "PAWL_URL" in done.err, done


def test_url_from_option_environment_or_config_file(redis, top):
    path = os.path.join(top, "config")
    with open(path, "w", encoding="utf-8") as out:
        out.write(f"# a comment\n\nurl = {redis.url}\nprefix = app:\n")
    dead = "redis://127.0.0.1:1"
    assert pawl(dead, "run", "-n", "k", "--", "true").code == UNREACHABLE
    assert pawl(dead, "run", "--url", redis.url, "k", "--", "true").code == 0
    assert pawl(dead, "--url", redis.url, "run", "k", "--", "true").code == 0
    env = environment(None, PAWL_CONFIG=path)
    assert pawl(None, "run", "k", "--", "true", env=env).code == 0
    assert pawl(None, "run", "--config", path, "k", "--", "true").code == 0
    for url, expected in ((redis.url, False), (redis.url + "?db=1", True)):
        done = pawl(url, "run", "--config", path, "k", "--", "true")
        assert done.code == 0 and ("PAWL_URL overrides" in done.err) == expected, done
    os.makedirs(os.path.join(top, "pawl"))
    os.rename(path, os.path.join(top, "pawl", "config"))
    env = environment(None, PAWL_CONFIG=None, XDG_CONFIG_HOME=top)
    assert pawl(None, "run", "k", "--", "true", env=env).code == 0
    seen = redis("KEYS", "*")
    assert any(b"app:k" in key or b"{" in key for key in seen), seen


def test_redis_url_is_the_last_fallback(tmp_path, redis):
    dead = "redis://127.0.0.1:1"
    config = tmp_path / "config"
    config.write_text(f"url = {dead}\n")
    env = environment(None, REDIS_URL=redis.url)
    assert pawl(None, "ls", env=env).code == 0
    assert pawl(None, "ls", "--config", str(config), env=env).code == UNREACHABLE
    assert pawl(None, "ls", env={**env, "PAWL_URL": dead}).code == UNREACHABLE


def test_config_values_are_never_truncated(tmp_path, redis):
    config = tmp_path / "config"
    config.write_text("quiet = no\n  prefix =" + " " * 300 + "'a ;b #c' # comment\n")
    assert pawl(redis, "acquire", "--lease", "30s", "--config", str(config), "k").code == 0
    assert redis("EXISTS", "a ;b #ck") == 1
    config.write_text("prefix = " + "x" * 10000 + "\n")
    done = pawl(redis, "ls", "--config", str(config))
    assert done.code == USAGE and "too long" in done.err, done


def test_config_errors_name_the_file_and_line(top):
    for text, rule in (
        ("url redis://x", "name = value"),
        ("nonsense = 1", "nonsense"),
        ("connect-timeout = 5", "5s"),
        ("insecure = true", "yes"),
        ("help = yes", "help"),
        ("config = x", "config"),
    ):
        path = os.path.join(top, "config")
        with open(path, "w", encoding="utf-8") as out:
            out.write(f"\n{text}\n")
        done = pawl(None, "run", "--config", path, "k", "--", "true")
        assert done.code == USAGE and f"{path}:2" in done.err and rule in done.err, done
    for name in ("none", "."):  # a folder can be opened, but not read
        path = os.path.join(top, name)
        done = pawl(None, "run", "--config", path, "k", "--", "true")
        assert done.code == USAGE and f"cannot read the config file {path}" in done.err, done


def test_duplicate_setting_is_rejected(top):
    """An appended URL must not be silently ignored."""
    path = os.path.join(top, "config")
    with open(path, "w", encoding="utf-8") as out:
        out.write("url = redis://old\nquiet = no\n url=redis://new\n")
    done = pawl(None, "run", "--config", path, "k", "--", "true")
    assert done.code == USAGE and f"{path}:3: this setting is already set" in done.err, done


def test_config_io_error_is_not_a_usage_error():
    """The same command may succeed later."""
    broken = "/proc/self/mem"  # reads fail with EIO
    done = pawl(None, "run", "--config", broken, "k", "--", "true")
    assert done.code == REFUSED and f"{broken}: {os.strerror(errno.EIO)}" in done.err, done


def test_unreadable_user_config_is_an_error(redis, top):
    """Ignoring its prefix would select a different lock."""
    path = os.path.join(top, "pawl", "config")
    os.makedirs(os.path.dirname(path))
    os.symlink(path, path)  # open() fails with ELOOP
    env = environment(redis, PAWL_CONFIG=None, XDG_CONFIG_HOME=top)
    done = pawl(None, "run", "k", "--", "true", env=env)
    assert done.code == USAGE and f"cannot read the config file {path}" in done.err, done


def test_unreadable_system_config_is_an_error(redis):
    skip_unless_permitted("unshare", "--mount", "mount", "-t", "tmpfs", "none", "/etc")
    line = (
        "mount -t tmpfs none /etc && touch /etc/pawl.conf && chmod 0 /etc/pawl.conf && "
        'exec setpriv --bounding-set=-all "$0" ls'
    )
    env = environment(redis, PAWL_CONFIG=None, XDG_CONFIG_HOME=None, HOME="/none")
    done = subprocess.run(
        ["unshare", "--mount", "sh", "-c", line, PAWL],
        env=env,
        check=False,
        capture_output=True,
        text=True,
    )
    # 126, 127: without capabilities, root cannot run pawl from a private home directory.
    if done.stderr.startswith("unshare:") or done.returncode in (126, 127):
        raise unittest.SkipTest(done.stderr.strip())
    assert done.returncode == USAGE and "config file /etc/pawl.conf" in done.stderr, done


def test_config_file_sets_flags(top):
    path = os.path.join(top, "config")
    with open(path, "w", encoding="utf-8") as out:
        out.write("json = yes\nquiet = no\n")
    done = pawl("redis://127.0.0.1:1", "ls", "--config", path)
    assert done.code == UNREACHABLE and "message" in json.loads(done.err), done


def test_empty_values_count_as_unset(redis, top):
    empty = {"PAWL_" + name: "" for name in ("CONFIG", "PREFIX", "PASSWORD_FILE", "AUDIT")}
    assert pawl(None, "ls", env=environment(redis, HOME="/none", **empty)).code == 0
    path = os.path.join(top, "config")
    with open(path, "w", encoding="utf-8") as out:
        out.write("url =\npassword-file =\nprefix = ''\nca-file = # none\n")
    assert pawl(redis, "ls", "--config", path).code == 0
    done = pawl(None, "ls", "--config", path)
    assert done.code == USAGE and "no store is configured" in done.err, done


def test_password_option_overrides_other_sources(top):
    with open(f"{top}/config", "w", encoding="utf-8") as out:
        out.write("password-file = /nowhere\n")
    for more in ({"PAWL_CONFIG": f"{top}/config"}, {"PAWL_PASSWORD_FILE": "/nowhere"}):
        env = environment("redis://127.0.0.1:1", THEPASS="x", **more)
        done = pawl(None, "ls", "--password-env", "THEPASS", env=env)
        assert done.code == UNREACHABLE, done


def test_url_password_overrides_lower_precedence_sources(top):
    with Redis("--requirepass", "right") as redis:
        with open(f"{top}/config", "w", encoding="utf-8") as out:
            out.write("password-file = /nowhere\nusername = app\n")
        for user in ("", "default"):
            url = redis.url.replace("://", f"://{user}:right@", 1)
            for more in ({"PAWL_CONFIG": f"{top}/config"}, {"PAWL_PASSWORD_FILE": "/nowhere"}):
                done = pawl(None, "ls", "--url", url, env=environment(**more))
                assert done.code == 0, done


def test_url_credentials_override_the_configured_user(top):
    with Redis("--requirepass", "right") as redis:
        for name, text in (("config", "username = somebody\n"), ("password", "right\n")):
            with open(f"{top}/{name}", "w", encoding="utf-8") as out:
                out.write(text)
        url = redis.url.replace("://", "://default:right@", 1)
        done = pawl(None, "ls", "--url", url, env=environment(PAWL_CONFIG=f"{top}/config"))
        assert done.code == 0, done
        # An empty password counts as unset.
        url = redis.url.replace("://", "://:@", 1)
        done = pawl(None, "ls", "--url", url, env=environment(PAWL_PASSWORD_FILE=f"{top}/password"))
        assert done.code == 0, done


def test_empty_username_option_does_not_override_the_configured_user(top):
    with Redis() as redis:
        redis("ACL", "SETUSER", "app", "on", ">right", "~*", "+@all")
        with open(f"{top}/config", "w", encoding="utf-8") as out:
            out.write("username = app\npassword-env = THEPASS\n")
        env = environment(redis.url, PAWL_CONFIG=f"{top}/config", THEPASS="right")
        done = pawl(None, "ls", "--username", "", env=env)
        assert done.code == 0, done


def test_passwords_from_files_and_pipes(top):
    with Redis("--requirepass", "right") as redis:
        empty = os.path.join(top, "empty")
        with open(empty, "w", encoding="utf-8"):
            pass
        for command in ("ls", "show --json", "doctor", "acquire --lease 30s", "verify --seconds 1"):
            for file, good in (("<(echo right)", True), (empty, False), ("/none", False)):
                key = "" if command == "ls" else "k"
                done = subprocess.run(
                    ["bash", "-c", f'"{PAWL}" {command} --password-file {file} {key}'],
                    env=environment(redis),
                    check=False,
                    text=True,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.STDOUT,
                    timeout=20,
                )
                assert ("password" not in done.stdout) == good, (command, done)
                assert good or file in done.stdout, (command, done)


def test_config_accepts_bom_crlf_quotes_and_comments(redis, top):
    path = os.path.join(top, "config")
    with open(path, "wb") as out:
        out.write(b"\xef\xbb\xbfurl = " + redis.url.encode() + b"\r\nprefix = app:")
    done = pawl(None, "run", "--config", path, "k", "--", "true")
    assert (done.code, done.err) == (0, ""), done
    with open(path, "w", encoding="ascii") as out:
        out.write(f"url = \"{redis.url}\" # the one\nprefix='app:'\n")
    done = pawl(None, "run", "--config", path, "k", "--", "true")
    assert (done.code, done.err) == (0, ""), done
    with open(path, "w", encoding="ascii") as out:
        out.write(f"url = {redis.url} # the one\nprefix = 'a#b:' # not a comment in quotes\n")
    done = pawl(
        None, "run", "--config", path, "k", "--", "sh", "-c", '"$0" ls -u $1', PAWL, redis.url
    )
    assert done.code == 0 and "\na#b:k " in done.out, done


def test_messages_as_json():
    done = pawl("redis://127.0.0.1:1", "run", "--json", "-n", "k", "--", "true")
    assert done.code == UNREACHABLE
    for line in done.err.splitlines():
        assert "message" in json.loads(line)


def test_messages_escape_untrusted_arguments():
    for value in (b"\xff", "\x01" * 900, "\x1b[31m", '"\\' * 500, "锁" * 900):
        for args in (["run", "--lease", value], ["run", "--exit", value], [value]):
            done = pawl(None, *args, "k", "--", "true")
            assert done.code == USAGE and not re.search("[^ -~\n锁]", done.err), done
            done = pawl(None, "--json", *args, "k", "--", "true")
            assert done.code == USAGE and done.err.count("\n") == 1, done
            assert len(json.loads(done.err)["message"]) > 20, done


def test_option_errors_use_the_common_message_format():
    for args, words in (
        (["--nonsense"], "'--nonsense'"),
        (["--con", "x"], "'--con'"),
        (["-X"], "-X"),
        (["--url"], "--url"),
        (["-u"], "-u"),
        (["--quiet=5"], "--quiet"),
    ):
        for command in ([], ["ls"], ["run"]):
            done = pawl(None, *command, *args)
            assert done.code == USAGE and words in done.err, (command, done)
            assert all(line.startswith("pawl: ") for line in done.err.splitlines()), done
            done = pawl(None, "--json", *command, *args)
            assert words in json.loads(done.err)["message"], (command, done)


def test_full_or_closed_output_is_a_failure():
    with open("/dev/full", "w", encoding="utf-8") as full:
        code = subprocess.call([PAWL, "--help"], stdout=full, stderr=subprocess.DEVNULL)
    assert code == REFUSED, code
    code = subprocess.call(["sh", "-c", '"$1" --help >&-', "sh", PAWL], stderr=subprocess.DEVNULL)
    assert code == REFUSED, code


def test_closed_stdout_fails_without_writing_to_a_socket(redis):
    assert pawl(redis, "acquire", "--lease", "30s", "held").code == 0
    for command in (
        "ls",
        "show held",
        "doctor held",
        "acquire --lease 30s free",
        "acl",
        "lease --for 100ms held",
        "verify --seconds 1 v",
        "hold --for-pid $$ free",
    ):
        for closed in (">&-", "> /dev/full"):
            done = subprocess.run(
                ["sh", "-c", f'"$1" {command} {closed}; exit $?', "sh", PAWL],
                env=environment(redis),
                stderr=subprocess.PIPE,
                text=True,
                check=False,
                timeout=20,
            )
            assert done.returncode == REFUSED, (command, closed, done)
            assert done.stderr.count("cannot write the output") == 1, (command, closed, done)
    assert redis("EXISTS", "free") == 0
    refused = [
        line
        for line in redis("INFO", "errorstats").decode().splitlines()
        if line.startswith("errorstat_ERR")
    ]
    assert not refused, refused


def test_a_password_on_the_command_line_is_not_seen_in_ps():
    with Redis("--requirepass", "secret-in-ps") as redis:
        url = redis.url.replace("redis+unix://", "redis+unix://:secret-in-ps@")
        done = pawl(
            None,
            "run",
            "--url",
            url,
            "k",
            "--",
            "sh",
            "-c",
            "cat /proc/[0-9]*/cmdline 2>/dev/null | tr '\\0' ' ' | grep -c '[s]ecret-in-ps@'",
        )
        assert done.out.strip() in ("0",), done


def test_unparsed_connection_strings_are_never_printed(redis):
    for url in (
        "localhost:1,password=S3cret,ssl=True",
        "redis://localhost,password=S3cret",
        "redis://localhost:1,password=a@S3cret",
        "redis://localhost;pwd=S3cret",
        "redis://localhost?Pwd=S3cret",
        "redis://localhost/0,S3cret",
        ":S3cret@host",
        "redis+unix:///s,pwd=S3cret",
        "redis+unix:///joe:S3cret@/s",
    ):
        for args in (
            ["doctor"],
            ["ls"],
            ["-v", "run", "-n", "k", "--", "true"],
            [url],
            ["help", url],
            ["--url " + url],
            ["break", "--yes", "k"],
            ["run", "--url", redis.url, "k", "--", "printenv", "PAWL_URL"],
        ):
            done = pawl(url, *args)
            assert done.out + done.err and "S3cret" not in done.out + done.err, (args, done)


def test_mistyped_password_option_is_not_echoed(top):
    path = os.path.join(top, "config")
    with open(path, "w", encoding="utf-8") as file:
        file.write("redis://:secret77=@host\n")
    for args in (
        ["ls", "--password=secret77"],
        ["redis://:secret77@host", "ls"],
        ["ls", "--config", path],
    ):
        done = pawl(None, *args)
        assert done.code == USAGE and "secret77" not in done.err, done


@pytest.mark.parametrize(
    "line",
    [
        "run echo echo",
        "run -- echo echo",
        "run -- echo -- echo",
        "run k echo -- echo",
        "run --prefix -n k -- echo",
        "run --label --shared k -- echo",
        "run k --label -- echo",
        "run --no k -- echo",
        "run --user x k -- echo",
        "run -shared k -- echo",
        "run -shard k -- echo",
        "run -url x k -- echo",
        "acquire --lease 30s --pre x k",
        "acquire --lease 30s k -shared",
        "acquire --lease 30s k 5m",
    ],
)
def test_a_mistyped_command_line_locks_and_runs_nothing(redis, line):
    done = pawl(redis, *line.split(), code=USAGE)
    assert done.err and not done.out, done
    assert redis("KEYS", "*") == [DEFAULT_MARKER.encode()]


@pytest.mark.parametrize("command", ["doctor", "ls", "verify"])
def test_an_address_is_not_taken_for_a_lock_name(redis, command):
    for address in ("rediss://:secret77@other", "other:6379,password=secret77"):
        done = pawl(redis, command, address, code=USAGE)
        assert "--url" in done.err and "secret77" not in done.text, done
    pawl(redis, "acquire", "--lease", "30s", "https://example.com/page", code=0)


def test_help_and_error_name_the_system_config_file():
    for text in (pawl(None, "--help").out, pawl(None, "ls").err):
        assert "/etc/pawl.conf" in text and "file:///" in text


def test_a_name_after_two_dashes_may_look_like_an_address(redis):
    name = "file:///srv/report.csv"
    pawl(redis, "acquire", "--lease", "10m", "--", name, code=0)
    assert f" -- {name}" in pawl(redis, "break", "--", name, code=USAGE).err  # the suggestion
    done = pawl(redis, "show", "rediss://:secret77@other", "--", name, code=USAGE)
    assert "is the address of a store" in done.err and "secret77" not in done.text, done
