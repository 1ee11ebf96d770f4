"""Man pages, completions and translations match the program."""

import glob
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import unittest

from clitest import BUILD, SOURCE, USAGE, Terminal, environment, pawl, read_file

COMMANDS = re.findall(r'\{ "([a-z]+)", command_', read_file(os.path.join(SOURCE, "cli", "main.c")))


def source(*names):
    return read_file(os.path.join(SOURCE, *names))


def options_of(command):
    """Return the long options declared in the source of a command."""
    name = {"ls": "list", "acquire": "hold", "release": "hold"}.get(command, command)
    text = source("cli", "run" if name == "run" else "cmd", name + ".c")
    if "LOCK_OPTIONS" in text:
        text += source("cli", "common", "acquire.h")
    return set(re.findall(r'\{ "([a-z-]+)", OPTION_', text))


def test_every_command_has_a_man_page_with_its_options():
    assert len(COMMANDS) >= 12
    overview = source("docs", "man", "pawl.1.scd")
    for command in COMMANDS:
        page = source("docs", "man", f"pawl-{command}.1.scd")
        assert "# EXAMPLES" in page and f"pawl {command}" in page, command
        assert f"*pawl-{command}*(1)" in overview, command
        if command not in ("acquire", "release", "hold"):
            for option in options_of(command):
                assert f"--{option}" in page, (command, option)
        help_text = pawl(None, command, "--help").out
        for option in re.findall(r"--[a-z-]+", help_text):
            assert option in page, (command, option)


def test_man_pages_are_well_formed():
    if shutil.which("groff") is None:
        raise unittest.SkipTest("groff is not installed")
    for page in glob.glob(os.path.join(SOURCE, "docs", "man", "*.scd")):
        roff = subprocess.check_output(["scdoc"], input=read_file(page), text=True)
        done = subprocess.run(
            ["groff", "-man", "-Tutf8", "-ww", "-z"],
            input=roff,
            text=True,
            stderr=subprocess.PIPE,
            check=False,
        )
        assert done.returncode == 0 and not done.stderr, (page, done.stderr)


def test_every_public_function_has_a_man_page(top):
    header = source("include", "pawl.h")
    calls = set(re.findall(r"^[a-z][\w ]*[ *](pawl_\w+[a-z0-9])\(.*[,;]$", header, re.M))
    assert len(calls) > 35, calls
    os.mkdir(os.path.join(top, "man3"))
    subprocess.run(
        [
            sys.executable,
            os.path.join(SOURCE, "tools", "man3.py"),
            os.path.join(SOURCE, "include", "pawl.h"),
            os.path.join(top, "man3"),
        ],
        check=True,
    )
    pages = {
        name[:-2]: read_file(os.path.join(top, "man3", name))
        for name in os.listdir(os.path.join(top, "man3"))
    }
    assert set(pages) == calls | {"pawl.h"}, set(pages) ^ calls
    for name, text in pages.items():
        target = re.match(r"\.so man3/(.+)\.3\n$", text)
        text = pages[target.group(1)] if target else text
        assert name == "pawl.h" or f"{name}(" in text, name
        if shutil.which("groff") is not None:
            done = subprocess.run(
                ["groff", "-man", "-Tutf8", "-ww", "-z", os.path.join("man3", name + ".3")],
                cwd=top,
                text=True,
                stderr=subprocess.PIPE,
                check=False,
            )
            assert done.returncode == 0 and not done.stderr, (name, done.stderr)
    # Pages include the description as well as the prototype.
    for word in ("wait timeout", "RETURN", "PAWL_EBUSY", "pawl_lock_free"):
        assert word.lower() in pages["pawl_lock_acquire"].lower(), word
    assert "another owner holds the lock" in pages["pawl_strerror"] + pages["pawl.h"]


def complete(line):
    script = (
        f'source "{SOURCE}/cli/completion/pawl.bash"; COMP_WORDS=({line}); '
        "COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); COMPREPLY=(); _pawl; "
        'printf "%s\\n" "${COMPREPLY[@]}"'
    )
    env = environment(None)
    env["PATH"] = os.path.join(BUILD, "bin") + ":" + env["PATH"]
    return subprocess.run(
        ["bash", "-c", script], text=True, stdout=subprocess.PIPE, check=True, env=env
    ).stdout.split()


def test_completion_gives_up_on_a_silent_store():
    script = f'source "{SOURCE}/cli/completion/pawl.bash"; _pawl_names'
    env = environment(None)
    env["PATH"] = os.path.join(BUILD, "bin") + ":" + env["PATH"]
    with socket.create_server(("127.0.0.1", 0)) as silent:
        env["PAWL_URL"] = f"redis://127.0.0.1:{silent.getsockname()[1]}?command_timeout=60s"
        subprocess.run(["bash", "-c", script], env=env, check=True, timeout=30)


def test_bash_completion():
    assert set(COMMANDS) <= set(complete("pawl ''"))
    assert complete("pawl sh") == ["show"]
    assert complete("pawl run --on-busy ''") == ["fail", "skip"]
    for command in COMMANDS:
        if command not in ("acquire", "release", "hold"):
            missing = options_of(command) - {o[2:] for o in complete(f"pawl {command} --")}
            assert not missing, (command, missing)


