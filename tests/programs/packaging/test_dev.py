"""./dev's argument handling, builds and package installation. A stub replaces apt."""

import fcntl
import glob
import os
import re
import shutil
import subprocess
import unittest

import pytest
from commands import SOURCE, run, started, temporary_folder, write

DEV = os.path.join(SOURCE, "dev")
FAST = "not slow and not overload"

# $installed, $offered and $after_update are package lists. Commands run as root are printed.
STUB = """
set -eu
top=$1
say() { echo "say $*"; }
fail() { echo "fail $*"; exit 1; }
. "$SOURCE/tools/dev-install.sh"
has() { case " $1 " in *" $2 "*) return 0 ;; esac; return 1; }
is_installed() { has "$installed" "$1"; }
has_apt() { true; }
has_package_lists() { ! has "$broken" lists; }
exec 3>&1
is_offered() { has "$offered" "$1"; }
as_root()
{
    echo "root $*" >&3
    [ "$1" = true ] || [ "$1" = sh ] || [ "$1" = rm ] || echo "apt output"
    case "$*" in
    *update*) ! has "$broken" update || return 1; offered=$after_update ;;
    *install*rare*) ! has "$broken" rare || return 100 ;;
    *install*) ! has "$broken" install || return 100 ;;
    esac
}
install_groups $groups
echo end
"""
LIST = """# a comment
build gcc
build new|old
test gcc
test rare optional
"""


@pytest.fixture(autouse=True)
def settings_of_a_user(monkeypatch):
    monkeypatch.delenv("PAWL_WERROR", raising=False)
    monkeypatch.delenv("PAWL_REQUIRE_STORES", raising=False)


def install(groups="build", installed="", offered="", after_update="", broken="", ok=True):
    with temporary_folder() as folder:
        write(folder, "tools/packages.list", LIST)
        environment = dict(
            os.environ,
            SOURCE=SOURCE,
            groups=groups,
            installed=installed,
            offered=offered,
            after_update=after_update,
            broken=broken,
        )
        out = run("sh", "-c", STUB, "sh", folder, env=environment, ok=ok)
    return [line for line in out.splitlines() if "policy-rc.d" not in line]


def installs(out):
    return [
        line.split("install -q -y --no-install-recommends ")[1].split()
        for line in out
        if line.startswith("root env")
    ]


def test_nothing_missing_touches_nothing():
    for packages in ("gcc new", "gcc old"):
        assert install(installed=packages) == ["end"]


def test_a_package_may_be_there_for_two_architectures():
    with temporary_folder() as folder:
        os.chmod(write(folder, "dpkg-query", "#!/bin/sh\necho installed\necho installed\n"), 0o755)
        run(
            "sh",
            "-c",
            '. "$0"; is_installed gcc',
            os.path.join(SOURCE, "tools/dev-install.sh"),
            env=dict(os.environ, PATH=f"{folder}:{os.environ['PATH']}"),
        )


def test_missing_is_installed_without_update():
    out = install(installed="old", offered="gcc")
    assert installs(out) == [["gcc"]] and out[-1] == "end", out
    assert not any("update" in line for line in out), out


def test_apt_output_is_shown_only_on_failure():
    assert "apt output" not in install(after_update="gcc new")
    assert "apt output" in install(offered="gcc new", broken="install", ok=False)


def test_first_available_alternative_is_used():
    assert installs(install(offered="gcc old new")) == [["gcc", "new"]]
    assert installs(install(offered="gcc old")) == [["gcc", "old"]]


def test_lists_are_updated_when_nothing_is_on_offer():
    out = install(offered="", after_update="gcc old")
    assert any("apt-get update" in line for line in out), out
    assert installs(out) == [["gcc", "old"]], out


def test_a_package_that_does_not_exist_is_named():
    out = install(offered="gcc", after_update="gcc", ok=False)
    assert any(line.startswith("fail apt offers none of: new|old") for line in out), out


def test_translated_apt_output_is_handled():
    with temporary_folder() as folder:
        os.chmod(
            write(
                folder,
                "apt-cache",
                """#!/bin/sh
[ "${LC_ALL:-}" = C ] && word='Candidate:' || word='候选：'
printf 'gcc:\\n  %s 12\\n' "$word"
""",
            ),
            0o755,
        )
        run(
            "sh",
            "-c",
            '. "$0"; is_offered gcc',
            os.path.join(SOURCE, "tools/dev-install.sh"),
            env=dict(os.environ, LC_ALL="C.UTF-8", PATH=f"{folder}:{os.environ['PATH']}"),
        )


