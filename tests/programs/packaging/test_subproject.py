"""Meson and CMake fetch pawl from a git repository, and build it with the user's project."""

import json
import shutil
from pathlib import Path

import pytest

from commands import SOURCE, RedisServer, run
from stores.base import find_program

URL = "https://example.com/pawl.git"
WRAP = "meson/subprojects/pawl.wrap"
FETCH_CONTENT = "cmake-fetch/CMakeLists.txt"
EXAMPLES = Path(SOURCE, "examples")


@pytest.fixture(scope="module")
def repository(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The sources of the library as they are now, which pawl's own repository may not have yet."""
    folder = tmp_path_factory.mktemp("repository")
    for name in ("include", "src", "tools"):
        shutil.copytree(Path(SOURCE, name), folder / name)
    for name in ("meson.build", "meson_options.txt"):
        shutil.copy(Path(SOURCE, name), folder)
    run("git", "init", "--initial-branch=main", cwd=folder)
    run("git", "add", ".", cwd=folder)
    run("git", "-c", "user.name=a", "-c", "user.email=a@b", "commit", "-m", "pawl", cwd=folder)
    return folder


def copy_example(file: str, repository: Path, folder: Path) -> Path:
    """Copies the project that has `file`, and gives it a program that takes a lock."""
    name = Path(file).parts[0]
    project = Path(shutil.copytree(EXAMPLES / name, folder / name))
    (folder / file).write_text((folder / file).read_text().replace(URL, str(repository)))
    shutil.copy(EXAMPLES / "hello/hello.c", project / "main.c")
    return project


def assert_takes_a_lock(program: Path) -> None:
    with RedisServer(tcp=True) as redis:
        assert run(program, redis.url).startswith("lock acquired, fencing token ")


@pytest.mark.parametrize("language, file", [("ini", WRAP), ("cmake", FETCH_CONTENT)])
def test_guide_shows_the_example(language: str, file: str) -> None:
    guide = Path(SOURCE, "docs/bindings/c.md").read_text("utf-8")
    shown = guide.split(f"```{language}\n")[1].split("```")[0]
    assert URL in shown and shown in (EXAMPLES / file).read_text()


@pytest.mark.slow
def test_meson_wrap_builds_only_the_library(repository: Path, tmp_path: Path) -> None:
    project = copy_example(WRAP, repository, tmp_path)
    run("meson", "setup", "out", "--force-fallback-for=pawl", cwd=project)
    targets = json.loads(run("meson", "introspect", "--targets", "out", cwd=project))
    assert [target["name"] for target in targets if target["type"] == "executable"] == ["sample"]
    run("ninja", "-C", "out", cwd=project)
    assert_takes_a_lock(project / "out/sample")


@pytest.mark.slow
@pytest.mark.parametrize(
    "generator", ["Unix Makefiles", pytest.param("Ninja", marks=pytest.mark.other_version)]
)
def test_cmake_fetches_pawl_into_a_program_that_runs_alone(
    repository: Path, tmp_path: Path, generator: str
) -> None:
    project = copy_example(FETCH_CONTENT, repository, tmp_path / "my project")
    cmake = find_program("cmake")
    run(cmake, "-G", generator, "-B", "out", cwd=project)
    run(cmake, "-DPAWL_MESON_OPTIONS=-Doptimization=0;-Ddebug=false", "out", cwd=project)
    options = run(
        "meson", "introspect", "--buildoptions", "out/_deps/pawl-build/meson", cwd=project
    )
    assert {option["name"]: option["value"] for option in json.loads(options)}["debug"] is False
    run(cmake, "--build", "out", cwd=project)
    program = (project / "out/sample").rename(tmp_path / "sample")
    shutil.rmtree(project)
    assert_takes_a_lock(program)
