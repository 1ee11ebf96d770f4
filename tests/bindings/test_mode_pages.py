"""Runs the examples of the lock modes, stops each where it prints, and checks what it holds."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import dotnet_sdk
from cases import BUILD, SOURCE
from dotnet_apps import code_blocks, replace_once
from pawl_cli import BUSY, Job, pawl, try_lock

if os.environ.get("PAWL_SANITIZE"):
    pytest.skip("the examples cannot load an instrumented library", allow_module_level=True)

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("nuget")]

# The names that each page locks, and the options with which a second holder gets in.
PAGES = {
    "jobs": (["lock:scheduler"], None),
    "modes/minimum-hold": (["lock:report"], None),
    "modes/multi-key": (["lock:account:3", "lock:account:7"], None),
    "modes/read-write": (["lock:catalog"], "--shared"),
    "modes/semaphore": (["lock:exports"], "--limit=4"),
}
# These modes have no example of their own, only a row of options for the semaphore's example.
TABLE_ROWS = {"modes/minimum-hold": "Minimum hold", "modes/read-write": "Read lock"}
C_MAIN = """
#include <stdlib.h>
int main(void)
{
    struct pawl_client *client = NULL;
    setbuf(stdout, NULL);
    int failed = pawl_client_open(getenv("PAWL_URL"), NULL, &client) || EXAMPLE(client);
    pawl_client_close(client);
    return failed;
}
"""
CSHARP_START = """using Pawl;
using var locks = new LockProvider(Environment.GetEnvironmentVariable("PAWL_URL"));
void Work(string text) { Console.WriteLine(text); Console.ReadLine(); }
"""
PYTHON_START = """import os, sys, pawl
locks = pawl.Client(os.environ["PAWL_URL"])
def work(text):
    print(text, flush=True)
    sys.stdin.read()
"""


def option(row: str, language: str) -> str:
    """A mode's option, from the table of docs/modes.md."""
    [line] = re.findall(rf"^\| {row} .*", Path(SOURCE, "docs/modes.md").read_text("utf-8"), re.M)
    return re.findall("`(.*?)`", line)[["csharp", "python", "c unit", "sh"].index(language)]


def example(page, language):
    names, _ = PAGES[page]
    if page in TABLE_ROWS:
        code = replace_once(example("modes/semaphore", language), "lock:exports", names[0])
        return replace_once(code, option("Semaphore", language), option(TABLE_ROWS[page], language))
    path = "docs/modes.md" if page.startswith("modes/") else f"docs/{page}.md"
    [code] = (code for code in code_blocks(language, path) if names[0] in code)
    return code


@pytest.fixture(scope="module")
def assembly(feed, tmp_path_factory):
    program = CSHARP_START
    for page in PAGES:
        code = replace_once(example(page, "csharp"), "Console.WriteLine", "Work")
        program += f'if (args[0] == "{page}") {{ {code} }}\n'
    folder = tmp_path_factory.mktemp("modes")
    return dotnet_sdk.Application(folder, feed, program).publish() / "app.dll"


@pytest.fixture
def csharp_command(page, assembly):
    return [dotnet_sdk.find(), assembly, page]


@pytest.fixture
def python_command(page):
    code = PYTHON_START + replace_once(example(page, "python"), "print", "work")
    paths = [f"PYTHONPATH={SOURCE}/bindings/python", f"PAWL_LIBRARY={BUILD}/lib/libpawl.so.0"]
    return ["env", *paths, sys.executable, "-c", code]


@pytest.fixture
def c_command(page, tmp_path):
    code = re.sub(r'puts\(".*"\)', r"\g<0>, getchar()", example(page, "c unit"))
    source, program = tmp_path / "example.c", tmp_path / "example"
    source.write_text(code + C_MAIN.replace("EXAMPLE", re.search(r"int (\w+)\(", code)[1]))
    flags = [f"-I{SOURCE}/include", f"-L{BUILD}/lib", f"-Wl,-rpath,{BUILD}/lib", "-lpawl"]
    subprocess.run(["cc", source, *flags, "-o", program], check=True)
    return [program]


def test_table_has_the_options_of_the_command(redis) -> None:
    assert option("Read lock", "sh") == PAGES["modes/read-write"][1]
    assert option("Semaphore", "sh") == PAGES["modes/semaphore"][1]
    pawl(redis, "run", option("Minimum hold", "sh"), "k", "--", "true", code=0)
    try_lock(redis, "k", code=BUSY)


@pytest.mark.parametrize("page", PAGES)
@pytest.mark.parametrize("language", ["csharp", "python", "c"])
def test_example_holds_its_lock_in_its_mode(language, page, redis, request):
    names, sharing = PAGES[page]
    with Job(redis, command=request.getfixturevalue(f"{language}_command")) as holder:
        assert holder.stdout.readline()
        for name in names:
            assert try_lock(redis, name).code != 0
            if sharing:
                pawl(redis, "run", "-n", sharing, name, "--", "true", code=0)
            unlimited = "no maximum hold time" in pawl(redis, "show", name, code=0).out
            assert unlimited == (page == "jobs")
        holder.finish()
    for name in names:
        try_lock(redis, name, code=BUSY if page == "modes/minimum-hold" else 0)
