"""Sells one item with a fence, step by step. test_fence.py describes the steps."""

import importlib
import json
import os

import pawl


def step(text):
    os.write(int(os.environ["STEPS_FD"]), text.encode())
    os.read(int(os.environ["STEPS_FD"]), 1)


database = importlib.import_module(os.environ["DRIVER"]).connect(
    **json.loads(os.environ["DATABASE"])
)
cursor = database.cursor()
pawl.Fence.create_table(cursor)
database.commit()
locks = pawl.Client(os.environ["PAWL_URL"], wait=60, lease=float(os.environ["LEASE_S"]))
fence = pawl.Fence(locks.lock("库存:tea").acquire())
try:
    step("locked")
    for _ in range(2):  # a nested call claims again, which changes no row
        fence.claim(cursor)
    database.commit()
    cursor.execute("SELECT quantity FROM stock")
    [(quantity,)] = cursor.fetchall()
    step(f"read {quantity}")
    cursor.execute(f"UPDATE stock SET quantity = {quantity - 1}")
    fence.check(cursor)
    step("checked")
    database.commit()
    step("committed")
except pawl.LockLost as error:
    database.rollback()
    step(error.reason)
