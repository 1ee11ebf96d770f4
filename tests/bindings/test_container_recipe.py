"""The recipe of docs/install.md, in a root file system that stands in for the ASP.NET image."""

import os
import re
import shutil
import zipfile
from pathlib import Path

import pytest

import dotnet_sdk
import setup_step
from cases import BUILD, HANG_TIMEOUT_S, SOURCE, VERSION, run_captured, skip_unless_permitted
from dotnet_apps import curl, documented, reply, running_app
from package_licenses import assert_nuget_licenses_match
from stores.redis import RedisServer

if os.environ.get("PAWL_SANITIZE"):
    pytest.skip("the recipe builds a library without sanitizers", allow_module_level=True)

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("nuget")]

# The image adds the packages libc6, libgcc-s1, libssl3t64, libstdc++6 and libicu74 to Ubuntu 24.04.
# The test's application needs no ICU.
IMAGE_LIBRARIES = "c.so.6 dl.so.2 m.so.6 pthread.so.0 rt.so.1 gcc_s.so.1 ssl.so.3 stdc++.so.6"
IMAGE_VERSIONS = {"GLIBC": (2, 39), "OPENSSL": (3, 0, 0)}
UNSHARE = ["unshare", "--map-root-user", "--mount"]
ENTER = """root=$1 dotnet=$2 app=$3; shift 3
for folder in dev proc sys; do mount --rbind /$folder "$root/$folder"; done
mount --rbind "$dotnet" "$root/dotnet" && mount --rbind "$app" "$root/app" &&
exec unshare --root="$root" --wd=/app "$@"
"""


def output_of(*command, **options):
    done = run_captured(command, setup_step.timeout_s(HANG_TIMEOUT_S), **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    """Runs ./dev pack on a copy of the sources, because it writes to their folder.

    It starts outside that folder, where dotnet finds no solution and would default to Debug.
    """
    dotnet_sdk.build("tests/bindings/dotnet/Tests.csproj")  # skips if NuGet is unreachable
    copy = tmp_path_factory.mktemp("clone") / "pawl"
    outputs = shutil.ignore_patterns(".*", "build", "build-*", "packages", "bin", "obj", "tests")
    shutil.copytree(SOURCE, copy, ignore=outputs)
    with setup_step.running("./dev pack"):
        env = {**os.environ, **dotnet_sdk.ENVIRONMENT, **dotnet_sdk.BUILD_ENVIRONMENT}
        # The build above has analyzed the same sources.
        env["RunAnalyzers"] = "false"
        # It compiles faster than -O2. Unlike -O0, it keeps the symbols that _FORTIFY_SOURCE needs.
        env |= {"CFLAGS": "-Og", "PAWL_WERROR": ""}
        output_of(copy / "dev", "pack", cwd=copy.parent, env=env)
    return copy / "packages"


@pytest.fixture(scope="module")
def in_image(tmp_path_factory):
    """A function that returns the command prefix for a program in the folder /app of the root."""
    root = tmp_path_factory.mktemp("root")
    for name in ("app", "dev", "dotnet", "proc", "sys", "tmp"):
        (root / name).mkdir()
    skip_unless_permitted(*UNSHARE, "mount", "--rbind", "/proc", str(root / "proc"))
    for name in IMAGE_LIBRARIES.split():
        library = os.path.normpath(output_of("cc", f"-print-file-name=lib{name}").strip())
        for path in [library, *re.findall(r"(/\S+) \(0x", output_of("ldd", library))]:
            (copy := root / path[1:]).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, copy)
    dotnet = Path(dotnet_sdk.find()).resolve().parent
    return lambda app: [*UNSHARE, "sh", "-ec", ENTER, "sh", root, dotnet, app]


@pytest.fixture(scope="module")
def project(packages, tmp_path_factory):
    program = documented("is locked.", "docs/install.md")
    return dotnet_sdk.Application(
        tmp_path_factory.mktemp("MyApi"), packages, program, ["Pawl.AspNetCore"]
    )


