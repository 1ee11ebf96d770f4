"""Flash sales whose lock ends inside atomic(). Arguments: the URLs of the store and the database."""

import asyncio
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from asgiref.sync import async_to_sync, sync_to_async
from django.db import connection, transaction
from database_settings import run

import pawl

BUYERS, STOCK = 40, 20
clients = [pawl.Client(sys.argv[1], wait=60) for _ in range(2)]


def sell() -> None:
    if stock := run("SELECT stock FROM shelf"):
        run(f"UPDATE shelf SET stock = {stock - 1}, sold = sold + 1")


def reserve(lock: pawl.Lock) -> None:
    with lock:
        sell()


@async_to_sync
async def reserve_async(lock: pawl.Lock) -> None:
    async with lock:
        await sync_to_async(sell)()
    await asyncio.sleep(0)


def buy(number: int) -> None:
    with transaction.atomic():
        way(clients[number % 2].lock("stock"))
        time.sleep(0.005)  # lets the next holder read before this commit
    connection.close()


for way in (reserve, reserve_async):
    run("DROP TABLE IF EXISTS shelf")
    run(f"CREATE TABLE shelf AS SELECT {STOCK} AS stock, 0 AS sold")
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(buy, range(BUYERS)))
    assert (sold := run("SELECT sold FROM shelf")) == STOCK, f"{way} sold {sold}"
