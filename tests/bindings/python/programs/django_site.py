"""Sends requests to Django views that use locks. Argument: the store's URL."""

import asyncio
import sys

import django
from django.conf import settings
from django.db import connection, transaction
from django.http import HttpResponse
from django.test import AsyncClient, Client
from django.urls import path
from django.utils.decorators import method_decorator
from django.views import View

import pawl

settings.configure(
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    MIDDLEWARE=["pawl.django.ErrorMiddleware"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)
django.setup()
locks = pawl.Client(sys.argv[1], wait=0)


@locks.lock("order:{order_id}")
def submit(request, order_id):
    fence = pawl.Fence(pawl.current_handle())
    with transaction.atomic(), connection.cursor() as cursor:
        fence.claim(cursor)
        if "lose" in request.GET:
            locks.force_release(f"order:{order_id}")
        fence.check(cursor)
    return HttpResponse()


@locks.lock("order:{order_id}")
async def submit_async(request, order_id):
    if "lose" in request.GET:
        locks.force_release(f"order:{order_id}")
        await asyncio.Event().wait()
    return HttpResponse()


class Submit(View):
    @method_decorator(locks.lock("order:{order_id}"))
    def get(self, request, order_id):
        return submit(request, order_id)


urlpatterns = [
    path("sync/<int:order_id>", submit),
    path("async/<int:order_id>", submit_async),
    path("class/<int:order_id>", Submit.as_view()),
]

pawl.Fence.create_table(connection.cursor())
locks.lock("order:1", wait=20).acquire()
for view in ("sync", "async", "class"):
    statuses = [Client().get(f"/{view}/{order}").status_code for order in ("1", "2", "2?lose", "2")]
    assert statuses == [409, 200, 503, 200], (view, statuses)
assert asyncio.run(AsyncClient().get("/async/1")).status_code == 409
