#!/usr/bin/env python3
"""Implements ./dev lint [CHECK...], and ./dev format as lint.py --format.

Each check yields its problems as text, or raises SkipTest if it cannot run on this machine.
"""

import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from unittest import SkipTest

sys.path += [
    str(Path(__file__).resolve().parents[1] / "tests" / name) for name in ("lib", "mutants")
]

import check_dotnet
import check_source
import dotnet_sdk
import mutants
from cases import VERSION

BUILD = Path("build")
ABI_BASELINE = Path("tools/libpawl.abi")
EXEMPT_LIST = Path("tools/lint-exempt.txt")
# Versions of clang-format break lines differently. Debian 12's is the reference.
CLANG_FORMAT_VERSION = 14
# ./dev reads these lines to install the same versions.
ACTIONLINT_VERSION = "1.7.12"
BIOME_VERSION = "2.6.13"
PRETTIER_VERSION = "3.10.3"


def files(*patterns):
    """Source files that match."""
    git = ["git", "-c", f"safe.directory={Path.cwd()}"]
    with tempfile.TemporaryDirectory() as empty:
        # A source archive has no repository. An empty one is enough to apply .gitignore.
        if not os.path.exists(".git"):
            subprocess.check_call(["git", "init", "-q", "--bare", empty])
            git += [f"--git-dir={empty}", "--work-tree=."]
        listed = subprocess.check_output(
            [*git, "ls-files", "-zco", "--exclude-standard", *patterns], text=True
        )
    return [path for path in listed.split("\0") if os.path.exists(path)]


def new_files(*patterns):
    """Source files that match, and that EXEMPT_LIST does not name."""
    exempt = set(EXEMPT_LIST.read_text("utf-8").splitlines())
    return [path for path in files(*patterns) if path not in exempt]


def compile_commands():
    """Map each source file to its first compile command. Later ones are for test programs."""
    entries = json.loads((BUILD / "compile_commands.json").read_bytes())
    return {os.path.relpath(BUILD / entry["file"]): entry for entry in reversed(entries)}


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return [done.stdout + done.stderr] if done.returncode else []


def rules():
    for path in files("*.[ch]"):
        yield from check_source.check_file(path, Path(path).read_text("utf-8"))
    for path in files("src/*.lua", "src/*.[ch]"):
        yield from check_source.check_script(path, Path(path).read_text("utf-8"))
    yield from check_source.check_python_package(
        {path: Path(path).read_text("utf-8") for path in files("bindings/python/pawl/*.py")}
    )
    sources = files(
        "src/*.c", "cli/*.c", "support/*.c", ":!src/platform/windows", ":!src/platform/darwin"
    )
    for path in set(sources) - set(compile_commands()):
        yield f"{path}: not listed in any meson.build"


def cycles():
    for folder in ("src/", "cli/"):
        yield from check_source.find_cycles(
            {
                path: BUILD / entry["output"]
                for path, entry in compile_commands().items()
                if path.startswith(folder) and not entry["output"].startswith("tests/")
            }
        )


def dotnet_layers():
    paths = files("bindings/dotnet/*.cs", ":!bindings/dotnet/Pawl.Analyzers")
    return check_dotnet.check_files({path: Path(path).read_text("utf-8") for path in paths})


def clang_format(rewrite=False):
    program = shutil.which(f"clang-format-{CLANG_FORMAT_VERSION}") or "clang-format"
    version = subprocess.check_output([program, "--version"], text=True)
    if f"version {CLANG_FORMAT_VERSION}." not in version:
        raise SkipTest(f"it needs clang-format {CLANG_FORMAT_VERSION}, or micromamba to install it")
    options = ["-i"] if rewrite else ["--dry-run", "-Werror", "--ferror-limit=1"]
    return run(program, *options, *files("*.[ch]"))


