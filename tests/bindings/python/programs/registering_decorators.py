"""Puts the lock decorator above decorators that register a function, and above harmless ones."""

import abc
import atexit
import contextlib
import functools
import gc
import inspect
import sched
import signal
import sys
import types
import unittest
import weakref
from collections.abc import Callable
from typing import Any
from unittest import mock

import blinker
import celery.signals
import click
import django.conf
import fastapi
import flask
import pydantic
import pytest
import sqlalchemy
from django.db import transaction
from django.dispatch import Signal, receiver
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.http import require_POST

import pawl

django.conf.settings.configure(DEBUG=True)
locks = pawl.Client("memory://")
lock = locks.lock("k")
Function = Callable[..., Any]
# Keeps the registries alive, as an application's modules would.
alive: list[Any] = []


def kept(value: Any) -> Any:
    alive.append(value)
    return value


def audited(function: Function) -> Function:
    return functools.wraps(function)(lambda *args, **kwargs: function(*args, **kwargs))


def locked(function: Function) -> Function:
    return lock(function)


def locked_and_audited(function: Function) -> Function:
    function = audited(function)
    return lock(function)


def after(step: Function) -> Function:
    """Return a decorator that passes its function to `step`, and returns the function."""
    return lambda function: (step(function), function)[1]


class Job:
    def __init__(self, function: Function) -> None:
        self.function = function

    def __call__(self, *args: object) -> object:
        return self.function(*args)


class Bus:
    def __init__(self) -> None:
        self.handlers: list[Function] = []

    def on(self, function: Function) -> Function:
        self.handlers.append(function)
        return functools.wraps(function)(lambda: self and function())


def registering() -> dict[str, Function]:
    app, api, jobs = kept(flask.Flask("shop")), kept(fastapi.FastAPI()), kept([])
    return {
        "Django's signal": receiver(kept(Signal())),
        "Celery's signal": celery.signals.task_prerun.connect,
        "Flask's hook": app.before_request,
        "Flask's error handler": app.errorhandler(404),
        "hook of a blueprint": kept(flask.Blueprint("cart", __name__)).before_app_request,
        "FastAPI's middleware": api.middleware("http"),
        "FastAPI's error handler": api.exception_handler(404),
        "blinker": kept(blinker.Signal()).connect,
        "SQLAlchemy": sqlalchemy.event.listens_for(kept(sqlalchemy.MetaData()), "after_create"),
        "click": kept(click.Group()).command(),
        "singledispatch": kept(functools.singledispatch(lambda _: None)).register(int),
        "scheduler": after(functools.partial(kept(sched.scheduler()).enter, 1, 1)),
        "list": after(jobs.append),
        "tuple in a list": after(lambda function: jobs.append(("daily", function))),
        "WeakSet": after(kept(weakref.WeakSet()).add),
        "closure": after(lambda function: jobs.append(lambda: function())),
        "object in a list": lambda function: kept(Job(function)),
        "wrapper of a registered function": kept(Bus()).on,
    }


def marked(function: Any) -> Function:
    function.owner, function.original = "billing", function
    return function


def with_garbage(function: Function) -> Function:
    cycle: list[object] = [function]
    cycle.append(cycle)
    return function


def with_class(function: Function) -> Function:
    view = type("View", (), {"run": staticmethod(function)})
    return functools.wraps(function)(lambda: view().run())


def with_helper(function: Function) -> Function:
    helper = Bus()
    wrapper: Any = helper.on(function)
    wrapper.helper = weakref.ref(helper)
    return wrapper


def counted(function: Function) -> Function:
    @functools.wraps(function)
    def wrapper() -> object:
        return wrapper and function()

    return wrapper


def harmless() -> dict[str, Function]:
    return {
        "wrapper": audited,
        "wrapper without wraps": lambda function: lambda: function(),
        "wrapper that refers to itself": counted,
        "object": Job,
        "generated class": with_class,
        "attributes": marked,
        "garbage": with_garbage,
        "cache": functools.cache,
        "listed cache": lambda function: kept(functools.lru_cache(function)),
        "singledispatch": functools.singledispatch,
        "override": getattr(sys.modules["typing"], "override", marked),
        "abstractmethod": abc.abstractmethod,
        "pytest's mark": pytest.mark.skipif(False, reason=""),
        "patch": mock.patch.object(sched, "time"),
        "context manager": contextlib.contextmanager(lambda: (yield))(),
        "atomic": transaction.atomic,
        "Pydantic": pydantic.validate_arguments,
        "weak reference to its own helper": with_helper,
        "csrf_exempt": csrf_exempt,
        "require_POST": require_POST,
        "click's option": click.option("--all"),
        "click's command without a group": click.command(),
        "cached signature": after(kept(functools.lru_cache(inspect.signature))),
        "wrapper with notes": lambda function: audited(*kept({function: []})),
        "flag in a dict": after(lambda function: kept({function: False})),
        "weak metadata": after(kept(weakref.WeakKeyDictionary()).setdefault),
        "finalizer": after(lambda function: weakref.finalize(function, int)),
        "name in a list": after(lambda function: kept(function.__name__)),
    }


