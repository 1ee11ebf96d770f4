"""Runs programs of other platforms on x64 Linux: under Wine, under qemu, or in a chroot."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from cases import SOURCE, skip_unless_permitted

sys.path.append(f"{SOURCE}/tools/dist")

import cache
import library
from sources import CMOCKA
from targets import TARGETS

BUILT = [TARGETS[name] for name in os.environ.get("PAWL_DIST_TARGETS", "").split() or TARGETS]
RUNNABLE = [target for target in BUILT if target.system != "darwin"]
BOOT_ID = "proc/sys/kernel/random/boot_id"  # which the file store needs


def debian_root(target):
    """Return a file system that contains one Debian package, the target's C library."""
    package = "musl" if "musl" in target.name else "libc6"
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}[target.cpu]

    def unpack(root):
        with tempfile.TemporaryDirectory() as folder:
            apt = [
                "apt-get",
                f"-oAPT::Architecture={architecture}",
                f"-oDir::Cache={folder}",
                f"-oAPT::Architectures={architecture}",
                f"-oDir::State::lists={folder}",
                "-oDir::State::status=/dev/null",
                "-oAPT::Update::Post-Invoke-Success=",
                "-oAcquire::Retries=0",
            ]
            cache.run(*apt, "update")
            cache.run(*apt, "download", package, cwd=folder)
            cache.run("dpkg-deb", "-x", *Path(folder).glob("*.deb"), root)
        for name in ["lib", "lib64"]:
            if not (root / name).exists():
                (root / name).symlink_to(f"usr/{name}")

    return cache.folder(f"root-{target.name}", package, unpack)


def wine():
    """Return the command prefix for Windows programs."""
    # Debian's Wine has no preloader. If its randomized heap covers an address that Windows
    # reserves, it exits before the program starts. A container may forbid turning that off.
    fixed_addresses = ["setarch", "--addr-no-randomize"]
    if subprocess.call([*fixed_addresses, "true"], stderr=subprocess.DEVNULL) != 0:
        fixed_addresses = []

    def environment(prefix):
        # With the debugger enabled, a .NET program exits with 0 after an unhandled exception.
        return [
            *fixed_addresses,
            "env",
            f"WINEPREFIX={prefix}",
            "WINEDEBUG=-all,err+virtual",
            "LC_ALL=C.UTF-8",
            "WINEDLLOVERRIDES=mshtml,winedbg.exe,winemenubuilder.exe=d",
        ]

    def create(prefix):
        cache.run(*environment(prefix), "WINEDLLOVERRIDES=mscoree,mshtml=", "wineboot", "--init")
        cache.run(*environment(prefix), "wine", "winecfg", "-v", "win10")

    command = environment(cache.folder("wine", cache.run("wineserver", "--version"), create))
    # Start Wine's services now, or they would keep the output pipe of the first program open.
    for start in [["wineserver", "-p10"], ["wine", "cmd", "/c", "exit"]]:
        subprocess.call([*command, *start], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    return [*command, "wine"]


def install_conformance(target, folder):
    """Put the target's library and a conformance program in `folder`.

    Return the command that runs the program with `folder` as its working directory.
    """
    cache.use_toolchain()
    shutil.copy(library.DIST / target.name / target.library, folder)
    cmocka, tests = CMOCKA.unpack(), Path(SOURCE, "tests")
    features = [
        "HAVE_SIGNAL_H",
        "HAVE_STRINGS_H",
        "HAVE_STRUCT_TIMESPEC",
        "HAVE_INTTYPES_H",
        "HAVE_GCC_THREAD_LOCAL_STORAGE",
        "HAVE_UINTPTR_T",
        "_GNU_SOURCE",
    ]
    # Without -fPIC, zig's stub of musl makes stdin, stdout and stderr the same variable.
    cc = [
        *target.cc,
        "-O1",
        "-s",
        "-w",
        "-fPIC",
        *(f"-D{feature}" for feature in features),
        f"-I{cmocka}/include",
        f"-I{SOURCE}/include",
        f"-I{tests}",
    ]
    # zig's linkers lack --wrap, which select_case.c needs. Renaming has the same effect.
    run_group = "_cmocka_run_group_tests"
    cache.run(
        *cc,
        f"-D{run_group}=__real_{run_group}",
        "-c",
        cmocka / "src/cmocka.c",
        "-o",
        folder / "cmocka.o",
    )
    cache.run(
        *cc,
        f"-D{run_group}=__wrap_{run_group}",
        *sorted(tests.glob("conformance/*.c")),
        *(tests / f"lib/{name}.c" for name in ["events", "select_case", "timing"]),
        folder / "cmocka.o",
        folder / target.library,
        "-o",
        folder / "conformance.exe",
        *(["-lws2_32", "-lcrypt32"] if target.system == "windows" else []),
    )
    start = ["env", f"--chdir={folder}", "LD_LIBRARY_PATH=."]
    if target.system == "windows":
        return [*start, *wine(), "conformance.exe"]
    shutil.copytree(
        debian_root(target),
        folder,
        symlinks=True,
        dirs_exist_ok=True,
        ignore=shutil.ignore_patterns("gconv", "share"),
    )
    (folder / "etc").mkdir(exist_ok=True)
    (folder / "etc/hosts").write_text("127.0.0.1 localhost\n")
    (folder / BOOT_ID).parent.mkdir(parents=True)
    shutil.copyfile(f"/{BOOT_ID}", folder / BOOT_ID)
    if target.cpu == "aarch64":
        return [*start, "qemu-aarch64", "-L", str(folder), "./conformance.exe"]
    skip_unless_permitted("unshare", "--map-root-user", "true")
    return [*start, "unshare", "--map-root-user", "--root=.", "./conformance.exe"]
