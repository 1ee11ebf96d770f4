"""./dev lint checks this with mypy. In strict mode, each `type: ignore` must hide a real error."""

import contextlib
import sqlite3
from datetime import timedelta

import pawl

locks = pawl.Client("memory://", lease=timedelta(seconds=10), max_hold=None)


@locks.lock("order:{order_id}")
def total(order_id: int) -> int:
    with locks.lock("stock", wait=0.5) as handle:
        pawl.Fence(handle).claim(sqlite3.connect(":memory:").cursor())
        return handle.token + order_id


async def token() -> int:
    async with locks.lock("stock") as handle:
        return handle.token


async def token_in_stack(stack: contextlib.AsyncExitStack) -> int:
    return (await stack.enter_async_context(locks.lock("stock"))).token


total("1")  # type: ignore[arg-type]
locks.lock("k", lease=None)  # type: ignore[arg-type]
locks.lock("k").try_acquire().release()  # type: ignore[union-attr]
