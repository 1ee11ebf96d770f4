#!/usr/bin/env python3
"""prepare.py [TARGET...]: fill the cache with everything that ./dev dist needs besides pawl.

It reads only this folder, so the Dockerfile runs it in a layer that a change of pawl does not
rebuild.
"""

import sys
import tempfile
from pathlib import Path

import cache
import dependencies
import libpq
import openssl
import targets


def build_dependencies(target):
    """Return the cached folders of OpenSSL, libpq and the small dependencies."""
    ssl_prefix = openssl.build(target)
    return ssl_prefix, libpq.build(target, ssl_prefix), dependencies.build(target)


def build_c_runtime(target):
    """zig compiles a target's C runtime when it first links for it, and keeps it in the cache."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "main.c").write_text("int main(void) { return 0; }\n")
        cache.run(*target.cc, "-O2", "-s", "-shared", "main.c", "-o", target.library, cwd=folder)


def main(names):
    selected = targets.select(names)
    cache.use_toolchain()
    for target in selected:
        build_dependencies(target)
        build_c_runtime(target)


if __name__ == "__main__":
    main(sys.argv[1:])