# These are compiled from text, so no source file exists.
SHAPES = [
    "@lock\n@other\ndef pay(*args, **kwargs): pass",
    "@locked\n@other\ndef pay(*args, **kwargs): pass",
    "@locked_and_audited\n@other\ndef pay(*args, **kwargs): pass",
    "@audited\n@lock\n@audited\n@other\n@audited\ndef pay(*args, **kwargs):\n 'Pays.'\n pass",
    "def create():\n @lock\n @other\n def pay(*args, **kwargs): return pay\ncreate()",
    "class Wallet:\n @lock\n @other\n def pay(self, *args, **kwargs): pass",
]
if sys.version_info >= (3, 12):
    SHAPES.append("@lock\n@other\ndef pay[T](*args: T, **kwargs: T): pass")


def run(code: str, other: Function) -> None:
    filename = f"<{len(kept(alive))}>"
    types.FunctionType(compile(code, filename, "exec"), globals() | {"other": other})()


class Decorators(unittest.TestCase):
    def test_lock_above_a_registration_is_refused(self) -> None:
        for index, code in enumerate(SHAPES):
            for kind, other in list(registering().items())[:: 1 if index < 2 else 4]:
                with self.subTest(kind, code=code):
                    with self.assertRaisesRegex(pawl.UsageError, "pay would run without.*below"):
                        run(code, other)

    def test_registry_in_c_is_refused(self) -> None:
        for other in (atexit.register, after(functools.partial(signal.signal, signal.SIGUSR1))):
            with self.subTest(other), self.assertRaisesRegex(pawl.UsageError, "below"):
                run(SHAPES[0], other)

    def test_function_as_the_key_of_a_registry_is_refused(self) -> None:
        with self.assertRaisesRegex(pawl.UsageError, "below"):
            run(SHAPES[0], after(lambda function: kept({function: "daily"})))

    def test_registry_in_a_local_variable_is_refused(self) -> None:
        bus, handlers = Bus(), list[Function]()
        for other in (bus.on, after(handlers.append)):
            with self.subTest(other), self.assertRaisesRegex(pawl.UsageError, "below"):

                @lock
                @other
                def pay() -> None:
                    pass

    def test_lock_above_a_harmless_decorator_is_allowed(self) -> None:
        for code in SHAPES:
            for kind, other in harmless().items():
                with self.subTest(kind, code=code):
                    run(code, other)

    def test_lock_below_a_registration_is_allowed(self) -> None:
        for kind, other in registering().items():
            with self.subTest(kind):
                run("@other\n@lock\n@audited\ndef pay(*args, **kwargs): pass", other)

    def test_function_that_is_locked_after_its_definition_is_allowed(self) -> None:
        @after(kept)
        def pay() -> bool:
            return locks.inspect("k") is not None

        original, copy = pay, lock(pay)
        pay = lock(pay)
        self.assertEqual((original(), copy(), pay()), (False, True, True))

    def test_decorator_may_lock_another_function(self) -> None:
        run("@other\n@audited\ndef pay(): pass", lambda function: (lock(kept), function)[1])
        run("@after(lock(kept))\ndef pay(then=lock(kept)): pass", audited)
        run(SHAPES[0], lambda _: kept)

    def test_debugger_is_not_taken_for_a_registry(self) -> None:
        def trace(frame: types.FrameType, *_: object) -> Any:
            return trace if frame.f_locals is not None else None

        sys.settrace(trace)
        self.addCleanup(sys.settrace, None)
        for code in SHAPES:
            for other in (audited, marked):
                run(code, other)

    def test_heap_is_searched_only_for_a_suspect_and_only_once(self) -> None:
        def define(outer: Function) -> int:
            with mock.patch.object(gc, "get_referrers", side_effect=lambda *_: []) as search:

                @outer
                @audited
                def pay() -> None:
                    pass

            return search.call_count

        self.assertEqual([define(each) for each in (lock, locked, locked)], [0, 1, 0])


unittest.main()
