"""A shop in the PostgreSQL or MariaDB database whose URL is the program's second argument."""

import sys
from typing import Any

from sqlalchemy import JSON, Column, Integer, create_engine, text
from sqlalchemy.engine import make_url
from sqlalchemy.ext.asyncio import AsyncEngine, create_async_engine
from sqlalchemy.orm import Session, declarative_base

URL = make_url(sys.argv[2])
IS_POSTGRESQL = URL.drivername != "mysql"
if IS_POSTGRESQL:
    URL = URL.set(drivername="postgresql+psycopg2", query={})
INSERT = text(f"INSERT INTO sales {'DEFAULT VALUES' if IS_POSTGRESQL else 'VALUES ()'}")
engine = create_engine(URL, future=True, pool_size=10)
Base: Any = declarative_base()


class Item(Base):
    __tablename__ = "items"
    id = Column(Integer, primary_key=True)
    stock = Column(Integer)


class Sale(Base):
    __tablename__ = "sales"
    id = Column(Integer, primary_key=True)


class Audit(Base):
    __tablename__ = "audit"
    id = Column(Integer, primary_key=True)
    details = Column(JSON)


def new_async_engine(**options: Any) -> AsyncEngine:
    return create_async_engine(URL.set(drivername="postgresql+asyncpg"), **options)


def restock(stock: int) -> None:
    with engine.begin() as connection:
        connection.execute(text("DELETE FROM sales"))
        connection.execute(text("DELETE FROM items"))
        connection.execute(Item.__table__.insert().values(id=1, stock=stock))


def count_sales() -> int:
    with engine.connect() as connection:
        return int(connection.scalar(text("SELECT count(*) FROM sales")))


def sell(session: Session) -> None:
    """Leave the changes unflushed."""
    item = session.get(Item, 1)
    if item.stock > 0:
        item.stock -= 1
        session.add(Sale())


Base.metadata.drop_all(engine)
Base.metadata.create_all(engine)
