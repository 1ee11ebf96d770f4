"""Fixtures for the tests of the Python binding."""

import pytest


@pytest.fixture
def client(redis):
    from python_binding import pawl  # not at the top: it may skip, which only a test module can do

    with pawl.Client(redis.url) as opened:
        yield opened
