"""The binding in FastAPI, Django, Celery, gevent and eventlet."""

import asyncio
import contextlib
import time

import pytest
from python_binding import PROGRAMS, is_free, pawl, run_python, start_python

import stores
from cases import await_true

SLOW = pytest.mark.slow


def get_statuses(app, paths, concurrency=1):
    import httpx

    async def main():
        limit = asyncio.Semaphore(concurrency)

        async def get(path):
            async with limit:
                return (await http.get(path)).status_code

        async with httpx.AsyncClient(
            transport=httpx.ASGITransport(app), base_url="http://a"
        ) as http:
            return await asyncio.gather(*map(get, paths))

    return asyncio.run(main())


def test_fastapi_dependency_releases_its_own_permit_of_a_shared_lock(client, app):
    from fastapi import Depends

    exports, inside = client.lock("e", limit=3, wait=60), []

    async def permit():
        async with exports as handle:
            yield handle

    @app.get("/")
    def export(handle=Depends(permit)):
        inside.append(handle)
        time.sleep(0.01)
        assert handle.held and len(inside) <= 3
        inside.remove(handle)

    assert get_statuses(app, ["/"] * 30, concurrency=10) == [200] * 30
    assert client.inspect("e") is None


def test_fastapi_responds_with_409_if_busy_and_503_after_a_loss_or_outage(client, redis):
    from fastapi import Depends, FastAPI
    from pawl.asgi import ErrorMiddleware

    app, lock = FastAPI(), client.lock("order:{order_id}", wait=0)
    app.add_middleware(ErrorMiddleware)

    @lock
    def service(order_id, lose):
        if lose:
            client.force_release(f"order:{order_id}")

    @app.get("/sync/{order_id}")
    def submit(order_id: int, lose: bool = False):
        service(order_id, lose)

    async def work(order_id, lose):
        if lose:
            client.force_release(f"order:{order_id}")
            await asyncio.Event().wait()

    @app.get("/async/{order_id}")
    async def submit_async(order_id: int, lose: bool = False):
        await lock(work)(order_id, lose)

    async def hold(order_id: int):
        async with client.lock(f"order:{order_id}", wait=0):
            yield

    @app.get("/dependency/{order_id}", dependencies=[Depends(hold)])
    async def submit_with_dependency(order_id: int, lose: bool = False):
        await work(order_id, lose)

    client.lock("order:1").acquire()
    for view in ("sync", "async", "dependency"):
        paths = [f"/{view}/{order}" for order in ("1", "2", "2?lose=1", "2")]
        assert get_statuses(app, paths) == [409, 200, 503, 200], view
    redis.kill()
    assert get_statuses(app, ["/sync/2", "/async/2"], concurrency=2) == [503, 503]


@pytest.fixture
def app():
    from fastapi import FastAPI
    from pawl.asgi import ErrorMiddleware

    app = FastAPI()
    app.add_middleware(ErrorMiddleware)
    return app


def test_fastapi_409_has_cors_headers_in_the_documented_order(client, app):
    from fastapi.middleware.cors import CORSMiddleware
    from fastapi.testclient import TestClient

    app.add_middleware(CORSMiddleware, allow_origins=["*"])
    app.get("/")(lambda: client.lock("k", wait=0).acquire())
    client.lock("k").acquire()
    response = TestClient(app).get("/", headers={"Origin": "http://shop.test"})
    assert (response.status_code, response.headers["Access-Control-Allow-Origin"]) == (409, "*")


@pytest.mark.parametrize("has_handler", [False, True])
def test_fastapi_fails_after_a_loss_that_the_endpoint_ignores(client, app, has_handler):
    from fastapi import Depends, Response

    if has_handler:
        app.exception_handler(pawl.LockLost)(lambda *_: Response(status_code=503))

    async def hold():
        async with client.lock("k", cancel_on_loss=False):
            yield

    @app.get("/", dependencies=[Depends(hold)])
    def work(lose: bool = False):
        if lose:
            client.force_release("k")

    assert get_statuses(app, ["/?lose=1", "/"]) == [503, 200]


