#!/usr/bin/env python3
"""Check the libraries' global symbols: check_symbols.py INCLUDE libpawl.so libpawl.a

The shared library must export exactly the functions in the headers. The static library cannot hide
its internal symbols, so they must all start with pawl_ or pawli_."""

import re
import subprocess
import sys
from pathlib import Path


def defined(*args):
    out = subprocess.run(
        ["nm", "--defined-only", "--extern-only", *args], check=True, capture_output=True, text=True
    ).stdout
    rows = [line.split() for line in out.splitlines()]
    return {row[2].split("@")[0] for row in rows if len(row) == 3 and row[1] != "A"}


def declared(folder):
    text = "".join(header.read_text("utf-8") for header in Path(folder).glob("*.h"))
    text = re.sub(r"/\*.*?\*/", " ", text, flags=re.S)
    text = re.sub(r"static inline[^{]*\{.*?\n\}", " ", text, flags=re.S)
    text = re.sub(r"^\s*#.*(?:\\\n.*)*$", " ", text, flags=re.M)
    text = re.sub(r"typedef[^;]*;", " ", text)
    return set(re.findall(r"\b(pawl_\w+)\s*\([^;{]*;", text))


def main():
    folder, shared, archive = sys.argv[1:4]
    problems = []
    exported, calls = defined("--dynamic", shared), declared(folder)
    for name in sorted(exported - calls):
        problems.append(f"{shared} exports {name}, which the header does not declare")
    for name in sorted(calls - exported):
        problems.append(f"{shared} lacks {name}, which the header declares")
    for name in sorted(defined(archive)):
        if not name.startswith(("pawl_", "pawli_")):
            problems.append(f"{archive} defines {name}, which lacks the pawl_ or pawli_ prefix")
    print("\n".join(problems), end="\n" if problems else "")
    print(f"{len(exported)} of {len(calls)} calls exported")
    sys.exit(1 if problems else 0)


if __name__ == "__main__":
    main()
