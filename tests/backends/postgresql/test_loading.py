"""libpawl.so loads libpq only for a PostgreSQL client."""

import os
import subprocess
from pathlib import Path

import pytest

from cases import BUILD
from pawl_cli import USAGE, environment, pawl

pytestmark = pytest.mark.skipif(
    "#define PAWL_LAZY_LIBPQ" not in Path(BUILD, "src/backends.h").read_text("utf-8"),
    reason="this build links libpq",
)


def test_run_on_another_store_does_not_load_libpq(tmp_path: Path) -> None:
    maps = pawl(f"file://{tmp_path}", "run", "k", "--", "sh", "-c", "cat /proc/$PPID/maps", code=0)
    assert "/libpawl.so" in maps.out and "/libpq.so" not in maps.out


@pytest.mark.parametrize(
    ("fault", "cause"), [("unreadable", "libpq.so.5"), ("old", "PQbackendPID")]
)
def test_unusable_libpq_fails_only_postgresql(tmp_path: Path, fault: str, cause: str) -> None:
    library = tmp_path / "libpq.so.5"
    library.touch()
    if fault == "old":
        compiler = os.environ.get("CC", "cc")
        subprocess.run([compiler, "-shared", "-o", library, "-x", "c", os.devnull], check=True)
    env = environment(LD_LIBRARY_PATH=str(tmp_path))
    job = ("run", "k", "--", "true")
    pawl(None, "--url", f"file://{tmp_path}/locks", *job, env=env, code=0)
    refusal = pawl(None, "--url", f"postgresql:///db?host={tmp_path}", *job, env=env, code=USAGE)
    assert "install libpq" in refusal.err and cause in refusal.err
