"""The checks of ./dev dist reject what they should."""

import dataclasses
from pathlib import Path

import pytest

from cases import SOURCE
from runners import BUILT, cache, library
from sources import HIREDIS, OPENSSL

each_target = pytest.mark.parametrize("target", BUILT, ids=lambda target: target.name)


def compile_c(target, output, code, *options):
    cache.use_toolchain()
    output.with_suffix(".c").write_text(code)
    cache.run(*target.cc, "-O2", "-s", "-fPIC", output.with_suffix(".c"), *options, "-o", output)
    return output


@each_target
def test_wrong_exports_and_another_library_are_reported(target, tmp_path):
    other = compile_c(
        target,
        tmp_path / target.library.replace("pawl", "other"),
        "int other(void) { return 1; }",
        "-shared",
    )
    built = compile_c(
        target,
        tmp_path / target.library,
        "int other(void); int internal(void) { return other(); }",
        "-shared",
        other,
    )
    with pytest.raises(SystemExit) as error:
        library.check(target, built)
    for problem in ["exports internal,", "does not export pawl_lock_acquire\n", "libother"]:
        assert problem in str(error.value)


@each_target
def test_undefined_symbol_fails_the_link(target, tmp_path):
    code = "int missing(void);" + "".join(
        f"int {name}(void) {{ return missing(); }}"
        for name in library.declared(f"{SOURCE}/include")
    )
    static = tmp_path / "libpawl.a"
    cache.run("zig", "ar", "rcs", static, compile_c(target, tmp_path / "a.o", code, "-c"))
    with pytest.raises(SystemExit, match="undefined symbol: _?missing"):
        library.link(target, static, [], tmp_path / target.library)


def test_source_with_another_checksum_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(cache, "ROOT", tmp_path)
    (tmp_path / "changed.tar.gz").write_text("changed")
    source = dataclasses.replace(HIREDIS, url=(tmp_path / "changed.tar.gz").as_uri(), version="0")
    with pytest.raises(SystemExit, match=f"the SHA-256 is \\w+, not {HIREDIS.sha256}"):
        source.unpack()


def test_documentation_names_the_bundled_openssl():
    assert OPENSSL.version in Path(SOURCE, "docs/install.md").read_text("utf-8")
