#!/usr/bin/env python3
"""Implements ./dev run and ./dev stop: a private lock store, three order services, the dashboard.

Usage: launcher.py run|packages|stop [OPTION...]. "packages" prints the package groups that "run"
needs. One supervisor process is the parent of all servers. It holds a file lock on RUN_DIR/lock,
which contains its PID, so "stop" never signals a stale PID.
"""

import argparse
import contextlib
import fcntl
import http.client
import os
import signal
import sys
import time
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests/lib"))

import setup_step
import stores
from cases import BUILD, SOURCE
from stores.base import Member, free_port

RUN_DIR = Path(os.environ.get("PAWL_RUN_DIR") or Path(SOURCE, ".run")).absolute()
INSTANCES = (1, 2, 3)
DASHBOARD_OFFSET = 4
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def parse_options(arguments):
    parser = argparse.ArgumentParser(prog="./dev run", add_help=False)
    parser.add_argument("--port", type=int, default=5000)
    parser.add_argument("--detach", action="store_true")
    parser.add_argument("--store", choices=stores.names(), default="redis")
    parser.add_argument("--db", choices=["sqlite", *stores.names("database")], default="sqlite")
    options = parser.parse_args(arguments)
    if not 1 <= options.port <= 65531:
        parser.error(f"--port {options.port}: expected 1 to 65531 (the next four are used too)")
    return options


def try_lock(file):
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return True
    except BlockingIOError:
        return False


def responds(port, path):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=2)) as connection:
        connection.request("GET", path)
        return connection.getresponse().status == 200


def dashboard(port, store_url):
    return Member(
        [Path(BUILD, "bin/pawl-dashboard"), "--port", port, "--url", store_url],
        RUN_DIR / "dashboard.log",
        lambda: responds(port, "/"),
        {"PAWL_PREFIX": "", "PAWL_CONFIG": os.devnull},
    )


def order_service(number, port, store_url, database):
    return Member(
        [
            Path(BUILD, "bin/pawl-orders"),
            "--port",
            port,
            "--own-port",
            port + number,
            "--url",
            store_url,
            "--db",
            database,
            "--instance",
            f"orders-{number}",
            "--demo",
        ],
        RUN_DIR / f"orders-{number}.log",
        lambda: responds(port + number, "/readyz"),
    )


def start_servers(options, cleanup):
    """Return the lock store and all processes by name. `cleanup` stops them in reverse order."""
    members = {}

    def start_store(name):
        started = cleanup.enter_context(stores.create(name, RUN_DIR / name))
        for number, member in enumerate(started.members, 1):
            members[name if len(started.members) == 1 else f"{name}-{number}"] = member
        return started

    store = start_store(options.store)
    if options.db == "sqlite":
        database = RUN_DIR / "orders.db"
    elif options.store == "postgresql":  # one database for both, so that it checks the locks itself
        database = store.url
    else:
        database = start_store(options.db).url
    for number in INSTANCES:
        service = order_service(number, options.port, store.url, database)
        cleanup.callback(service.terminate)
        members[f"orders-{number}"] = service.start()
    members["dashboard"] = dashboard(options.port + DASHBOARD_OFFSET, store.url)
    cleanup.callback(members["dashboard"].terminate)
    members["dashboard"].start()
    pids = RUN_DIR / "pids"
    pids.write_text("".join(f"{name} {member.pid}\n" for name, member in members.items()))
    cleanup.callback(pids.unlink, missing_ok=True)
    return store, members


def print_instructions(options, store):
    port = options.port
    api = f"http://127.0.0.1:{port}/api"
    proxied = any(map(os.environ.get, ("http_proxy", "all_proxy", "ALL_PROXY")))
    curl = "curl --noproxy '*' -s" if proxied else "curl -s"
    order = """-H 'Content-Type: application/json' -d '{"orderId":"1001","userId":"u001"}'"""
    print(
        f"Three order services share port {port}. Their own ports are {port + 1} to {port + 3}.",
        f'Demo page: http://127.0.0.1:{port}/ (press "Run both" to start a flash sale)',
        f"Dashboard: http://127.0.0.1:{port + DASHBOARD_OFFSET}/",
        f"Logs and PIDs: {RUN_DIR}",
        f"Lock store: {store.url}",
        "Try next:",
        f"  {curl} {order} {api}/order/submit",
        f"  {curl} {api}/order/1001",
        f"  {curl} {api}/stock/default",
        *store.hints(),
        "Run ./dev stop to stop them." if options.detach else "Press Ctrl-C to stop them.",
        sep="\n",
        flush=True,
    )


def fork_supervisor():
    """Continue in a child. The parent exits when the child calls the returned function or fails."""
    reader, writer = os.pipe()
    if os.fork() != 0:
        os.close(writer)
        sys.exit(0 if os.read(reader, 1) else 1)

    def detach():
        os.setsid()
        with open(os.devnull, "rb") as null, open(RUN_DIR / "launcher.log", "wb") as log:
            for descriptor, file in enumerate((null, log, log)):
                os.dup2(file.fileno(), descriptor)
        os.write(writer, b"1")

    return detach


def exit_on_signal(number, _frame):
    for other in STOP_SIGNALS:
        signal.signal(other, signal.SIG_IGN)
    sys.exit(0 if number == signal.SIGTERM else 128 + number)


def run(options):
    setup_step.TIMEOUT_S = 300  # A person is waiting, and no tests compete for the CPUs.
    detach = fork_supervisor() if options.detach else None
    RUN_DIR.mkdir(parents=True, exist_ok=True)
    with open(RUN_DIR / "lock", "a", encoding="ascii") as lock, contextlib.ExitStack() as cleanup:
        if not try_lock(lock):
            sys.exit(f"dev: already running in {RUN_DIR}; run ./dev stop first")
        lock.truncate(0)
        print(os.getpid(), file=lock, flush=True)
        for port in range(options.port, options.port + DASHBOARD_OFFSET + 1):
            try:
                free_port(port)
            except OSError as error:
                sys.exit(f"dev: cannot use port {port}: {error.strerror}; try ./dev run --port N")
        for number in STOP_SIGNALS:
            if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # nohup
                signal.signal(number, exit_on_signal)
        store, members = start_servers(options, cleanup)
        print_instructions(options, store)
        if detach:
            detach()
        # Users kill processes to see what happens, so the others keep running.
        while members:
            time.sleep(0.2)
            for name in [name for name, member in members.items() if not member.running]:
                print(f"dev: {name} exited; see {members.pop(name).log}", file=sys.stderr)


def stop():
    with contextlib.suppress(FileNotFoundError), open(RUN_DIR / "lock", encoding="ascii") as lock:
        if not try_lock(lock):
            os.kill(int(lock.read()), signal.SIGTERM)
            fcntl.flock(lock, fcntl.LOCK_EX)
            return
    print("dev: nothing is running", file=sys.stderr)


def main(action, *arguments):
    options = parse_options(arguments)
    try:
        if action == "packages":
            print(options.store, options.db)
        elif action == "stop":
            stop()
        else:
            run(options)
    except (OSError, RuntimeError, unittest.SkipTest) as error:
        sys.exit(f"dev: {error}")


if __name__ == "__main__":
    main(*sys.argv[1:])
