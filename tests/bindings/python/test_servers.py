"""What a client sees of a lost lock through real web servers, and uWSGI's workers."""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import urllib.request

import pytest
from python_binding import ENVIRONMENT

from cases import DIES_WITH_PARENT, await_true

pytestmark = pytest.mark.slow

UWSGI = "uwsgi --plugin python3 --need-app --http-socket fd://{fd} -w losing_site:django_wsgi"
SERVERS = {
    "uwsgi": UWSGI + " --enable-threads",
    "gunicorn": "{python} -m gunicorn --threads 2 -t 0 -b fd://{fd} losing_site:django_wsgi",
    "uvicorn": "{python} -m uvicorn --fd {fd} losing_site:django_asgi",
    "fastapi": "{python} -m uvicorn --fd {fd} --lifespan off losing_site:locked_fastapi",
}


@contextlib.contextmanager
def serving(command, redis, folder):
    """Yield the server's process and URL. Its output is in the file `log`."""
    # uWSGI finds its Python installation through PATH.
    path = os.path.dirname(sys.executable) + os.pathsep + os.environ["PATH"]
    with socket.create_server(("127.0.0.1", 0)) as listener, open(folder / "log", "w") as log:
        words = [
            word.format(python=sys.executable, fd=listener.fileno()) for word in command.split()
        ]
        server = subprocess.Popen(
            [*DIES_WITH_PARENT, *words],
            env={**ENVIRONMENT, "STORE_URL": redis.url, "PATH": path},
            cwd=folder,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            pass_fds=[listener.fileno()],
            start_new_session=True,
        )
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
    try:
        yield server, url
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(server.pid, signal.SIGKILL)
        server.wait()


def post(*urls):
    """Return the end of the last response. curl reuses its connection, and resends after a reset."""
    options = ["-s", "--noproxy", "*", "-m", "60", "-d", "", "-w", " %{http_code}\n"]
    done = subprocess.run(["curl", *options, *urls], capture_output=True, text=True, check=False)
    if done.returncode == 18:
        return "cut off"
    done.check_returncode()
    return done.stdout.splitlines()[-1].rpartition("}")[2].strip()


@pytest.mark.parametrize("server", SERVERS)
def test_loss_never_repeats_a_request_or_hides_a_cut(redis, tmp_path, server):
    expected = {
        "work": "503",
        "first-chunk-sized": "503" if server == "fastapi" else "cut off",
        "second-chunk-sized": "cut off",
        "after-chunks-sized": "ab 200",
        "second-chunk": "ab 200" if server == "uwsgi" else "cut off",
    }
    with serving(SERVERS[server], redis, tmp_path) as (_, url):
        assert post(f"{url}/never", f"{url}/release") == "200"
        await_true(lambda: "ERROR:pawl:lock 'k'" in (tmp_path / "log").read_text(), "the log line")
        assert {moment: post(f"{url}/never", f"{url}/{moment}") for moment in expected} == expected
    runs = (tmp_path / "runs").read_text().split()
    assert [moment for moment in runs if moment != "never"] == ["release", *expected]


def get(url):
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
        url, timeout=60
    ) as reply:
        return reply.read()


@pytest.mark.parametrize("server", ["uwsgi", "gunicorn", "uvicorn"])
def test_django_releases_before_the_client_has_the_whole_stream(redis, tmp_path, server):
    kinds = ["sized", "chunked", "fails"]
    with serving(SERVERS[server].replace("losing_site", "replies"), redis, tmp_path) as (_, url):
        for kind in kinds:
            assert (get(f"{url}/{kind}"), redis("EXISTS", "k")) == (b"ok", 0), kind
    assert (tmp_path / "closes").read_text().split() == ["held"] * len(kinds)


def test_asgi_releases_before_the_client_has_the_whole_response(redis, tmp_path):
    command = SERVERS["fastapi"].replace("losing_site:locked_fastapi", "replies:fastapi")
    with serving(command, redis, tmp_path) as (_, url):
        for kind, body in {"sized": b"ok", "dependency": b"ok", "empty": b""}.items():
            assert (get(f"{url}/{kind}"), redis("EXISTS", "k")) == (body, 0), kind
        assert get(f"{url}/background") == b"ok"


def test_uwsgi_without_threads_is_refused(redis, tmp_path):
    version = subprocess.check_output(["uwsgi", "--version"], text=True).partition("-")[0]
    if [int(number) for number in version.split(".")] >= [2, 0, 27]:
        pytest.skip("from version 2.0.27, uWSGI always enables threads")
    with serving(UWSGI, redis, tmp_path) as (server, _):
        assert server.wait(60) != 0
    assert "start uWSGI with --enable-threads" in (tmp_path / "log").read_text()


def test_uwsgi_forks_workers_from_a_master_without_threads(redis, tmp_path):
    command = SERVERS["uwsgi"] + " --master --max-requests 1 --min-worker-lifetime 0"
    with serving(command, redis, tmp_path) as (master, url):
        assert [post(f"{url}/never") for _ in range(2)] == ["200", "200"]
        await_true(lambda: len(os.listdir(f"/proc/{master.pid}/task")) == 1, "a single thread")
