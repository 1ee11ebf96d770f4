"""Inject faults into replicated stores and check the clients' history. Needs root."""
import argparse
import collections
import itertools
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "lib"))

import hold_checks as checks  # noqa: E402
import hold_client  # noqa: E402
from cases import BUILD, DIES_WITH_PARENT, SOURCE  # noqa: E402
from deployments import VARIANTS  # noqa: E402
from hold_checks import now  # noqa: E402
from stores.base import Member  # noqa: E402

CLIENTS = 3
PROGRESS_TIMEOUT_S = 60
Fault = collections.namedtuple("Fault", "name start")


class History:
    """Follows the clients' file. The record at a hold's release replaces that at its grant."""

    def __init__(self, path):
        self.path, self.offset, self.holds = path, 0, {}
        path.touch()

    def read(self):
        with self.path.open("rb") as file:
            file.seek(self.offset)
            for line in file.read().split(b"\n")[:-1]:
                self.offset += len(line) + 1
                hold = checks.Hold(**json.loads(line))
                self.holds[hold.client, hold.key, hold.start] = hold
        return self.holds.values()

    def await_progress(self, expected):
        since = now()
        while missing := checks.without_progress(self.read(), since, expected):
            assert now() < since + PROGRESS_TIMEOUT_S, f"no progress: {missing}"
            time.sleep(0.3)


def inject(deployment, history, faults, minutes):
    url, folder = deployment.store.url, history.path.parent
    for number in range(CLIENTS):
        client = Member([sys.executable, hold_client.__file__, number, url, history.path],
                        folder / f"client{number}.log", lambda: True,
                        {"PYTHONPATH": f"{SOURCE}/bindings/python",
                         "PAWL_LIBRARY": f"{BUILD}/lib/libpawl.so.0"})
        deployment.network.add(client)
        deployment.clients.append(client.start())
    expected = [*range(CLIENTS), *(key for keys, *_ in hold_client.workload(url) for key in keys)]
    history.await_progress(expected)
    end = now() + minutes * 60
    with (folder / "faults.log").open("w", buffering=1) as log:
        for name in itertools.takewhile(lambda _: now() < end, itertools.cycle(deployment.faults)):
            faults.append(Fault(name, now()))
            print(time.strftime("%T"), *faults[-1], file=log)
            getattr(deployment, name)()
            deployment.settle()
            history.await_progress(expected)
            time.sleep(random.uniform(0, 1))
    for client in deployment.clients:
        client.process.terminate()
    for client in deployment.clients:
        assert client.process.wait(PROGRESS_TIMEOUT_S) == 0, f"a client failed: see {client.log}"


def report(variant, holds, faults):
    """Print the result and return whether the guarantees held."""
    def cause(hold):
        return next((fault.name for fault in reversed(faults) if fault.start < hold.start), "start")

    doubles = list(checks.double_grants(holds))
    rejected, stale = checks.fenced_writes(holds)
    found = {"double grant": doubles, "token order": checks.token_regressions(holds),
             "stale write": stale}
    failures = [f"{kind} after {cause(hold)}:\n    {other}\n    {hold}"
                for kind, pairs in found.items() for hold, other in pairs
                if pairs is stale or cause(hold) not in VARIANTS[variant][2]]
    if variant.endswith("-unprotected") and not doubles:
        failures.append("expected a double grant with the protections off")
    causes = dict(collections.Counter(cause(hold) for hold, _ in doubles))
    print(f"{variant}: {len(faults)} faults, {len(holds)} grants, {rejected} writes fenced off, "
          f"{len(stale)} stale writes, {len(doubles)} double grants {causes or ''}",
          *failures[:10], sep="\n  ", flush=True)
    return not failures


def run(variant, options):
    random.seed(options.seed)
    folder = Path(tempfile.mkdtemp(prefix=f"pawl-faults-{variant}-"))
    kind, query, _ = VARIANTS[variant]
    history, faults, passed = History(folder / "history.jsonl"), [], False
    deployment = kind(folder / "store", query)
    try:
        deployment.store.start()
        inject(deployment, history, faults, options.minutes)
        passed = True
    finally:
        for member in deployment.clients + deployment.servers():
            member.kill()
        passed &= report(variant, [hold for hold in history.read() if hold.released], faults)
        if passed and not options.keep:
            shutil.rmtree(folder)
        else:
            print(f"{variant}: {'passed' if passed else 'FAILED'}; logs are in {folder}")
    return passed


def main():
    stores = [name for name in VARIANTS if not name.endswith("-unprotected")]
    parser = argparse.ArgumentParser(prog="./dev fault-injection", description=__doc__)
    parser.add_argument("--store", required=True, help="all, or some of " + ",".join(stores))
    parser.add_argument("--minutes", type=float, default=4)
    parser.add_argument("--seed", type=int, help="fixes the faults' victims and durations")
    parser.add_argument("--keep", action="store_true", help="keep the logs of a successful run")
    parser.add_argument("--unprotected", action="store_true",
                        help="also run with the protections off, and expect double grants")
    parser.add_argument("--in-namespace", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.in_namespace:
        return not run(options.in_namespace, options)
    names = stores if options.store == "all" else options.store.split(",")
    for name in set(names) - VARIANTS.keys():
        parser.error(f"--store {name}: expected all, or some of {','.join(stores)}")
    if os.geteuid() != 0:
        parser.error("--store needs root, to create network namespaces")
    if options.unprotected:
        names += [f"{name}-unprotected" for name in names if f"{name}-unprotected" in VARIANTS]
    runs = [subprocess.Popen([*DIES_WITH_PARENT, "unshare", "--net", sys.executable, *sys.argv,
                              "--in-namespace", name]) for name in names]
    failed = sum(process.wait() != 0 for process in runs)
    print(f"{len(runs) - failed} passed, {failed} failed")
    return failed > 0


if __name__ == "__main__":
    sys.exit(main())
