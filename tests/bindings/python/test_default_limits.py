"""The default maximum hold times, in real time. tests/sim/test_max_hold.c has the finer rules."""

import asyncio
import contextlib
import importlib
import socket
import threading
import time

import pytest
import uvicorn
from fastapi import BackgroundTasks, FastAPI
from python_binding import is_free, pawl

import stores
from cases import HANG_TIMEOUT_S, await_true

pytestmark = pytest.mark.slow

LONG_S = 190


@contextlib.contextmanager
def serving(app):
    """Yield a function that sends a POST request, and returns its open connection."""
    app.add_middleware(importlib.import_module("pawl.asgi").ErrorMiddleware)
    server = uvicorn.Server(uvicorn.Config(app, log_level="critical", loop="asyncio"))
    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as stack:
        thread = threading.Thread(target=server.run, args=([listener],), daemon=True)
        thread.start()

        def post(path):
            connection = stack.enter_context(socket.create_connection(listener.getsockname()))
            connection.sendall(f"POST {path} HTTP/1.1\r\nHost: shop\r\n\r\n".encode())
            connection.settimeout(HANG_TIMEOUT_S)
            return connection

        try:
            yield post
        finally:
            server.should_exit = server.force_exit = True
            thread.join(HANG_TIMEOUT_S)


def test_disconnect_does_not_cancel_locked_work_in_fastapi(client):
    app, steps, has_left = FastAPI(), [], threading.Event()

    @app.post("/pay")
    async def pay():
        async with client.lock("order"):
            steps.append("charged")
            await asyncio.to_thread(has_left.wait)
            await asyncio.sleep(0.2)  # lets the server see the disconnect
            steps.append("saved")

    with serving(app) as post:
        connection = post("/pay")
        await_true(lambda: steps, "the payment")
        connection.close()
        has_left.set()
        await_true(lambda: steps == ["charged", "saved"], "the save")


def create_shop(clients, handles, finish):
    app, tasks = FastAPI(), []

    async def work(client, name):
        async with client.lock(name) as handles[name]:
            await asyncio.to_thread(finish.wait)

    @app.post("/hang/{store}")
    def hang(store: str):
        with clients[store].lock("request") as handles[store]:
            finish.wait()

    @app.post("/start")
    async def start(background: BackgroundTasks):
        tasks.append(asyncio.create_task(work(clients["redis"], "task")))
        while "task" not in handles:
            await asyncio.sleep(0.01)
        background.add_task(work, clients["redis"], "background")

    @app.post("/forget")
    async def forget():
        await clients["redis"].lock("forgotten").acquire_async()

    return app


@pytest.mark.timeout(900)
def test_only_requests_and_dropped_handles_end_after_3_minutes_on_every_store(caplog):
    handles, losses, finish = {}, [], threading.Event()
    with contextlib.ExitStack() as stack:
        urls = {name: stack.enter_context(stores.create(name)).url for name in stores.names()}
        urls["memory"] = "memory://default-limits"
        clients, others = (
            {name: stack.enter_context(pawl.Client(url, wait=60)) for name, url in urls.items()}
            for _ in range(2)
        )
        post = stack.enter_context(serving(create_shop(clients, handles, finish)))
        stack.callback(finish.set)
        jobs = [client.lock("job").acquire() for client in clients.values()]
        limited = clients["redis"].lock("limited", max_hold=3600).acquire()
        clients["redis"].lock("dropped", on_lost=losses.append).acquire()
        cycle = [clients["redis"].lock("in a cycle").acquire()]
        cycle.append(cycle)
        del cycle
        started = time.monotonic()
        for path in ("/start", "/forget", *(f"/hang/{name}" for name in urls)):
            post(path)
        await_true(lambda: len(handles) == len(urls) + 2, "the requests", 60)
        all_held = time.monotonic()

        time.sleep(started + 150 - time.monotonic())
        assert all(handle.held for handle in handles.values())
        time.sleep(all_held + LONG_S - time.monotonic())
        for name, other in others.items():
            await_true(lambda other=other: is_free(other, "request"), f"the release on {name}")
            assert not handles[name].held
            await_true(
                lambda name=name, other=other: (
                    not is_free(other, "job") and clients[name].stats().long_holds == 1
                ),
                f"the report of the long hold on {name}",
                60,
            )
        assert is_free(others["redis"], "dropped", "forgotten")
        await_true(lambda: is_free(others["redis"], "in a cycle"), "a garbage collection", 120)
        assert [loss.reason for loss in losses] == ["max_hold"]
        assert all(each.held for each in (*jobs, limited, handles["task"], handles["background"]))
        for handle in (*jobs, limited):
            handle.release()

    warnings = [each.getMessage() for each in caplog.records if "24 hours" in each.getMessage()]
    assert sum('"job"' in line and "max_hold" in line for line in warnings) == len(urls)
    assert not any('"limited"' in line or '"request"' in line for line in warnings)
