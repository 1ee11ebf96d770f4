"""pawl lease --metrics reads every valid spelling of a histogram."""

import json

import pytest

from clitest import USAGE, pawl

NAME = "pawl_lock_hold_duration_seconds_bucket"
BUCKETS = [("0.1", 1500000), ("2.5", 1900000), ("10", 2000000), ("+Inf", 2000000)]
RIGHT = (2000000, 100, 10000)


def histogram(form: str = 'NAME{le="LE"} COUNT') -> list[str]:
    return [
        form.replace("NAME", NAME)
        .replace("LE", bound)
        .replace("COUNT", str(count))
        .replace("FLOAT", f"{count:g}")
        + "\n"
        for bound, count in BUCKETS
    ]


def read(lines: list[str]) -> tuple[int, int, int]:
    done = pawl(None, "lease", "--json", "--metrics", "-", stdin="".join(lines).encode(), code=0)
    assert done.err == "", done
    report = json.loads(done.out)
    return report["holds"], report["p50_ms"], report["p99_ms"]


@pytest.mark.parametrize(
    "form",
    [
        'NAME{pawl_outcome="released",le="LE"} COUNT 1799136000000',
        'NAME{le="LE"} FLOAT\r',
        'NAME{role="api",le="LE",file="a"} COUNT',
        r'NAME{note="a, le=\"9\"} 7 \\",le="LE",} COUNT',
        'NAME{le="LE"} COUNT # {trace_id="1",le="3"} 0.5 1799136000.1',
        ' NAME { le = "LE" }\tCOUNT ',
        '\ufeffshop_NAME{le="LE"} COUNT',
        'pawl_lock_hold_duration_bucket{le="LE"} COUNT',
        '{"pawl.lock.hold.duration_seconds_bucket","pawl.outcome"="lost",le="LE"} COUNT',
        'pawl_client_hold_seconds_bucket{le="LE"} COUNT 1',
    ],
)
def test_sample_syntax(form: str) -> None:
    assert read(histogram(form)) == RIGHT


def test_series_may_be_unsorted_and_interleaved() -> None:
    lines = histogram('NAME{le="LE",host="a"} COUNT') + histogram('NAME{le="LE",host="b"} COUNT')
    assert read(sorted(lines)) == (4000000, 100, 10000)


def test_comments_and_other_histograms_are_ignored() -> None:
    others = ['pool_hold_seconds_bucket{le="60"} 9000000\n', f'# {NAME}{{le="60"}} 9000000\n']
    assert read(others + histogram()) == RIGHT


def test_holds_beyond_the_largest_bucket_are_reported() -> None:
    text = f'{NAME}{{le="1"}} 1\n{NAME}{{le="+Inf"}} 8\n'
    done = pawl(None, "lease", "--metrics", "-", stdin=text.encode(), code=0)
    assert "7 holds exceeded the largest bucket" in done.err, done


@pytest.mark.parametrize(
    "rest", ['{le="1"} 1,500', '{le="0,5"} 1', '{le="1"} NaN', '{le="1"}', '{le="1', "{} 1"]
)
def test_invalid_sample_is_refused(rest: str) -> None:
    done = pawl(None, "lease", "--metrics", "-", stdin=f"\n{NAME}{rest}".encode(), code=USAGE)
    assert "-:2: expected a sample" in done.err, done


def test_unusable_text_names_the_cause() -> None:
    utf16 = "".join(histogram()).encode("utf-16")
    assert "UTF-8" in pawl(None, "lease", "--metrics", "-", stdin=utf16, code=USAGE).err
    cr = "".join(histogram()).replace("\n", "\r").encode()
    assert "LF" in pawl(None, "lease", "--metrics", "-", stdin=cr, code=USAGE).err
    assert "histogram named" in pawl(None, "lease", "--metrics", "-", stdin=b"up 1\n", code=1).err