def dotnet_format(rewrite=False):
    options = [] if rewrite else ["--verify-no-changes"]
    return run(
        "env",
        *(f"{name}={value}" for name, value in dotnet_sdk.ENVIRONMENT.items()),
        dotnet_sdk.find(),
        "format",
        "whitespace",
        "--folder",
        *options,
        "--include",
        *files("*.cs"),
    )


def run_ruff(*arguments):
    pin = re.search(r'^required-version = "==(.*)"$', Path("ruff.toml").read_text("utf-8"), re.M)
    wanted = f"ruff {pin[1]}"
    if subprocess.getoutput("ruff --version") != wanted:
        raise SkipTest(f"it needs {wanted}, or micromamba to install it")
    return run("ruff", *arguments)


def ruff_format(rewrite=False):
    options = [] if rewrite else ["--diff"]
    return run_ruff("format", *options, *files("*.py"))


def ruff_check():
    """Check for errors, and for uses of private members. This also covers the exempt files."""
    errors = run_ruff("check", "--select=E9,F", "--per-file-ignores=tests/*:F401", *files("*.py"))
    return errors + run_ruff("check", "--select=SLF001", *files("bindings/python/pawl/*.py"))


def ruff_new():
    paths = new_files("*.py")
    return paths and run_ruff("check", *paths)


def biome():
    if subprocess.getoutput("biome --version") != f"Version: {BIOME_VERSION}\n":
        raise SkipTest(f"it needs Biome {BIOME_VERSION}, or micromamba to install it")
    paths = new_files("*.js", "*.[cm]js")
    return paths and run("biome", "lint", "--error-on-warnings", "--colors=off", *paths)


def prettier(rewrite=False):
    if subprocess.getoutput("prettier --version") != PRETTIER_VERSION:
        raise SkipTest(f"it needs Prettier {PRETTIER_VERSION}, or micromamba to install it")
    # bench/report.py generates docs/benchmarks.md from a template, which is formatted instead.
    pages = files("*.md", "*.md.in", ":!docs/benchmarks.md")
    return run("prettier", "--write" if rewrite else "--check", *pages)


def actionlint():
    if not shutil.which("actionlint"):
        raise SkipTest("it needs actionlint, or micromamba to install it")
    return run("actionlint", *files(".github/workflows"))


def version():
    numbers = re.findall(r"PAWL_VERSION_\w+ (\d+)", Path("include/pawl.h").read_text("utf-8"))
    if ".".join(numbers) != VERSION:
        yield f"include/pawl.h: the version's numbers must match PAWL_VERSION, {VERSION}"
    if not Path("debian/changelog").read_text("utf-8").startswith(f"pawl ({VERSION})"):
        yield f"debian/changelog: the first entry must be for version {VERSION}"


def mutant_list():
    return mutants.check_all(".")


def abi():
    if os.uname().machine != "x86_64":
        raise SkipTest("the baseline is for x86-64")
    current = BUILD / ABI_BASELINE.name
    problems = run(
        "abidw",
        "--headers-dir",
        "include",
        "--drop-private-types",
        "--exported-interfaces-only",
        "--no-corpus-path",
        "--no-comp-dir-path",
        "--no-show-locs",
        "--no-elf-needed",
        "--type-id-style",
        "hash",
        "--out-file",
        current,
        BUILD / "lib/libpawl.so",
    ) or run("abidiff", "--harmless", ABI_BASELINE, current)
    return problems and [*problems, f"If docs/install.md allows this: cp {current} {ABI_BASELINE}"]


def shellcheck():
    return run("shellcheck", "-x", *files("*.sh", "dev", ".ci/run"))


def run_mypy(*arguments):
    options = ["--strict", "--python-version=3.10", f"--cache-dir={BUILD}/mypy"]
    return run(sys.executable, "-m", "mypy", *options, *arguments)


def mypy():
    return run_mypy("bindings/python/pawl", "tests/bindings/python/typed_use.py")


def mypy_new():
    # Scripts in different folders can have the same module name, which one run of mypy rejects.
    for path in new_files("*.py", ":!tests", ":!bindings/python/pawl"):
        yield from run_mypy("--config-file=tools/mypy.ini", path)