def test_optional_may_be_missing():
    assert install("test", installed="gcc") == ["end"]
    assert installs(install("test", installed="gcc", offered="rare")) == [["rare"]]


def test_optional_is_looked_up_if_apt_has_no_lists():
    out = install("test", installed="gcc", after_update="rare", broken="lists")
    assert installs(out) == [["rare"]]


def test_optional_that_cannot_be_installed_stops_only_ci(monkeypatch):
    assert ["gcc"] in installs(
        install("test", offered="gcc rare", after_update="gcc rare", broken="rare", ok=None)
    )
    system = dict(installed="gcc", offered="rare", after_update="rare", broken="rare")
    assert install("test", **system)[-1] == "end"
    monkeypatch.setenv("PAWL_REQUIRE_STORES", "1")
    install("test", **system, ok=False)


def test_groups_share_packages():
    assert installs(install("build test", installed="old", offered="gcc rare")) == [["gcc", "rare"]]


def test_failed_install_is_tried_once_more_with_new_lists():
    out = install(offered="gcc new", after_update="gcc new", broken="install", ok=False)
    assert installs(out) == [["gcc", "new"]] * 2, out
    assert any(line.startswith("fail apt-get install failed") for line in out), out


def test_interrupt_removes_the_service_policy():
    with temporary_folder() as folder:
        policy = os.path.join(folder, "policy-rc.d")
        with open(os.path.join(SOURCE, "tools/dev-install.sh"), encoding="utf-8") as part:
            text = part.read().replace("/usr/sbin/policy-rc.d", policy)
        run(
            "sh",
            "-c",
            """. "$0"; top=${0%/*}
            as_root() { case $* in *apt-get*) cat "$policy"; kill $$ ;; *) "$@" ;; esac; }
            apt_install gcc""",
            write(folder, "install.sh", text),
            ok=False,
        )
        assert not os.path.exists(policy)


def test_failed_update_says_what_to_do():
    out = install(broken="update", ok=False)
    assert any("apt-get update failed" in line and "network" in line for line in out), out


def test_help_from_any_folder_names_every_command():
    with temporary_folder() as folder:
        out = run(DEV, "help", cwd=folder)
    for word in (
        "run",
        "stop",
        "test",
        "build",
        "lint",
        "format",
        "sanitize",
        "bench",
        "install",
        "clean",
    ):
        assert f"  {word}" in out, word
    assert run(DEV) == out


def test_dev_works_through_a_symlink():
    with temporary_folder() as folder:
        link = os.path.join(folder, "a link")
        os.symlink(DEV, link)
        assert run(link, "help") == run(DEV, "help")


def make_empty_checkout(folder):
    """A checkout with ./dev, no package to install and nothing to build."""
    for name in ("dev", *glob.glob("tools/dev-*.sh", root_dir=SOURCE)):
        with open(os.path.join(SOURCE, name), encoding="utf-8") as part:
            os.chmod(write(folder, name, part.read()), 0o755)
    write(folder, "tools/packages.list", "")
    for path in (folder, os.path.join(folder, "tools")):
        os.chmod(path, 0o755)


@pytest.mark.parametrize("system", ["Darwin", "MINGW64_NT-10.0"])
def test_other_systems_get_the_help_and_advice(tmp_path, system):
    os.chmod(write(tmp_path, "uname", f"#!/bin/sh\necho {system}\n"), 0o755)
    (tmp_path / "cat").symlink_to(shutil.which("cat"))
    env = {"PATH": str(tmp_path)}
    assert run(DEV, "help", env=env) == run(DEV, "help")
    assert "Docker, or WSL" in run(DEV, "run", env=env, ok=False).splitlines()[0]


