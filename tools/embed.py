#!/usr/bin/env python3
"""Expand the Lua scripts and embed them in C (declared in script_texts.h).

    embed.py OUTPUT.c OUTPUT.d SCRIPT.lua...   write C source and a dependency file
    embed.py --expand FOLDER SCRIPT.lua...     write the text that Redis runs, for luacheck or to
                                               look up a line number from an error message

Redis scripts cannot load modules, and every definition costs time on every call. Therefore:

- A line "--@import f, g" is replaced by those functions from lib/*.lua and the functions that they
  call, unless they are already in scope. An import inside a branch costs other branches nothing.
  A function can use the same line for callees that it rarely needs.
- Constants are replaced by their values. They are the result codes of pawl.h, the PAWLI_* macros
  of SHARED_HEADERS without that prefix, and each top-level "local UPPER_CASE = value" in lib/*.lua.
  tostring(constant) and concatenations of string literals are evaluated here.
- Indentation and whole-line comments are removed.
"""

import hashlib
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PUBLIC_HEADER = ROOT / "include/pawl.h"
SHARED_HEADERS = [ROOT / "src/backend/redis/protocol/format.h", ROOT / "src/backend/lifetime.h"]
STRING = r"""'(?:[^'\\\n]|\\.)*'|"(?:[^"\\\n]|\\.)*\""""


def read_lua(path):
    text = path.read_text(encoding="utf-8")
    if re.search(r"\[=*\[", text):
        sys.exit(f"embed.py: {path}: long brackets are not supported")
    return re.sub(r"^[ \t]*--(?!@).*\n", "", text, flags=re.M)


def c_constants():
    """Return the constants shared with C, as a mapping from name to Lua literal."""
    results = re.findall(r"\bX\((\w+), (-?\d+),", PUBLIC_HEADER.read_text(encoding="utf-8"))
    public = [("PAWL_" + name, value) for name, value in results]
    text = "".join(header.read_text(encoding="utf-8") for header in SHARED_HEADERS)
    shared = re.findall(r'#define PAWLI_(\w+) +(?:\w*\()?(-?\d+|"[^"]*")', text)
    return {name: value.replace('"', "'") for name, value in public + shared}


class Library:
    """The functions and constants that are available to the scripts in a folder."""

    def __init__(self, folder):
        self.paths = sorted(folder.glob("lib/*.lua"))
        self.definitions = c_constants()
        for path in self.paths:
            text = read_lua(path)
            constants = re.findall(r"^local ([A-Z_0-9]+) = (.*(?:\n +.*)*)", text, re.M)
            functions = re.finditer(r"^local function (\w+).*?^end$", text, re.M | re.S)
            for name, value in constants + [(match[1], match[0]) for match in functions]:
                if name in self.definitions:
                    sys.exit(f"embed.py: {path}: {name} is defined twice")
                self.definitions[name] = value

    def lookup(self, name):
        if name not in self.definitions:
            sys.exit(f"embed.py: {name} is not defined")
        return self.definitions[name]

    def import_function(self, name, scope, indent):
        """Return the lines that define a function. scope maps imported names to their indent."""
        if name in scope:
            return []
        scope[name] = indent
        source = self.lookup(name)
        deferred = ", ".join(re.findall(r"--@import (.+)", source)).split(", ")
        lines = []
        for callee in re.findall(r"(?<![.\w])(\w+)\(", source):
            if callee in self.definitions and callee not in deferred:
                lines += self.import_function(callee, scope, indent)
        return lines + self.expand_imports(source, dict.fromkeys(scope, 0))

    def expand_imports(self, source, scope):
        """Return the lines of a script or function, with each import replaced."""
        lines = []
        for line in filter(str.strip, source.splitlines()):
            indent = len(line) - len(line.lstrip())
            scope = {name: depth for name, depth in scope.items() if depth <= indent}
            if match := re.fullmatch(r" *--@import (.+)", line):
                for name in match[1].split(", "):
                    lines += self.import_function(name, scope, indent)
            elif line.lstrip().startswith("--@"):
                sys.exit(f"embed.py: unknown directive {line.strip()}")
            else:
                lines.append(line)
        return lines

    def substitute(self, text):
        def value(match):
            if match[1] in (None, "KEYS", "ARGV"):
                return match[0]
            literal = self.substitute(self.lookup(match[1]))
            is_atom = re.fullmatch(rf"{STRING}|[\d.e]+", literal)
            return literal if is_atom else f"({literal})"

        def join(match):
            parts = re.findall(STRING, match[0])
            if any(part[0] != "'" for part in parts):
                return match[0]
            return "'" + "".join(part[1:-1] for part in parts) + "'"

        text = re.sub(rf"{STRING}|--.*|(?<!\w\.)\b([A-Z][A-Z_0-9]+)\b", value, text)
        text = re.sub(r"\btostring\((\d[\d.e]*)\)", r"'\1'", text)
        return re.sub(rf"(?:{STRING})(?:\s+\.\.\s+(?:{STRING}))*", join, text)