def shell(redis, *words, setup):
    """An interactive shell that has read its completions."""
    env = environment(redis, TERM="dumb", LC_ALL="C.UTF-8")
    env["PATH"] = os.path.join(BUILD, "bin") + ":" + env["PATH"]
    terminal = Terminal(*words, env=env, columns=120)
    terminal.type(f"PS1='> '; {setup}; echo rea''dy\n")
    terminal.await_text("ready")
    terminal.await_text("> ")
    return terminal


def test_names_of_locks_are_completed_in_real_shells(redis):
    source_it = f"source '{SOURCE}/cli/completion/pawl.bash'"
    load_it = f"fpath=('{SOURCE}/cli/completion' $fpath); autoload -Uz compinit; compinit -u -D"
    for key in ("order:42", "order:stock 7", "user:1", "订单:7"):
        assert pawl(redis, "acquire", "--lease", "30s", key).code == 0
    for words, setup in ((["bash", "--norc", "-i"], source_it), (["zsh", "-f", "-i"], load_it)):
        if shutil.which(words[0]) is None:
            raise unittest.SkipTest(f"{words[0]} is not installed")
        for typed, wanted in (
            ("show order:4", "order:42"),
            ("show us", "user:1"),
            ("show order:s", r"order:stock\ 7"),
            ("show 订", "订单:7"),
            ("doctor --sy", "--symptom"),
            ("doctor --symptom ov", "oversold"),
            ("verif", "verify"),
        ):
            with shell(redis, *words, setup=setup) as terminal:
                terminal.type(f"pawl {typed}\t")
                terminal.await_text(wanted)


def test_zsh_completion_names_every_command():
    text = source("cli", "completion", "_pawl")
    for command in COMMANDS:
        assert f"'{command}:" in text, command
        if command not in ("acquire", "release", "hold"):
            for option in options_of(command):
                assert f"--{option}" in text, (command, option)


def test_commands_in_the_documents_exist():
    common = set(
        re.findall(
            r'\{ "([a-z-]+)", (?:no|required)_argument', source("cli", "common", "options.h")
        )
    )
    found = 0
    for path in glob.glob(os.path.join(SOURCE, "docs", "*.md")):
        for command, rest in re.findall(r"`pawl ([a-z]+)([^`]*)`", read_file(path)):
            found += 1
            assert command in COMMANDS, (path, command)
            known = (
                common
                | options_of(command)
                | set(re.findall(r"--([a-z-]+)", pawl(None, command, "--help").out))
            )
            used = set(re.findall(r"(?<!\S)--([a-z][a-z-]*)", rest.split(" -- ")[0]))
            assert used <= known, (path, command, rest)
    assert found > 40, found


def test_translations_are_complete_and_format_strings_match():
    subprocess.run([sys.executable, os.path.join(SOURCE, "tools", "po.py"), "--check"], check=True)


def test_chinese_texts_use_one_term_per_concept():
    synonyms = {
        "租期": "租约",
        "续约": "续期",
        "读锁": "共享锁",
        "看板": "监控面板",
        "故障转移": "主从切换",
    }
    for pattern in ("po/*.po", "*.zh-CN.md", "docs/**/*.zh-CN.md", "dashboard/static/*.js"):
        for path in glob.glob(os.path.join(SOURCE, pattern), recursive=True):
            assert not {old: new for old, new in synonyms.items() if old in read_file(path)}, path


def test_the_language_follows_the_locale():
    chinese = "锁"
    for settings, expected in (
        ({"LANG": "zh_CN.UTF-8"}, True),
        ({"LC_ALL": "zh_CN.utf8"}, True),
        ({"LC_ALL": "C", "LANG": "zh_CN.UTF-8"}, False),
        ({"LC_MESSAGES": "zh_CN.UTF-8"}, True),
        ({"LANG": "en_US.UTF-8"}, False),
        ({"LANG": "en_US.UTF-8", "LANGUAGE": "zh:en"}, True),
        ({"LANG": "zh_CN.UTF-8", "LANGUAGE": "en:zh"}, False),
        ({"LANG": "zh_CN.GB18030"}, False),
        ({}, False),
        ({"LANG": "zh_CN.GBK", "LANGUAGE": "zh_CN:zh"}, False),
        ({"LANG": "zh_CN.Utf-8"}, True),
    ):
        done = pawl(None, "--help", env=environment(None, **settings))
        assert (chinese in done.out) == expected, settings


def test_chinese_help_fits_and_codes_do_not_change():
    env = environment("redis://127.0.0.1:1", LANG="zh_CN.UTF-8")
    for command in COMMANDS:
        done = pawl(None, command, "--help", env=env)
        assert "用法" in done.out and len(done.out.splitlines()) <= 40, command
    assert pawl(None, "run", "--wait", "3", "k", "--", "true", env=env).code == USAGE
    report = json.loads(pawl(None, "doctor", "--json", env=env).out)
    assert report["worst"] == "fail" and report["findings"][0]["id"] == "PAWL_ECONNECT"
    assert "无法" in report["findings"][0]["message"]
