"""An installed pawl has the expected files, and other projects can build against it."""

import glob
import json
import os
import re
import shlex
import shutil
import subprocess

import pytest

from cases import VERSION
from commands import BUILD, SOURCE, RedisServer, run, temporary_folder, write
from stores.base import find_program

pytestmark = pytest.mark.xdist_group("install")

FOLDER = temporary_folder()
DESTDIR = os.path.join(FOLDER.name, "dest")


@pytest.fixture(scope="module", autouse=True)
def install():
    run("meson", "install", "-C", BUILD, "--no-rebuild", "--destdir", DESTDIR)
    pc_files = glob.glob(DESTDIR + "/**/pawl.pc", recursive=True)
    assert len(pc_files) == 1, pc_files
    # Point the prefix at DESTDIR. A pkg-config sysroot would relocate the other libraries too.
    with open(pc_files[0], "r+", encoding="utf-8") as package:
        text = package.read()
        assert "prefix=/usr/local\n" in text, text
        package.seek(0)
        package.write(text.replace("prefix=/usr/local\n", f"prefix={DESTDIR}/usr/local\n"))


with open(os.path.join(BUILD, "meson-info/intro-installed.json"), encoding="utf-8") as plan:
    PC_FILE = next(DESTDIR + path for path in json.load(plan).values() if path.endswith("/pawl.pc"))
LIBDIR = os.path.dirname(os.path.dirname(PC_FILE))
OTHER_VERSIONS = """
#include <stdio.h>
#include <stdlib.h>
#include <pawl.h>

/* Of hiredis. */
void *redisReaderCreateWithFunctions(void *functions) { (void)functions; abort(); }
int redisReaderFeed(void *reader, const char *data, size_t len)
{ (void)reader; (void)data; (void)len; abort(); }
int redisReaderGetReply(void *reader, void **reply) { (void)reader; (void)reply; abort(); }
void redisReaderFree(void *reader) { (void)reader; abort(); }
/* Of a pawl: the program has one linked statically, and a plug-in brings this. */
enum pawl_class pawl_result_class(int result) { (void)result; abort(); }

int main(int argc, char **argv)
{
    struct pawl_client *client = NULL;
    int rc = pawl_client_open(argv[argc - 1], NULL, &client);

    if (rc == 0)
        rc = pawl_client_ready(client, 2000);
    puts(pawl_result_name(rc));
    pawl_client_close(client);
    return 0;
}
"""
ENVIRONMENT = dict(os.environ, PKG_CONFIG_PATH=os.path.dirname(PC_FILE), LD_LIBRARY_PATH=LIBDIR)


def sample(name):
    """A copy of a sample project, outside the source tree."""
    folder = os.path.join(FOLDER.name, name)
    shutil.rmtree(folder, ignore_errors=True)
    return shutil.copytree(os.path.join(SOURCE, "examples", name), folder)


def needed(program):
    return run("readelf", "--dynamic", program)


def test_header_and_libraries_are_installed():
    assert os.path.isfile(os.path.join(DESTDIR, "usr/local/include/pawl.h"))
    for name in ("libpawl.so", "libpawl.so.0", f"libpawl.so.{VERSION}", "libpawl.a"):
        assert os.path.exists(os.path.join(LIBDIR, name)), name


def test_man_pages_and_completions_are_installed():
    share = os.path.join(DESTDIR, "usr/local/share")
    for page in (
        "man1/pawl.1",
        "man1/pawl-run.1",
        "man3/pawl.h.3",
        "man3/pawl_lock_acquire.3",
        "man3/pawl_lock_release.3",
    ):
        assert os.path.isfile(os.path.join(share, "man", page)), page
    if shutil.which("man") is not None:
        text = run(
            "man",
            "-M",
            os.path.join(share, "man"),
            "pawl_lock_release",
            env=dict(os.environ, MANPAGER="cat", MANWIDTH="100", TERM="dumb"),
        )
        assert "pawl_lock_release(" in text, text
    for path in ("bash-completion/completions/pawl", "zsh/site-functions/_pawl"):
        assert os.path.isfile(os.path.join(share, path)), path


def test_no_internal_header_is_installed():
    headers = glob.glob(DESTDIR + "/**/*.h", recursive=True)
    assert sorted(map(os.path.basename, headers)) == ["pawl.h", "pawl_admin.h"], headers


def test_archive_holds_its_objects():
    # A thin archive would only point into the build folder.
    with open(os.path.join(LIBDIR, "libpawl.a"), "rb") as archive:
        assert archive.read(8) == b"!<arch>\n"


def test_library_has_no_search_path():
    assert "PATH)" not in needed(os.path.join(LIBDIR, "libpawl.so"))


def test_pkg_config_reports_the_version():
    assert run("pkg-config", "--modversion", "pawl", env=ENVIRONMENT).strip() == VERSION


def test_static_link_names_every_library():
    out = run("pkg-config", "--libs", "--static", "pawl", env=ENVIRONMENT)
    for name in ("-lpawl", "-lhiredis"):
        assert name in out.split(), out
    assert "-lhiredis" not in run("pkg-config", "--libs", "pawl", env=ENVIRONMENT)


def test_a_program_needs_no_development_package_but_pawls():
    alone = dict(os.environ, PKG_CONFIG_LIBDIR=os.path.dirname(PC_FILE))
    flags = run("pkg-config", "--cflags", "--libs", "pawl", env=alone).split()
    assert flags == [f"-I{DESTDIR}/usr/local/include", "-L" + LIBDIR, "-lpawl"], flags


