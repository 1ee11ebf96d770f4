"""Runs a crowd of callers on one lock, as processes of drivers/crowd.c."""

import contextlib
import itertools
import json
import subprocess
import time

from cases import BUILD, DIES_WITH_PARENT
from peer_drivers import cpu_s, tree_cpu_s

name_numbers = itertools.count()


def start_process(url, name, mode, settings):
    return subprocess.Popen(
        [*DIES_WITH_PARENT, f"{BUILD}/bin/pawl-crowd", url, name, mode]
        + [f"{key}={float(value)}" for key, value in settings.items()],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )


def run(store, url, mode, n_processes, warmup_s, run_s, callers=0, rate=0, **settings):
    """Return one sample. `callers` and `rate` are totals, and `settings` are those of the driver.

    Grants and CPU time count from `warmup_s` on, and everything else from the start.
    """
    name = f"sku:{next(name_numbers)}"
    settings = {
        "callers": callers / n_processes,
        "rate": rate / n_processes,
        "warmup_ms": warmup_s * 1000,
        "run_ms": run_s * 1000,
        "held": 1,
        "bystander": True,
    } | settings
    with contextlib.ExitStack() as stack:
        processes = []
        for _ in range(n_processes):
            processes.append(stack.enter_context(start_process(url, name, mode, settings)))
            assert processes[-1].stdout.readline() == "ready\n"
            settings["bystander"] = False
        for process in processes:
            print(file=process.stdin, flush=True)
        time.sleep(warmup_s)
        start_cpu_s = cpu_s(*processes) + tree_cpu_s(*store.members)
        time.sleep(run_s - warmup_s)
        used_cpu_s = cpu_s(*processes) + tree_cpu_s(*store.members) - start_cpu_s
        replies = [json.loads(process.stdout.readline()) for process in processes]
        for process in processes:
            process.stdin.close()

    def values(key):
        return [reply[key] for reply in replies]

    free_ms = sorted(replies[0]["free_ms"]) or [0]
    return {
        "grants_s": sum(values("grants")) / (run_s - warmup_s),
        "cpu_us": used_cpu_s * 1e6 / max(sum(values("grants")), 1),
        "free_ms": free_ms[len(free_ms) * 99 // 100],
        **{key: sum(values(key)) for key in ("grants", "refused", "errors", "lost")},
        **{key: max(values(key)) for key in ("late_ms", "drain_ms")},
    }
