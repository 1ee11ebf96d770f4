"""A wrong separator in an address never reveals its password."""

import itertools
import re
import subprocess
from pathlib import Path

import pytest

from cases import BUILD

SECRET = "S3cret"
SEPARATORS = " ,;&?\u3000，；＆？"

COMMON = ["prefix=shop:", "name=web", "username=app", "connect_timeout=1s"]
REDIS = [*COMMON, "db=1", "ssl=false", "client_name=", "protocol=2"]
TLS = [*COMMON, "ca_file=ca.pem", "server_name=db"]
SENTINEL = [*REDIS, "sentinel_username=app", "sentinel_password_env=PW"]
POSTGRESQL = [*TLS, "dbname=shop", "port=1", "sslmode=require", "passfile=f", "require_auth=md5"]

# The start of an address, its separator, other options, and the ways to introduce a password.
FORMS = [
    *(
        (start, "&", options, ["password=", "PASSWORD="])
        for options, starts in [
            (REDIS, "redis://h? redis://h:1? valkey://h? redis+cluster://a,b? redlock://a,b,c?"),
            (REDIS, "redis:///r.sock? redis+unix:///r.sock? valkey+unix:///r.sock? unix:///r?"),
            (TLS, "rediss://h/1? valkeys://h? rediss+cluster://a? redlocks://a,b,c/1? etcds://h?"),
            (COMMON, "etcd://h? zookeeper://h/app? file:///locks? file:///C:/locks? memory://m?"),
        ]
        for start in starts.split()
    ),
    ("redis+sentinel://a,b/main?", "&", SENTINEL, ["password=", "sentinel_password="]),
    ("rediss+sentinel://a,b/main/1?", "&", TLS, ["password=", "sentinel_password="]),
    ("h,", ",", [*REDIS, "$INFO=", "abortConnect=false"], ["password=", " Password = "]),
    ("!/r.sock,", ",", REDIS, ["password="]),
    ("a:1,b,serviceName=main,", ",", SENTINEL, ["password=", "sentinelPassword\t="]),
    ("postgresql://app@db/shop?", "&", POSTGRESQL, ["password=", "sslpassword="]),
    ("postgres://%2Ftmp?", "&", POSTGRESQL, ["password="]),
    ("postgresql+asyncpg://db:1?", "&", POSTGRESQL, ["password="]),
    ("Host=db;", ";", POSTGRESQL, ["Password=", " Password = ", "Pwd=", "PSW=", "SSL Password="]),
    ("Server=db;Uid=app;", ";", ["Application Name=shop", "Pooling=true"], ["Pwd ="]),
]

every_form = pytest.mark.parametrize(
    "start, separator, options, keys", FORMS, ids=[form[0] for form in FORMS]
)


def redact(addresses):
    """Maps each address to its error, or to "ok" and all that a log may show of it."""
    output = subprocess.check_output(
        [Path(BUILD, "tests/urls/redact")], encoding="utf-8", input="\n".join(addresses)
    )
    return dict(zip(addresses, output.splitlines(), strict=True))


def correct_addresses(start, separator, options, keys, password):
    return [
        start + separator.join(items)
        for option, key in itertools.product(options, keys)
        for items in itertools.permutations([option, key + password])
    ]


@every_form
def test_wrong_separator_does_not_reveal_the_password(start, separator, options, keys):
    mistyped = [
        address[: found.start()] + wrong + address[found.end() :]
        for address in correct_addresses(start, separator, options, keys, SECRET)
        for found in re.finditer("[,;&?]", address)
        for wrong in SEPARATORS
    ]
    assert [address for address, shown in redact(mistyped).items() if SECRET in shown] == []


@every_form
def test_error_names_the_separator(start, separator, options, keys):
    mistyped = [
        start + option + wrong + key + SECRET
        for option, wrong, key in itertools.product(options, SEPARATORS, keys)
        if wrong != separator
    ]
    for address, shown in redact(mistyped).items():
        assert f"separate options with '{separator}'" in shown.replace("commas", "','"), address


@every_form
def test_password_may_look_like_an_option(start, separator, options, keys):
    for password in (SECRET, f"pwd={SECRET}", f"a，password={SECRET}"):
        addresses = correct_addresses(start, separator, options, keys, password)
        for address, shown in redact(addresses).items():
            assert shown.startswith("ok ") and SECRET not in shown, address


def test_full_width_equals_sign_does_not_hide_a_misplaced_password():
    [shown] = redact([f"h,serviceName=main，password＝{SECRET}"]).values()
    assert "inside another option's value" in shown


def test_full_width_colon_after_a_user_name_is_refused():
    addresses = [
        f"postgres://app：{SECRET}@db",
        f"postgresql+asyncpg://应用：{SECRET}@db:1/shop?sslmode=require",
        f"postgres://：{SECRET}@db",
        f"postgres://app%EF%BC%9A{SECRET}@db",
        f"postgres://app：{SECRET}:rest@db",
        f"postgres://db?user=app：{SECRET}",
        f"Host=db;Username=app：{SECRET}",
        f"redis://app：{SECRET}:rest@h",
        f"etcd://app：{SECRET}:rest@h",
    ]
    for address, shown in redact(addresses).items():
        assert "with ':' (ASCII)" in shown and SECRET not in shown, address


def test_user_name_may_be_chinese_and_password_may_have_a_full_width_colon():
    addresses = [
        "postgres://应用@db",
        f"postgres://应用（一）:a：{SECRET}@db",
        f"postgres://app@db?password=a：{SECRET}",
        f"Host=db;Username=应用;Password=a：{SECRET}",
        f"redis://应用:a：{SECRET}@h",
    ]
    for address, shown in redact(addresses).items():
        assert shown.startswith("ok ") and SECRET not in shown, address


def test_other_values_may_mention_a_password():
    addresses = [
        "h,prefix=reset-password:,password_file=/run/password",
        "h,password_env=REDIS_PWD,name=a=b",
        "redis://:pwd=a@h",
        "Host=db;Options=-c password_encryption=md5",
        "file:///env=test/pwd%3D1",
    ]
    for address, shown in redact(addresses).items():
        assert shown.startswith("ok "), address
