"""Tries each place that can catch LockLost against each place where Django commits.

Argument: the URL of a PostgreSQL database, which stores both the locks and the sales.
"""

import contextlib
import itertools
import logging
import sys
from unittest import mock
from urllib.parse import urlparse

import django
from asgiref.sync import async_to_sync, sync_to_async
from django.conf import settings
from django.db import connection, transaction
from django.http import HttpResponse
from django.test import AsyncClient, Client, override_settings
from django.urls import path

import pawl
from pawl.django import ErrorMiddleware, acquire_for_transaction

url = urlparse(sys.argv[1])
settings.configure(
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    MIDDLEWARE=["pawl.django.ErrorMiddleware", f"{__name__}.Middleware"],
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth"],
    REST_FRAMEWORK={"EXCEPTION_HANDLER": lambda error, _: reply_to(error)},
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "HOST": url.hostname,
            "PORT": url.port,
            "USER": url.username,
            "PASSWORD": url.password,
            "NAME": url.path[1:],
            "ATOMIC_REQUESTS": True,
        }
    },
)
django.setup()
logging.disable()
locks, others = pawl.Client(sys.argv[1], wait=0, lease=30), pawl.Client(sys.argv[1])
lock = locks.lock("stock", cancel_on_loss=False)
urlpatterns = [None]


