"""pawl gives a PostgreSQL address the same meaning as libpq and Npgsql do."""

import random
import subprocess
from pathlib import Path
from urllib.parse import quote

import pytest

from cases import BUILD
from url_parsers import N_GENERATED, corpus, parse_with_dotnet, password

COMPARED = [
    "user",
    "password",
    "dbname",
    "sslmode",
    "sslrootcert",
    "channel_binding",
    "application_name",
    "options",
    "passfile",
]


def meaning(hosts, settings):
    found = {name: settings[name] for name in COMPARED if settings.get(name)}
    for name in {"sslmode", "channel_binding"} & found.keys():
        found[name] = found[name].lower().replace("-", "")
    return {"hosts": hosts, **found}


def parse_with_pawl(strings, **environment):
    def describe(line):
        if "\t" not in line:
            return line
        settings = dict(item.split("=", 1) for item in line.split("\t"))
        return meaning(settings["hosts"].split(), settings)

    output = subprocess.check_output(
        [Path(BUILD, "tests/urls/describe")],
        encoding="utf-8",
        input="".join(f"{string}\n" for string in strings),
        env=environment,
    )
    return [describe(line) for line in output.splitlines()]


def parse_with_libpq(url):
    settings = pytest.importorskip("psycopg2.extensions").parse_dsn(url)
    hosts, ports = settings["host"].split(","), settings.get("port", "").split(",")
    if len(ports) == 1:
        ports *= len(hosts)
    return meaning([f"{host}:{port or 5432}" for host, port in zip(hosts, ports)], settings)


def assert_same_meaning(strings, expected):
    found = parse_with_pawl(strings)
    assert len(strings) == len(expected) == len(found) > 0
    assert [case for case in zip(strings, expected, found) if case[1] != case[2]] == []


def generate_hosts(rng):
    names = rng.sample(["db", "Pg-1.example.com", "10.0.0.7", "[::1]"], rng.randint(1, 3))
    return ",".join(name + rng.choice(["", f":{rng.randint(1, 65535)}"]) for name in names)


def generate_url(rng):
    secret = quote(password(rng, "=+/:@#%&?!$*(); "), safe=rng.choice(["", "=+:#&?!$*();"]))
    login = rng.choice(["", "app@", f"app:{secret}@", f"app%40shop:{secret}@"])
    query = rng.sample(
        [
            f"sslmode={rng.choice(['disable', 'prefer', 'require', 'verify-ca'])}",
            f"password={quote(password(rng, '=+/@%& '), safe='+/@')}",
            "user=other",
            "dbname=other",
            "port=6432",
            "application_name=a+b%20c",
            "connect_timeout=3",
            "keepalives_idle=30",
            "client_encoding=GBK",
        ],
        rng.randint(0, 4),
    )
    return (
        f"{rng.choice(['postgres', 'postgresql'])}://{login}{generate_hosts(rng)}"
        f"/{rng.choice(['', 'shop', 'my%2Fshop'])}?{'&'.join(query)}"
    ).rstrip("?")


def generate_string(rng):
    def write(value):
        mark = rng.choice("'\"")
        is_plain = value == value.strip().lstrip("=") and not set(value) & set(";'\"")
        return (
            value
            if is_plain and rng.random() < 0.7
            else mark + value.replace(mark, 2 * mark) + mark
        )

    choices = [
        (["Port"], "6432"),
        (["Database", "DB"], rng.choice(["shop", "my shop", ""])),
        (["Username", "User Name", "UserId", "User Id", "UID"], rng.choice(["app", "a@b"])),
        (["Password", "PSW", "PWD"], password(rng, "=+/:@#%&?,;'\"\\{} ")),
        (["SSL Mode", "SslMode"], rng.choice(["Disable", "prefer", "Require", "VerifyCA"])),
        (["Application Name", "ApplicationName"], "my app"),
        (["Timeout"], "300"),
        (["Command Timeout"], "0"),
        (["Maximum Pool Size", "MaxPoolSize"], "20"),
    ]
    options = [(["Host"], generate_hosts(rng)), *rng.choices(choices, k=rng.randint(0, 8))]
    rng.shuffle(options)
    space, case = rng.choice(["", " "]), rng.choice([str, str.lower, str.upper])
    return f"{space};{space}".join(
        f"{case(rng.choice(names))}{space}={space}{write(value)}" for names, value in options
    ) + rng.choice(["", ";", ";; "])


