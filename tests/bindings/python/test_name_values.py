"""The values that a name template accepts."""

import collections
import dataclasses
import enum
import math
from datetime import date, datetime, time, timezone
from decimal import Decimal
from fractions import Fraction
from ipaddress import ip_address
from uuid import UUID

import pytest
from python_binding import is_free, pawl

Size = enum.IntEnum("Size", "SMALL")
Drink = enum.Enum("Drink", {"TEA": "tea"}, type=str)
Color = enum.Enum("Color", {"RED": 1, "CRIMSON": 1})
Access = enum.Flag("Access", "READ WRITE")
MOMENTS = [
    datetime.fromisoformat(text) for text in ("2025-01-01T20:00+00:00", "2025-01-02T04:00+08:00")
]


class Printable:
    def __str__(self):
        return "text"


@pytest.fixture(scope="module")
def client():
    with pawl.Client("memory://values") as opened:
        yield opened


def names(client, template, value):
    return client.lock(template)(lambda value: pawl.current_handle().names)(value)


@pytest.mark.parametrize(
    "template, values, expected",
    [
        ("{value}", [1, 1.0, True, Decimal("1.00"), Size.SMALL, "1"], "1"),
        ("{value!s}", [0, -0.0, Decimal("-0.00")], "0"),
        ("{value:05}", [100, 1e2, Decimal("1E+2")], "00100"),
        ("{value}", [1.5e-7, Decimal("1.50E-7")], "0.00000015"),
        ("{value}", [Decimal("1." + "1" * 40)], "1." + "1" * 40),
        ("{value}", ["tea", Drink.TEA], "tea"),
        ("{value}", [Color.RED, Color.CRIMSON], "RED"),
        ("{value}", [Access.READ | Access.WRITE], "3"),
        ("{value}", [b"az", bytearray(b"az"), memoryview(b"az")], "617A"),
        ("{value}", [UUID("A" * 32)], "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa"),
        ("{value}", MOMENTS, "2025-01-01T20:00:00Z"),
        ("{value:%Y-%m-%d}", [*MOMENTS, date(2025, 1, 1)], "2025-01-01"),
        ("{value}", [time(10, 0, 0, 500_000)], "10:00:00.5"),
        ("{value}", [ip_address("0::0:1")], "::1"),
        ("{value!s}", [Printable(), [Printable()]], "text"),
    ],
)
def test_equal_values_give_the_same_name(client, template, values, expected):
    assert {names(client, template, value) for value in values} == {(expected,)}


@pytest.mark.parametrize("collection", [list, tuple, set, collections.deque])
def test_collection_gives_one_lock_for_each_element(client, collection):
    @client.lock("order:{ids}")
    def free_orders(ids):
        return [number for number in (1, 2, 3) if is_free(client, f"order:{number}")]

    assert free_orders(collection([3, 1, 3.0] * 200)) == [2]


def test_empty_collection_in_one_of_several_names_is_no_error(client):
    @client.lock("stock:{skus}", "coupon:{coupons}")
    def buy(skus, coupons):
        return pawl.current_handle().names

    assert buy(["tea"], []) == ("stock:tea",)


def test_two_collections_give_every_combination(client):
    assert names(client, "{value[0]}{value[1]}", [["a", "b"], [1, 2]]) == ("a1", "a2", "b1", "b2")


@pytest.mark.parametrize(
    "template, value",
    [
        ("{value}", Printable()),
        ("{value}", Fraction(1, 2)),
        ("{value}", [object()]),
        ("{value!s}", [[1]]),
        ("{value!s}", {"id": 1}),
        ("{value!s}", iter([1])),
        ("{value!s}", Exception(object())),
        ("{value!s}", collections.namedtuple("Key", "id")(1)),
        ("{value!s}", dataclasses.make_dataclass("Order", ["id"])(1)),
        ("{value.lower}", "a"),
        ("{value!r}", 1),
        ("{value:{value}}", 1),
    ],
)
def test_value_without_a_stable_text_is_refused(client, template, value):
    with pytest.raises(pawl.UsageError, match="equal values") as raised:
        names(client, template, value)
    assert raised.value.http_status == 500


@pytest.mark.parametrize(
    "value",
    [
        [],
        [1, None],
        b"",
        range(257),
        math.nan,
        math.inf,
        Decimal("1e999999999"),
        time(1, tzinfo=timezone.utc),
        datetime.fromisoformat("0001-01-01T00:00+08:00"),
    ],
)
def test_value_that_a_client_can_get_wrong_is_an_invalid_name(client, value):
    with pytest.raises(pawl.InvalidLockName):
        names(client, "order:{value}", value)
