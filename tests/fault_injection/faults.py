"""What can go wrong: each fault is a generator that does it, yields (whom it hits, seconds), and
undoes it when it is resumed. One that yields again goes on as something else.

Whom: names like "w3" or "orders-0"; "all". A fault declared with voids=True breaks what one
server's promise never to grant twice depends on (docs/guarantees.md): two holders may follow from it,
and only from it. needs="server": one at a time of those that stop, fill or change the server."""
import os
import signal
import subprocess

from paths import BUILD, boot_ns
from world import LEASE_MS, signal_all, tree

LEASE_S = LEASE_MS / 1000
FAULTS = {}


class Kind:
    def __init__(self, name, run, weight, needs, voids):
        self.name, self.run, self.weight = name, run, weight
        self.needs, self.voids = needs, voids


class Refused(Exception):
    """This fault cannot be done now."""


def fault(weight=2, needs=None, voids=False):
    def keep(function):
        name = function.__name__.replace("_", " ")
        FAULTS[name] = Kind(name, function, weight, needs, voids)
        return function
    return keep


# ---- processes


@fault(weight=6)
def worker_stopped(n, rng):
    worker = rng.choice(n.world.workers)
    worker.signal(signal.SIGSTOP)
    yield f"w{worker.slot}", rng.uniform(0.2, 3) * LEASE_S
    worker.signal(signal.SIGCONT)


@fault(weight=5)
def worker_killed(n, rng):
    worker = rng.choice(n.world.workers)
    worker.kill()
    yield f"w{worker.slot}", rng.uniform(0, 2)
    worker.restart()


def run_pids(n, rng):
    runner = rng.choice(n.world.runners)
    pids = runner.pids()
    if not pids:
        raise Refused
    return runner.name, pids


@fault(weight=3)
def pawl_run_stopped(n, rng):
    name, pids = run_pids(n, rng)
    some = rng.choice([pids, [rng.choice(pids)]])
    signal_all(some, signal.SIGSTOP)
    yield name, rng.uniform(0.2, 2) * LEASE_S
    signal_all(some, signal.SIGCONT)


@fault(weight=3)
def pawl_run_killed(n, rng):
    name, pids = run_pids(n, rng)
    signal_all([rng.choice(pids)], signal.SIGKILL)
    yield name, 0


@fault()
def order_service_stopped(n, rng):
    i = rng.randrange(2)
    pid = n.world.orders.services[i].pid
    signal_all([pid], signal.SIGSTOP)
    yield f"orders-{i}", rng.uniform(0.2, 2) * LEASE_S
    signal_all([pid], signal.SIGCONT)


@fault(needs="orders")
def order_service_killed(n, rng):
    i = rng.randrange(2)
    n.world.orders.services[i].kill()
    yield f"orders-{i}", rng.uniform(0, 1)
    n.world.orders.restart(i)


@fault()
def fork_storm(n, rng):
    worker = rng.choice(n.world.workers)
    worker.signal(signal.SIGUSR1)
    yield f"w{worker.slot}", 1


@fault()
def signal_storm(n, rng):
    worker = rng.choice(n.world.workers)
    worker.signal(signal.SIGUSR2)
    yield f"w{worker.slot}", 1.2


@fault()
def processor_taken_away(n, rng):
    if n.starver is None:
        raise Refused
    worker = rng.choice(n.world.workers)
    pids = tree(worker.process.pid)
    n.starver.starve(pids)
    yield f"w{worker.slot}", rng.uniform(0.5, 2) * LEASE_S
    n.starver.feed(pids)


@fault(weight=1)
def crowd_killed(n, rng):
    """Many waiters of many processes die in one moment, with a lock among them."""
    del rng
    url = n.store.url()
    crowd = [subprocess.Popen([os.path.join(BUILD, "tests", "waiting", "actor"), url],
                              stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True)
             for _ in range(10)]
    for i, process in enumerate(crowd):
        process.stdin.write(f"line c{i}. {n.crowd // 10} always0 {LEASE_MS} 600000 30\n")
        process.stdin.flush()
    end_ns = boot_ns() + 5 * 10**9
    while n.store.n_waiting("always0") < 0.8 * n.crowd and boot_ns() < end_ns:
        pass
    n.crowds.append((boot_ns(), n.store.n_waiting("always0")))
    for process in crowd:
        process.kill()
    for process in crowd:
        process.wait()
        process.stdin.close()
    yield "waiters of always0", 2 * LEASE_S


# ---- the network


def relayed(n, rng, *begin, end=None, seconds=(0.1, 3)):
    i = rng.randrange(len(n.world.urls))
    way = rng.choice(["up", "down"])
    words = [way if word == "way" else word for word in begin]
    n.world.tell_relay(i, *words)
    yield " ".join(n.world.users_of_relay(i)), rng.uniform(*seconds)
    if end:
        n.world.tell_relay(i, *[way if word == "way" else word for word in end])


