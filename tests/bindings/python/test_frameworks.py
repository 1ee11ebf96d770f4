"""The binding in FastAPI, Django, Celery, gevent and eventlet."""

import asyncio
import contextlib
import threading
import time

import pytest
from python_binding import PROGRAMS, is_free, pawl, run_python, start_python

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


@pytest.mark.parametrize("is_async", [False, True])
def test_fastapi_dependency_releases_its_own_permit_of_a_shared_lock(client, app, is_async):
    from fastapi import Depends

    exports, inside = client.lock("e", limit=3, wait=60), []

    def permit():
        with exports as handle:
            yield handle

    async def permit_async():
        async with exports as handle:
            yield handle

    @app.get("/")
    def export(handle=Depends(permit_async if is_async else permit)):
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

    @app.get("/sync/{order_id}")
    @lock
    def submit(order_id: int, lose: bool = False):
        if lose:
            client.force_release(f"order:{order_id}")

    async def work(order_id, lose):
        if lose:
            client.force_release(f"order:{order_id}")
            await asyncio.Event().wait()

    @app.get("/async/{order_id}")
    @lock
    async def submit_async(order_id: int, lose: bool = False):
        await work(order_id, lose)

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


def copying_the_scope(app):
    """ASGI middleware that follows the specification's advice for changing the scope."""
    return lambda scope, receive, send: app(dict(scope), receive, send)


@pytest.mark.parametrize("is_async, copies_scope", [(False, False), (True, False), (False, True)])
def test_fastapi_sells_exactly_the_stock_when_a_dependency_commits(client, is_async, copies_scope):
    from fastapi import Depends, FastAPI, HTTPException
    from pawl.asgi import ErrorMiddleware

    app, stock = FastAPI(), [5]
    if copies_scope:
        app.add_middleware(copying_the_scope)
    app.add_middleware(ErrorMiddleware)

    def session():
        staged = []
        yield staged
        time.sleep(0.01)
        stock[:] = staged

    def sell(staged=Depends(session)):
        staged.append(max(stock[0] - 1, 0))
        if not stock[0]:
            raise HTTPException(410)

    async def sell_async(staged=Depends(session)):
        sell(staged)

    app.get("/")(client.lock("stock", wait=60)(sell_async if is_async else sell))
    assert sorted(get_statuses(app, ["/"] * 20, concurrency=20)) == [200] * 5 + [410] * 15
    assert is_free(client, "stock")


@pytest.mark.parametrize("has_handler", [False, True])
def test_fastapi_fails_after_a_loss_under_a_synchronous_dependency(client, app, has_handler):
    from fastapi import Depends, Response, __version__

    commits_before_response = (0, 106) <= tuple(map(int, __version__.split(".")[:2])) < (0, 118)
    committed = []
    if has_handler:
        app.exception_handler(pawl.LockLost)(lambda *_: Response(status_code=503))

    def hold():
        with client.lock("k", max_hold=1) as handle:
            yield handle

    def session(handle=Depends(hold)):
        yield
        if commits_before_response:  # too early for the middleware, as the guide says
            handle.check()
        committed.append(True)

    @app.get("/")
    def work(handle=Depends(hold), _=Depends(session), lose: bool = False):
        if lose:
            await_true(lambda: not handle.held, "the maximum hold time")

    assert get_statuses(app, ["/?lose=1"]) == [503] and not committed
    assert get_statuses(app, ["/"]) == [200] and committed


def test_fastapi_refuses_a_synchronous_dependency_without_the_middleware(client):
    from fastapi import Depends, FastAPI

    app = FastAPI()

    def hold():
        with client.lock("k"):
            yield

    def hold_in_a_stack():
        with contextlib.ExitStack() as stack:
            yield stack.enter_context(client.lock("k"))

    @client.lock("k")
    def helper():
        pass

    def call_helper():
        yield helper()

    for dependency in (hold, hold_in_a_stack, call_helper):
        app.get(f"/{dependency.__name__}", dependencies=[Depends(dependency)])(lambda: None)

    for path in ("/hold", "/hold_in_a_stack"):
        with pytest.raises(pawl.UsageError, match="add_middleware"):
            get_statuses(app, [path])
    assert get_statuses(app, ["/call_helper"]) == [200]  # that lock ends before the endpoint


