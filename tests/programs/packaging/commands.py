"""Helpers for the packaging tests: commands, files, processes, ports."""

import contextlib
import http.client
import json
import os
import random
import subprocess
import sys
import tempfile
import unittest

from cases import BUILD, SOURCE, await_true, die_with_parent  # noqa: F401
from stores.base import claim_port
from stores.redis import RedisServer  # noqa: F401


def run(*args, ok=True, **kwargs):
    """Run a command and return its output. ok: True must succeed, False must fail, None either."""
    done = subprocess.run(
        args,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
        **kwargs,
    )
    if ok is not None and (done.returncode == 0) != ok:
        raise AssertionError(
            f"{' '.join(map(str, args))}\nexited with {done.returncode}:\n{done.stdout}"
        )
    return done.stdout


def tool(name):
    return os.path.join(SOURCE, "tools", name)


def run_tool(name, *args, **kwargs):
    return run(sys.executable, tool(name), *args, **kwargs)


def write(folder, name, text):
    path = os.path.join(folder, name)
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "w", encoding="utf-8") as out:
        out.write(text)
    return path


def temporary_folder():
    return tempfile.TemporaryDirectory(prefix="pawl-test-")


@contextlib.contextmanager
def started(*args, **kwargs):
    """Start a process and kill it at the end of the block."""
    process = subprocess.Popen(args, stdin=subprocess.DEVNULL, preexec_fn=die_with_parent, **kwargs)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def fetch(port, path, body=None):
    """Send a GET, or a POST with a JSON body, without a proxy. Return the status and text."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=15)
    with contextlib.closing(connection):
        connection.request(
            "POST" if body else "GET",
            path,
            body and json.dumps(body),
            {"Content-Type": "application/json"},
        )
        response = connection.getresponse()
        return response.status, response.read().decode()


def free_ports(count):
    """Reserve `count` consecutive ports, and return the first."""
    for first in random.sample(range(20000, 32000), 200):
        with contextlib.suppress(OSError):
            for port in range(first, first + count):
                claim_port(port)
            return first
    raise unittest.SkipTest("no free ports in a row")
