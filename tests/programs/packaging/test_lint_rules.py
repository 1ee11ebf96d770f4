"""Each lint rule rejects a file that breaks it and accepts a similar one that does not."""

import pytest

from check_source import check_file, check_python_package, check_script, find_cycles
from commands import SOURCE, run, write


@pytest.mark.parametrize(
    "path, bad, good",
    [
        ("cli/a.c", "strcpy(a, b);", 'x->system("strcpy(a)"); /* strcpy(a) */'),
        ("src/engine/a.c", "exit(1);", "thread_exit(1);"),
        ("src/net/a.c", "fputs(a, stderr);", "fputs(a, file);"),
        ("src/core/a.c", "#include <time.h>", "#include <stdint.h>"),
        ("src/core/a.c", "pawli_boot_ns();", "event->now_ns;"),
        ("src/net/a.c", "#include <unistd.h>", "#include <openssl/ssl.h>"),
        ("src/net/a.c", '#include "platform/posix/poll.h"', '#include "platform/platform.h"'),
        ("src/net/a.c", "#if PAWL_WITH_ETCD && defined(_WIN32)", "#if defined(PAWL_WITH_ETCD)"),
        ("src/net/a.c", "pthread_self();", "pawli_thread_join(a);"),
        ("src/api/a.c", 'getenv("A");', 'pawli_getenv("A", &a);'),
        ("src/platform/a.c", '#include "util/a.h"', "#include <unistd.h>"),
        ("src/core/a.c", '#include "net/a.h"', '#include "util/a.h"'),
        ("src/engine/a.c", '#include "api/a.h"', '#include "runtime/a.h"'),
        ("src/engine/a.c", '#include "backend/etcd/a.h"', '#include "backend/backend.h"'),
        ("src/backend/etcd/a.c", '#include "backend/redis/a.h"', '#include "backend/etcd/a.h"'),
        ("src/backend/etcd/a.c", '#include "engine/a.h"', '#include "net/a.h"'),
        (
            "src/backend/redis/node/a.c",
            '#include "backend/redis/lock/a.h"',
            '#include "backend/redis/protocol/a.h"',
        ),
        (
            "src/backend/redis/admin/a.c",
            '#include "backend/redis/backend.h"',
            '#include "backend/redis/admin/a.h"',
        ),
        ("src/api/a.c", "int n_scripts;", "int descriptor;"),
        ("src/runtime/a.c", "/* PTTL */", "/* TTL */"),
        ("cli/a.c", '#include "net/loop.h"', "#include <pawl.h>"),
    ],
)
def test_rule(path, bad, good, monkeypatch):
    monkeypatch.chdir(SOURCE)
    assert len(list(check_file(path, bad))) == 1
    assert not list(check_file(path, good))


@pytest.mark.parametrize(
    "statement",
    [
        "from ..{} import a",
        "from .. import _errors, {} as other",
        "import pawl.{}",
        "from pawl import {}",
        "from pawl.{}.module import a",
        "if TYPE_CHECKING: from ..{} import a",
        "def function(): from ..{} import a",
    ],
)
def test_python_module_imports_no_higher_layer(statement):
    def problems(used):
        sources = {"bindings/python/pawl/_web/request.py": statement.format(used)}
        return list(check_python_package(sources))

    for used in ("django", "_client", "_blocks", "Client"):
        assert len(problems(used)) == 1, used
    assert not problems("_transactions")


@pytest.mark.parametrize("statement", ["from . import a", "from .a import name"])
def test_python_modules_of_one_layer_form_no_cycle(statement):
    first, second = (f"bindings/python/pawl/_web/{name}.py" for name in "ab")
    assert not list(check_python_package({first: "", second: statement}))
    [problem] = check_python_package({first: "from . import b", second: statement})
    assert "cycle" in problem


@pytest.mark.parametrize(
    "code",
    ["redis.call(name, key)", "redis.pcall(unpack(a))", "redis.call('H' .. a)", "f = redis.call"],
)
def test_script_names_its_commands_literally(code):
    assert len(list(check_script("a.lua", code))) == 1
    assert not list(check_script("a.lua", f"-- {code}\nredis.pcall('GET', key)"))


def test_python_module_needs_a_layer():
    assert list(check_python_package({"bindings/python/pawl/_new/module.py": ""}))


def test_files_that_call_each_other_are_a_cycle(tmp_path):
    for name, callee in ("ab", "bc", "ca"):
        code = f"void {callee}(void); void {name}(void) {{ {callee}(); }}"
        run("cc", "-c", write(tmp_path, f"{name}.c", code), cwd=tmp_path)
    assert len(list(find_cycles({name: tmp_path / f"{name}.o" for name in "abc"}))) == 1
    assert not list(find_cycles({name: tmp_path / f"{name}.o" for name in "ab"}))


def test_call_into_a_higher_redis_folder_is_reported(tmp_path):
    run(
        "cc",
        "-c",
        write(tmp_path, "a.c", "void b(void); void a(void) { b(); }"),
        write(tmp_path, "b.c", "void b(void) {}"),
        cwd=tmp_path,
    )
    node, lock = "src/backend/redis/node/x.c", "src/backend/redis/lock/x.c"
    assert len(list(find_cycles({node: tmp_path / "a.o", lock: tmp_path / "b.o"}))) == 1
    assert not list(find_cycles({lock: tmp_path / "a.o", node: tmp_path / "b.o"}))
