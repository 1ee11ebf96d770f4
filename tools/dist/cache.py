"""The cache of ./dev dist, which all clones share: toolchain, sources and built dependencies."""

import atexit
import fcntl
import functools
import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "pawl"
JOBS = os.environ.get("JOBS", "1")
ZIG = "zig=0.15.2"


def say(message):
    print(f"dev: {message}", file=sys.stderr, flush=True)


def run(*command, **options):
    """Run a command and return its output. If it fails, exit with the end of the output."""
    words = [str(word) for word in command]
    result = subprocess.run(
        words,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        **options,
    )
    if result.returncode != 0:
        sys.exit(f"{result.stdout[-8000:]}\ndev: failed: {' '.join(words)}")
    return result.stdout


def digest(inputs):
    return hashlib.sha256(repr(inputs).encode()).hexdigest()[:10]


def folder(name, inputs, fill):
    """Return the cached folder for `inputs`, first calling fill(folder) if it is incomplete."""
    path = ROOT / f"{name}-{digest(inputs)}"
    ROOT.mkdir(parents=True, exist_ok=True)
    with open(f"{path}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (path / ".complete").exists():
            say(f"preparing {path}")
            shutil.rmtree(path, ignore_errors=True)
            fill(path)
            (path / ".complete").touch()
    return path


def conda(name, *arguments):
    """Return a folder with packages from conda-forge."""

    def install(path):
        if not shutil.which("micromamba"):
            sys.exit(
                f"dev: micromamba is needed to install {' '.join(arguments)} from conda-forge.\n"
                "     Get it from https://mamba.readthedocs.io and put it in PATH."
            )
        run("micromamba", "create", "-q", "-y", "-p", path, "-c", "conda-forge", *arguments)

    return folder(name, arguments, install)


@functools.cache
def use_toolchain():
    """Put zig, Meson and LLVM's tools in PATH. Debian 12's Meson is too old for zig's linker."""
    tools = conda("toolchain", ZIG, "meson=1.12", "lld=20", "llvm-tools=20")
    os.environ["PATH"] = f"{tools}/bin:{os.environ['PATH']}"
    os.environ["ZIG_GLOBAL_CACHE_DIR"] = str(ROOT / "zig")
    # For Windows and macOS, zig 0.15 copies each object out of its local cache, and fails if the
    # target is on another file system. This cache serves everything that is built in TMPDIR.
    os.environ["ZIG_LOCAL_CACHE_DIR"] = local_cache = tempfile.mkdtemp(prefix="pawl-zig-")
    atexit.register(shutil.rmtree, local_cache)
    for variable in ["CC", "CFLAGS", "CPPFLAGS", "LDFLAGS", "PKG_CONFIG_PATH"]:
        os.environ.pop(variable, None)  # they are meant for the native compiler
