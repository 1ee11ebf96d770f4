"""The declarations, the documented examples, and installation from source."""

import ctypes
import email
import os
import shutil
import subprocess
import typing
import sys
from pathlib import Path

import pytest
from python_binding import PROGRAMS, examples, pawl, run_python

from cases import LOW_PRIORITY, SOURCE
from package_licenses import assert_licenses_match


def test_declarations_match_the_headers():
    native = pawl._native
    facts = [
        f"PAWL_{name} == (int64_t){value % 2**64}u"
        for name, value in vars(native).items()
        if name.isupper() and isinstance(value, int)
    ]
    facts += [
        f"PAWL_{enum}_{name.upper().replace('-', '_')} == {value}"
        for enum, names in (
            ("HOLDER", pawl._records.HolderState),
            ("SEVERITY", pawl._records.Severity),
        )
        for value, name in enumerate(typing.get_args(names))
    ]
    facts += [f"PAWL_LOG_KIND_{name.upper()} == {i}" for i, name in native.LOG_KINDS.items()]
    facts += [f"PAWL_MODE_{name.upper()} == {i}" for i, name in enumerate(pawl._records._MODES)]
    for name in (
        "size",
        "client_options",
        "lock_options",
        "owner_info",
        "lock_info",
        "lock_list",
        "finding",
        "report",
        "stats",
    ):
        struct = getattr(native, name.title().replace("_", ""))
        facts.append(f"sizeof(struct pawl_{name}) == {ctypes.sizeof(struct)}")
        facts += [
            f"offsetof(struct pawl_{name}, {field}) == {getattr(struct, field).offset}"
            for field, _ in struct._fields_
        ]
    code = "".join(f'_Static_assert({fact}, "{fact}");\n' for fact in facts)
    subprocess.run(
        ["cc", "-fsyntax-only", f"-I{SOURCE}/include", "-include", "pawl_admin.h", "-xc", "-"],
        input=code,
        text=True,
        check=True,
    )


@pytest.mark.parametrize("page", ["README.md", "bindings/python/README.md"])
def test_documented_examples_run(redis, tmp_path, page):
    code = "".join(examples(page))
    assert "locks.lock(" in code
    run_python("-c", code.replace("redis://localhost", redis.url), cwd=tmp_path)


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "origin", ["clone", pytest.param("source distribution", marks=pytest.mark.other_version)]
)
def test_pip_builds_and_installs_without_an_index(redis, tmp_path, origin):
    source, venv = tmp_path / "source", tmp_path / "venv"
    if origin == "clone":
        shutil.copytree(SOURCE, source, ignore=shutil.ignore_patterns("build", "build-*", ".*"))
        requirement = "./bindings/python"
    else:
        source.mkdir()
        run_python("-c", f"import build_backend; build_backend.build_sdist({str(source)!r})")
        [requirement] = source.glob("pawl_lock-*.tar.gz")
    subprocess.run([sys.executable, "-m", "venv", venv], check=True)
    subprocess.run(
        [*LOW_PRIORITY, venv / "bin/pip", "install", "--no-index", "--no-cache-dir", requirement],
        cwd=source,
        env={**os.environ, "CFLAGS": "-O0"},  # a third of the time
        check=True,
    )
    shutil.rmtree(source)
    [info] = venv.glob("lib/*/site-packages/pawl_lock-*.dist-info")
    assert "Tag: py3-none-linux_" in (info / "WHEEL").read_text()
    assert (info / "licenses/LICENSE").exists() and (info.parent / "pawl/py.typed").exists()
    metadata = email.message_from_bytes((info / "METADATA").read_bytes())
    assert_licenses_match(
        (info.parent / "pawl/libpawl.so").read_bytes(),
        metadata["License-Expression"],
        b"".join(
            (info / "licenses" / name).read_bytes() for name in metadata.get_all("License-File")
        ),
    )
    code = f"import pawl\nwith pawl.Client({redis.url!r}).lock('k') as lock: print(lock.token)"
    assert int(subprocess.check_output([venv / "bin/python", "-c", code], env={})) > 0
