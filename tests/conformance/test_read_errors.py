"""A read has no effect, so its failure never says that it may have been executed."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from cases import await_true
from stores.base import Store


@pytest.mark.slow
@pytest.mark.parametrize("store", ["redis", "postgresql"], indirect=True)
def test_inspection_without_a_reply_reports_an_unreachable_store(
    store: Store, actor: Callable[[str], Any]
) -> None:
    client = actor(store.url)
    await_true(lambda: client.query("inspect", "k")[0] == "PAWL_ENOTLOCKED", "the connection")
    for member in store.members:
        member.pause()
    assert client.query("inspect", "k")[0] == "PAWL_ECONNECT"
