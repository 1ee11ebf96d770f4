#!/usr/bin/env python3
"""Implements ./dev dist [TARGET...] and ./dev dist --pack."""

import shutil
import sys
from pathlib import Path

sys.path += [
    str(Path(__file__).resolve().parents[2] / folder) for folder in ["tools", "bindings/python"]
]

import cache
import library
import packages
import targets


def find_libraries():
    libraries = {}
    for target in targets.TARGETS.values():
        if (path := library.DIST / target.name / target.library).exists():
            libraries[target] = path
        else:
            cache.say(f"leaving out {target.name}: there is no {path}")
    if not libraries:
        sys.exit("dev: there is no library to pack; run ./dev dist")
    return libraries


def main(arguments):
    if arguments == ["--pack"]:
        libraries = find_libraries()
        cache.use_toolchain()  # for its license texts
    else:
        selected = targets.select(arguments)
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