def expand(path):
    """Return a script as it is sent to the server."""
    library = Library(path.parent)
    lines = library.expand_imports(read_lua(path), {})
    return library.substitute("".join(line.strip() + "\n" for line in lines if line))


def c_string(line):
    out = []
    for byte in line.encode("utf-8"):
        char = chr(byte)
        if char in '"\\?':  # "??" would start a trigraph
            out.append("\\" + char)
        elif 32 <= byte < 127:
            out.append(char)
        else:
            out.append(f"\\{byte:03o}")
    return '"' + "".join(out) + '\\n"'


def c_script(name, text):
    symbol = "pawli_script_" + name.replace("-", "_")
    data = text.encode("utf-8")
    lines = "\n".join("        " + c_string(line) for line in text[:-1].split("\n"))
    definition = (
        f"extern const struct pawli_script_text {symbol};\n"
        f"const struct pawli_script_text {symbol} = {{\n"
        f'    .name = "{name}",\n'
        f"    .text =\n{lines},\n"
        f"    .len = {len(data)},\n"
        f'    .sha = "{hashlib.sha1(data).hexdigest()}",\n'
        f"}};\n\n"
    )
    return symbol, definition


def write_c(output, depfile, paths):
    scripts = dict(c_script(path.stem, expand(path)) for path in paths)
    output.write_text(
        "/* Generated by tools/embed.py. Do not edit. */\n"
        '#include "backend/redis/protocol/script_texts.h"\n\n'
        # C11 guarantees only 4095 bytes per string; gcc and clang accept any length.
        '#pragma GCC diagnostic ignored "-Woverlength-strings"\n\n'
        + "".join(scripts.values())
        + "const struct pawli_script_text *const pawli_script_texts[] = {\n"
        + "".join(f"    &{symbol},\n" for symbol in scripts)
        + "    NULL,\n};\n",
        encoding="ascii",
    )
    inputs = [PUBLIC_HEADER, *SHARED_HEADERS, *paths]
    for folder in {path.parent for path in paths}:
        inputs += Library(folder).paths
    names = " ".join(str(path).replace(" ", "\\ ") for path in inputs)
    depfile.write_text(f"{output}: {names}\n", encoding="utf-8")


def main():
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    paths = [Path(arg) for arg in sys.argv[3:]]
    if sys.argv[1] != "--expand":
        write_c(Path(sys.argv[1]), Path(sys.argv[2]), paths)
        return
    folder = Path(sys.argv[2])
    folder.mkdir(parents=True, exist_ok=True)
    for path in paths:
        (folder / path.name).write_text(expand(path), encoding="utf-8")
    # The library alone: luacheck reports a function that uses a variable of an importing script.
    library, scope = Library(paths[0].parent), {}
    lines = [
        line
        for name in library.definitions
        if name.islower()
        for line in library.import_function(name, scope, 0)
    ]
    lines.append(f"return {{{', '.join(scope)}}}\n")
    (folder / "lib.lua").write_text(library.substitute("\n".join(lines)), encoding="utf-8")


if __name__ == "__main__":
    main()
