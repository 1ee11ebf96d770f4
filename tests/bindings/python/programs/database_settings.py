"""Configures Django for the PostgreSQL or MariaDB database whose URL is the program's second argument."""

import sys
from typing import Any
from urllib.parse import parse_qs, urlparse

import django
from django.conf import settings
from django.db import connection

url = urlparse(sys.argv[2])
settings.configure(
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends." + ("mysql" if url.scheme == "mysql" else "postgresql"),
            "HOST": url.hostname or parse_qs(url.query)["unix_socket"][0],
            "PORT": url.port,
            "USER": url.username,
            "PASSWORD": url.password or "",
            "NAME": url.path[1:],
        }
    }
)
django.setup()


def run(sql: str) -> Any:
    """Return the first value of the statement's result, if it has one."""
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0] if cursor.description else None


def statement_that_kills_connection() -> str:
    if connection.vendor == "mysql":
        return f"KILL {run('SELECT connection_id()')}"
    return f"SELECT pg_terminate_backend({run('SELECT pg_backend_pid()')}, 60000)"
