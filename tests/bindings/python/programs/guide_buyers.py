"""Runs the guide's examples, in the module `guide`, under contention. Argument: a PostgreSQL URL."""

import sqlite3
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import django
import guide
from django.conf import settings
from django.db import connection, models, transaction
from fastapi.testclient import TestClient
from psycopg2.extensions import parse_dsn

options = parse_dsn(sys.argv[1])
database = {
    "ENGINE": "django.db.backends.postgresql",
    "NAME": options.pop("dbname"),
    "OPTIONS": options,
}
settings.configure(DATABASES={"default": database})
django.setup()


class Product(models.Model):
    sku = models.TextField(primary_key=True)
    stock = models.IntegerField()

    class Meta:
        app_label = "shop"


def in_parallel(function, arguments):
    with ThreadPoolExecutor(len(arguments)) as pool:
        return list(pool.map(function, arguments))


def order(path):
    return http.post(path, headers={"User-Id": "1"}).status_code


def buy(cart):
    try:
        with transaction.atomic():
            guide.buy(cart)
            time.sleep(0.02)  # lets the next buyer read old data if the lock has ended
        return True
    except ValueError as error:
        assert "sold out" in str(error)
        return False


db = sqlite3.connect("shop.db", isolation_level=None)
db.execute("UPDATE stock SET count = 5")
assert sum(in_parallel(guide.sell, ["tea"] * 20)) == 5

guide.Base.metadata.create_all(guide.engine)
with guide.Session(guide.engine) as session, session.begin():
    session.add_all(
        [guide.User(id=1), guide.Item(sku="tea", stock=5), guide.Item(sku="cup", stock=5)]
    )
with TestClient(guide.app) as http:
    for path in ("/buy/tea", "/flash-sale/cup"):
        assert sorted(in_parallel(order, [path] * 60)) == [200] * 5 + [410] * 55

guide.Product = Product
with connection.schema_editor() as editor:
    editor.create_model(Product)
Product.objects.bulk_create([Product("tea", 5), Product("cup", 100), Product("pot", 100)])
assert sum(in_parallel(buy, [["cup", "tea", "cup"], ["tea", "pot", "cup"]] * 10)) == 5
assert sum(product.stock for product in Product.objects.all()) == 190
