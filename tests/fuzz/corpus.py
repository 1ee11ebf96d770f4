"""Reads and writes corpus files, which have one input per line.

Unprintable bytes are escaped as \\n, \\r, \\t or \\xNN. Lines starting with '#' are comments.
Hand-written inputs come before MARK, and generated ones after it.
"""

import os
import re

MARK = "# found by the fuzzer"
SHORT = {ord("\\"): "\\\\", 10: "\\n", 13: "\\r", 9: "\\t"}
LONG = {"n": b"\n", "r": b"\r", "t": b"\t", "\\": b"\\"}


def escape(data):
    text = "".join(
        SHORT.get(byte) or (chr(byte) if 32 <= byte < 127 else f"\\x{byte:02x}") for byte in data
    )
    if text.startswith("#"):
        text = "\\x23" + text[1:]
    return text[:-1] + "\\x20" if text.endswith(" ") else text


def unescape(line):
    parts = re.findall(r"\\x([0-9a-f]{2})|\\([nrt\\])|([^\\]+)", line)
    return b"".join(
        bytes.fromhex(code) if code else LONG[name] if name else text.encode()
        for code, name, text in parts
    )


def read(path):
    """Return (hand-written lines, all inputs)."""
    with open(path, encoding="ascii") as file:
        lines = file.read().splitlines()
    own = lines[: lines.index(MARK)] if MARK in lines else lines
    return own, [unescape(line) for line in lines if not line.startswith("#")]


def unpack(path, folder):
    os.makedirs(folder, exist_ok=True)
    for number, data in enumerate(read(path)[1]):
        with open(os.path.join(folder, f"kept-{number}"), "wb") as file:
            file.write(data)


def pack(folder, path):
    """Replace the generated inputs in `path` with those in `folder`."""
    own, _ = read(path)
    known = {unescape(line) for line in own if not line.startswith("#")}
    found = set()
    for name in os.listdir(folder):
        with open(os.path.join(folder, name), "rb") as file:
            found.add(file.read())
    lines = (
        own
        + [MARK]
        + [escape(data) for data in sorted(found - known, key=lambda data: (len(data), data))]
    )
    with open(path, "w", encoding="ascii") as file:
        file.write("\n".join(lines) + "\n")
