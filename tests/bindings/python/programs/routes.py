"""Puts the lock decorator above and below the routes of Flask and FastAPI, and Celery's tasks."""

import functools
import gc
import types
import unittest
from collections.abc import Callable
from typing import Any
from unittest import mock

import celery
import fastapi
import flask

import pawl

locks = pawl.Client("memory://")
lock = locks.lock("k")
Function = Callable[..., Any]


def audited(function: Function) -> Function:
    return functools.wraps(function)(lambda: function())


def locked(function: Function) -> Function:
    return locks.lock("k")(function)


class Shop(flask.Flask):
    pass


def route_decorators() -> dict[str, Function]:
    return {
        "Flask": flask.Flask("shop").route("/"),
        "subclass of Flask": Shop("shop").post("/"),
        "Blueprint": flask.Blueprint("shop", __name__).route("/"),
        "FastAPI": fastapi.FastAPI().post("/"),
        "APIRouter": fastapi.APIRouter().api_route(""),
        "websocket": fastapi.APIRouter().websocket("/"),
    }


# These are compiled from text, so no source file exists.
MISTAKES = [
    "@lock\n@route\ndef buy(): pass",
    "@lock\n@route\nasync def buy(): pass",
    "@locked\n@route\ndef buy(): pass",
    "@audited\n@lock\n@audited\n@route\n@audited\ndef buy(): pass",
    "@lock\n@route\n@lock\n@audited\ndef buy(): pass",
    "@route\ndef buy(): pass\nbuy = lock(buy)",
    "def create_app():\n @lock\n @route\n def buy(): pass\ncreate_app()",
    "class Views:\n @lock\n @route\n def buy(): pass",
]


class Routes(unittest.TestCase):
    def test_lock_above_a_route_is_refused(self) -> None:
        for code in MISTAKES:
            for kind, route in route_decorators().items():
                fix = "below" if "Flask" in kind or kind == "Blueprint" else "inside the endpoint"
                with self.subTest(kind, code=code):
                    with self.assertRaisesRegex(pawl.UsageError, f"buy would run without.*{fix}"):
                        types.FunctionType(
                            compile(code, "", "exec"), globals() | {"route": route}
                        )()

    def test_lock_below_a_route_covers_the_view(self) -> None:
        app, blueprint = flask.Flask("shop"), flask.Blueprint("cart", __name__)

        @app.route("/")
        @blueprint.route("/cart")
        @lock
        @audited
        def buy() -> str:
            return pawl.current_handle().name

        app.register_blueprint(blueprint)
        self.assertEqual([app.test_client().get(url).data for url in ("/", "/cart")], [b"k"] * 2)

    def test_lock_must_be_below_a_task(self) -> None:
        app = celery.Celery(broker="memory://")
        for task in (app.task, app.task(bind=True), celery.shared_task):
            with (
                self.subTest(task),
                self.assertRaisesRegex(pawl.UsageError, "export.*below the task"),
            ):

                @lock
                @task
                def export(*_: object) -> None:
                    pass

        @app.task
        @lock
        @audited
        def report() -> str:
            return pawl.current_handle().name

        self.assertEqual((report.apply().get(), lock(report)()), ("k", "k"))

    def test_locked_copy_of_a_view_is_allowed(self) -> None:
        for route in route_decorators().values():

            @route
            def report() -> bool:
                return locks.inspect("k") is not None

            job = lock(audited(report))
            self.assertEqual((report(), job(), lock(report)()), (False, True, True))

    def test_decorator_that_only_looks_like_a_route_is_allowed(self) -> None:
        mocked = mock.Mock(get=lambda _: audited)

        @lock
        @mocked.get("/")
        def fetch() -> str:
            return pawl.current_handle().name

        self.assertEqual(fetch(), "k")

    def test_repeated_replacement_does_not_search_the_heap(self) -> None:
        def define() -> int:
            def work() -> None:
                pass

            with mock.patch.object(gc, "get_referrers", wraps=gc.get_referrers) as search:
                work = lock(work)
            return search.call_count

        self.assertEqual([define(), define()], [1, 0])


unittest.main()
