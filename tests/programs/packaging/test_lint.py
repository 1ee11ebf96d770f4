"""Which files ./dev lint treats as new, and what it does with a check that cannot run."""

import shutil
from unittest import SkipTest

import pytest

import lint
from commands import run, write


@pytest.mark.skipif(not shutil.which("git"), reason="lint needs git")
@pytest.mark.parametrize("kind", ["archive", "repository"])
def test_unlisted_files_are_new_without_any_history(tmp_path, monkeypatch, kind):
    monkeypatch.chdir(tmp_path)
    write(tmp_path, lint.EXEMPT_LIST, "tools/old.py\n")
    write(tmp_path, ".gitignore", "/build/\n")
    for name in ("tools/old.py", "tools/new.py", "other/old.py", "build/generated.py"):
        write(tmp_path, name, "")
    if kind == "repository":
        run("git", "init")
        run("git", "add", "tools")
    assert sorted(lint.new_files("*.py")) == ["other/old.py", "tools/new.py"]


@pytest.mark.parametrize("required, passes", [("", True), ("1", False)])
def test_skipped_check_fails_only_in_ci(monkeypatch, capsys, required, passes):
    def check():
        raise SkipTest("it needs a tool")

    monkeypatch.setenv("PAWL_REQUIRE_LINT", required)
    assert lint.run_steps("lint", {"check": check}) == passes
    assert "it needs a tool" in capsys.readouterr().out
