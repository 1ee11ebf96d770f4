"""Checks the licenses of the packages that are built with the system's libraries."""

import re
import zipfile

from cases import VERSION


def assert_licenses_match(library, expression, texts):
    """Check a package's SPDX expression and license texts against the bytes of its libpawl."""
    has_hiredis = b"libhiredis.so" not in library
    has_zookeeper = b"zookeeper_init" in library
    assert (b"Salvatore Sanfilippo" in texts) == has_hiredis
    for part in (b"Apache ZooKeeper", b"Apache License", b"Christopher Clark"):
        assert (part in texts) == has_zookeeper
    assert expression == (
        "MIT"
        + " AND Apache-2.0" * has_zookeeper
        + " AND BSD-3-Clause" * (has_hiredis or has_zookeeper)
    )


def assert_nuget_licenses_match(feed):
    with zipfile.ZipFile(feed / f"Pawl.{VERSION}.nupkg") as package:
        files = {name: package.read(name) for name in package.namelist()}
    [library] = (data for name, data in files.items() if name.endswith("/libpawl.so"))
    expression = re.search(r">(.*)</license>", files["Pawl.nuspec"].decode())[1]
    texts = b"".join(data for name, data in files.items() if name.startswith("licenses/"))
    assert_licenses_match(library, expression, texts)