@pytest.mark.slow
def test_source_archive_installs_to_a_custom_prefix():
    """The sources have no .git of their own and are inside another project's repository."""
    top = os.path.join(FOLDER.name, "the other")
    sources, build, prefix = (os.path.join(top, name) for name in ("pawl 0.1", "out", "my pawl"))
    for name in (
        "bench",
        "cli",
        "dashboard",
        "docs",
        "examples",
        "include",
        "po",
        "src",
        "support",
        "tests",
        "tools",
    ):
        shutil.copytree(os.path.join(SOURCE, name), os.path.join(sources, name))
    for name in ("meson.build", "meson_options.txt"):
        shutil.copy(os.path.join(SOURCE, name), sources)
    if shutil.which("git") is not None:
        run("git", "init", top)
        run(
            "git",
            "-C",
            top,
            "-c",
            "user.name=a",
            "-c",
            "user.email=a@b",
            "commit",
            "--allow-empty",
            "--message",
            "another project",
        )
    run("meson", "setup", "--prefix", prefix, "-Dtests=false", "-Doptimization=0", build, sources)
    # The target of ./dev build --no-tests must build all that is installed.
    run("ninja", "-C", build, "outputs.stamp")
    run("meson", "install", "-C", build, "--no-rebuild")
    version = run(os.path.join(prefix, "bin", "pawl"), "--version")
    assert version == f"pawl {VERSION} (commit unknown), libpawl {VERSION}\n", version


def test_pkg_config_sample_runs():
    folder = sample("pkgconfig")
    run("make", "-C", folder, env=ENVIRONMENT)
    program = os.path.join(folder, "sample")
    assert run(program, env=ENVIRONMENT).startswith(f"pawl {VERSION}: "), program
    assert "libpawl.so.0" in needed(program)


def test_pkg_config_sample_runs_statically_linked():
    folder = sample("pkgconfig")
    run("make", "-C", folder, "STATIC=1", env=ENVIRONMENT)
    program = os.path.join(folder, "sample")
    assert run(program).startswith(f"pawl {VERSION}: "), program
    assert "libpawl.so" not in needed(program)


@pytest.mark.slow
def test_a_program_without_any_shared_library_takes_locks():
    """Debian's libpq needs Kerberos, which has no static library."""
    build, prefix = (os.path.join(FOLDER.name, name) for name in ("static-build", "static"))
    run(
        "meson",
        "setup",
        "--prefix",
        prefix,
        "--libdir",
        "lib",
        "-Dprograms=false",
        "-Dpostgresql=disabled",
        "-Doptimization=0",
        build,
        SOURCE,
    )
    run("meson", "install", "-C", build)
    folder = sample("pkgconfig")
    shutil.copy(os.path.join(SOURCE, "examples/hello/hello.c"), os.path.join(folder, "main.c"))
    run(
        "make",
        "-C",
        folder,
        "STATIC=1",
        "LDFLAGS=-static",
        env=dict(os.environ, PKG_CONFIG_PATH=os.path.join(prefix, "lib/pkgconfig")),
    )
    program = os.path.join(folder, "sample")
    with RedisServer(tcp=True) as redis:
        assert run(program, redis.url).startswith("lock acquired, fencing token "), program


def test_a_program_may_have_other_versions_of_what_pawl_uses():
    source = write(FOLDER.name, "others.c", OTHER_VERSIONS)
    program = os.path.join(FOLDER.name, "others")
    flags = shlex.split(run("pkg-config", "--cflags", "--libs", "pawl", env=ENVIRONMENT))
    # As if they were linked into it, and exported with the names that its plug-ins need.
    run(os.environ.get("CC", "cc"), "-rdynamic", "-o", program, source, *flags)
    with RedisServer(tcp=True) as redis:
        assert run(program, redis.url, env=ENVIRONMENT) == "PAWL_OK\n"


def configure_with_cmake(folder, **options):
    prefix = f"-DCMAKE_PREFIX_PATH={DESTDIR}/usr/local"
    return run(find_program("cmake"), prefix, "-S", folder, "-B", f"{folder}/out", **options)


def test_cmake_sample_runs():
    folder = sample("cmake")
    configure_with_cmake(folder)
    run("cmake", "--build", f"{folder}/out")
    assert run(f"{folder}/out/sample").startswith(f"pawl {VERSION}: ")


def test_cmake_accepts_only_compatible_versions(tmp_path):
    accepted = ["", VERSION, f"{VERSION} EXACT", "0.0...99", f"0.0...{VERSION}"]
    refused = ["0.0", "99", f"{VERSION}.1", f"0.0...<{VERSION}"]
    searches = "".join(
        f'find_package(pawl {version} QUIET)\nmessage("[{version}] ${{pawl_FOUND}}")\n'
        for version in accepted + refused
    )
    project = "cmake_minimum_required(VERSION 3.19)\nproject(versions C)\n"
    write(tmp_path, "CMakeLists.txt", project + searches)
    assert re.findall(r"\[(.*)\] 1", configure_with_cmake(str(tmp_path))) == accepted


def test_uninstalled_package_file_is_found():
    # For programs that are built beside pawl, before it is installed.
    folder = os.path.join(BUILD, "meson-uninstalled")
    done = subprocess.run(
        ["pkg-config", "--libs", "pawl"],
        check=True,
        capture_output=True,
        encoding="latin-1",  # pkgconf escapes each byte of a character that is not ASCII
        env=dict(os.environ, PKG_CONFIG_PATH=folder),
    )
    flags = [flag.encode("latin-1") for flag in shlex.split(done.stdout)]
    assert os.fsencode(f"-L{BUILD}/src") in flags, done.stdout
