"""The largest replies of real servers are read, and an endless one is cut off."""

import contextlib
import socket
import threading

import pytest

from pawl_cli import Job, pawl
from stores.redis import RedisServer

MIB = 1024 * 1024


def test_ls_reads_a_scan_reply_of_30_megabytes() -> None:
    fill = "for i = 1, 300 do redis.call('HSET', i .. string.rep('x', 100000), 'a', 1) end"
    with RedisServer() as server, Job(server.url, name="job") as job:
        job.token()
        server("EVAL", fill, 0)
        assert "job" in pawl(server.url, "ls", code=0).out


@pytest.mark.parametrize(
    "start, repeated, limit",
    [
        (b"$9000000000\r\n", b"x", 128 * MIB),
        (b"+", b"x", 0),
        (b"-", b"\r", 0),
        (b"*2000000\r\n", b"*2000000\r\n", 0),
    ],
    ids=["string", "status", "error", "arrays"],
)
def test_endless_reply_is_cut_off(start: bytes, repeated: bytes, limit: int) -> None:
    sent: list[int] = []

    def serve(listener: socket.socket) -> None:
        with contextlib.suppress(OSError), listener, listener.accept()[0] as connection:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65536)
            connection.sendall(start)
            while True:
                sent.append(connection.send(repeated * 65536))

    listener = socket.create_server(("127.0.0.1", 0))
    url = f"redis://127.0.0.1:{listener.getsockname()[1]}?connect_timeout=20s"
    thread = threading.Thread(target=serve, args=[listener], daemon=True)
    thread.start()
    with Job(url):
        thread.join()
    assert limit - MIB < sum(sent) < limit + 8 * MIB
