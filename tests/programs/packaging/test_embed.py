"""Tests of tools/embed.py."""

import glob
import hashlib
import os

from cases import WERROR
from commands import BUILD, SOURCE, run, run_tool, temporary_folder, write

SCRIPT = """-- a comment of its own
local a = "x\\\\y" -- kept: only whole lines go

   local b = 'what??=' .. '\u63d0\u4ea4' .. '1'
\t-- indented comment
return { a, "quote \\" %d", b }
"""
STRIPPED = """local a = "x\\\\y" -- kept: only whole lines go
local b = 'what??=\u63d0\u4ea41'
return { a, "quote \\" %d", b }
"""
LIBRARY = """local LIMIT = 2 + 3
local function inner()
  return LIMIT * PAWL_STILL_HELD
end
local function outer()
  return inner()
end
"""
PRINTER = """
#include <stdio.h>
#include <string.h>
#include "backend/redis/protocol/script_texts.h"
int main(void)
{
    for (size_t i = 0; pawli_script_texts[i] != NULL; i++) {
        const struct pawli_script_text *s = pawli_script_texts[i];
        printf("%s %zu %d %s\\n%s", s->name, s->len, strlen(s->text) == s->len, s->sha, s->text);
    }
    return 0;
}
"""


def embedded(scripts):
    """Embed scripts (name to text), and return them as printed by a C program."""
    with temporary_folder() as folder:
        paths = [write(folder, name + ".lua", text) for name, text in scripts.items()]
        source = os.path.join(folder, "texts.c")
        run_tool("embed.py", source, source + ".d", *paths)
        program = os.path.join(folder, "program")
        run(
            os.environ.get("CC", "cc"),
            "-std=c11",
            "-Wall",
            "-Wextra",
            "-Wpedantic",
            WERROR,
            "-I",
            os.path.join(SOURCE, "src"),
            "-o",
            program,
            source,
            write(folder, "main.c", PRINTER),
        )
        return run(program)


def expected(name, text):
    data = text.encode()
    return f"{name} {len(data)} 1 {hashlib.sha1(data).hexdigest()}\n{text}"


def test_comments_and_indentation_are_removed():
    assert embedded({"one": SCRIPT}) == expected("one", STRIPPED)


def test_order_is_that_of_the_arguments():
    assert embedded({"b": "return 1\n", "a-x": "return 2\n"}) == expected(
        "b", "return 1\n"
    ) + expected("a-x", "return 2\n")


def test_no_script_is_no_error():
    assert embedded({}) == ""


def test_missing_newline_is_added():
    assert embedded({"one": "return 1"}) == expected("one", "return 1\n")


def test_a_long_script_passes():
    text = "".join(f"local v{i} = {i}\n" for i in range(1000))
    assert embedded({"long": text}) == expected("long", text)


def expand(folder, script, ok=True):
    (folder / "lib").mkdir(exist_ok=True)
    (folder / "lib/part.lua").write_text(LIBRARY)
    output = run_tool(
        "embed.py", "--expand", str(folder / "out"), write(str(folder), "one.lua", script), ok=ok
    )
    return (folder / "out/one.lua").read_text() if ok else output


def test_import_adds_callees_once_per_scope(tmp_path):
    inner = "local function inner()\nreturn (2 + 3) * 1\nend\n"
    outer = "local function outer()\nreturn inner()\nend\n"
    assert (
        expand(tmp_path, "do\n  --@import outer, inner\nend\n--@import inner\n")
        == f"do\n{inner}{outer}end\n{inner}"
    )


def test_constants_are_replaced_outside_strings(tmp_path):
    assert (
        expand(tmp_path, "return 'QUEUED ' .. tostring(QUEUED), 1-PAWL_EINVAL, KEYS\n")
        == "return 'QUEUED 100', 1-(-1), KEYS\n"
    )


def test_undefined_name_is_an_error(tmp_path):
    assert "TYPO is not defined" in expand(tmp_path, "return TYPO\n", ok=False)
    assert "typo is not defined" in expand(tmp_path, "--@import typo\n", ok=False)


def test_build_depends_on_every_lua_file():
    known = run("ninja", "-C", BUILD, "-t", "deps", "src/script_texts.c")
    parts = glob.glob(
        os.path.join(SOURCE, "src/backend/redis/protocol/lua/**/*.lua"), recursive=True
    )
    assert parts
    for part in parts:
        assert os.path.basename(part) in known, (part, known)


def test_long_brackets_are_refused():
    with temporary_folder() as folder:
        for text in ("x = [[\n-- text\n]]\n", "--[==[\nreturn 1\n]==]\n"):
            out = run_tool(
                "embed.py",
                os.path.join(folder, "out.c"),
                os.path.join(folder, "out.d"),
                write(folder, "bad.lua", text),
                ok=False,
            )
            assert "long brackets" in out, out