def test_without_apt_all_that_is_missing_is_named_at_once(tmp_path):
    make_empty_checkout(tmp_path)
    with open(tmp_path / "tools/dev-install.sh", "a", encoding="utf-8") as script:
        script.write("has_apt() { false; }\n")
    checks = ["program:absent|sh", "library:openssl", "module:os", "optional"]
    checks += ["program:absent", "library:absent", "module:absent"]
    write(tmp_path, "tools/packages.list", "".join(f"build x {check}\n" for check in checks))
    out = run(tmp_path / "dev", "build", ok=False)
    named = set(re.findall(r"(\w.*) \(on Debian", out))
    assert named == {"program absent", "library absent", "Python module absent"}


def test_warning_is_an_error_only_in_ci(tmp_path):
    make_empty_checkout(tmp_path)
    write(tmp_path, "x.c", "#warning new\nint main(void) { return 0; }\n")
    write(tmp_path, "meson.build", "project('x', 'c')\nexecutable('x', 'x.c')\n")
    run(tmp_path / "dev", "build")
    assert "-Werror" in run("env", "PAWL_WERROR=1", tmp_path / "dev", "build", ok=False)
    run(tmp_path / "dev", "build")


def test_unset_pkg_config_path_is_forgotten(tmp_path):
    make_empty_checkout(tmp_path)
    write(tmp_path, "private.pc", "Name: private\nDescription:\nVersion: 1\n")
    write(tmp_path, "meson.build", "project('x')\ndependency('private', method: 'pkg-config')\n")
    env = "env", "-C", tmp_path  # The current folder must not be searched either.
    run(*env, f"PKG_CONFIG_PATH={tmp_path}", "./dev", "build")
    assert '"private" not found' in run(*env, "-u", "PKG_CONFIG_PATH", "./dev", "build", ok=False)


def test_pack_names_the_libraries_besides_glibc_and_openssl(tmp_path):
    program = 'say() { echo "$*"; }; . "$0/tools/dev-package.sh"; report_extra_libraries a.out'

    def report(*libraries):
        run("cc", "-shared", "-xc", os.devnull, "-Wl,--no-as-needed", *libraries, cwd=tmp_path)
        return run("sh", "-euc", program, SOURCE, cwd=tmp_path)

    assert report("-lm") == ""
    assert "also need: libhiredis.so" in report("-lm", "-lhiredis")


def test_concurrent_builds_are_serialised():
    with temporary_folder() as folder:
        make_empty_checkout(folder)
        turn = os.open(folder, os.O_RDONLY)
        fcntl.flock(turn, fcntl.LOCK_EX)
        with started(
            os.path.join(folder, "dev"), "build", stderr=subprocess.PIPE, text=True
        ) as second:
            assert "waiting for another ./dev" in second.stderr.readline()
            os.close(turn)
            assert "configuring" in second.stderr.read()  # it continued, and found no project


def skip_unless_user_can_be_changed():
    """UID 0 is not enough: a container may lack CAP_SETUID or map only one user."""
    if os.getuid() != 0:
        raise unittest.SkipTest("only root can become another user here")
    try:
        subprocess.run(["true"], user="nobody", check=True)
    except (OSError, KeyError) as error:
        raise unittest.SkipTest(f"cannot become user nobody: {error}") from None


def test_build_folder_owned_by_root_is_reported():
    skip_unless_user_can_be_changed()
    with temporary_folder() as folder:
        make_empty_checkout(folder)
        for made in ("no build folder", "a build folder"):
            out = run(os.path.join(folder, "dev"), "build", ok=False, user="nobody")
            for words in ("cannot write", "belongs to root", "sudo chown -R nobody"):
                assert words in out, (made, out)
            write(folder, "build/build.ninja", "")


def test_a_user_without_a_home_can_build():
    """ccache, if installed, cannot create its cache."""
    skip_unless_user_can_be_changed()
    with temporary_folder() as folder:
        make_empty_checkout(folder)
        write(folder, "x.c", "int main(void)\n{\n    return 0;\n}\n")
        write(folder, "meson.build", "project('x', 'c')\nexecutable('x', 'x.c')\n")
        for name in ("", "x.c", "meson.build"):  # root's umask may keep them from others
            shutil.chown(os.path.join(folder, name), "nobody")
        run(
            os.path.join(folder, "dev"),
            "build",
            user="nobody",
            env={"PATH": os.environ["PATH"], "HOME": "/nonexistent"},
        )
        assert os.path.exists(os.path.join(folder, "build", "x"))


