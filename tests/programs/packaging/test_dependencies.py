"""The build uses only one installation of a client library, and leaves out an unusable one."""

import os
import re
import shutil
from pathlib import Path

import pytest

from commands import SOURCE, run, write
from stores.base import require_backend

pytestmark = pytest.mark.slow


def system_library(name):
    path = Path(run("cc", f"-print-file-name={name}").strip())
    if not path.is_absolute():
        pytest.skip(f"{name} is not installed")
    return path.resolve()


def install_copy(prefix, name, *libraries):
    shutil.copytree(f"/usr/include/{name}", prefix / "include" / name)
    (prefix / "lib").mkdir()
    for library in libraries:
        shutil.copy(library, prefix / "lib" / re.sub(r"[.\d]+$", "", library.name))


def used_files(build, name, **env):
    """Return the folder of the headers that libpawl is compiled with, and the linked library."""
    env = {**os.environ, **{key: str(value) for key, value in env.items()}}
    source = {"hiredis": "redis/conn/resp.c", "zookeeper": "zookeeper/session.c"}[name]
    run("meson", "setup", "-Dprograms=false", "-Doptimization=0", build, SOURCE, env=env)
    run("ninja", "-C", build, f"src/libpawl.a.p/backend_{source.replace('/', '_')}.o", env=env)
    headers = re.findall(rf"(/\S*include/{name})/\S+", run("ninja", "-C", build, "-t", "deps"))
    libraries = re.findall(rf"/\S*/lib{name}\w*\.\w+", (build / "build.ninja").read_text())
    [header_folder] = {Path(folder).resolve() for folder in headers}
    [library] = {Path(path).resolve() for path in libraries}
    return header_folder, library


@pytest.mark.parametrize(
    "includedir, libraries",
    [
        pytest.param("include", ["libhiredis.so"], id="shared-only"),
        pytest.param("include/hiredis", ["libhiredis.a", "libhiredis.so"], id="old-includedir"),
    ],
)
def test_hiredis_that_pkg_config_selects_is_used(tmp_path, includedir, libraries):
    prefix = tmp_path / "other"
    install_copy(prefix, "hiredis", *map(system_library, libraries))
    write(
        prefix,
        "hiredis.pc",
        f"libdir={prefix}/lib\nincludedir={prefix}/{includedir}\n"
        "Name: hiredis\nDescription:\nVersion: 1.0.0\n"
        "Libs: -L${libdir} -lhiredis\nCflags: -I${includedir}\n",
    )
    used = used_files(tmp_path / "build", "hiredis", PKG_CONFIG_PATH=prefix)
    assert used == (prefix / "include/hiredis", prefix / "lib" / libraries[0])


def test_other_hiredis_in_the_library_path_is_not_used(tmp_path):
    expected = (Path("/usr/include/hiredis"), system_library("libhiredis.a"))
    install_copy(tmp_path / "other", "hiredis", system_library("libhiredis.so"))
    assert (
        used_files(tmp_path / "build", "hiredis", LIBRARY_PATH=tmp_path / "other/lib") == expected
    )


@pytest.mark.parametrize(
    "name, archive", [("hiredis", "libhiredis.a"), ("zookeeper", "libzookeeper_st.a")]
)
def test_other_headers_in_the_search_path_are_not_used(tmp_path, name, archive):
    require_backend(name)
    expected = (Path("/usr/include", name), system_library(archive))
    install_copy(tmp_path / "other", name)
    assert used_files(tmp_path / "build", name, CFLAGS=f"-I{tmp_path}/other/include") == expected


def test_unusable_clients_are_left_out_unless_they_are_required(tmp_path):
    """The ZooKeeper client lacks a constant, libpq does not link, and protoc fails."""
    require_backend("zookeeper")
    require_backend("postgresql")
    install_copy(tmp_path, "zookeeper", system_library("libzookeeper_st.a"))
    header = tmp_path / "include/zookeeper/zookeeper.h"
    complete = header.read_bytes()
    header.write_bytes(complete.replace(b"ZOO_CONTAINER", b"ABSENT"))
    flags = run("pkg-config", "--cflags", "libpq")
    write(tmp_path, "libpq.pc", f"Name: libpq\nDescription:\nVersion: 15\nCflags: {flags}")
    (tmp_path / "protoc").symlink_to(shutil.which("false"))
    env = dict(
        os.environ,
        CC=f"cc -B{tmp_path}/lib",
        PKG_CONFIG_PATH=str(tmp_path),
        PATH=f"{tmp_path}:{os.environ['PATH']}",
    )
    setup = "meson", "setup", "-Dprograms=false", tmp_path / "build", SOURCE

    def left_out(*options):
        named = re.findall(r"building without the (\w+) store", run(*setup, *options, env=env))
        built = (tmp_path / "build/src/backends.h").read_text().lower()
        assert re.findall(r"#undef pawl_with_(\w+)", built) == named
        return named

    assert left_out() == ["etcd", "postgresql", "zookeeper"]
    header.write_bytes(complete)
    assert left_out("--reconfigure") == ["etcd", "postgresql"]
    refusal = run(*setup, "--reconfigure", "-Dpostgresql=enabled", env=env, ok=False)
    assert "cannot build the postgresql store" in refusal
    assert "To check again" in refusal


def test_mistake_in_a_backend_is_not_blamed_on_its_client(tmp_path):
    mistakes = {
        "etcd": ("etcd.proto", "mesage"),
        "postgresql": ("backend.c", "PQclaer(result);"),
        "zookeeper": ("backend.c", "static void zookeeper_helper(void) {}"),
    }
    source = tmp_path / "source"
    shutil.copytree(SOURCE, source, ignore=shutil.ignore_patterns("build*", ".*"))
    for store, (name, text) in mistakes.items():
        require_backend(store)
        write(source, f"src/backend/{store}/{name}", text)
    run("meson", "setup", "-Dprograms=false", "-Dauto_features=enabled", tmp_path / "build", source)
