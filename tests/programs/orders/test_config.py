"""Settings: precedence, errors and secrets."""

import os
import subprocess
from pathlib import Path

from cases import TIMEOUT_S
from orders_harness import PROGRAM
from stores.base import require_backend


def run(*args, **env):
    return subprocess.run(
        [PROGRAM, *args],
        env={**os.environ, **env},
        text=True,
        check=False,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        timeout=TIMEOUT_S,
    )


def test_arguments_override_the_environment_and_the_file(tmp_path):
    file = tmp_path / "orders.conf"
    file.write_text("port = 1\nwait-ms = 1\nwork-ms = 1\nstock = a=1, b=2\n")
    printed = run(
        "--config",
        file,
        "--work-ms=3",
        "--print-config",
        PAWL_ORDERS_WAIT_MS="2",
        PAWL_ORDERS_WORK_MS="2",
        PAWL_ORDERS_PORT="tcp://10.0.0.1:5000",
    ).stdout
    assert {
        "port = 1 # file",
        "wait-ms = 2 # environment",
        "work-ms = 3 # argument",
        "stock = a=1,b=2 # file",
        "lease-ms = 30000 # default",
    } <= set(printed.splitlines())
    file.write_text(printed)
    assert "work-ms = 3 # file" in run("--config", file, "--print-config").stdout


def test_errors_name_the_value_and_the_rule():
    for option, message in [
        ("--port=70000", "'70000'; expected an integer from 0 to 65535"),
        ("--prot=1", "unknown setting 'prot'"),
        ("--port", "needs a value"),
        ("--stock=a", "SKU=N"),
        ("--log-level=loud", "'loud'; expected"),
        ("--db=:memory:", "expected FILE"),
        ('--db="/none/shop.db"', "db is in quotes"),
        ("--db=/none/shop.db\u200b", "db contains an invisible"),
        ("--config=/none", "/none"),
    ]:
        done = run(option)
        assert done.returncode == 2 and message in done.stdout, done


def test_passwords_are_never_shown(start):
    for option in [
        "--db=mysql://u:S3CRET@h/d",
        "--db=Host=h;Password=S3CRET",
        "--db=postgresql://u:S3CRET%zz@h",
        "--db=postgresql://u:a@S3CRET@h",
        "--db=postgresql://u:S3CRET/a@h",
        "--url=nosuch://:S3CRET@h",
        "--db=postgresql://u:S3CRET%40h/d",
        "--db=postgresql://h/d;password=S3CRET",
        "--db=postgresql://u:S3CRET",
        "--db=postgresql://u:S3CRET/d",
        "--db=postgresql://u;S3CRET@127.0.0.1:1/d",
        "--db=postgresql://u\uff1aS3CRET@127.0.0.1:1/d",
        "redis://:S3CRET@h",
        "--uri=redis://:S3CRET@h",
    ]:
        done = run(option)
        assert done.returncode == 2, done
        assert "S3CRET" not in done.stdout + run(option, "--print-config").stdout
    require_backend("postgresql")
    service = start(
        "--url",
        "redis://:S3CRET@127.0.0.1:1",
        "--log-level=debug",
        "--db=postgresql://u:S3CRET@127.0.0.1:1/d",
    )
    assert b"S3CRET" not in (
        service.get("/readyz").body
        + service.log.read_bytes()
        + Path(f"/proc/{service.pid}/cmdline").read_bytes()
    )


def test_file_with_other_line_ends_and_comments(tmp_path):
    file = tmp_path / "orders.conf"
    file.write_bytes(b"# shop\rwait-ms = 100\rdb = shop.db\r")
    printed = run("--config", file, "--print-config").stdout.splitlines()
    assert {"wait-ms = 100 # file", "db = shop.db # file"} <= set(printed)
    for line, cause in [("db = shop.db ; shared", "comment"), ("db = shop.db\u00a0", "invisible")]:
        file.write_text(line, encoding="utf-8")
        done = run("--config", file, "--print-config")
        assert done.returncode == 2 and "orders.conf:1: " in done.stdout and cause in done.stdout
