"""The clients: workers, `pawl run` loops and order services."""

import binascii
import collections
import contextlib
import http.client
import itertools
import json
import os
import random
import re
import subprocess
import threading
import time

from cases import BUILD, DIES_WITH_PARENT, SOURCE, await_true
from deployments import HOT_SHARD
from history import now
from stores.base import Member, free_port, process_tree

WORKER = f"{BUILD}/tests/faults/worker"
VALGRIND = [f"{SOURCE}/tools/valgrind.sh"] * (os.environ.get("PAWL_SANITIZE") == "valgrind")
CRASH = re.compile(
    r"Sanitizer|runtime error:|^==\d+== |[Aa]ssert(?!_held)|"
    r"double free|panic:|stack smashing|Segmentation|REDIS BUG REPORT"
)
STOCK = 10**9
LONG = f"{HOT_SHARD}long"

# One thread of a worker, or one task on its event loop.
#   api: blocking, async, or reopening (blocking, with its own client that it replaces regularly)
#   mode: exclusive, shared, semaphore, min-hold or multi-key. Skipped if the store lacks it.
#   name, n_names, rotate_s: it locks NAME.N.PERIOD, and PERIOD changes every rotate_s, if not 0
#   wait_ms, hold_ms, idle_ms: upper bounds of random durations
#   record_every: only every nth operation enters the history. Use 1 for a contended name.
Caller = collections.namedtuple(
    "Caller", "api mode name n_names rotate_s wait_ms hold_ms idle_ms record_every", defaults=[1]
)