def test_fastapi_refuses_only_a_block_around_the_yield_of_a_def_dependency(client):
    from fastapi import Depends, FastAPI

    app, lock = FastAPI(), client.lock("k")

    def hold():
        with lock:
            yield

    def hold_in_a_stack():
        with contextlib.ExitStack() as stack:
            yield stack.enter_context(lock)

    def hold_in_a_helper():
        with contextlib.contextmanager(hold)():
            yield

    def lock_before_and_after():
        with lock, contextlib.contextmanager(hold)():
            pass
        yield lock(lambda: None)()
        with lock:
            pass

    for dependency in (hold, hold_in_a_stack, hold_in_a_helper, lock_before_and_after):
        app.get(f"/{dependency.__name__}", dependencies=[Depends(dependency)])(lambda: None)

    for path in ("/hold", "/hold_in_a_stack", "/hold_in_a_helper"):
        with pytest.raises(pawl.UsageError, match="session.commit"):
            get_statuses(app, [path])
    assert get_statuses(app, ["/lock_before_and_after"]) == [200]


def test_fastapi_runs_a_function_that_a_context_manager_decorates(client, app):
    from fastapi import BackgroundTasks, Depends

    was_free = []

    @contextlib.contextmanager
    def locked():
        with client.lock("k"):
            yield

    @contextlib.contextmanager
    def nested():
        with locked():
            yield

    def work():
        was_free.append(is_free(client, "k"))

    def call_before_yield():
        locked()(work)()
        yield

    @app.get("/", dependencies=[Depends(locked()(work)), Depends(call_before_yield)])
    def add_tasks(tasks: BackgroundTasks):
        tasks.add_task(locked()(work))
        tasks.add_task(nested()(work))

    assert get_statuses(app, ["/"]) == [200]
    assert was_free == [False] * 4


@pytest.mark.parametrize("copies_scope", [False, True])
def test_decorated_endpoint_is_refused_below_a_mount_and_in_a_class(client, app, copies_scope):
    from fastapi import FastAPI
    from starlette.endpoints import HTTPEndpoint
    from starlette.middleware.gzip import GZipMiddleware

    class Orders(HTTPEndpoint):
        @client.lock("k")
        async def get(self, request):
            pass

    shop = FastAPI()
    if copies_scope:
        shop.add_middleware(lambda app: lambda scope, *channels: app(dict(scope), *channels))
    shop.add_route("/class", Orders)
    shop.get("/function")(client.lock("k")(lambda: None))
    app.mount("/shop", GZipMiddleware(shop))
    for path in ("/shop/class", "/shop/function"):
        with pytest.raises(pawl.UsageError, match="session.commit"):
            get_statuses(app, [path])


def test_fastapi_aborts_a_stream_that_loses_its_lock(client, app):
    from fastapi.responses import StreamingResponse

    sent = []

    def chunks():
        with client.lock("k"):
            for chunk in (b"first", b"second"):
                yield chunk
                sent.append(chunk)
                client.force_release("k")

    app.get("/")(lambda: StreamingResponse(chunks()))
    with pytest.raises(pawl.LockLost):
        get_statuses(app, ["/"])
    assert sent == [b"first"]


def test_asgi_loss_after_the_response_does_not_reach_the_server(client, redis, caplog):
    from pawl.asgi import ErrorMiddleware

    async def app(scope, receive, send):
        async with client.lock("k", lease=180):
            await send({"type": "http.response.start", "status": 204})
            await send({"type": "http.response.body"})
            redis("DEL", *redis("KEYS", "*k"))

    assert get_statuses(ErrorMiddleware(app), ["/"]) == [204]
    assert "may have overlapped" in caplog.text and client.stats().lost_taken == 1