def test_reconfiguring_is_quiet_unless_it_fails():
    with temporary_folder() as folder:
        make_empty_checkout(folder)
        dev = os.path.join(folder, "dev")
        for _ in range(2):
            write(folder, "meson.build", "project('x')\nmessage('from Meson')\n")
            assert "from Meson" not in run(dev, "build")
        write(folder, "meson.build", "project('x')\nerror('from Meson')\n")
        assert "from Meson" in run(dev, "build", ok=False)


def test_old_meson_is_reported_unless_there_is_a_newer_one():
    with temporary_folder() as folder:
        make_empty_checkout(folder)
        write(folder, "meson.build", "project('x', meson_version: '>= 99.9')\n")
        command = "env", f"PATH={folder}/bin:{os.environ['PATH']}", f"{folder}/dev", "build"
        assert "needs Meson 99.9 or later" in run(*command, ok=False)
        stub = '#!/bin/sh\n[ "$1" != --version ] || exec echo 99.10\necho "newer $1"; exit 1\n'
        os.chmod(write(folder, "bin/meson", stub), 0o755)
        assert "newer setup" in run(*command, ok=False)


def test_noexec_tmpdir_is_avoided():
    """For example, under "docker run --tmpfs /tmp"."""
    with temporary_folder() as folder:
        make_empty_checkout(folder)
        os.chmod(
            write(
                folder,
                "x.sh",
                """#!/bin/sh
program=$(mktemp) && cp /bin/true "$program" && chmod 700 "$program" && "$program" && rm "$program"
""",
            ),
            0o755,
        )
        write(folder, "meson.build", "project('x')\n")
        write(folder, "test_x.py", "import os\ndef test_x(): assert os.system('./x.sh') == 0\n")
        tmp = os.path.join(folder, "tmp")
        os.mkdir(tmp)
        inside = [
            "unshare",
            "--map-root-user",
            "--mount",
            "sh",
            "-c",
            'mount -t tmpfs -o noexec tmp "$0" && TMPDIR=$0 exec "$@"',
            tmp,
        ]
        if subprocess.run([*inside, "true"], check=False).returncode != 0:
            raise unittest.SkipTest("mounting is not permitted")
        assert "\n1 passed" in run(*inside, os.path.join(folder, "dev"), "test", "--all", "-n0")


def test_bad_arguments_are_rejected():
    assert "unknown command 'nonsense'" in run(DEV, "nonsense", ok=False)
    assert "expected --no-tests" in run(DEV, "build", "nonsense", ok=False)
    assert "expected address" in run(DEV, "sanitize", "nonsense", ok=False)


def test_cpu_count_respects_the_container_quota():
    environment = {name: value for name, value in os.environ.items() if name != "JOBS"}
    with temporary_folder() as folder:
        for limit, expected in (("max 100000", 64), ("150000 100000", 2), ("50000 100000", 1)):
            cpu_max = write(folder, "cpu.max", limit + "\n")
            out = run(
                "sh",
                "-euc",
                '. "$0/tools/dev-build.sh"; nproc() { echo 64; }; cpu_max=$1; cpu_count',
                SOURCE,
                cpu_max,
                env=environment,
            )
            assert out == f"{expected}\n", (limit, out)


def test_every_package_line_is_understood():
    with open(os.path.join(SOURCE, "tools/packages.list"), encoding="utf-8") as packages:
        for line in packages:
            words = line.split("#")[0].split()
            assert len(words) in (0, 2) or re.fullmatch(
                r"optional|(program|library|module):\S+", " ".join(words[2:])
            ), line


@pytest.mark.parametrize(
    "arguments, marker",
    [
        ("test", "core"),
        ("test -x --ignore tests/unit", "core"),
        ("test --slow", "not (core) and not overload"),
        ("test --all", "not overload"),
        ("test sim", FAST),
        ("test ./tests/sim", FAST),
        ("test -k renew", FAST),
        ("test sim --slow", f"not ({FAST}) and not overload"),
        ("sanitize", FAST),
    ],
)
def test_arguments_select_the_tests(arguments, marker):
    program = """. "$0/tools/dev-test.sh"
        isolated() { printf '%s\\n' "$@"; }
        top=$0 command=$1 JOBS=1
        shift
        run_pytest build "$@"
    """
    assert f"\n-m\n{marker}\n" in run("sh", "-euc", program, SOURCE, *arguments.split())
