"""An application for compare.py. The same workloads run with pawl and with the SET NX recipe.

usage: compare_client.py LOCK URL FOLDER ROLE NUMBER

It appends a Record to FOLDER/history for everything that it sees. SIGTERM ends the workloads.
"""

import contextlib
import itertools
import json
import os
import signal
import sys
import threading
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pawl
import resp
from compare_record import NEW_CLIENT_WAIT_S, RECIPE, Record

# With less work, the hot locks of concurrent trials would leave their servers short of CPU.
HOT_WORK_S = 0.025
CHECK_INTERVAL_S = 0.1


class Recipe:
    """The usual Redis lock with a connection pool. It raises pawl's exceptions."""

    LEASE_MS = 30000
    RENEWAL_S = 10
    POLL_S = 0.05
    REPLY_TIMEOUT_S = 5
    IF_OWNER = """if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
                  return redis.call(ARGV[2], KEYS[1], unpack(ARGV, 3))"""

    def __init__(self, url):
        self.address = ("127.0.0.1", urllib.parse.urlsplit(url).port)
        self.idle = []

    def connection(self):
        with contextlib.suppress(IndexError):
            return self.idle.pop()
        return resp.Client(self.address, self.REPLY_TIMEOUT_S)

    def command(self, *words):
        """Like most Redis clients, it repeats a command if its connection was closed."""
        while True:
            try:
                connection = self.connection()
                with contextlib.suppress(ConnectionError):
                    reply = connection.command(*words)
                    self.idle.append(connection)
                    return reply
            except OSError as error:
                raise pawl.StoreError(str(error)) from None

    @contextlib.contextmanager
    def lock(self, name, wait=5):
        hold, deadline = RecipeHold(self, name), time.monotonic() + wait
        while not hold.try_acquire():
            if time.monotonic() >= deadline:
                raise pawl.LockBusy()
            time.sleep(self.POLL_S)
        threading.Thread(target=hold.keep_renewing, daemon=True).start()
        try:
            yield hold
        finally:
            hold.release()


class RecipeHold:
    def __init__(self, recipe, name):
        self.recipe, self.name, self.owner = recipe, name, os.urandom(16)
        self.released = threading.Event()
        self.expiry = 0

    def try_acquire(self):
        self.expiry = time.monotonic() + Recipe.LEASE_MS / 1000
        return self.recipe.command("SET", self.name, self.owner, "NX", "PX", Recipe.LEASE_MS)

    def if_owner(self, *command):
        return self.recipe.command("EVAL", Recipe.IF_OWNER, 1, self.name, self.owner, *command)

    def keep_renewing(self):
        pause_s = Recipe.RENEWAL_S
        while not self.released.wait(pause_s):
            expiry = time.monotonic() + Recipe.LEASE_MS / 1000
            try:
                self.expiry = expiry if self.if_owner("PEXPIRE", Recipe.LEASE_MS) else 0
                pause_s = Recipe.RENEWAL_S
            except pawl.StoreError:
                pause_s = Recipe.POLL_S

    def check(self):
        if time.monotonic() >= self.expiry:
            raise pawl.LockLost("the lease has ended")

    def release(self):
        self.released.set()
        self.if_owner("DEL")


class Application:
    def __init__(self, lock, url, folder):
        self.client = Recipe(url) if lock == RECIPE else pawl.Client(url)
        self.folder = folder
        self.history = (folder / "history").open("ab", buffering=0)
        self.stopped = threading.Event()

    def run_locked(self, workload, name, work, **options):
        def record(outcome, message=""):
            now = time.monotonic()
            fields = Record(workload, name, outcome, start or now, end or now, str(message))
            self.history.write(json.dumps(fields).encode() + b"\n")

        start = end = abort = None
        try:
            # On Cluster, the hash tag puts all locks on the shard that stalls.
            with self.client.lock("{k}" + name, **options) as hold:
                start = time.monotonic()
                record("granted")
                try:
                    work(hold)
                    hold.check()
                except pawl.Error as error:
                    abort = error
                end = time.monotonic()
        except pawl.LockBusy:
            record("timeout")
        except pawl.Error as error:
            if start and isinstance(error, pawl.LockLost):
                abort = abort or error
            else:
                record("error", error)
                time.sleep(Recipe.POLL_S)
        if start:
            record("aborted" if abort else "done", abort or "")

    def hot(self):
        def work(_):
            # Only one holder can delete the request for a freeze.
            with contextlib.suppress(FileNotFoundError):
                (self.folder / "freeze").unlink()
                signal.raise_signal(signal.SIGSTOP)
            time.sleep(HOT_WORK_S)

        # Without a pause, the recipe's holder would always get the lock again.
        while not self.stopped.wait(HOT_WORK_S):
            self.run_locked("hot", "hot", work)

    def unique(self, number):
        serials = itertools.count()
        while not self.stopped.wait(0.25):
            self.run_locked("unique", f"unique:{number}:{next(serials)}", lambda _: None)

    def long(self, number):
        def work(hold):
            while not self.stopped.wait(CHECK_INTERVAL_S):
                hold.check()

        self.run_locked("long", f"long:{number}", work, wait=NEW_CLIENT_WAIT_S)

    def contend(self, number):
        """Without this, the work of a long holder would have nothing to overlap with."""
        while not self.stopped.wait(1):
            self.run_locked("contender", f"long:{number}", lambda _: None, wait=0)

    def new(self, work_s):
        self.run_locked("new", "new", lambda _: time.sleep(work_s), wait=NEW_CLIENT_WAIT_S)

    def serve(self, number):
        """Start the long holder at once, and the other workloads on SIGUSR1."""
        with ThreadPoolExecutor(5) as pool:
            jobs = [pool.submit(self.long, number)]
            signal.sigwait([signal.SIGUSR1])
            # With two callers, the hot lock passes both within a client and between clients.
            jobs += [pool.submit(self.hot), pool.submit(self.hot)]
            jobs += [pool.submit(self.unique, number), pool.submit(self.contend, number ^ 1)]
            signal.sigwait([signal.SIGTERM])
            self.stopped.set()
        for job in jobs:
            job.result()


def main(lock, url, folder, role, number):
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1, signal.SIGTERM])
    application = Application(lock, url, Path(folder))
    {"serve": application.serve, "new": application.new}[role](int(number))


if __name__ == "__main__":
    main(*sys.argv[1:])
