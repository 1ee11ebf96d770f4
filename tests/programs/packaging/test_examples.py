"""Tests of the samples in examples/: they run against a real server and leave no lock behind."""

import os

from commands import BUILD, run
from redis_format import keys_left


def sample(name):
    return os.path.join(BUILD, "examples", name, name)


def test_hello_acquires_and_releases(redis):
    path = sample("hello")
    assert run(path, redis.url).startswith("lock acquired, fencing token ")
    assert keys_left(redis) == []


def test_hello_without_a_server_reports_the_address():
    out = run(sample("hello"), "redis+unix:///nonexistent/socket", ok=False)
    assert out.startswith("hello: ") and "/nonexistent/socket" in out, out


def test_epoll_jobs_run_one_at_a_time(redis):
    path = sample("epoll")
    lines = run(path, redis.url, timeout=30).splitlines()
    assert sorted(line[:11] for line in lines) == ["job 1 holds", "job 2 holds", "job 3 holds"]
    tokens = [int(line.split()[-1]) for line in lines]
    assert tokens == sorted(set(tokens)), lines
    assert keys_left(redis) == []
