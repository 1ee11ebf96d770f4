"""Django and FastAPI endpoints that lose their lock at the moment that the path names."""

import logging
import os

from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, StreamingHttpResponse
from django.urls import path
from fastapi import FastAPI, Response
from fastapi.responses import StreamingResponse

import pawl.asgi

settings.configure(
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    MIDDLEWARE=["pawl.django.ErrorMiddleware"],
)
logging.basicConfig()
locks = pawl.Client(os.environ["STORE_URL"], wait=60, lease=180)
others = pawl.Client(os.environ["STORE_URL"])
django_wsgi, django_asgi, fastapi = get_wsgi_application(), get_asgi_application(), FastAPI()


def chunks(moment):
    for now, chunk in (("first-chunk", b"a"), ("second-chunk", b"b"), ("after-chunks", b"")):
        if moment.startswith(now):
            locks.force_release("k")
        yield chunk


def work(moment, empty_response, streaming_response):
    with open("runs", "a") as runs:
        print(moment, file=runs)
    if moment == "work":
        locks.force_release("k")
    if moment == "release":
        others.force_release("k", now=True)
    if "chunk" in moment:
        headers = {"Content-Length": "2"} if moment.endswith("sized") else {}
        return streaming_response(chunks(moment), headers=headers)
    return empty_response(headers={"Content-Length": "0"})


@locks.lock("k")
def view(request, moment):
    return work(moment, HttpResponse, StreamingHttpResponse)


urlpatterns = [path("<moment>", view)]


@fastapi.post("/{moment}")
def endpoint(moment: str):
    return work(moment, Response, StreamingResponse)


@pawl.asgi.ErrorMiddleware
async def locked_fastapi(scope, receive, send):
    """Holds the lock during the response, as an async dependency does in most FastAPI versions."""
    async with locks.lock("k", cancel_on_loss=False):
        await fastapi(scope, receive, send)
