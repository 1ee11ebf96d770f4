"""Flash sales whose lock ends before the commit. Arguments: the URLs of the store and the database."""

import asyncio
import itertools
import sys
import time
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx
from fastapi import Depends, FastAPI
from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import Session
from sqlalchemy_shop import (
    INSERT,
    IS_POSTGRESQL,
    count_sales,
    engine,
    new_async_engine,
    restock,
    sell,
)

import pawl
from pawl.asgi import ErrorMiddleware

BUYERS, STOCK = 20, 10
COMMIT_DELAY_S = 0.005  # lets the next holder read before the commit
clients = [pawl.Client(sys.argv[1], wait=60) for _ in range(2)]
locks = itertools.cycle([client.lock("stock") for client in clients])
async_engine, pool, app = new_async_engine(), ThreadPoolExecutor(8), FastAPI()
app.add_middleware(ErrorMiddleware)


def reserve(session: Session) -> None:
    with next(locks):
        sell(session)


async def reserve_async(session: AsyncSession) -> None:
    async with next(locks):
        await session.run_sync(sell)


def database() -> Iterator[Session]:
    with Session(engine) as session:
        yield session
        time.sleep(COMMIT_DELAY_S)
        session.commit()


async def async_database() -> AsyncIterator[AsyncSession]:
    async with AsyncSession(async_engine) as session, session.begin():
        yield session
        await asyncio.sleep(COMMIT_DELAY_S)


@app.post("/def")
def buy(session: Any = Depends(database)) -> None:
    reserve(session)


@app.post("/async")
async def buy_async(session: Any = Depends(async_database)) -> None:
    await reserve_async(session)


def in_session() -> None:
    with Session(engine) as session, session.begin():
        reserve(session)
        time.sleep(COMMIT_DELAY_S)


def in_connection() -> None:
    with engine.connect() as connection:
        with next(locks):
            if stock := connection.scalar(text("SELECT stock FROM items")):
                connection.execute(text(f"UPDATE items SET stock = {stock - 1}"))
                connection.execute(INSERT)
        time.sleep(COMMIT_DELAY_S)
        connection.commit()


async def in_async_session() -> None:
    async with AsyncSession(async_engine) as session:
        await reserve_async(session)
        await asyncio.sleep(COMMIT_DELAY_S)
        await session.commit()


async def in_awaited_thread() -> None:
    with Session(engine) as session:
        async with next(locks):
            await asyncio.get_running_loop().run_in_executor(pool, sell, session)
        await asyncio.sleep(COMMIT_DELAY_S)
        await asyncio.to_thread(session.commit)


async def in_steps_of_a_pool() -> None:
    """The thread that has locked serves the next buyer before the commit."""
    with Session(engine) as session:
        await asyncio.get_running_loop().run_in_executor(pool, reserve, session)
        await asyncio.sleep(COMMIT_DELAY_S)
        await asyncio.to_thread(session.commit)


async def main() -> None:
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://a") as http:
        ways = {
            "session": lambda: asyncio.to_thread(in_session),
            "connection": lambda: asyncio.to_thread(in_connection),
            "awaited thread": in_awaited_thread,
            "steps of a pool": in_steps_of_a_pool,
            "def endpoint": lambda: http.post("/def"),
        }
        if IS_POSTGRESQL:  # conda-forge has no current asyncio driver for MariaDB
            ways |= {
                "async session": in_async_session,
                "async endpoint": lambda: http.post("/async"),
            }
        sold = {}
        for name, way in ways.items():
            restock(STOCK)
            await asyncio.gather(*(way() for _ in range(BUYERS)))
            sold[name] = count_sales()
    await async_engine.dispose()
    assert sold == dict.fromkeys(ways, STOCK), sold


asyncio.run(main())
