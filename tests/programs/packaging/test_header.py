"""<pawl.h> compiles on its own as C and C++ with each installed compiler."""

import os
import shutil
import unittest

from cases import VERSION, WERROR
from commands import BUILD, SOURCE, run, temporary_folder, write

INCLUDE = os.path.join(SOURCE, "include")
WARNINGS = ["-Wall", "-Wextra", "-Wpedantic", "-Wconversion", "-Wshadow", "-Wundef", WERROR]

# Exercises the header's initialisers, enums, inline functions and cleanup attribute.
PROGRAM = """
#include <pawl_admin.h>
#include <pawl.h>
#include <stdio.h>

int main(void)
{
    PAWL_SCOPED struct pawl_lock *lock = NULL;
    int64_t longest = PAWL_MAX_HOLD_MAX_MS;
#if !defined __cplusplus || __cplusplus >= 202002L
    struct pawl_lock_options options = { PAWL_SIZE, .lease_ms = 10000 };

    if (options.size.lock_options != sizeof options)
        return 1;
#endif
    if (longest != 2592000 * INT64_C(1000) || !pawl_is_lost(PAWL_ELOST_REVOKED))
        return 3;
    puts(pawl_version());
    return lock != NULL;
}
"""


def compile_with(compiler, standard, suffix, link):
    if shutil.which(compiler) is None:
        raise unittest.SkipTest(f"no {compiler} here")
    with temporary_folder() as folder:
        source = write(folder, "program" + suffix, PROGRAM)
        program = os.path.join(folder, "program")
        args = [compiler, "-std=" + standard, *WARNINGS, "-I", INCLUDE, source]
        if suffix == ".cc":  # unlike gcc, g++ warns about members that a designated list omits
            args.append("-Wno-missing-field-initializers")
        if not link:
            run(*args, "-c", "-o", program)
            return
        libraries = os.path.join(BUILD, "src")
        run(*args, "-o", program, "-L", libraries, "-lpawl", "-Wl,-rpath," + libraries)
        assert run(program).strip() == VERSION


def test_gcc_c11():
    compile_with("gcc", "c11", ".c", True)


def test_gcc_c99():
    compile_with("gcc", "c99", ".c", False)


def test_clang_c11():
    compile_with("clang", "c11", ".c", True)


def test_gxx_11():
    compile_with("g++", "c++11", ".cc", True)


def test_gxx_20():
    compile_with("g++", "c++20", ".cc", False)


def test_clangxx_17():
    compile_with("clang++", "c++17", ".cc", True)
