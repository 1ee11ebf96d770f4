"""Fixtures for the backend tests."""
import contextlib

import pytest

from waiting_harness import Actor


@pytest.fixture
def actor():
    with contextlib.ExitStack() as stack:
        def start(url):
            started = Actor(url)
            stack.callback(started.end)
            return started
        yield start
