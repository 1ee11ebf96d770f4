"""A Celery application. REDIS_SOCKET is the broker, the lock store and the data store."""

import os
import time

import celery
import redis

import pawl

SOCKET = os.environ["REDIS_SOCKET"]
app = celery.Celery(broker=f"redis+socket://{SOCKET}")
app.conf.broker_connection_retry_on_startup = True
locks = pawl.Client(f"redis+unix://{SOCKET}", wait=60)
data = redis.Redis(unix_socket_path=SOCKET)


@app.task(name="increment")
@locks.lock("counter:{name}")
def increment(name):
    value = int(data.get(name) or 0)
    time.sleep(0.01)
    with locks.lock(f"counter:{name}", wait=0):
        data.set(name, value + 1)
    data.incr("done")


@app.task(name="finish_job")
def finish_job(text):
    locks.release_detached(text)
