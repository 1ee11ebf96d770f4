"""Installs the packages of ./dev dist without an index, and holds a lock past its first lease."""

import email
import os
import subprocess
import sys
import zipfile

import pytest

import dotnet_sdk
import runners
import stores
from runners import BUILT, TARGETS, cache, library
from stores.redis import RedisServer

PACKAGES = library.DIST / "packages"
SMOKE_TESTED = [target.name for target in BUILT if target.name in ("linux-x64", "win-x64")]

PYTHON_PROGRAM = """import asyncio, sys, time, pawl
locks = pawl.Client(sys.argv[1], lease=2, wait=60)
async def reenter(owner):
    async with locks.lock("订单:1", owner=owner) as handle:
        return handle.token
with locks.lock("订单:1") as handle:
    time.sleep(handle.lease + 1)
    handle.check()
    assert locks.inspect("订单:1").holders[0].token == asyncio.run(reenter(handle.owner))
print("token", handle.token)
"""


def assert_holds_lock(*command, cwd=None):
    with RedisServer(tcp=True, unix=None) as redis:
        # Under Wine, Python fails to start unless all three streams are pipes.
        done = subprocess.run(
            [*command, redis.url],
            cwd=cwd,
            input="",
            capture_output=True,
            text=True,
            env={**os.environ, **dotnet_sdk.ENVIRONMENT},
        )
    assert done.returncode == 0 and done.stdout.startswith("token "), done.stdout + done.stderr


def install_wheel(name, folder):
    """Install into a new virtual environment of the target, and return the command for its Python."""
    host, python, run = sys.executable, folder / "bin/python", []
    if name == "win-x64":
        # From Python 3.12 on, pip makes a WMI call that Wine 8 lacks.
        host = cache.conda("windows-python", "--platform=win-64", "python=3.11") / "python.exe"
        python, run = folder / "Scripts/python.exe", runners.wine()
    install = [
        "install",
        "--no-index",
        "--only-binary=:all:",
        "--no-compile",
        f"--find-links={os.path.relpath(PACKAGES, folder)}",
        "pawl-lock",
    ]
    for command in ([host, "-m", "venv", "."], [python, "-m", "pip", *install]):
        done = subprocess.run(
            [*run, *command], cwd=folder, input="", capture_output=True, text=True
        )
        assert done.returncode == 0, done.stdout + done.stderr
    return [*run, python]


@pytest.mark.parametrize("name", SMOKE_TESTED)
def test_wheel(name, tmp_path):
    command = [*install_wheel(name, tmp_path), "main.py"]
    (tmp_path / "main.py").write_text(PYTHON_PROGRAM, "utf-8")
    assert_holds_lock(*command, cwd=tmp_path)
    if TARGETS[name].has_zookeeper:
        with stores.create("zookeeper") as store:
            assert cache.run(*command, store.url, cwd=tmp_path).startswith("token ")
    else:
        done = subprocess.run(
            [*command, "zookeeper://localhost"],
            cwd=tmp_path,
            input="",
            capture_output=True,
            text=True,
        )
        assert "ZooKeeper is not available on Windows" in done.stderr


@pytest.mark.parametrize("target", BUILT, ids=lambda target: target.name)
def test_wheel_names_all_licenses(target):
    cache.use_toolchain()  # some of the licenses come with it
    [path] = PACKAGES.glob(f"pawl_lock-*-py3-none-{target.wheel_tag}.whl")
    [info] = (entry for entry in zipfile.Path(path).iterdir() if entry.name.endswith(".dist-info"))
    metadata = email.message_from_bytes((info / "METADATA").read_bytes())
    assert metadata["License-Expression"] == library.license_expression([target])
    files = {entry.name for entry in (info / "licenses").iterdir()}
    assert set(metadata.get_all("License-File")) == files == {"LICENSE", *library.licenses(target)}


def test_license_copies_for_builds_from_source_match_the_pinned_sources():
    texts = library.licenses(TARGETS["linux-x64"])
    for source in (library.HIREDIS, library.ZOOKEEPER):
        copy = library.SOURCE / f"tools/dist/{source.name}-license.txt"
        assert copy.read_bytes().split() == texts[f"{source.name}-{source.version}.txt"].split()


@pytest.mark.parametrize("pattern", ["*.whl", "Pawl.[0-9]*.nupkg"])
def test_packages_contain_the_schema_and_the_licenses_of_bundled_code(pattern):
    if pattern == "Pawl.[0-9]*.nupkg":
        dotnet_sdk.find()
    packages = list(PACKAGES.glob(pattern))
    assert packages
    for package in packages:
        names = " ".join(zipfile.ZipFile(package).namelist())
        assert "postgresql.sql " in names + " ", package
        for bundled in ["openssl", "hiredis", "nghttp2", "protobuf-c", "postgresql"]:
            assert f"licenses/{bundled}-" in names, package
