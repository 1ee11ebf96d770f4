"""The operations of features.py in Python, with asyncio, and with the command.

The peer of the Python binding is redis-py's Lock, and that of `pawl run` is flock. redis-py has no
other mode than exclusive, and flock has no semaphore.
"""

import asyncio
import contextlib
import functools
import itertools
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import pawl
import psycopg2
import redis
import redis.asyncio
import sqlalchemy
from cases import BUILD

PERMITS, WRITE_EVERY, TERM_S, WAIT_S = 5, 7, 0.002, 60
EXIT_BUSY = 246


class Call(NamedTuple):
    """One operation of a command. Its number is unique among all callers."""

    feature: str
    is_pawl: bool
    key: str
    size: int
    number: int

    @property
    def names(self) -> list[str]:
        if self.feature in ("try", "read-write", "semaphore", "leader"):
            return [self.key]
        count = self.size if self.feature == "multi-key" else 1
        return [f"{self.key}:{self.number}:{part}" for part in range(count)]

    @property
    def is_reader(self) -> bool:
        return self.feature == "read-write" and self.number % WRITE_EVERY != 0


class Threads:
    """Runs a command of features.py with one thread for each caller."""

    def operate(self, call: Call) -> None:
        raise NotImplementedError

    def run_callers(self, calls: Any, n_callers: int, end: float) -> int:
        """Return how many calls were complete at the time `end`."""

        def caller(_: int) -> int:
            for n_done, call in enumerate(calls):
                self.operate(call)
                if time.monotonic() >= end:
                    break
            return n_done

        with ThreadPoolExecutor(n_callers) as pool:
            return sum(pool.map(caller, range(n_callers)))

    def request(
        self, feature: str, library: str, key: str, n_callers: int, size: int, duration_ms: int
    ) -> list[int]:
        create = functools.partial(Call, feature, library == "pawl", key, size)
        start = time.monotonic()
        in_time = self.run_callers(
            map(create, itertools.count()), n_callers, start + duration_ms / 1000
        )
        return [in_time + n_callers, in_time, round((time.monotonic() - start) * 1e6)]


class Python(Threads):
    def __init__(self, client: pawl.Client, url: str, database_url: str) -> None:
        self.client, self.peer = client, redis.from_url(url)
        self.database = functools.cache(lambda: psycopg2.connect(database_url))
        self.engine = sqlalchemy.create_engine(
            "postgresql+psycopg2://", creator=lambda: psycopg2.connect(database_url), pool_size=8
        )

    def locks(self, call: Call) -> list[Any]:
        if not call.is_pawl:
            return [self.peer.lock(name, timeout=30) for name in call.names]
        limit = PERMITS if call.feature == "semaphore" else None
        wait = 0 if call.feature == "try" else WAIT_S
        return [self.client.lock(*call.names, wait=wait, shared=call.is_reader, limit=limit)]

    def operate(self, call: Call) -> None:
        if call.feature == "try":
            (lock,) = self.locks(call)
            assert not (lock.try_acquire() if call.is_pawl else lock.acquire(blocking=False))
        elif call.feature == "transaction":
            self.lock_in_transaction(call)
        elif call.feature == "fence":
            self.commit(call)
        elif call.feature == "inspect":
            assert self.client.inspect(call.key) if call.is_pawl else self.peer.hgetall(call.key)
        elif call.feature == "list":
            assert len(self.list_locks(call)) == call.size
        else:
            with contextlib.ExitStack() as stack:
                for lock in self.locks(call):
                    stack.enter_context(lock)
                if call.feature == "leader":
                    time.sleep(TERM_S)

    def lock_in_transaction(self, call: Call) -> None:
        """pawl keeps its lock until the commit. The peer's lock must enclose the transaction."""
        (lock,), nothing = self.locks(call), contextlib.nullcontext()
        outer, inner = (nothing, lock) if call.is_pawl else (lock, nothing)
        with outer, self.engine.begin() as connection, inner:
            connection.execute(sqlalchemy.text("INSERT INTO work DEFAULT VALUES"))

    def commit(self, call: Call) -> None:
        """Commit a write under pawl's lock. The baseline leaves out the fence."""
        with self.client.lock(*call.names) as handle, self.database() as connection:
            cursor = connection.cursor()
            if fence := pawl.Fence(handle) if call.is_pawl else None:
                fence.claim(cursor)
            cursor.execute("INSERT INTO work DEFAULT VALUES")
            if fence:
                fence.check(cursor)

    def list_locks(self, call: Call) -> list[Any]:
        if call.is_pawl:
            return list(self.client.list_locks(f"{call.key}*"))
        pipeline = self.peer.pipeline(transaction=False)
        for key in set(self.peer.scan_iter(f"{call.key}*", count=1000)):
            pipeline.hgetall(key)
        return list(pipeline.execute())


class Asyncio(Python):
    """Runs one task for each caller."""

    def __init__(self, client: pawl.Client, url: str) -> None:
        self.client, self.peer = client, redis.asyncio.from_url(url)
        self.loop = asyncio.new_event_loop()

    def close(self) -> None:
        self.loop.run_until_complete(self.peer.connection_pool.disconnect())
        self.loop.close()

    def run_callers(self, calls: Any, n_callers: int, end: float) -> int:
        async def caller() -> int:
            for n_done, call in enumerate(calls):
                await self.operate_async(call)
                if time.monotonic() >= end:
                    break
            return n_done

        tasks = [self.loop.create_task(caller()) for _ in range(n_callers)]
        return sum(self.loop.run_until_complete(asyncio.gather(*tasks)))

    async def operate_async(self, call: Call) -> None:
        if call.feature == "try":
            (lock,) = self.locks(call)
            assert not await (
                lock.try_acquire_async() if call.is_pawl else lock.acquire(blocking=False)
            )
        elif call.feature == "inspect":
            assert await (self.client.inspect_async if call.is_pawl else self.peer.hgetall)(
                call.key
            )
        else:
            async with contextlib.AsyncExitStack() as stack:
                for lock in self.locks(call):
                    await stack.enter_async_context(lock)
                if call.feature == "leader":
                    await asyncio.sleep(TERM_S)


class Command(Threads):
    """Starts one process for each operation. flock's files are in `folder`."""

    def __init__(self, url: str, folder: Path) -> None:
        self.pawl = [f"{BUILD}/bin/pawl", "--url", url]
        self.redis_cli, self.folder = ["redis-cli", "-u", url], folder

    def command_line(self, call: Call) -> list[str]:
        if call.feature == "inspect":
            program = [*self.pawl, "show"] if call.is_pawl else [*self.redis_cli, "HGETALL"]
            return [*program, call.key]
        if call.feature == "list":
            program = (
                [*self.pawl, "ls"] if call.is_pawl else [*self.redis_cli, "--scan", "--pattern"]
            )
            return [*program, f"{call.key}*"]
        options = ["-n"] if call.feature == "try" else ["-s"] if call.is_reader else []
        work = ["sleep", str(TERM_S)] if call.feature == "leader" else ["true"]
        if not call.is_pawl:
            return [
                "flock",
                "-E",
                str(EXIT_BUSY),
                *options,
                str(self.folder / call.names[0]),
                *work,
            ]
        if call.feature == "semaphore":
            options = ["--limit", str(PERMITS)]
        return [*self.pawl, "run", *options, *call.names, "--", *work]

    def operate(self, call: Call) -> None:
        done = subprocess.run(
            self.command_line(call), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=False
        )
        assert done.returncode == (EXIT_BUSY if call.feature == "try" else 0), done
