"""The binaries are hardened, and the hardening check detects one that is not."""

import glob
import json
import os
import shutil

from commands import BUILD, run, run_tool, temporary_folder, write

SHARED = os.path.join(BUILD, "src", "libpawl.so")


def test_library_and_programs_are_hardened():
    programs = [os.path.realpath(path) for path in glob.glob(os.path.join(BUILD, "bin", "*"))]
    run_tool("check_hardening.py", SHARED, *programs)


def test_programs_run_in_a_copy_of_bin_and_lib():
    with temporary_folder() as folder:
        for name in ("bin", "lib"):
            shutil.copytree(os.path.join(BUILD, name), os.path.join(folder, name))
        for program in glob.glob(os.path.join(folder, "bin", "*")):
            assert "not found" not in run("ldd", program), program


def test_check_works_in_a_translated_locale():
    run_tool("check_hardening.py", SHARED, env=dict(os.environ, LC_ALL="C.UTF-8", LANGUAGE="zh_CN"))


def test_library_is_compiled_with_checks():
    with open(os.path.join(BUILD, "compile_commands.json"), encoding="utf-8") as database:
        commands = [
            entry["command"] for entry in json.load(database) if "libpawl.a.p" in entry["output"]
        ]
    assert commands
    for command in commands:
        assert "-fstack-protector-strong" in command, command
        assert "-D_FORTIFY_SOURCE=2" in command or "-O0" in command, command
        assert "-fvisibility=hidden" in command, command


def test_library_links_only_the_expected_libraries():
    needed = [
        line.split("[")[1].split("]")[0]
        for line in run("readelf", "--dynamic", SHARED).splitlines()
        if "(NEEDED)" in line
    ]
    allowed = (
        "libssl.",
        "libcrypto.",
        "libnghttp2.",
        "libprotobuf-c.",
        "libzookeeper_st.",
        "libpq.",
        "libc.",
        "ld-linux",
        "libpthread.",
        "libm.",
    )
    for name in needed:
        assert name.startswith(allowed), name


def test_check_detects_an_unhardened_binary():
    with temporary_folder() as folder:
        source = write(folder, "soft.c", "int main(void) { return 0; }\n")
        soft = os.path.join(folder, "soft")
        run(
            os.environ.get("CC", "cc"),
            "-fno-pie",
            "-no-pie",
            "-Wl,-z,lazy",
            "-Wl,-z,norelro",
            "-Wl,-z,execstack",
            "-Wl,-rpath,lib",
            "-o",
            soft,
            source,
        )
        out = run_tool("check_hardening.py", soft, ok=False)
        for problem in ("position independent", "RELRO", "lazily", "executable stack", "'lib'"):
            assert problem in out, out