def test_libpq_agrees():
    rng = random.Random(1)
    urls = corpus("libpq") + [generate_url(rng) for _ in range(N_GENERATED)]
    assert_same_meaning(urls, [parse_with_libpq(url) for url in urls])


@pytest.mark.slow
@pytest.mark.xdist_group("parsers")
def test_npgsql_agrees():
    rng = random.Random(1)
    strings = corpus("Npgsql") + [generate_string(rng) for _ in range(N_GENERATED)]
    assert_same_meaning(
        strings,
        [meaning(settings["hosts"], settings) for settings in parse_with_dotnet("Npgsql", strings)],
    )


@pytest.mark.slow
@pytest.mark.xdist_group("parsers")
def test_every_npgsql_keyword_is_known():
    [defaults] = parse_with_dotnet("Npgsql.Keywords", ["list"])
    results = parse_with_pawl([f"{name}={value};Host=db" for name, value in defaults.items()])
    assert len(defaults) > 100
    refused = {
        name.replace(" ", "") for name, result in zip(defaults, results) if isinstance(result, str)
    }
    assert refused <= {"ReplicationMode"}  # Npgsql sets it internally


def test_npgsql_corpus_is_accepted():
    strings = [*corpus("Npgsql"), "Host=db;Multiplexing=true"]  # a keyword before Npgsql 11
    assert [result for result in parse_with_pawl(strings) if isinstance(result, str)] == []


@pytest.mark.parametrize(
    "address, environment, hosts",
    [
        ("postgresql:///shop", {}, ["/var/run/postgresql:5432"]),
        ("postgresql:///shop", {"PGHOST": "a,b", "PGPORT": "1,2"}, ["a:1", "b:2"]),
        ("postgresql://db/shop", {"PGHOST": "a", "PGPORT": "1"}, ["db:1"]),
        ("postgresql://db:2/shop", {"PGPORT": "1"}, ["db:2"]),
        ("postgresql://db/shop", {"PGHOSTADDR": "10.0.0.1"}, ["10.0.0.1:5432"]),
        ("postgresql:///shop", {"PGHOSTADDR": "10.0.0.1"}, ["10.0.0.1:5432"]),
        ("Host=db", {"PGPORT": "1"}, ["db:5432"]),
    ],
)
def test_missing_host_and_port_come_from_the_environment(address, environment, hosts):
    assert parse_with_pawl([address], **environment)[0]["hosts"] == hosts


@pytest.mark.parametrize("address", ["postgresql://db:1/shop", "Host=db"])
@pytest.mark.parametrize(
    "variable, value",
    [
        ("PGSERVICE", "shop"),
        ("PGGSSENCMODE", "require"),
        ("PGTARGETSESSIONATTRS", "standby"),
        ("PGSSLMODE", "verify"),
        ("PGSSLMINPROTOCOLVERSION", "1.3"),
    ],
)
def test_variable_that_cannot_be_honoured_is_refused(address, variable, value):
    assert variable in parse_with_pawl([address], **{variable: value})[0]


@pytest.mark.parametrize(
    "query, mode",
    [
        ("", "allow"),
        ("sslmode=require", "require"),
        ("tls=true", "verifyfull"),
        ("ca_file=a", "verifyfull"),
    ],
)
def test_address_overrides_the_environment(query, mode):
    assert parse_with_pawl([f"postgresql://db?{query}"], PGSSLMODE="allow")[0]["sslmode"] == mode


def test_socket_of_npgsql_is_not_silently_replaced():
    assert "PGHOSTADDR" in parse_with_pawl(["Host=/tmp"], PGHOSTADDR="10.0.0.1")[0]
