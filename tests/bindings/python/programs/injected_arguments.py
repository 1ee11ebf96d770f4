"""Puts the lock decorator above decorators that add or replace arguments."""

import functools
import unittest
from collections.abc import Callable
from typing import Any

import click
import django
from django.conf import settings

settings.configure(
    REST_FRAMEWORK={"UNAUTHENTICATED_USER": None, "DEFAULT_AUTHENTICATION_CLASSES": []}
)
django.setup()

from django.http import HttpResponse
from django.test import RequestFactory
from django.views import View
from rest_framework.decorators import api_view

import pawl

locks = pawl.Client("memory://")
Function = Callable[..., Any]
ADVICE = "before the decorators below it.*Put it below"


def name() -> str:
    return pawl.current_handle().name


def passing(*first: object, **added: object) -> Function:
    def decorate(function: Function) -> Function:
        return functools.wraps(function)(lambda *a, **k: function(*first, *a, **k, **added))

    return decorate


class Arguments(unittest.TestCase):
    def test_click_passes_its_context(self) -> None:
        def run(template: str) -> object:
            @click.command()
            @click.argument("shop")
            @locks.lock(template)
            @click.pass_context
            def reindex(context: click.Context, shop: str) -> str:
                return name()

            return reindex.main(["7"], standalone_mode=False)

        self.assertEqual([run("{{all}}"), run("shop:{shop}")], ["{all}", "shop:7"])
        with self.assertRaisesRegex(pawl.UsageError, f"'context'.*{ADVICE}"):
            run("{context.info_name}")

    def test_views_are_named_by_the_url_and_the_request(self) -> None:
        class Order(View):
            def get(self, request: object, pk: int) -> HttpResponse:
                return HttpResponse(name())

        @api_view(["GET"])
        def order(request: object, pk: int) -> HttpResponse:
            return HttpResponse(name())

        request = RequestFactory().get("/")
        for view in (Order.as_view(), order):
            for template, text in [("k", b"k"), ("{request.method}:{pk}", b"GET:7")]:
                self.assertEqual(locks.lock(template)(view)(request, pk=7).content, text)
        with self.assertRaisesRegex(pawl.UsageError, f"'data'.*{ADVICE}"):
            locks.lock("{request.data[pk]}")(order)(request, pk=7)

    def test_position_is_not_guessed(self) -> None:
        @passing("session")
        def pay(session: str, order: int, part: int = 1) -> str:
            return name()

        self.assertEqual(locks.lock("k")(pay)(7), "k")
        self.assertEqual(locks.lock("{order}:{part}")(pay)(order=7), "7:1")
        for template in ("{order}", "{session}", "{part}", lambda session, order: f"{order}"):
            with self.subTest(template), self.assertRaisesRegex(pawl.UsageError, ADVICE):
                locks.lock(template)(pay)(7)

    def test_added_keyword_leaves_the_positions(self) -> None:
        @passing(session="session")
        def pay(order: int, *, session: str) -> str:
            return name()

        self.assertEqual(locks.lock("order:{order}")(pay)(7), "order:7")
        with self.assertRaisesRegex(pawl.UsageError, f"'session'.*{ADVICE}"):
            locks.lock("{session}")(pay)(7)

    def test_wrapper_with_its_own_parameters_names_them(self) -> None:
        def pay(order: object, part: int = 1) -> str:
            return name()

        @functools.wraps(pay)
        def by_id(part: int, order_id: int) -> str:
            return pay(object(), part)

        self.assertEqual(locks.lock("{order_id}:{part}")(by_id)(2, 7), "7:2")

    def test_wrong_call_of_a_plain_function_is_a_type_error(self) -> None:
        for template in ("k", "{order}"):
            with self.assertRaises(TypeError):
                locks.lock(template)(lambda order: None)()


unittest.main()
