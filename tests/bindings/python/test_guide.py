"""Saves the Python guide's examples under the file names that they give, and runs that project."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from python_binding import examples, run_python

import stores

pytestmark = pytest.mark.slow

FILE_NAME = re.compile(r"# ([\w/]+\.py)")
BLOCKS = examples("docs/bindings/python.md")
# The files that the guide leaves to Django's startproject and startapp.
DJANGO_FILES = {
    "store/__init__.py": "",
    "store/models.py": """
from django.db import models

class Product(models.Model):
    sku = models.TextField(primary_key=True)
    stock = models.IntegerField()
""",
    "settings.py": """
import os
from psycopg2.extensions import parse_dsn

options = parse_dsn(os.environ["SHOP_DATABASE"])
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options
    }
}
INSTALLED_APPS = ["store"]
MIDDLEWARE = ["pawl.django.ErrorMiddleware"]
ROOT_URLCONF = "urls"
SECRET_KEY = "test"
""",
    "urls.py": """
from django.urls import path
from store.views import checkout

urlpatterns = [path("checkout/<int:cart_id>", checkout)]
""",
}


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[dict[str, Any]]:
    """The options with which run_python() runs a program in the guide's project."""
    files = dict(DJANGO_FILES)
    for code in BLOCKS:
        if name := FILE_NAME.match(code):
            files[name[1]] = files.get(name[1], "") + code
    [files["transactions.py"]] = (code for code in BLOCKS if "def sell_two" in code)
    if run_python("-c", "import sqlalchemy; print(sqlalchemy.__version__)").startswith("1."):
        files["test_shop.py"] = re.sub(r', join_transaction_mode="\w+"', "", files["test_shop.py"])
    (tmp_path / "store").mkdir()
    with stores.create("postgresql") as database:
        for path, code in files.items():
            address = database.url.partition("://")[2]
            (tmp_path / path).write_text(code.replace("localhost/shop", address))
        env = {
            "LOCK_URL": "memory://",
            "SHOP_DATABASE": database.url,
            "DJANGO_SETTINGS_MODULE": "settings",
        }
        run_python(
            "-c", "import shop; shop.Base.metadata.create_all(shop.engine)", cwd=tmp_path, env=env
        )
        yield {"cwd": tmp_path, "env": env}


def test_examples_outside_the_files_run(shop: dict[str, Any], redis: Any) -> None:
    shop["env"]["LOCK_URL"] = redis.url
    code = "".join(code for code in BLOCKS if not FILE_NAME.match(code) and "celery" not in code)
    run_python("-c", code + "import asyncio; asyncio.run(submit(1001))", **shop)


def test_fastapi_tests_pass_and_leave_nothing_behind(shop: dict[str, Any]) -> None:
    shop["env"]["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    twice = ["--keep-duplicates", "test_shop.py", "test_shop.py"]
    assert "8 passed" in run_python("-m", "pytest", *twice, **shop)


def test_django_tests_pass(shop: dict[str, Any]) -> None:
    assert "Ran 2 tests" in run_python("-m", "django", "test", "store", **shop)


def test_examples_sell_exactly_the_stock(shop: dict[str, Any], redis: Any) -> None:
    shop["env"]["LOCK_URL"] = redis.url
    locking = shop["cwd"] / "locking.py"
    locking.write_text(locking.read_text().replace("prefix=", "wait=120, prefix="))
    run_python("-m", "guide_buyers", **shop)