@pytest.fixture(scope="module")
def published(project, tmp_path_factory):
    return shutil.move(project.publish(), tmp_path_factory.mktemp("published"))


def assert_locks_without_a_warning(command, log):
    with RedisServer(tcp=True, unix=None) as redis, running_app(command, redis, log) as app:
        assert reply(curl(app.port, "/orders/1", "-X", "POST")) == (200, "Order 1 is locked.")
        assert redis.calls("evalsha") + redis.calls("eval") > 1
        redis("SET", "lock:order:1", "another holder")
        assert not re.search("^(warn|fail):", log.read_text(), re.M), log.read_text()
        assert reply(curl(app.port, "/orders/1", "-X", "POST"))[0] == 409


def test_application_locks_with_only_the_libraries_of_the_image(published, in_image, tmp_path):
    command = [*in_image(published), "/dotnet/dotnet", "app.dll"]
    assert_locks_without_a_warning(command, tmp_path / "log")


@pytest.mark.other_version  # test_dotnet.py runs a minimal API under native AOT, which also trims
def test_trimmed_application_logs_no_warning(project, in_image, tmp_path):
    # IL2101 is about XML inside ASP.NET Core 11.0.0. Any program that names IPageFilter gets it.
    trimmed = project.publish(
        "--use-current-runtime", "-p:PublishTrimmed=true;WarningsNotAsErrors=IL2101"
    )
    assert_locks_without_a_warning([*in_image(trimmed), "./app"], tmp_path / "log")


def test_library_needs_no_newer_symbols_than_the_image_has(packages, tmp_path):
    """The root above has the libraries of the build machine, which can be newer than Ubuntu's."""
    with zipfile.ZipFile(packages / f"Pawl.{VERSION}.nupkg") as package:
        [name] = (name for name in package.namelist() if name.endswith("/libpawl.so"))
        symbols = output_of("nm", "--dynamic", "--undefined-only", package.extract(name, tmp_path))
    needed = set(re.findall(r"@([A-Z]+)_([\d.]+)", symbols))
    assert {library for library, _ in needed} == IMAGE_VERSIONS.keys()
    for library, version in needed:
        assert tuple(map(int, version.split("."))) <= IMAGE_VERSIONS[library]


def test_packages_of_dev_pack_and_dotnet_pack_have_the_licenses_of_their_code(packages, feed):
    assert_nuget_licenses_match(packages)
    assert_nuget_licenses_match(feed)


def test_packages_of_dev_pack_are_optimized(packages):
    dotnet_sdk.assert_assemblies_are_optimized(packages)


def start_up_error(in_image, app, address="memory://"):
    command = [*in_image(app), "/dotnet/dotnet", "app.dll", f"--ConnectionStrings:Redis={address}"]
    done = run_captured(command, HANG_TIMEOUT_S, env={**os.environ, **dotnet_sdk.ENVIRONMENT})
    assert done.returncode != 0
    return re.search("Unhandled exception.*", done.stderr)[0]


def test_store_that_was_left_out_is_a_start_up_error(published, in_image):
    error = start_up_error(in_image, published, "Host=db;Database=shop")
    assert "built without postgresql://" in error and "./dev pack" in error


def test_missing_library_is_named_at_start_up(published, in_image, tmp_path):
    app = shutil.copytree(published, tmp_path / "app")
    [library] = app.glob("runtimes/*/native/libpawl.so")
    shutil.copy(f"{BUILD}/lib/libpawl.so.0", library)  # it has all stores
    error = start_up_error(in_image, app)
    assert re.search(r"It needs lib(pq|nghttp2|protobuf-c)\.so\.\d+, .*\./dev pack", error), error


def test_library_that_is_too_old_is_named_at_start_up(published, in_image, tmp_path):
    app = shutil.copytree(published, tmp_path / "app")
    [library] = app.glob("runtimes/*/native/libpawl.so")
    library.write_bytes(library.read_bytes().replace(b"GLIBC_2.34", b"GLIBC_9.34"))
    assert "It needs GLIBC_9.34, and this system has an older" in start_up_error(in_image, app)
