"""Settings as people save and type them are read correctly, or refused with the cause."""

import json
from pathlib import Path
from typing import Any

import pytest

from clitest import DENIED, USAGE, Redis, environment, pawl

DEAD = "redis://127.0.0.1:1"


def save(folder: Path, data: str | bytes) -> str:
    path = folder / "saved"
    path.write_bytes(data if isinstance(data, bytes) else data.encode())
    return str(path)


def settings(url: str | None, *words: str, **variables: str | None) -> dict[str, Any]:
    done = pawl(None, "doctor", "--json", *words, env=environment(url, **variables))
    assert done.out, done
    return dict(json.loads(done.out)["settings"])


@pytest.mark.parametrize(
    "text, prefix",
    [
        ("prefix = shop: # production\n", "shop:"),
        ("; old\n\t prefix\t=shop:\t#x", "shop:"),
        ('prefix = "shop:"# production\n', "shop:"),
        ("prefix = 'shop:' ; production\n", "shop:"),
        ('prefix = "a#b ;c:"\n', "a#b ;c:"),
        ("prefix = o'neil:\n", "o'neil:"),
        ("\ufeff# shop\r\n\ufeffprefix = shop:\r\n", "shop:"),
        ("# shop\rprefix = shop:\rquiet = no\r", "shop:"),
        ("prefix = 商店： # “生产”\u3000环境\n", "商店："),
        ("# 生产\nprefix = shop: # 生产\n".encode("gbk"), "shop:"),
    ],
)
def test_config_is_read(tmp_path: Path, text: str | bytes, prefix: str) -> None:
    done = pawl(None, "acl", "--json", "--config", save(tmp_path, text), code=0)
    assert json.loads(done.out)["keys"] == prefix + "*"


@pytest.mark.parametrize(
    "text, cause",
    [
        ("prefix = shop:# production", "comment"),
        ("prefix = shop:#production", "comment"),
        ("prefix = shop: ; production", "comment"),
        ("prefix = shop:;env=production", "comment"),
        ("prefix = shop: // production", "comment"),
        ("prefix = shop:；生产", "comment"),
        ("url = h,prefix=shop: ; production", "comment"),
        ("url = h,prefix=shop:# env=production", "comment"),
        ("url = h,prefix=shop:#production", "comment"),
        ("url = h,prefix=shop: // production", "comment"),
        ("url = redis://h?prefix=shop:;production", "comment"),
        ("url = file:///locks;production", "comment"),
        ("prefix = shop:\u00a0", "invisible"),
        ("prefix =\u3000shop:", "invisible"),
        ("prefix\u00a0= shop:", "invisible"),
        ("prefix = 'sh\u200bop:'", "invisible"),
        ("prefix = shop:\x1a", "invisible"),
        ("prefix = “shop:”", "quotes"),
        ("prefix = 「shop:」", "quotes"),
        ('prefix = "shop:', "quotes"),
        ('prefix = shop:"', "quotes"),
        ('prefix = "shop:" production', "quotes"),
        ('url = "Host=db";Database=shop', "quotes"),
        ("prefix = 商店:".encode("gbk"), "UTF-8"),
        ("prefix = shop:".encode("utf-16"), "UTF-8"),
        ("prefix = shop:".encode("utf-16-be"), "UTF-8"),
        ("[pawl]", "sections"),
        ("prefix: shop", "name = value"),
    ],
)
def test_ambiguous_config_line_is_refused(tmp_path: Path, text: str | bytes, cause: str) -> None:
    path = save(tmp_path, text)
    done = pawl(DEAD, "ls", "--config", path, code=USAGE)
    assert f"{path}:1: " in done.err and cause in done.err.replace(path, ""), done


@pytest.mark.parametrize(
    "address, shown",
    [
        ('Host=127.0.0.1; Port=1 ;Database=shop;Username=u;Password="a;b";', "127.0.0.1:1/shop"),
        ("127.0.0.1:1,password=a#b;c,defaultDatabase=2", "127.0.0.1:1/2"),
        ("127.0.0.1:1,prefix=a:,password=a#b", "127.0.0.1:1?prefix=a:"),
        ("Prefix=a:;Host=127.0.0.1;Port=1;Password=a#b", "127.0.0.1:1?prefix=a:"),
        ("redis://:a;b@127.0.0.1:1/2", "127.0.0.1:1/2"),
    ],
)
def test_address_in_a_config_needs_no_quotes(tmp_path: Path, address: str, shown: str) -> None:
    path = save(tmp_path, f"url = {address} # production\n")
    assert settings(None, "--config", path)["store"]["value"].endswith(":***@" + shown)


