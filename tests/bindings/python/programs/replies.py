"""Sites whose lock ends some time after the last byte of a reply has been produced."""

import asyncio
import os
import time
from collections.abc import AsyncIterator, Iterator
from typing import Any

from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, StreamingHttpResponse
from django.urls import path
from fastapi import BackgroundTasks, Depends, FastAPI, Response
from fastapi.responses import StreamingResponse

import pawl.asgi

settings.configure(
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    MIDDLEWARE=["pawl.django.ErrorMiddleware"],
)
locks = pawl.Client(os.environ["STORE_URL"], wait=60)
django_wsgi, django_asgi, fastapi = get_wsgi_application(), get_asgi_application(), FastAPI()
fastapi.add_middleware(pawl.asgi.ErrorMiddleware)
CLEANUP_S = 0.1
HEADERS = {"Content-Length": "2"}


class Stream:
    def __init__(self, kind: str) -> None:
        self.kind = kind

    def __iter__(self) -> Iterator[bytes]:
        yield from (b"o", b"k", b"")
        time.sleep(CLEANUP_S)
        if self.kind == "fails":
            raise OSError

    def close(self) -> None:
        time.sleep(CLEANUP_S)
        with open("closes", "a") as closes:
            print("held" if locks.inspect("k") else "free", file=closes)


@locks.lock("k")
def view(request: HttpRequest, kind: str) -> StreamingHttpResponse:
    return StreamingHttpResponse(Stream(kind), headers={} if kind == "chunked" else HEADERS)


urlpatterns = [path("<kind>", view)]


async def hold() -> AsyncIterator[None]:
    async with locks.lock("k"):
        yield
        await asyncio.sleep(CLEANUP_S)


@fastapi.get("/sized")
def sized() -> Any:
    async def chunks() -> AsyncIterator[bytes]:
        async for _ in hold():
            yield b"o"
            yield b"k"

    return StreamingResponse(chunks(), headers=HEADERS)


@fastapi.get("/dependency", dependencies=[Depends(hold)])
def with_dependency() -> Any:
    return Response("ok")


@fastapi.get("/empty", dependencies=[Depends(hold)])
def empty() -> Any:
    return Response(status_code=204)


@fastapi.get("/background", dependencies=[Depends(hold)])
def with_background_task(tasks: BackgroundTasks) -> Any:
    tasks.add_task(asyncio.sleep, 600)
    return Response("ok")
