"""The shapes of FastAPI applications, on PostgreSQL. With the guide's block, each sells exactly
its stock or fails loudly. The shapes that oversell are those that the reference lists."""

import asyncio
import collections
import contextlib
import dataclasses
import threading

import anyio.to_thread
import httpx
import pydantic
import pytest
import sqlalchemy as sql
from fastapi import APIRouter, BackgroundTasks, Depends, FastAPI, HTTPException, Request
from python_binding import is_free
from sqlalchemy.orm import Session, declarative_base

import stores
from cases import await_true

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("fastapi")]

STOCK = 5
DEADLINE_S = 120
Base = declarative_base()


class Product(Base):
    __tablename__ = "products"
    id = sql.Column(sql.Integer, primary_key=True)
    stock = sql.Column(sql.Integer)


class Record(Base):
    __tablename__ = "records"
    id = sql.Column(sql.Integer, primary_key=True)
    kind = sql.Column(sql.String)


class Reply(pydantic.BaseModel):
    left: int


@dataclasses.dataclass
class Shape:
    outcome: object = "sells the stock"  # or "oversells", or what every buyer gets
    buyers: int = 8
    lock: str = "block"
    outer_commit: str = "dependency"
    sign_in: str = ""
    task: str = ""
    twist: str = ""


SHAPES = {
    "only the endpoint commits": Shape(outer_commit=""),
    "a dependency commits too": Shape(),
    "middleware commits too": Shape(outer_commit="middleware"),
    "more buyers than threads and connections": Shape(buyers=100),
    "sign-in": Shape(buyers=30, sign_in="parameter"),
    "sign-in on the router": Shape(sign_in="router"),
    "a task sends mail": Shape(task="mail"),
    "a task takes the lock": Shape(task="lock"),
    "a task takes the lock in a crowd": Shape(buyers=100, task="lock"),
    "a task writes to the request's session": Shape(task="session"),
    "a nested service": Shape(twist="nested"),
    "a read after the commit": Shape(buyers=100, twist="refresh"),
    "the lock is lost": Shape(503, twist="lost"),
    "the commit fails": Shape("IntegrityError", twist="conflict"),
    "decorator": Shape("UsageError", lock="decorator"),
    "decorator behind a copied scope": Shape("UsageError", lock="decorator", twist="copied scope"),
    "lock in a def dependency": Shape("UsageError", lock="dependency"),
    "no commit in the block": Shape(twist="no commit"),
    "sign-in that keeps its session": Shape("oversells", sign_in="router", twist="no close"),
}


