"""Sends requests to locked Django views under ATOMIC_REQUESTS. Argument: the store's URL."""

import asyncio
import contextvars
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import django
import pytest
from django.conf import settings
from django.db import connection, transaction
from django.http import HttpResponse, StreamingHttpResponse
from django.test import AsyncClient, Client, override_settings
from django.urls import path
from django.utils.decorators import method_decorator
from django.views import View

import pawl
from pawl.django import acquire_for_transaction

settings.configure(
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    MIDDLEWARE=["pawl.django.ErrorMiddleware"],
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.sqlite3",
            "NAME": "shop.db",
            "ATOMIC_REQUESTS": True,
        }
    },
)
django.setup()
locks, others = pawl.Client(sys.argv[1], wait=0), pawl.Client(sys.argv[1])
held_after_commit = []
is_running, may_return = threading.Event(), threading.Event()


def run(sql):
    with connection.cursor() as cursor:
        return cursor.execute(sql).fetchone()


def after_commit():
    is_held = others.inspect("stock") is not None
    with locks.lock("stock"):  # must not wait for its own request
        held_after_commit.append(is_held)


def sell(request):
    run("UPDATE stock SET quantity = quantity - 1")
    transaction.on_commit(after_commit)
    if "lose" in request.GET:
        locks.force_release("stock")
    if "fail" in request.GET:
        raise ZeroDivisionError
    return HttpResponse()


class Sell(View):
    @method_decorator(locks.lock("stock"))
    def get(self, request):
        return sell(request)


def sell_in_block(request):
    with locks.lock("stock"):
        pass
    with locks.lock("stock"):
        return sell(request)


def sell_without_reentry(request):
    lock = locks.lock("stock", reentrant=False)
    with lock:
        run("SELECT quantity FROM stock")
    with lock:  # must not wait for its own request
        with pytest.raises(pawl.LockBusy, match="reentrant=False"):
            locks.lock("stock").acquire()
    for _ in range(2):
        acquire_for_transaction(lock)
    return sell(request)


def sell_in_service(request):
    return locks.lock("stock")(lambda: sell(request))()


@locks.lock("stock")
def download(request):
    def chunks():
        after_commit()
        yield b"first"
        if "lose" in request.GET:
            locks.force_release("stock")
        yield b"second"

    return StreamingHttpResponse(chunks(), headers={"ETag": '"1"', "Content-Length": "11"})


@transaction.non_atomic_requests
@locks.lock("stock")
def commit_later(request):
    """Without ATOMIC_REQUESTS, middleware or the response may still write after the view."""

    def chunks():
        yield b"held" if others.inspect("stock") else b"free"

    return StreamingHttpResponse(chunks())


@locks.lock("order:{request.GET[id]}")
def order(request):
    return HttpResponse()


@locks.lock(lambda request: request.GET.get("id"))
def computed(request):
    return HttpResponse()


@locks.lock("stock")
def slow(request):
    is_running.set()
    assert may_return.wait(60)
    return sell(request)


def lose_after_block(request):
    response = sell_in_block(request)
    locks.force_release("stock")
    return response


def sell_beside_a_thread(request):
    response = sell_in_block(request)
    with ThreadPoolExecutor() as pool, pytest.raises(pawl.LockBusy, match="own request"):
        pool.submit(contextvars.copy_context().run, locks.lock("stock").acquire).result()
    return response


def fill_cache(request):
    with locks.lock("cache", outlast_transaction=False):
        pass
    assert others.inspect("cache") is None
    return HttpResponse()


def sell_cart(request):
    with transaction.atomic():  # a savepoint, whose end must not release
        acquire_for_transaction(locks.lock("stock", "cup", "stock"))
    acquire_for_transaction(locks.lock("cup", "tea"))
    assert all(map(others.inspect, ("stock", "cup", "tea")))
    return sell(request)


VIEWS = {
    "function": locks.lock("stock")(sell),
    "class": Sell.as_view(),
    "block": sell_in_block,
    "not-reentrant": sell_without_reentry,
    "service": sell_in_service,
}
urlpatterns = [
    path(name, view)
    for name, view in {
        **VIEWS,
        "download": download,
        "commit-later": commit_later,
        "order": order,
        "computed": computed,
        "thread": sell_beside_a_thread,
        "slow": slow,
        "cache": fill_cache,
        "cart": sell_cart,
        "locked-cart": locks.lock("stock")(sell_cart),
        "lose-after-block": lose_after_block,
    }.items()
]


def get(url):
    return Client(raise_request_exception=False).get(url).status_code


def get_async(url):
    return asyncio.run(AsyncClient(raise_request_exception=False).get(url)).status_code


async def disconnect_during_view():
    """Django 5 cancels the request's task when the client disconnects."""
    request = asyncio.create_task(AsyncClient().get("/slow"))
    await asyncio.to_thread(is_running.wait, 60)
    request.cancel()
    await asyncio.wait([request], timeout=0.2)  # time for a release that does not wait for the view
    may_return.set()
    await asyncio.wait([request])


run("CREATE TABLE stock AS SELECT 100 AS quantity")
for send in (get, get_async):
    for view in (*VIEWS, "cart", "locked-cart"):
        run("UPDATE stock SET quantity = 5")
        held_after_commit.clear()
        statuses = [send(f"/{view}{query}") for query in ("", "?lose", "?fail", "")]
        assert statuses == [200, 503, 500, 200], (view, statuses)
        # A transaction's lock ends before the on_commit() callbacks.
        assert held_after_commit == [view != "cart"] * 2, (view, held_after_commit)
        assert run("SELECT quantity FROM stock") == (3,), view
        assert not any(map(others.inspect, ("stock", "cup", "tea"))), view
    assert send("/lose-after-block") == 503
    assert run("SELECT quantity FROM stock") == (3,)
    run("UPDATE stock SET quantity = 4")
    assert send("/thread") == 200

held_after_commit.clear()
assert b"".join(Client().get("/download").streaming_content) == b"firstsecond"
assert held_after_commit == [True] and others.inspect("stock") is None
with pytest.raises(pawl.LockLost):
    list(Client().get("/download?lose").streaming_content)
assert others.inspect("stock") is None

assert b"".join(Client().get("/commit-later").streaming_content) == b"held"

assert [get(f"/order{query}") for query in ("", "?id=", "?id=" + "x" * 600, "?id=1")] == [
    400,
    400,
    400,
    200,
]
assert [get("/computed"), get("/computed?id=1")] == [400, 200]

with override_settings(
    MIDDLEWARE=["django.middleware.http.ConditionalGetMiddleware", *settings.MIDDLEWARE]
):
    assert Client().get("/download", HTTP_IF_NONE_MATCH='"1"').status_code == 304
    assert others.inspect("stock") is None

with override_settings(MIDDLEWARE=[]):
    for view in VIEWS:
        run("UPDATE stock SET quantity = 5")
        assert [get(f"/{view}{query}") for query in ("", "?lose")] == [200, 500], view
        assert run("SELECT quantity FROM stock") == (4,), view
        assert others.inspect("stock") is None, view
    assert get("/lose-after-block") == 500
assert get("/cache") == 200

held_after_commit.clear()
asyncio.run(disconnect_during_view())
locks.lock("stock", wait=20).acquire().release()
assert held_after_commit == [True], held_after_commit