def run(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.rowcount


def reply_to(error):
    return HttpResponse(status=error.http_status)


def sell(request, handle):
    run("INSERT INTO sales DEFAULT VALUES")
    event = request.GET["event"]
    if event == "busy":
        others.lock("stock", wait=0).acquire()
    if event in ("lost", "check", "re-entry"):
        locks.force_release("stock")
    if event == "check":
        handle.check()
    if event == "re-entry":
        lock.acquire()
    # In these cases, only the database knows of the loss.
    if event in ("fence", "fence check", "assert_held"):
        others.force_release("stock", now=True)
        with transaction.atomic(), connection.cursor() as cursor:
            if event == "assert_held":
                handle.assert_held(cursor)
            with others.lock("stock") as successor:
                pawl.Fence(successor).claim(cursor)
            if event == "fence check":
                pawl.Fence(handle).check(cursor)
            pawl.Fence(handle).claim(cursor)
    return HttpResponse()


# ---- Ways to lock: each turns the work into a view ----


def decorator(work):
    return lock(lambda request: work(request, pawl.current_handle()))


def async_decorator(work):
    @lock
    async def view(request):
        return await sync_to_async(work)(request, pawl.current_handle())

    return view


def block(work, lock=lock):
    def view(request):
        with lock as handle:
            return work(request, handle)

    return view


def async_block(work):
    async def view(request):
        async with lock as handle:
            return await sync_to_async(work)(request, handle)

    return view


def shared_block(work):
    return block(work, locks.lock("stock", shared=True))


def explicit_release(work):
    def view(request):
        handle = lock.acquire()
        try:
            return work(request, handle)
        finally:
            handle.release()

    return view


def for_transaction(work):
    return lambda request: work(request, acquire_for_transaction(lock))


# ---- Places that catch ----


def catching(function):
    def call(*args):
        try:
            return function(*args)
        except pawl.Error as error:
            return reply_to(error)

    return call


def after_savepoint(view):
    """Writes again after the exception has rolled back a savepoint."""

    def call(request):
        response = catching(transaction.atomic(view))(request)
        if response.status_code != 200:
            run("INSERT INTO sales DEFAULT VALUES")
        return response

    return call


def rest_framework(view):
    from rest_framework.decorators import api_view  # needs the settings

    return api_view()(view)


CATCHERS = {
    "under the lock": lambda locked: locked(catching(sell)),
    "view": lambda locked: catching(locked(sell)),
    "inside a savepoint": lambda locked: transaction.atomic(catching(locked(sell))),
    "outside a savepoint": lambda locked: after_savepoint(locked(sell)),
    "REST framework": lambda locked: rest_framework(locked(sell)),
}


# ---- Places that commit ----


class Middleware:
    def __init__(self, get_response):
        self.get_response = get_response

    @catching
    def __call__(self, request):
        commits = request.GET["commit"] == "middleware"
        with transaction.atomic() if commits else contextlib.nullcontext():
            return self.get_response(request)


COMMITS = {
    "ATOMIC_REQUESTS": lambda view: view,
    "middleware": transaction.non_atomic_requests,
    "view": lambda view: transaction.non_atomic_requests(transaction.atomic(view)),
    "block": transaction.non_atomic_requests,
}


async def get_async(target):
    return await AsyncClient().get(target)


def check(title, view, commit, losses, get=Client().get):
    urlpatterns[0] = path("", COMMITS[commit](view))
    outcomes = {"none": (200, 1), "busy": (409, 1), **dict.fromkeys(losses, (503, 0))}
    for event, expected in outcomes.items():
        outcome = get(f"/?commit={commit}&event={event}").status_code, run("DELETE FROM sales")
        if outcome != expected:
            failures.append(f"{title}, commit in {commit}, {event}: (status, sales) is {outcome}")


failures = []
locks.wait_ready(60)
run("CREATE TABLE sales (id serial)")
with connection.cursor() as cursor:
    pawl.Fence.create_table(cursor)

for locked, catcher, commit in itertools.product(
    (decorator, block, shared_block, explicit_release, for_transaction),
    CATCHERS,
    ("ATOMIC_REQUESTS", "middleware", "view"),
):
    check(f"{locked.__name__}, {catcher}", CATCHERS[catcher](locked), commit, ["lost", "check"])

# Django turns a view's exception into a response before it returns to the middleware that commits.
for locked, get in itertools.product(
    (decorator, async_decorator, async_block, for_transaction),
    (Client().get, async_to_sync(get_async)),
):
    check(f"{locked.__name__}, pawl's middleware", locked(sell), "middleware", ["lost"], get)


def sells_again(request, handle):
    """Catches a loss outside its transaction, and then checks the lock in a new transaction."""
    response = catching(transaction.atomic(sell))(request, handle)
    if response.status_code != 200:
        with transaction.atomic():
            run("INSERT INTO sales DEFAULT VALUES")
            handle.check()
    return response


RAISED = ["check", "re-entry", "fence", "fence check", "assert_held"]
for locked in (decorator, block):
    check(locked.__name__, catching(locked(sell)), "ATOMIC_REQUESTS", RAISED)
    check(locked.__name__, locked(transaction.atomic(catching(sell))), "block", RAISED)
    check(f"{locked.__name__}, new transaction", locked(sells_again), "block", RAISED)


def asserts_in_and_after_block(request):
    with lock as handle:
        response = sell(request, handle)
        handle.assert_held(connection.cursor())
    handle.assert_held(connection.cursor())
    return response


check("assert_held() on a kept lock", catching(asserts_in_and_after_block), "view", RAISED)


async def catches_loss_from_extend(request):
    try:
        async with lock as handle:
            response = await sync_to_async(sell)(request, handle)
            if request.GET["event"] == "extend":
                others.force_release("stock", now=True)
            await handle.extend_async(60)
            return response
    except pawl.Error as error:
        return reply_to(error)


async def reenters_kept_lock(request):
    await async_decorator(lambda *_: None)(request)
    return await async_decorator(sell)(request)


check("async view that catches", catches_loss_from_extend, "middleware", ["lost", "extend"])
check("async view that re-enters", reenters_kept_lock, "middleware", ["lost"])

# Without synchronous middleware below it, pawl's middleware does not leave the event loop to look
# for transactions. A loss that the view does not catch must still stop their commit.
with override_settings(MIDDLEWARE=settings.MIDDLEWARE[::-1]):
    with mock.patch("pawl._web.request.open_transactions", side_effect=pawl.StoreError):
        check(
            "async middleware", async_block(sell), "middleware", ["lost"], async_to_sync(get_async)
        )


class Guard(ErrorMiddleware):
    def process_view(self, request, view, args, kwargs):
        return HttpResponse(status=403) if request.GET["event"] == "forbidden" else None


class AsyncGuard(Guard):
    async def process_view(self, *arguments):
        return super().process_view(*arguments)


# A subclass keeps its own process_view(), and pawl still finds the middleware's transaction.
for guard in ("Guard", "AsyncGuard"):
    with override_settings(MIDDLEWARE=[f"{__name__}.{guard}", *settings.MIDDLEWARE[1:]]):
        for get in (Client().get, async_to_sync(get_async)):
            check(guard, catches_loss_from_extend, "middleware", ["extend"], get)
            if get("/?commit=middleware&event=forbidden").status_code != 403:
                failures.append(f"{guard}: process_view() did not run")

assert not failures, "\n".join(failures)