def contending_callers(number, lease_ms):
    """Long holds make faults hit locks that have waiters. Rotating names keep some histories short
    enough for an exhaustive search.
    """
    api, idle_ms = "async" if number % 2 else "blocking", lease_ms // 6
    return [
        *[Caller("blocking", "exclusive", LONG, 3, 0, 8 * lease_ms, 3 * lease_ms, 100)] * 2,
        Caller(api, "exclusive", f"{HOT_SHARD}short", 1, 0, 3000, 40, idle_ms),
        *[Caller(api, "exclusive", "rotating", 2, 6, 3000, 40, idle_ms)] * 2,
        Caller("blocking", "shared", f"{HOT_SHARD}mixed", 1, 0, 3000, 400, 800),
        Caller("reopening", "multi-key", f"{HOT_SHARD}mixed", 1, 0, 3000, 200, 800),
        Caller("blocking", "semaphore", f"{HOT_SHARD}permits", 1, 0, 3000, lease_ms // 2, 800),
        Caller("blocking", "min-hold", f"{HOT_SHARD}cron", 1, 0, 3000, 100, 2000),
    ]


def soak_callers(number, lease_ms):
    """Most operations are uncontended, and only a sample of those is recorded."""
    return [
        *[
            Caller("async", "exclusive", f"own{number}-{i}", 16, 0, 0, 100, 2000, 10)
            for i in range(28)
        ],
        *[Caller("async", "exclusive", "contended", 8, 0, 5000, 400, 4000)] * 3,
        *[Caller("reopening", "exclusive", "contended", 8, 0, 5000, 400, 2000)] * 2,
        Caller("blocking", "exclusive", LONG, 3, 0, lease_ms, 3 * lease_ms, 2000),
    ]


def bad_output(text, secrets):
    for line in text.splitlines():
        if not secrets.isdisjoint(re.findall(r"[0-9a-zA-Z]+", line)):
            yield "a secret in the output"
        elif CRASH.search(line):
            yield line


def signal_all(pids, number):
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


class Client(Member):
    """A process that uses the store. Its standard output is part of the history."""

    relay = None
    restartable = True

    def __init__(self, workload, name):
        # glibc's per-thread caches grow for hours and would look like a leak.
        super().__init__(
            [],
            workload.folder / f"{name}.log",
            lambda: True,
            {"GLIBC_TUNABLES": "glibc.malloc.tcache_count=0"},
        )
        self.workload, self.name, self.generation = workload, name, 0
        self.rng = random.Random(f"{workload.seed} {name}")
        self.events = workload.folder / f"{name}.events"
        self.lease_ms = workload.deployment.lease_s * 1000
        self.url = self.env["PAWL_URL"] = workload.deployment.connect(self)
        self.network = workload.deployment.network
        if self.network:
            self.network.add(self)

    def spawn(self):
        self.generation += 1
        self.argv = [str(word) for word in self.command(f"{self.name}.{self.generation}")]
        with self.log.open("ab") as log, self.events.open("ab") as events:
            self.process = subprocess.Popen(
                DIES_WITH_PARENT + self.argv,
                stdin=subprocess.DEVNULL,
                stderr=log,
                env=self.env,
                stdout=log if isinstance(self, Service) else events,
                start_new_session=True,
                **self.options,
            )

    def kill(self):
        if self.process and not self.running:
            self.workload.record("problem crash", self.name, "exited with", self.process.returncode)
        super().kill()

    def stop(self):
        self.process.terminate()
        if code := self.process.wait(60 + 10 * self.lease_ms / 1000):
            self.workload.record("problem crash", self.name, "ended with", code)
        self.process = None


class Worker(Client):
    def __init__(self, workload, name, callers):
        super().__init__(workload, name)
        self.callers = [" ".join(map(str, caller)) for caller in callers]

    def command(self, process):
        return [
            *VALGRIND,
            WORKER,
            self.url,
            process,
            self.rng.randrange(1 << 30),
            self.lease_ms,
            *self.callers,
        ]

    def wait_ready(self):
        """Until then, a signal would end the process."""
        size, line = self.events.stat().st_size, f"opened {self.name}.{self.generation} ".encode()
        with self.events.open("rb") as file:
            await_true(
                lambda: file.seek(max(0, size - 10**6)) >= 0 and line in file.read(),
                f"the start of {self.name}",
                60,
            )


class Runner(Client):
    """`pawl run` in a loop."""

    def command(self, process):
        self.record("acquire", process, f"{HOT_SHARD}short.0.0 exclusive 2000 -")
        return [
            f"{BUILD}/bin/pawl",
            "run",
            "--wait",
            "2s",
            "--lease",
            f"{self.lease_ms}ms",
            "--grace",
            "200ms",
            f"{HOT_SHARD}short.0.0",
            "--",
            WORKER,
            process,
            self.rng.randrange(100),
        ]

    def record(self, *words):
        with self.events.open("a") as file:
            print(now(), *words, file=file)

    def loop(self):
        while not self.workload.stopping.wait(self.lease_ms / 10000):
            self.spawn()
            code, op = self.process.wait(), f"{self.name}.{self.generation}"
            self.record("release", op)
            self.record("released", op, "PAWL_OK" if code == 0 else code)
        self.process = None

    def await_pids(self):
        return list(process_tree(await_true(lambda: self.running and self.process, "pawl run").pid))


class Service(Client):
    """An order service. All share one database."""

    def command(self, _process):
        self.port = free_port()
        self.ready = lambda: self.request("GET", "/api/stock/default")[0]
        return [
            f"{BUILD}/bin/pawl-orders",
            "--port",
            0,
            "--own-port",
            self.port,
            "--url",
            self.url,
            "--db",
            self.workload.folder / "orders.db",
            "--instance",
            self.name,
            "--lease-ms",
            self.lease_ms,
            "--wait-ms",
            2000,
            "--work-ms",
            5,
            "--log-level",
            "warn",
            *["--stock", f"default={STOCK}"] * (self.generation == 1),
        ]

    def request(self, method, path, body=None):
        """Return the status and the decoded response. The status is 0 if there is no response."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=8)
        with (
            contextlib.closing(connection),
            contextlib.suppress(OSError, ValueError, http.client.HTTPException),
        ):
            connection.request(
                method, path, body and json.dumps(body), {"Content-Type": "application/json"}
            )
            response = connection.getresponse()
            return response.status, json.load(response)
        return 0, {}

    def submit(self, order):
        """Retry the order until it is placed, and return its token."""
        for _ in range(600):
            start = now()
            status, reply = self.request(
                "POST", "/api/order/submit", {"orderId": order, "userId": "u"}
            )
            self.workload.record("order", start, self.name, status)
            if status == 200:
                return reply["token"]
            if 0 < status < 500 and reply["code"] != "order_in_progress":
                break
            time.sleep(self.lease_ms / 20000)
        self.workload.record("problem order", order, "was not placed:", status, reply)
        return None


class Workload:
    """threads: a pool that outlives the processes, which die with the thread that started them."""

    def __init__(self, folder, deployment, seed, soak, threads):
        self.folder, self.deployment, self.seed, self.threads = folder, deployment, seed, threads
        self.events = (folder / "harness.events").open("ab", buffering=0)
        self.stopping = threading.Event()
        callers = soak_callers if soak else contending_callers
        self.workers = [
            Worker(self, f"worker{i}", callers(i, deployment.lease_s * 1000)) for i in range(4)
        ]
        self.runners = [Runner(self, f"run{i}") for i in range(0 if soak else 2)]
        self.services = [Service(self, f"orders{i}") for i in range(2)]
        self.clients = self.workers + self.runners + self.services
        self.observer = Worker(self, "observer", [])
        waiter = Caller("async", "exclusive", LONG, 1, 0, 60000, 60000, 500)
        self.crowd = Worker(self, "crowd", [waiter] * deployment.crowd)
        # Growth shows only in a process that lives for the whole run.
        self.lasting = self.workers[1:] + self.services if soak else []
        for client in self.lasting:
            client.restartable = False
        self.n_customers = 5 if soak else 1
        self.loops, self.orders = [], []

    def record(self, *words):
        self.events.write(" ".join(map(str, (now(), *words))).encode() + b"\n")

    def start(self):
        for client in [self.observer, *self.workers, *self.services]:
            client.start()
        self.loops = [self.threads.submit(runner.loop) for runner in self.runners]
        self.loops += [self.threads.submit(self.buy, i) for i in range(self.n_customers)]
        self.loops += self.deployment.start_own_clients(self)

    def buy(self, customer):
        """Send each order to all services at once."""
        for order in (f"c{customer}.{n}" for n in itertools.count()):
            # Each hash slot has a lasting token counter, so using all would look like a leak.
            if binascii.crc_hqx(f"order:{order}".encode(), 0) % 16384 >= 256:
                continue
            if self.stopping.wait(0.5):
                return
            self.orders.append(order)
            tokens = set(self.threads.map(lambda service: service.submit(order), self.services))
            if len(tokens) != 1:
                self.record("problem order", order, "was placed with the tokens", tokens)

    def stop(self):
        self.stopping.set()
        for loop in self.loops:
            loop.result()
        self.deployment.record_own_results(self)
        sold = STOCK - self.services[0].request("GET", "/api/stock/default")[1]["quantity"]
        if sold != len(self.orders):
            self.record("problem order", len(self.orders), "orders, but the stock fell by", sold)
        list(self.threads.map(Client.stop, [*self.workers, *self.services, self.observer]))

    def kill(self):
        self.stopping.set()
        for client in [*self.clients, self.observer, self.crowd]:
            Member.kill(client)
            if client.relay:
                client.relay.close()

    def scan_logs(self):
        logs = {path: self.deployment.secrets for path in self.folder.glob("*.log")}
        logs.update((server.log, set()) for server in self.deployment.servers())
        for path, secrets in logs.items():
            for problem in bad_output(path.read_text(errors="replace"), secrets):
                self.record("problem crash", f"{path.name}:", problem)