@pytest.mark.parametrize("is_async", [False, True])
def test_fastapi_lends_a_kept_lock_to_its_commit_but_not_to_other_tasks(client, app, is_async):
    from fastapi import Depends

    entered, refused, children = [], [], []

    def enter(who):
        try:
            with client.lock("k", wait=0):
                entered.append(who)
        except pawl.LockBusy as error:
            refused.append("own request holds it" in str(error))

    async def enter_async(who):
        enter(who)

    def session():
        yield
        enter("commit")

    async def session_async():
        yield
        await asyncio.create_task(enter_async("task of a dependency"))
        enter("async commit")

    def work():
        pass

    async def work_async():
        children.append(asyncio.create_task(enter_async("child")))

    route = app.get("/", dependencies=[Depends(session), Depends(session_async)])
    route(client.lock("k")(work_async if is_async else work))
    assert get_statuses(app, ["/"]) == [200]
    assert (entered, refused) == (["async commit", "commit"], [True] * (1 + is_async))
    assert is_free(client, "k")


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("has_middleware", [False, True])
def test_fastapi_background_task_gets_the_lock_after_the_commit(client, is_async, has_middleware):
    from fastapi import BackgroundTasks, Depends, FastAPI, Response
    from pawl.asgi import ErrorMiddleware

    app, lock, steps = FastAPI(), client.lock("k", wait=30), []
    if has_middleware:
        app.middleware("http")(lambda request, call_next: call_next(request))
    app.add_middleware(ErrorMiddleware)

    def session():
        yield
        time.sleep(0.05)
        steps.append("commit")

    def job():
        with lock:
            steps.append("job")

    async def job_async():
        async with lock:
            steps.append("job")

    def sell(background: BackgroundTasks):
        background.add_task(job)

    async def sell_async():
        return Response(background=job_async)

    app.get("/", dependencies=[Depends(session)])(lock(sell_async if is_async else sell))
    assert (get_statuses(app, ["/"]), steps) == ([200], ["commit", "job"])


@pytest.mark.parametrize("buyers, served", [(100, 100), (400, 200)])
def test_fastapi_waiters_leave_threads_for_the_holder_and_others(client, app, buyers, served):
    import anyio.to_thread
    import httpx

    @app.get("/{sku}", response_model=str)  # validated on another thread, under the lock
    @client.lock("{sku}", wait=60)
    def sell(sku: str):
        return sku

    async def main():
        pool, threads = anyio.to_thread.current_default_thread_limiter(), threading.active_count()
        http = httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://a")
        holder = await client.lock("tea").acquire_async()
        requests = [asyncio.create_task(http.get("/tea")) for _ in range(buyers)]
        while pool.borrowed_tokens + sum(request.done() for request in requests) < buyers or (
            pool.borrowed_tokens > served
        ):
            await asyncio.sleep(0.01)
        assert (await http.get("/cup")).status_code == 200
        assert threading.active_count() - threads < served + 100
        await holder.release_async()
        statuses = sorted(reply.status_code for reply in await asyncio.gather(*requests))
        assert statuses == [200] * served + [409] * (buyers - served)
        assert pool.total_tokens == 40

    asyncio.run(main())


def test_fastapi_keeps_only_the_endpoints_lock_and_aborts_a_stream_that_loses_it(client, app):
    from fastapi.responses import StreamingResponse

    @client.lock("helper")
    def helper():
        pass

    def chunks():
        assert not is_free(client, "k") and is_free(client, "helper")
        yield b"first"
        client.force_release("k")
        yield b"second"

    @app.get("/")
    @client.lock("k")
    def download():
        helper()
        return StreamingResponse(chunks())

    with pytest.raises(pawl.LockLost):
        get_statuses(app, ["/"])


def test_asgi_loss_after_the_response_does_not_reach_the_server(client, redis, caplog):
    from pawl.asgi import ErrorMiddleware

    async def app(scope, receive, send):
        async with client.lock("k", lease=180):
            await send({"type": "http.response.start", "status": 204})
            await send({"type": "http.response.body"})
            redis("FLUSHALL")

    assert get_statuses(ErrorMiddleware(app), ["/"]) == [204]
    assert "any commit stands" in caplog.text and client.stats().lost_taken == 1


def test_fastapi_responds_with_400_to_an_invalid_value_in_a_name(client, app):
    @app.get("/")
    @client.lock("{name}")
    async def work(name: str | None = None):
        pass

    paths = ["/", *(f"/?name={name}" for name in ("", "x" * 513, "a%00b", "pawl:x", "valid"))]
    assert get_statuses(app, paths) == [400] * 5 + [200]


def test_django_views(redis):
    run_python(PROGRAMS / "django_site.py", redis.url)


@SLOW
def test_django_holds_a_lock_until_any_transaction_ends(redis, tmp_path):
    run_python(PROGRAMS / "django_transaction.py", redis.url, cwd=tmp_path)


def test_django_holds_a_lock_until_atomic_requests_commits(redis, tmp_path):
    run_python(PROGRAMS / "django_atomic.py", redis.url, cwd=tmp_path)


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

    with celery.Celery(broker=f"redis+socket://{redis.socket}", set_as_current=False) as app:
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
