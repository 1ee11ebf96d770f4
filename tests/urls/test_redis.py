"""pawl gives a connection string the same meaning as the client library that it was written for."""

import functools
import random
import re
import subprocess
from pathlib import Path
from urllib.parse import quote

import pytest

from cases import BUILD
from url_parsers import N_GENERATED, corpus, parse_with_dotnet, password

DOTNET_CLIENTS = ["StackExchange.Redis", "CSRedis", "FreeRedis"]


def parse_with_pawl(strings):
    def describe(line):
        if "\t" not in line:
            return line
        hosts, user, password, db, tls, service, prefix = line.split("\t")
        return {
            "hosts": hosts.split(),
            "user": user,
            "password": password,
            "db": int(db),
            "tls": tls == "1",
            "service": service,
            "prefix": prefix,
        }

    output = subprocess.check_output(
        [Path(BUILD, "tests/urls/describe")],
        text=True,
        input="".join(f"{string}\n" for string in strings),
    )
    return [describe(line) for line in output.splitlines()]


def parse_with_redis_py(strings):
    # Version 3 has no default host, and does not decode passwords.
    redis = pytest.importorskip("redis", minversion="4", reason="python3-redis is not installed")

    def describe(string):
        pool = redis.ConnectionPool.from_url(string)
        names = ("host", "port", "path", "db", "username", "password")
        conn = pool.connection_class(
            **{name: value for name, value in pool.connection_kwargs.items() if name in names}
        )
        return {
            "hosts": [getattr(conn, "path", None) or f"{conn.host}:{conn.port}"],
            "user": conn.username or "",
            "password": conn.password or "",
            "db": conn.db,
            "tls": isinstance(conn, redis.SSLConnection),
            "service": "",
            "prefix": "",
        }

    return [describe(string) for string in strings]


def assert_same_meaning(strings, parse):
    expected, found = parse(strings), parse_with_pawl(strings)
    assert len(strings) == len(expected) == len(found) > 0
    assert [case for case in zip(strings, expected, found) if case[1] != case[2]] == []


def generate_string(rng, client):
    """Only StackExchange.Redis has several hosts, and ignores spaces around values."""
    is_stackexchange = client == "StackExchange.Redis"
    names = ["cache", "Redis-1.example.com", "10.0.0.7", "my_host"]
    if is_stackexchange:
        names += ["[::1]", "[2001:db8::7]", "a.redis.cache.windows.net", "a.eu.redis.azure.net"]
    ports = [":6379", ":6380", ":10000", f":{rng.randint(1, 65535)}", *[""] * is_stackexchange]
    hosts = [
        name + rng.choice(ports)
        for name in rng.sample(names, rng.randint(1, 3) if is_stackexchange else 1)
    ]
    choices = [
        ("ssl", rng.choice(["true", "True", "false"])),
        ("defaultDatabase", rng.randint(1, 15)),
        ("name", "my app"),
        ("connectTimeout", rng.randint(1, 10 ** rng.randint(1, 8))),
        ("syncTimeout", rng.randint(1, 10 ** rng.randint(1, 8))),
    ]
    choices += [
        item.split("=")
        for string in corpus(client)
        for item in string.split(",")
        if re.fullmatch(r"(?i)(?!.*(user|password|ssl|database))[$\w ]+=.*", item)
    ]
    options = rng.sample(choices[:5], rng.randint(0, 5)) + rng.choices(choices, k=rng.randint(0, 6))
    if rng.random() < 0.7:
        options += [("password", password(rng, "=+/:@#%&?!$*()[]{}'\"\\"))] * rng.randint(1, 2)
        options += [("user", "app")] * rng.randint(0, 1)
    rng.shuffle(options)
    space = rng.choice(["", " "]) if is_stackexchange else ""
    case = rng.choice([str, str.lower, str.upper])
    items = [f"{case(name)}{space}={space}{value}" for name, value in options]
    for host in reversed(hosts):
        anywhere = is_stackexchange and re.search(r":\d+$", host) and len(hosts) == 1
        items.insert(rng.randint(0, len(items)) if anywhere else 0, host)
    return f",{space}".join(items)


def generate_url(rng):
    secret = password(rng, "=+/:@#%&?!$*() ")
    login = rng.choice(["", f":{quote(secret, safe='')}@", f"app:{quote(secret, safe=':@+=&')}@"])
    host = rng.choice(["cache", "10.0.0.7", "[::1]", ""]) + rng.choice(["", ":6380"])
    path, db = rng.choice([("", []), ("/", []), ("/7", []), ("", ["db=3"])])
    query = db + rng.sample(
        [
            "client_name=my+app",
            "retry_on_timeout=true",
            "max_connections=9",
            f"socket_timeout={rng.uniform(0, 99):.3f}",
            f"socket_connect_timeout={rng.uniform(0, 99):.1f}",
        ],
        rng.randint(0, 4),
    )
    return f"{rng.choice(['redis', 'rediss'])}://{login}{host}{path}?{'&'.join(query)}".rstrip("?")


@pytest.mark.slow
@pytest.mark.xdist_group("parsers")
@pytest.mark.parametrize("client", DOTNET_CLIENTS)
def test_dotnet_client_agrees(client):
    rng = random.Random(client)
    assert_same_meaning(
        corpus(client) + [generate_string(rng, client) for _ in range(N_GENERATED)],
        functools.partial(parse_with_dotnet, client),
    )


@pytest.mark.slow
@pytest.mark.xdist_group("parsers")
def test_every_option_of_stackexchange_redis_is_known():
    [names] = parse_with_dotnet("StackExchange.Redis.Keywords", ["list"])
    assert len(names) > 40
    refused = {
        name
        for name in names
        if all(
            isinstance(result, str)
            for result in parse_with_pawl(
                f"cache:6379,ssl=true,password=Pw1,serviceName=main,{name}={value}"
                for value in ("1", "false", "Tls12")
            )
        )
    }
    # The first two choose the route or the security settings. The Sentinel backend takes the
    # others, after the steps that parse_with_pawl() runs.
    assert refused == {"tunnel", "defaults", "sentinelUser", "sentinelPassword"}


def test_redis_py_agrees():
    rng = random.Random(1)
    assert_same_meaning(
        corpus("redis-py") + [generate_url(rng) for _ in range(N_GENERATED)], parse_with_redis_py
    )


@pytest.mark.parametrize("client", [*DOTNET_CLIENTS, "redis-py"])
def test_corpus_is_accepted(client):
    assert [result for result in parse_with_pawl(corpus(client)) if isinstance(result, str)] == []
