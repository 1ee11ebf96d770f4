"""What can be checked of the Dockerfile and compose.yaml without a container engine."""

import contextlib
import glob
import json
import os
import re
import shutil
import sys
from pathlib import Path

import yaml

from commands import BUILD, SOURCE, await_true, fetch, free_ports, run, started

DOCKERFILE = Path(SOURCE, "Dockerfile").read_text("utf-8").replace("\\\n", "")
SERVICES = yaml.safe_load(Path(SOURCE, "compose.yaml").read_bytes())["services"]


def test_source_stage_repairs_line_endings_and_lists_the_packages(tmp_path):
    image = Path(SOURCE, "docs/images/orders.png")
    shutil.copy(image, tmp_path)
    (tmp_path / "tools").mkdir()
    for name in "dev", *glob.glob("tools/dev-*.sh", root_dir=SOURCE), "tools/packages.list":
        (tmp_path / name).write_bytes(Path(SOURCE, name).read_bytes().replace(b"\n", b"\r\n"))
    stage = DOCKERFILE.split(" AS source\n")[1].split("\nFROM ")[0]
    for command in re.findall(r"^RUN (.*)", stage, re.M):
        run("sh", "-c", command.replace("/apt", "apt"), cwd=tmp_path)
    assert "usage:" in run("sh", "dev", "help", cwd=tmp_path)
    assert (tmp_path / image.name).read_bytes() == image.read_bytes()
    assert {"gcc", "pkgconf"} <= set((tmp_path / "apt/build").read_text().split())
    assert "perl" in (tmp_path / "apt/dist").read_text().split()


def test_dependency_layer_has_the_modules_that_it_imports(tmp_path):
    for name in re.findall(r"/src/(tools/dist/\S+)", DOCKERFILE):
        shutil.copy(Path(SOURCE, name), tmp_path)
    assert "unknown target 'vax'" in run(
        sys.executable, "-E", "prepare.py", "vax", cwd=tmp_path, ok=False
    )


def test_ports_are_published_on_loopback_only():
    ports = [port for service in SERVICES.values() for port in service.get("ports", [])]
    assert ports and all(port.startswith("127.0.0.1:") for port in ports)


def status(port, path):
    with contextlib.suppress(ConnectionError):
        return fetch(port, path)[0]


def test_commands_of_the_services_work(redis, tmp_path):
    orders_port = free_ports(2)
    dashboard_port = orders_port + 1

    def local(text):
        return (
            text.replace("0.0.0.0", "127.0.0.1")
            .replace("redis://redis", redis.url)
            .replace("pawl-dashboard", f"pawl-dashboard --port {dashboard_port}")
        )

    with contextlib.ExitStack() as stack:
        for service in filter(lambda service: "build" in service, SERVICES.values()):
            env = {
                "PATH": f"{BUILD}/bin:{os.environ['PATH']}",
                "PAWL_ORDERS_PORT": str(orders_port),
                **{name: local(value) for name, value in service["environment"].items()},
            }
            stack.enter_context(started(*map(local, service["command"]), cwd=tmp_path, env=env))
        await_true(lambda: status(orders_port, "/readyz") == 200, "an order service")
        assert fetch(orders_port, "/api/order/submit", {"orderId": "1", "userId": "u"})[0] == 200
        await_true(lambda: status(dashboard_port, "/api/locks") == 401, "the dashboard's refusal")
        token = (tmp_path / "token").read_text().strip()
        assert "locks" in json.loads(
            run(
                "curl",
                "-fsS",
                "--noproxy",
                "*",
                "-H",
                f"Authorization: Bearer {token}",
                f"http://127.0.0.1:{dashboard_port}/api/locks",
            )
        )