def luacheck():
    scripts = Path("src/backend/redis/protocol/lua").glob("*.lua")
    with tempfile.TemporaryDirectory() as folder:
        return run(sys.executable, "tools/embed.py", "--expand", folder, *scripts) or run(
            "luacheck",
            "-q",
            "--no-color",
            "--std=lua51",
            "--no-max-line-length",
            "--ignore=43",  # library functions may shadow the importer's names
            "--read-globals",
            "redis",
            "struct",
            "KEYS",
            "ARGV",
            "--",
            folder,
        )


def run_clang_tidy(paths, headers, *options):
    """A file that passed is skipped until it, one of the headers, or the configuration changes."""
    cache = BUILD / "tidy"
    cache.mkdir(exist_ok=True)
    commands = compile_commands()
    (cache / "compile_commands.json").write_text(json.dumps(list(commands.values())))
    shared = b"".join(Path(path).read_bytes() for path in headers + files("*.clang-tidy"))
    tidy = ["clang-tidy", "--quiet", "-p", cache, *options]

    def check(path):
        inputs = shared + repr([options, commands.get(path)]).encode() + Path(path).read_bytes()
        passed = cache / hashlib.sha256(inputs).hexdigest()
        problems = [] if passed.exists() else run(*tidy, path)
        if not problems:
            passed.touch()
        return problems

    with ThreadPoolExecutor(int(os.environ.get("JOBS", "2"))) as pool:
        for problems in pool.map(check, paths):
            yield from problems


def clang_tidy():
    shipped = filter(compile_commands().get, files("*.c", ":!tests"))
    return run_clang_tidy(shipped, files("*.h", ":!tests"))


def clang_tidy_new():
    """Check the C tests. One that Meson does not build gets the flags of a file near it."""
    headers = "|".join(map(re.escape, new_files("tests/*.h")))
    only_new_headers = f"--header-filter=/({headers})$" if headers else "--header-filter=^$"
    return run_clang_tidy(new_files("tests/*.c"), files("*.h"), only_new_headers)


def by_name(*checks):
    return {check.__name__.replace("_", "-"): check for check in checks}


FORMATTERS = by_name(clang_format, dotnet_format, ruff_format, prettier)
CHECKS = (
    by_name(rules, cycles, dotnet_layers, version, mutant_list, abi)
    | FORMATTERS
    | by_name(shellcheck, ruff_check, mypy, luacheck, actionlint, clang_tidy)
    | by_name(ruff_new, mypy_new, biome, clang_tidy_new)
)


def run_steps(command, steps):
    """Run {name: check}, and return whether none failed. With PAWL_REQUIRE_LINT, a skip fails."""
    failed = False
    for name, step in steps.items():
        start = time.monotonic()
        try:
            problems = list(step())
        except SkipTest as reason:
            if os.environ.get("PAWL_REQUIRE_LINT") != "1":
                print(f"{command}: {name} SKIPPED: {reason}", flush=True)
                continue
            problems = [f"PAWL_REQUIRE_LINT is set, but {name} cannot run: {reason}"]
        failed |= bool(problems)
        print(
            *problems,
            f"{command}: {name} {'FAILED' if problems else 'ok'} "
            f"({time.monotonic() - start:.0f} s)",
            sep="\n",
            flush=True,
        )
    return not failed


def main(arguments):
    os.chdir(Path(__file__).resolve().parents[1])
    if arguments == ["--format"]:
        steps = {name: partial(step, rewrite=True) for name, step in FORMATTERS.items()}
        return run_steps("format", steps)
    if unknown := set(arguments) - set(CHECKS):
        sys.exit(f"lint: unknown check {', '.join(unknown)}; choose from {', '.join(CHECKS)}")
    return run_steps("lint", {name: CHECKS[name] for name in arguments or CHECKS})


if __name__ == "__main__":
    sys.exit(0 if main(sys.argv[1:]) else 1)