def test_large_wrong_file_is_refused_without_reading_all_of_it(tmp_path: Path) -> None:
    path = save(tmp_path, "".join(f"setting{n} = 1\n" for n in range(40000)))
    assert f"{path}:101: too many" in pawl(DEAD, "ls", "--config", path, code=USAGE).err


@pytest.mark.parametrize(
    "prefix, cause",
    [
        ("shop:\u00a0", "invisible"),
        ("商店\u200b:", "invisible"),
        ("shop: ", "space"),
        ('"shop:"', "quotes"),
        ("“商店:”", "quotes"),
        ("shop：", "U+FF1A"),
        ("my\u2013shop:", "U+2013"),
        ("sh\u043ep:", "U+043E"),
        ("SH\u041eP:", "U+041E"),
        ("「商店:」", "quotes"),
        ("\u2039shop:\u203a", "quotes"),
        ("『shop』:", "U+300E"),
    ],
)
def test_lookalike_prefix_is_refused_from_every_source(prefix: str, cause: str) -> None:
    encoded = "".join(f"%{byte:02X}" for byte in prefix.encode())
    for done in (
        pawl(DEAD, "ls", "--prefix", prefix),
        pawl(None, "ls", env=environment(DEAD, PAWL_PREFIX=prefix)),
        pawl(f"{DEAD}?prefix={encoded}", "ls"),
    ):
        assert done.code == USAGE and "the prefix" in done.err and cause in done.err, done


@pytest.mark.parametrize(
    "prefix",
    ["商店:", "商店（一）：", "shop：订单:", "оса:", "shop:оса:", "「商店」:", "café:", "a b:"],
)
def test_prefix_may_be_in_any_language(redis: Redis, prefix: str) -> None:
    pawl(redis, "acquire", "--lease", "30s", "--prefix", prefix, "k", code=0)
    assert redis("EXISTS", prefix + "k") == 1


@pytest.mark.parametrize(
    "address, cause",
    [
        ('"redis://:S3cret@127.0.0.1:1"', "quotes"),
        ("'127.0.0.1:1,password=S3cret'", "quotes"),
        ('"Host=127.0.0.1;Password=S3cret"', "quotes"),
        ("“file://{folder}”", "quotes"),
        ("redis://127.0.0.1:1\u200b", "invisible"),
        ("\ufeffredis://127.0.0.1:1", "invisible"),
        ("file://{folder}/locks\u00a0", "U+00A0"),
        ("etcd://127.0.0.1:1/locks\u200b", "U+200B"),
    ],
)
def test_damaged_address_is_refused(tmp_path: Path, address: str, cause: str) -> None:
    done = pawl(address.format(folder=tmp_path), "ls", code=USAGE)
    assert cause in done.err and "S3cret" not in done.err, done


@pytest.mark.parametrize(
    "password, data, cause",
    [
        ("S3cret", "\ufeffS3cret\r\n", None),
        ("S3cret ", "S3cret \n", None),
        ("S3cret", "S3cret\r\n".encode("utf-16"), "UTF-16"),
        ("S3cret", "S3cret".encode("utf-16-le"), "UTF-16"),
        ("S3cret", "S3cret".encode("utf-16-be"), "UTF-16"),
        ("S3cret", "S3cret \r\n", "the password begins or ends with a space"),
        ("S3cret", '"S3cret"\n', "the password is in quotes"),
        ("S3cret", "S3cret\u200b\n", "the password contains an invisible"),
        ("S3cret密码", "S3cret密码".encode("gbk"), "the password is not UTF-8"),
    ],
)
def test_password_file_works_or_names_the_cause(
    tmp_path: Path, password: str, data: str | bytes, cause: str | None
) -> None:
    with Redis() as redis:
        redis("CONFIG", "SET", "requirepass", password)
        for command in (["ls"], ["run", "k", "--", "true"]):
            done = pawl(redis, "--password-file", save(tmp_path, data), *command)
            assert (done.code == 0) == (cause is None), done
            assert (cause or "") in done.err and "S3cret" not in done.text, done