class Shop:
    """Builds the application of a shape. In `async def`, threads stand in for an async driver."""

    def __init__(self, shape, client, engine):
        self.shape, self.client, self.engine = shape, client, engine
        self.lock = client.lock("stock", wait=DEADLINE_S)
        self.all_buyers = threading.Barrier(shape.buyers, timeout=DEADLINE_S)
        self.all_mails = threading.Barrier(STOCK, timeout=DEADLINE_S)

    def database(self, request: Request):
        if self.shape.outer_commit == "middleware":
            yield request.state.session
            return
        with Session(self.engine) as session:
            yield session
            if self.shape.outer_commit:
                session.commit()

    async def commit_in_middleware(self, request, call_next):
        with Session(self.engine) as request.state.session:
            response = await call_next(request)
            await asyncio.to_thread(request.state.session.commit)
            return response

    def sign_in(self, session):
        session.info["cached"] = session.get(Product, 1)
        if self.shape.twist == "no close":
            self.all_buyers.wait()
        else:
            session.close()

    def sell(self, session, handle):
        twist = self.shape.twist
        with contextlib.nullcontext() if twist == "no commit" else session:
            product = session.get(Product, 1)
            if product.stock < 1:
                raise HTTPException(410)
            product.stock = left = product.stock - 1
            session.add(Record(kind="sale", id=0 if twist == "conflict" else None))
            if twist == "lost":
                self.client.force_release("stock")
            handle.check()
            if twist != "no commit":
                session.commit()
            if twist == "refresh":
                session.refresh(product)
        return {"left": left}

    def run_task(self, session):
        if self.shape.task == "mail":
            self.all_mails.wait()  # The next buyers must be served meanwhile.
        if self.shape.task != "session":
            session = Session(self.engine)
        with self.lock if self.shape.task == "lock" else contextlib.nullcontext(), session:
            session.add(Record(kind="task"))
            session.commit()

    def hold(self):
        with self.lock:
            yield

    def build(self, is_async):
        from pawl.asgi import ErrorMiddleware

        shape, app, database = self.shape, FastAPI(), Depends(self.database)
        nested = self.lock if shape.twist == "nested" else contextlib.nullcontext()

        def sign_in(session=database):
            if shape.sign_in:
                self.sign_in(session)

        def add_task(tasks: BackgroundTasks, session=database):
            if shape.task:
                tasks.add_task(self.run_task, session)

        def buy(session=database, user=Depends(sign_in), task=Depends(add_task)):
            with self.lock as handle, nested:
                return self.sell(session, handle)

        async def buy_async(session=database, user=Depends(sign_in), task=Depends(add_task)):
            async with self.lock as handle, nested:
                work = asyncio.ensure_future(asyncio.to_thread(self.sell, session, handle))
                try:
                    return await asyncio.shield(work)
                finally:  # Unlike a driver, the thread does not stop at a cancellation.
                    await asyncio.wait([work])

        endpoint = buy_async if is_async else buy
        router = APIRouter(dependencies=[Depends(sign_in)] if shape.sign_in == "router" else [])
        router.add_api_route(
            "/",
            self.lock(endpoint) if shape.lock == "decorator" else endpoint,
            response_model=Reply,
            dependencies=[Depends(self.hold)] if shape.lock == "dependency" else [],
        )
        app.include_router(router)
        if shape.outer_commit == "middleware":
            app.middleware("http")(self.commit_in_middleware)
        if shape.twist == "copied scope":
            app.add_middleware(lambda app: lambda scope, *channels: app(dict(scope), *channels))
        app.add_middleware(ErrorMiddleware)
        return app


async def buy_at_once(app, buyers):
    """Count the statuses, and the names of the exceptions for which a server would send 500."""
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://a") as http:
        requests = [http.get("/") for _ in range(buyers)]
        replies = await asyncio.gather(*requests, return_exceptions=True)
    assert anyio.to_thread.current_default_thread_limiter().total_tokens == 40
    return collections.Counter(
        getattr(each, "status_code", type(each).__name__) for each in replies
    )


@pytest.fixture(scope="module")
def engine():
    with stores.create("postgresql") as server:
        engine = sql.create_engine(server.url)
        yield engine
        engine.dispose()


@pytest.mark.parametrize("is_async", [False, True], ids=["def", "async"])
@pytest.mark.parametrize("name", SHAPES)
def test_each_shape_has_its_outcome(client, engine, name, is_async):
    shape = SHAPES[name]
    Base.metadata.drop_all(engine)
    Base.metadata.create_all(engine)
    with Session(engine) as session, session.begin():
        session.add_all([Product(id=1, stock=STOCK), Record(id=0, kind="taken id")])

    replies = asyncio.run(buy_at_once(Shop(shape, client, engine).build(is_async), shape.buyers))

    expected = {
        "sells the stock": {200: STOCK, 410: shape.buyers - STOCK},
        "oversells": {200: shape.buyers},
    }
    assert replies == expected.get(shape.outcome, {shape.outcome: shape.buyers})
    with Session(engine) as session:
        records = collections.Counter(record.kind for record in session.query(Record))
    assert records["sale"] == replies[200]
    assert records["task"] == (replies[200] if shape.task else 0)
    await_true(lambda: is_free(client, "stock"), "the release")
