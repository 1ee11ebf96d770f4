"""Runs the guide's examples under contention, in the project that test_guide.py has written."""

import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import django

django.setup()

import caching
import fenced
import shop
import transactions
import web
from django.core.cache import cache
from django.db import connection, transaction
from fastapi.testclient import TestClient
from store import views
from store.models import Product

import pawl


def in_parallel(function, arguments):
    with ThreadPoolExecutor(len(arguments)) as pool:
        return list(pool.map(function, arguments))


def order(path):
    return http.post(path).status_code


def buy(cart):
    try:
        with transaction.atomic():
            views.buy(cart)
            time.sleep(0.02)  # lets the next buyer read old data if the lock has ended
        return True
    except ValueError as error:
        assert "sold out" in str(error)
        return False


def sell_fenced(sku: str) -> bool:
    with closing(sqlite3.connect("shop.db", timeout=120)) as db:
        return fenced.sell(db, sku)


def compute() -> str:
    computed.append(True)
    time.sleep(0.05)  # lets the other callers miss the cache
    return "value"


with closing(sqlite3.connect("shop.db")) as db, db:
    pawl.Fence.create_table(db.cursor())
    db.execute("CREATE TABLE items AS SELECT 'tea' AS sku, 5 AS stock")
assert sum(in_parallel(sell_fenced, ["tea"] * 20)) == 5

with shop.Session.begin() as session:
    session.add_all(shop.Item(sku=sku, stock=5) for sku in ("tea", "cup", "pot"))
with TestClient(web.app) as http:
    for path in ("/buy/tea", "/flash-sale/cup"):
        assert sorted(in_parallel(order, [path] * 60)) == [200] * 5 + [410] * 55

with shop.Session.begin() as session:
    cached_before_the_lock = session.get(shop.Item, "pot")
    transactions.sell_two("pot")
    assert shop.sell(session, "pot") == 2

with connection.schema_editor() as editor:
    editor.create_model(Product)
Product.objects.bulk_create([Product("tea", 5), Product("cup", 100), Product("pot", 100)])
assert sum(in_parallel(buy, [["cup", "tea", "cup"], ["tea", "pot", "cup"]] * 10)) == 5
assert sum(product.stock for product in Product.objects.all()) == 190

computed: list[bool] = []
assert in_parallel(lambda key: caching.cached(cache, key, compute), ["key"] * 20) == ["value"] * 20
assert len(computed) == 1