def test_fastapi_responds_with_400_to_an_invalid_value_in_a_name(client, app):
    @client.lock("{name}")
    async def service(name):
        pass

    @app.get("/")
    async def work(name: str | None = None):
        await service(name)

    paths = ["/", *(f"/?name={name}" for name in ("", "x" * 513, "a%00b", "pawl:x", "valid"))]
    assert get_statuses(app, paths) == [400] * 5 + [200]


def test_django_views(redis):
    run_python(PROGRAMS / "django_site.py", redis.url)


@SLOW
@pytest.mark.parametrize("kind", ["postgresql", "redlock", "etcd", "zookeeper", "file"])
def test_django_asks_the_store_before_it_commits_with_a_kept_lock(tmp_path, kind):
    with stores.create(kind) as store:
        test = "Outlast.test_only_a_loss_in_the_store_stops_the_commit"
        run_python(PROGRAMS / "django_outlast.py", store.url, test, cwd=tmp_path)


@SLOW
def test_decorator_above_a_route_is_refused():
    run_python(PROGRAMS / "routes.py")


@SLOW
def test_decorator_above_a_registration_is_refused():
    run_python(PROGRAMS / "registering_decorators.py")


@SLOW
def test_decorator_works_above_one_that_changes_arguments():
    run_python(PROGRAMS / "injected_arguments.py")


@SLOW
def test_call_that_the_holder_awaits_reenters():
    run_python(PROGRAMS / "awaited_calls.py")


def test_django_transactions_under_gevent(redis, tmp_path):
    program = "from gevent import monkey; monkey.patch_all(); import django_transaction"
    run_python("-c", program, redis.url, cwd=tmp_path)


@pytest.mark.parametrize(
    "pool",
    [
        "prefork",
        pytest.param("threads", marks=SLOW),
        pytest.param("gevent", marks=SLOW),
        "eventlet",
    ],
)
def test_celery_tasks_exclude_each_other(client, redis, pool):
    import celery

    def connect():
        return celery.Celery(broker=f"redis+socket://{redis.socket}", set_as_current=False)

    def is_idle():
        with connect() as app:
            active = app.control.inspect(limit=1, timeout=5).active()
        return active and not any(active.values())

    with connect() as app:
        for _ in range(12):
            app.send_task("increment", ["n"])
        app.send_task("finish_job", [client.lock("job", lease=600).acquire_detached().text])
    with start_python(
        "-m",
        "celery",
        "-A",
        "celery_app",
        "worker",
        "-P",
        pool,
        "-c",
        4,
        "--without-mingle",
        "--without-gossip",
        env={"REDIS_SOCKET": redis.socket},
    ) as worker:
        try:
            await_true(
                lambda: redis("GET", "done") == b"12" and not client.inspect("job"),
                "all tasks",
                120,
            )
            if pool == "prefork":  # even without pawl, it can hang at a SIGTERM while tasks end
                await_true(is_idle, "an idle worker", 120)
            worker.terminate()
            assert worker.wait(120) == 0
        finally:
            worker.kill()
    assert redis("GET", "n") == b"12"


@pytest.mark.parametrize("library", ["gevent", "eventlet"])
@pytest.mark.parametrize("moment", ["first", "after the client"])
def test_green_threads(redis, library, moment):
    url = f"{redis.url}?command_timeout=10s&release_timeout=10s"
    output = run_python(PROGRAMS / "green.py", library, moment, url, redis.pid)
    assert "Traceback" not in output


@pytest.mark.parametrize(
    "patch",
    [
        "import gevent.monkey; gevent.monkey.patch_all(thread=False)",
        "import eventlet; eventlet.monkey_patch(thread=False)",
    ],
)
def test_partial_monkey_patch_is_refused(patch):
    output = run_python(
        "-c",
        f"""{patch}
import pawl
try:
    pawl.Client("memory://")
except pawl.UsageError as error:
    print(error)
""",
    )
    assert "monkey-patched too: thread" in output
