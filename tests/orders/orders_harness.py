"""What the tests of the order API share: a private Redis, instances on free ports, requests.

Everything that is started dies with the test (PR_SET_PDEATHSIG) and is ended by its process id;
every folder is temporary. Nothing sleeps where it can wait for a condition."""
import http.client
import json
import os
import re
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import unittest

sys.path.append(os.path.realpath(os.path.join(__file__, "../../lib")))

import cases  # noqa: E402
from cases import BUILD, PATIENCE, SOURCE, await_true, die_with_parent  # noqa: E402,F401
from redis_server import RedisServer, free_port  # noqa: E402,F401

PROGRAM = os.environ.get("PAWL_ORDERS") or os.path.join(BUILD, "examples", "orders",
                                                        "pawl-orders")
JSON = {"Content-Type": "application/json"}


# Who started the tests may have had it ignored (nohup does), and an instance would inherit that.
signal.signal(signal.SIGHUP, signal.SIG_DFL)


def is_sanitized():
    """Sanitizers keep freed memory: its size says nothing then."""
    with open(PROGRAM, "rb") as program:
        text = program.read()
    return b"__asan_init" in text or b"__tsan_init" in text


class Redis(RedisServer):
    def command(self, *words):
        """The reply as Python: text, int, None or list. None as well while the server is down."""
        try:
            with self.client(timeout=5) as client:
                return as_text(client.command(*words))
        except OSError:
            return None


def as_text(reply):
    if isinstance(reply, list):
        return [as_text(part) for part in reply]
    return reply.decode("utf-8", "replace") if isinstance(reply, bytes) else reply


class Answer:
    def __init__(self, status, headers, body):
        self.status = status
        self.headers = headers
        self.body = body

    @property
    def json(self):
        return json.loads(self.body)

    @property
    def code(self):
        return self.json.get("code")

    def __repr__(self):
        return f"<{self.status} {self.body[:300]!r}>"


def fetch(port, method, path, body=None, headers=None, timeout=None):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout or PATIENCE)
    try:
        connection.request(method, path, body=body, headers=headers or {})
        reply = connection.getresponse()
        return Answer(reply.status, reply.headers, reply.read())
    finally:
        connection.close()


class Instance:
    """One pawl-orders. within: words before the command, which end in an exec of it."""

    def __init__(self, folder, redis, name, *args, port=0, env=None, nofile=None, within=()):
        self.nofile = nofile
        self.name = name
        self.db = os.path.join(folder, "orders.db")
        self.log_path = os.path.join(folder, name + ".log")
        self.command = [*within, PROGRAM, "--port", str(port), "--own-port", "0",
                        "--url", redis.url,
                        "--db", self.db, "--instance", name, *[str(a) for a in args]]
        self.env = env
        self.start()

    def start(self):
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(
                self.command, stdout=subprocess.PIPE, stderr=log, preexec_fn=self.prepare,
                env=dict(os.environ, **(self.env or {})))
        line = self.process.stdout.readline().decode()
        found = re.search(r" port=(\d+) own-port=(\d+) ", line)
        if not found:
            self.process.wait()
            raise AssertionError(f"{self.name} did not start: {line!r} {self.log()[-2000:]}")
        self.shared_port = int(found.group(1))
        self.port = int(found.group(2))

    def prepare(self):
        die_with_parent()
        os.setsid()  # as a service: without a terminal, also if the tests have one
        if self.nofile:
            resource.setrlimit(resource.RLIMIT_NOFILE, (self.nofile, self.nofile))

    def log(self):
        with open(self.log_path, encoding="utf-8", errors="replace") as log:
            return log.read()

    def get(self, path, **kwargs):
        return fetch(self.port, "GET", path, **kwargs)

    def submit(self, order, user="u001", headers=None, timeout=None, **fields):
        body = json.dumps(dict({"orderId": order, "userId": user}, **fields))
        return fetch(self.port, "POST", "/api/order/submit", body, dict(JSON, **(headers or {})),
                     timeout)

    def stock(self, sku="default"):
        return self.get("/api/stock/" + sku).json["quantity"]

    def metric(self, name):
        for line in self.get("/metrics").body.decode().splitlines():
            if line.startswith(name + " "):
                return float(line.split()[-1])
        return 0.0

    def entered(self, order, times=1):
        """Wait until the order's section was entered so often."""
        return await_true(lambda: self.log().count(f" enter order={order} ") >= times,
                          f"{order} enters {self.name}")

    def send_signal(self, number):
        self.process.send_signal(number)

    def is_running(self):
        return self.process.poll() is None

    def kill(self):
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait()
        self.process.stdout.close()

    def end(self):
        """TERM; it must end well, which also asks a sanitizer for its opinion."""
        if self.process.poll() is not None:
            self.process.stdout.close()
            return
        self.process.send_signal(signal.SIGCONT)
        try:
            code = self.terminate()
        except subprocess.TimeoutExpired:
            self.kill()
            raise AssertionError(f"{self.name} does not end:\n{self.log()[-3000:]}") from None
        self.process.stdout.close()
        if code != 0:
            raise AssertionError(f"{self.name} ended with {code}:\n{self.log()[-3000:]}")

    def terminate(self, limit=None):
        """TERM, then its exit code."""
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(limit or PATIENCE)


SECTION = re.compile(r"us=(\d+) INFO (\S+) (enter|leave) order=(\S+) .*? ?token=(\d+)(.*)")


def sections(instances, order=None):
    """Every (enter_us, leave_us, instance, order, token, rest of the leave line), by time."""
    events = []
    for instance in instances:
        for line in instance.log().splitlines():
            found = SECTION.search(line)
            if found and (order is None or found.group(4) == order):
                events.append((int(found.group(1)), found.group(2), found.group(3),
                               found.group(4), int(found.group(5)), found.group(6)))
    whole, begun = [], {}
    for us, name, what, about, token, rest in sorted(events):
        if what == "enter":
            begun[name, about, token] = us
        elif (name, about, token) in begun:
            whole.append((begun.pop((name, about, token)), us, name, about, token, rest))
    return sorted(whole)


def in_parallel(calls):
    """Run all calls at once; their results in order. An exception stands for its result."""
    results = [None] * len(calls)
    gate = threading.Barrier(len(calls))

    def run(i):
        gate.wait()
        try:
            results[i] = calls[i]()
        except Exception as error:  # a cut connection is a result here
            results[i] = error

    threads = [threading.Thread(target=run, args=(i,)) for i in range(len(calls))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return results


class Case(unittest.TestCase):
    """A test with a private Redis (self.redis) and a folder of its own."""

    def setUp(self):
        self.folder = tempfile.mkdtemp(prefix="pawl-orders-")
        self.addCleanup(shutil.rmtree, self.folder, True)
        self.redis = self.enterContext(Redis())
        self.instances = []

    def instance(self, *args, name=None, **kwargs):
        name = name or "t%d" % (len(self.instances) + 1)
        made = Instance(self.folder, self.redis, name, *args, **kwargs)
        self.instances.append(made)
        self.addCleanup(made.end)
        return made

    def lock_is_free(self, order, limit=None):
        await_true(lambda: self.redis.command("EXISTS", "order:" + order) == 0,
                   f"the lock of {order} is free", limit)

    def assert_problem(self, answer, status, code):
        self.assertEqual(answer.status, status, answer)
        self.assertEqual(answer.headers["Content-Type"], "application/problem+json", answer)
        self.assertEqual(answer.code, code, answer)
        self.assertTrue(answer.json["message"], answer)
        self.assertEqual(answer.json["status"], status, answer)