@fault(weight=3)
def one_way_held_back(n, rng):
    yield from relayed(n, rng, "hold", "way", 1, end=("hold", "way", 0))


@fault(weight=3)
def one_way_lost(n, rng):
    """A stream never goes on behind a gap: the connections end before anything passes again."""
    i = rng.randrange(len(n.world.urls))
    way = rng.choice(["up", "down"])
    n.world.tell_relay(i, "drop", way, 1)
    yield " ".join(n.world.users_of_relay(i)), rng.uniform(0.1, 3)
    n.world.tell_relay(i, "break")
    n.world.tell_relay(i, "drop", way, 0)


@fault(weight=3)
def slow_and_uneven(n, rng):
    yield from relayed(n, rng, "delay", "way", 1, rng.randrange(5, 200),
                       end=("delay", "way", 0, 0))


@fault(weight=4)
def cut_at_a_byte(n, rng):
    yield from relayed(n, rng, "cut", "way", rng.randrange(1, 400), seconds=(0.1, 0.1))


@fault(weight=4)
def answers_late_then_none(n, rng):
    """Who counts a lease from the arrival of an answer holds it for too long."""
    i = rng.randrange(len(n.world.urls))
    whom = " ".join(n.world.users_of_relay(i))
    n.world.tell_relay(i, "delay", "down", 200, 400)
    yield whom, 1
    n.world.tell_relay(i, "hold", "up", 1)
    yield whom, rng.uniform(1, 1.5) * LEASE_S
    n.world.tell_relay(i, "hold", "up", 0)
    n.world.tell_relay(i, "delay", "down", 0, 0)


@fault()
def connections_broken(n, rng):
    yield from relayed(n, rng, "break", seconds=(0.1, 0.1))


@fault()
def connections_refused(n, rng):
    i = rng.randrange(len(n.world.urls))
    n.world.tell_relay(i, "refuse", 1)
    n.world.tell_relay(i, "break")
    yield " ".join(n.world.users_of_relay(i)), rng.uniform(0.1, 3)
    n.world.tell_relay(i, "refuse", 0)


@fault(weight=3)
def requests_arrive_late(n, rng):
    """What is on its way stays there; the clients give up and connect anew; then it arrives."""
    yield from relayed(n, rng, "late", end=("pass",), seconds=(0.5, 4))


@fault(weight=3)
def request_repeated(n, rng):
    yield from relayed(n, rng, "replay", seconds=(1, 1))


@fault(weight=3)
def cable_pulled(n, rng):
    if n.world.cut_off is None:
        raise Refused
    n.world.cut_off.pull()
    yield "w7", rng.uniform(0.2, 3) * LEASE_S
    n.world.cut_off.plug()


# ---- the server


@fault(weight=3, needs="server")
def server_stopped(n, rng):
    n.store.pause()
    yield "all", rng.uniform(0.1, 2) * LEASE_S
    n.store.resume()


@fault(weight=3, needs="server")
def server_killed(n, rng):
    """The injector adds how it persisted to the name: only "always" keeps every grant."""
    n.store.kill()
    yield "all", rng.choice([0, 0.5, 2]) * LEASE_S
    n.start_store()


@fault(needs="server")
def disk_full(n, rng):
    if not n.store.own_disk or n.store.persistence == "none":
        raise Refused
    n.store.fill_disk()
    yield "all", rng.uniform(0.3, 2)
    n.store.free_disk()


@fault(needs="server")
def memory_full(n, rng):
    n.store.limit_memory(evict=False)
    yield "all", rng.uniform(0.1, 2)
    n.store.unlimit_memory()


@fault(weight=1, needs="server", voids=True)
def locks_evicted(n, rng):
    n.store.limit_memory(evict=True)
    yield "all", rng.uniform(0.1, 0.5)
    n.store.unlimit_memory()


@fault(needs="server")
def rights_taken_away(n, rng):
    n.store.forbid(rng.choice(["off", "no scripts", "other password"]))
    yield "all", rng.uniform(0.1, 2)
    n.store.allow()


@fault(needs="server", voids=True)
def clock_stepped_forward(n, rng):
    seconds = rng.uniform(0.5, 5)
    n.store.step_clock(seconds)
    yield "all", rng.uniform(0.5, 2) * LEASE_S
    n.store.step_clock(-seconds)


@fault(needs="server")
def clock_stepped_back(n, rng):
    """And forward again, which ends leases early as any step forward does: the injector knows."""
    seconds = rng.uniform(0.5, 5)
    n.store.step_clock(-seconds)
    yield "all", rng.uniform(0.5, 2) * LEASE_S
    n.store.step_clock(seconds)


@fault(needs="server")
def scripts_forgotten(n, rng):
    for _ in range(rng.randrange(1, 5)):
        n.store.forget_scripts()
    yield "all", 0