def test_plain_wrong_password_gets_no_hint(tmp_path: Path) -> None:
    with Redis("--requirepass", "right") as redis:
        done = pawl(redis, "ls", "--password-file", save(tmp_path, "wrong\r\n"), code=DENIED)
        assert "(the password" not in done.err, done


def test_password_in_an_address_may_have_any_character() -> None:
    assert settings("redis://:a\u00a0b@127.0.0.1:1")["store"]["value"] == "redis://:***@127.0.0.1:1"


@pytest.mark.parametrize(
    "duration, ms",
    [
        ("0.025s", 25),
        ("61.1s", 61100),
        ("1m1s500ms", 61500),
        (".5h", 1800000),
        ("0.00001h", 36),
        ("1d", 86400000),
        ("20MS", 20),
        ("0.5ms", None),
        ("1.5", None),
        ("1s5", None),
        ("1,5s", None),
    ],
)
def test_duration_means_the_same_everywhere(tmp_path: Path, duration: str, ms: int | None) -> None:
    """Each duration is out of range, so that the error shows how it was read."""
    for done in (
        pawl(f"{DEAD}?command_timeout={duration}", "ls"),
        pawl(DEAD, "ls", "--command-timeout", duration),
        pawl(DEAD, "ls", "--config", save(tmp_path, f"command-timeout = {duration}")),
    ):
        assert done.code == USAGE, done
        assert f" of {ms} ms" in done.err if ms else "duration" in done.err or "unit" in done.err


def test_doctor_shows_the_settings_and_their_sources(tmp_path: Path) -> None:
    path = save(tmp_path, "# shop\nurl = redis://:S3cret@127.0.0.1:1\nprefix = file:\n")
    assert settings(None, "--config", path) == {
        "store": {"value": "redis://:***@127.0.0.1:1", "source": f"{path}:2"},
        "prefix": {"value": "file:", "source": f"{path}:3"},
        "config": {"value": path, "source": "--config"},
    }
    assert settings(DEAD, PAWL_CONFIG=path, PAWL_PREFIX="商店:") == {
        "store": {"value": DEAD, "source": "PAWL_URL"},
        "prefix": {"value": "商店:", "source": "PAWL_PREFIX"},
        "config": {"value": path, "source": "PAWL_CONFIG"},
    }
    shown = settings(DEAD, "--url", DEAD + "/1", "--prefix", "", PAWL_PREFIX="a:")
    assert shown["store"] == {"value": DEAD + "/1", "source": "--url"}
    assert shown["prefix"] == {"value": None, "source": "--prefix"}
    shown = settings(None, REDIS_URL=DEAD + "?prefix=a%20b:")
    assert shown["prefix"] == {"value": "a b:", "source": "REDIS_URL"}
    text = pawl(None, "doctor", "--config", path).out
    assert f"store: redis://:***@127.0.0.1:1 (from {path}:2)" in text and "S3cret" not in text


def test_doctor_shows_the_default_config_file(tmp_path: Path) -> None:
    path = tmp_path / "pawl" / "config"
    path.parent.mkdir()
    path.write_text("quiet = no\n")
    shown = settings(DEAD, PAWL_CONFIG=None, XDG_CONFIG_HOME=str(tmp_path))
    assert shown["config"] == {"value": str(path), "source": "default"}
    assert shown["prefix"] == {"value": None, "source": "default"}


@pytest.mark.parametrize(
    "address",
    [
        *(f"{scheme}://app;S3cret:rest@127.0.0.1:1" for scheme in ("redis", "etcd", "zookeeper")),
        "127.0.0.1:1,password S3cret=rest",
        "etcd://127.0.0.1:1?passwordS3cret=rest",
    ],
)
def test_start_of_a_password_after_a_wrong_separator_is_not_shown(address: str) -> None:
    done = pawl(address, "doctor", "-v", "--connect-timeout", "200ms", code=2)
    assert "S3cret" not in done.text, done


@pytest.mark.parametrize("separator", [";", "%20", "%3A", "."])
def test_password_that_is_taken_for_a_user_name_is_not_shown(
    tmp_path: Path, separator: str
) -> None:
    with Redis("--requirepass", "right") as redis:
        url = redis.url.replace("://", f"://app{separator}S3cret@")
        for options in ([], ["--password-file", save(tmp_path, "old\n")]):
            for command in (["doctor"], ["ls"], ["run", "-n", "k", "--", "true"]):
                done = pawl(url, "-v", *options, *command)
                assert done.code != 0 and "S3cret" not in done.text, done
