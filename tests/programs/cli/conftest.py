"""Fixtures for the CLI tests."""

import tempfile

import pytest


@pytest.fixture
def redis():
    from clitest import Redis  # importable only after test collection

    with Redis() as server:
        yield server


@pytest.fixture
def top():
    """A temporary folder whose path is short and needs no quoting in a shell."""
    with tempfile.TemporaryDirectory(prefix="pawl-cli-") as path:
        yield path
