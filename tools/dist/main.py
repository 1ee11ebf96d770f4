#!/usr/bin/env python3
"""Implements ./dev dist [TARGET...]."""

import shutil
import sys
from pathlib import Path

sys.path += [
    str(Path(__file__).resolve().parents[2] / folder)
    for folder in ["tools", "tests/lib", "bindings/python"]
]

import cache
import library
import packages
import targets


def main(names):
    selected = targets.select(names)
    cache.use_toolchain()
    libraries = {target: library.build(target) for target in selected}
    shutil.rmtree(packages.PACKAGES, ignore_errors=True)
    packages.PACKAGES.mkdir()
    for target, path in libraries.items():
        packages.write_wheel(target, path)
    packages.write_sdist()
    packages.write_nuget(libraries)
    print(*sorted(packages.PACKAGES.iterdir()), sep="\n")


if __name__ == "__main__":
    main(sys.argv[1:])
