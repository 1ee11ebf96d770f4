"""A PEP 517 build backend. A wheel includes libpawl, and a source distribution its C sources.

If Meson and Ninja are installed, the build downloads nothing from a package index.
"""

import base64
import hashlib
import io
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
import time
import zipfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
# The root of the C sources: the subfolder libpawl in a source distribution, or the top of the
# repository in a git clone.
SOURCE = HERE / "libpawl" if (HERE / "libpawl").exists() else HERE.parents[1]
LIBRARY_SOURCES = [
    "LICENSE",
    "meson.build",
    "meson_options.txt",
    "include/*.h",
    "src/**/*",
    "tools/dist/hiredis-license.txt",
    "tools/dist/zookeeper-license.txt",
    "tools/embed.py",
    "tools/embed_text.py",
    "tools/man3.py",
    "tools/slots.py",
]
# Read pyproject.toml with a regular expression, because Python 3.10 has no TOML parser. The values
# needed here are all plain strings.
PROJECT = dict(
    re.findall(r'^([\w-]+) = "(.*)"$', (HERE / "pyproject.toml").read_text("utf-8"), re.M)
)
VERSION = re.search(r'#define PAWL_VERSION "(.*)"', (SOURCE / "include/pawl.h").read_text("utf-8"))[
    1
]
STEM = f"{PROJECT['name'].replace('-', '_')}-{VERSION}"


def read_files(root, *patterns):
    return {
        path.relative_to(root).as_posix(): path.read_bytes()
        for pattern in patterns
        for path in sorted(root.glob(pattern))
        if path.is_file()
    }


def package_files():
    return read_files(HERE, "pawl/**/*.py", "pawl/py.typed")


def metadata(license_expression, license_files, dynamic=()):
    fields = [
        ("Metadata-Version", "2.4"),
        ("Name", PROJECT["name"]),
        ("Version", VERSION),
        ("Summary", PROJECT["description"]),
        ("Requires-Python", PROJECT["requires-python"]),
        ("License-Expression", license_expression),
        *(("License-File", name) for name in license_files),
        *(("Dynamic", name) for name in dynamic),
        ("Classifier", "Programming Language :: Python :: Implementation :: CPython"),
        ("Classifier", "Typing :: Typed"),
        ("Description-Content-Type", "text/markdown"),
    ]
    # The repository's URL is not in the sources. The release workflow passes it in this variable.
    if url := os.environ.get("PAWL_SOURCE_URL"):
        fields.append(("Project-URL", f"Source, {url}"))
    header = "".join(f"{name}: {value}\n" for name, value in fields)
    return f"{header}\n".encode() + (HERE / PROJECT["readme"]).read_bytes()


def write_wheel(folder, platform, library_name, library, license_expression, licenses):
    """Write a wheel with the package and the given libpawl, and return its file name.

    `licenses` maps file names to the license texts of the third-party code in that library.
    """
    info, tag = f"{STEM}.dist-info", f"py3-none-{platform}"
    licenses = {"LICENSE": (SOURCE / "LICENSE").read_bytes(), **licenses}
    files = {
        **package_files(),
        f"pawl/{library_name}": library,
        "pawl/postgresql.sql": (SOURCE / "src/backend/postgresql/sql/schema.sql").read_bytes(),
        **{f"{info}/licenses/{name}": text for name, text in licenses.items()},
        f"{info}/METADATA": metadata(license_expression, licenses),
        f"{info}/WHEEL": (
            f"Wheel-Version: 1.0\nGenerator: pawl\nRoot-Is-Purelib: false\nTag: {tag}\n"
        ).encode(),
    }
    record = ""
    for path, data in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
        record += f"{path},sha256={digest},{len(data)}\n"
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    with zipfile.ZipFile(Path(folder, f"{STEM}-{tag}.whl"), "w") as wheel:
        for path, data in files.items():
            entry = zipfile.ZipInfo(path)
            entry.external_attr = 0o100644 << 16
            wheel.writestr(entry, data, zipfile.ZIP_DEFLATED)
    return f"{STEM}-{tag}.whl"


def check_system():
    if sys.platform != "linux":
        raise SystemExit(
            "pip can compile libpawl only on Linux. Use WSL, or build a wheel with Docker: "
            "see docs/install.md."
        )
    # pip itself checks requires-python only after the build.
    if sys.version_info < (3, 10):
        raise SystemExit(f"pawl needs Python 3.10 or later, not {sys.version.split()[0]}.")


def build_library(build):
    check_system()
    env = dict(os.environ)
    # pip isolates the build through PYTHONPATH, which hides the modules of a system-wide Meson. If
    # Meson fails to start, run it without that variable.
    if subprocess.run(["meson", "--version"], capture_output=True, check=False).returncode != 0:
        env.pop("PYTHONPATH", None)
    if (
        subprocess.call(
            ["meson", "setup", "-Dprograms=false", "-Ddebug=false", build, SOURCE], env=env
        )
        != 0
    ):
        raise SystemExit(
            "Cannot build libpawl: see Meson's error above. It needs a C compiler, "
            "pkg-config, hiredis and OpenSSL 3, in the versions that docs/install.md lists. "
            "If one is missing on Debian or Ubuntu, run: "
            "apt install gcc pkgconf libhiredis-dev libssl-dev"
        )
    subprocess.check_call(["meson", "compile", "-C", build], env=env)
    return Path(build, "src/libpawl.so.0").read_bytes()


# ---- The hooks of PEP 517 ----


def get_requires_for_build_wheel(config_settings=None):
    check_system()
    return [tool for tool in ("meson", "ninja") if shutil.which(tool) is None]


def build_wheel(wheel_directory, config_settings=None, metadata_directory=None):
    """Compile libpawl and build a wheel with it.

    The wheel is not portable, because libpawl links to this system's shared libraries.
    """
    with tempfile.TemporaryDirectory() as build:
        library = build_library(build)
        expression, *names = Path(build, "licenses.txt").read_text("utf-8").splitlines()
        return write_wheel(
            wheel_directory,
            re.sub(r"[-.]", "_", sysconfig.get_platform()),
            "libpawl.so",
            library,
            expression,
            {name: (SOURCE / "tools/dist" / name).read_bytes() for name in names},
        )


def build_sdist(sdist_directory, config_settings=None):
    files = {
        **package_files(),
        **read_files(HERE, "build_backend.py", "pyproject.toml", "README.md"),
        **{f"libpawl/{path}": data for path, data in read_files(SOURCE, *LIBRARY_SOURCES).items()},
        "LICENSE": (SOURCE / "LICENSE").read_bytes(),
        "PKG-INFO": metadata("MIT", ["LICENSE"], dynamic=["License-Expression", "License-File"]),
    }
    with tarfile.open(Path(sdist_directory, f"{STEM}.tar.gz"), "w:gz") as archive:
        for path, data in files.items():
            entry = tarfile.TarInfo(f"{STEM}/{path}")
            entry.size, entry.mtime = len(data), int(time.time())
            archive.addfile(entry, io.BytesIO(data))
    return f"{STEM}.tar.gz"
