#!/usr/bin/env python3
"""Checks the models with Spin: each design must hold, and each broken variant must be refuted.

The top of each model describes its variants. PAWL_TEST_FULL=1 selects larger state spaces."""

import os
import re
import shutil
import subprocess
import tempfile
import time

import pytest

HERE = os.path.dirname(os.path.abspath(__file__))
FULL = os.environ.get("PAWL_TEST_FULL") == "1"

# model: (size macros, [(variant macros, whether the properties must hold)])
MODELS = {
    "handoff": (
        ["TMAX=7" if FULL else "TMAX=5"],
        [
            ([], True),
            (["LIVE"], True),
            (["ARRIVAL"], False),
            (["UNCONFIRMED"], False),
            (["ANY_POSITION"], False),
            (["TWO_STEP_CANCEL"], False),
            (["RETRACT"], False),
            (["SAME_ID"], False),
            (["ANY_QUEUED"], False),
            (["LIVE", "NO_HEARTBEAT"], False),
        ],
    ),
    "lease": (
        ["TMAX=5", "ROUNDS=2" if FULL else "ROUNDS=1"],
        [
            ([], True),
            (["ARRIVAL"], False),
            (["NO_CLAIM"], False),
            (["NO_FENCE"], False),
            (["KEY_FENCE"], False),
        ],
    ),
    "exactly_once": (
        ["ATTEMPTS=3" if FULL else "ATTEMPTS=2"],
        [
            ([], True),
            (["COUNTER"], False),
            (["OWNER_ONLY"], False),
            (["NO_TOMB"], False),
            (["SHORT_TOMB"], False),
        ],
    ),
    "release": (
        [],
        [
            ([], True),
            (["REENTRY_STAYS_PLAIN"], False),
            (["EXTEND_STAYS_PLAIN"], False),
            (["EXISTS_FIRST"], False),
            (["TRUST_HDEL"], False),
            (["BARGING"], False),
            (["HDEL_AFTER_RECLAIM"], False),
        ],
    ),
    "recovery": (
        ["GRANTS=5" if FULL else "GRANTS=3"],
        [
            ([], True),
            (["PARTITION", "ACKS"], True),
            (["PARTITION", "ACKS", "NO_RECOVERY", "NO_RESTART"], True),
            (["NO_RECOVERY", "NO_RESTART"], False),
            (["NO_RECOVERY", "ACKS"], False),
            (["PARTITION"], False),
            (["PARTITION", "ACKS", "GRANT_ACKS"], False),
            (["LONG_LEASE"], False),
            (["REENTER"], False),
            (["LATE"], False),
            (["PLAIN_RENEW"], False),
        ],
    ),
    "short_wait": (
        [],
        [
            ([], True),
            (["NO_WAIT"], False),
            (["FROZEN"], False),
            (["NO_EVIDENCE"], False),
            (["NO_RECLAIM"], False),
            (["OLD_EXPIRY"], False),
            (["OLD_CHECK"], False),
            (["LIFETIME"], False),
            (["LATE_RENEWAL"], False),
            (["FROZEN", "WITNESS"], True),
            (["FROZEN", "WITNESS", "FIXED_PERIOD"], False),
            (["SLOW"], True),
            (["SLOW", "NO_PROLONG"], False),
        ],
    ),
    "eviction_group": ([], [([], True), (["NO_LASTING"], False), (["NO_FOLLOW"], False)]),
    "eviction": (
        [],
        [
            ([], True),
            (["NO_LEDGER"], False),
            (["NO_WAIT"], False),
            (["NO_CLAIM"], False),
            (["NO_RELIST"], False),
            (["NO_UNLIST"], False),
            (["NO_LASTING"], False),
            (["NO_RESTORE"], False),
            (["EARLY_END"], False),
            (["EARLY_PRUNE"], False),
        ],
    ),
    "reentry": (
        ["TMAX=8" if FULL else "TMAX=5"],
        [
            ([], True),
            (["OUTER_RELEASES"], False),
            (["ONLY_OUTER"], False),
            (["FORGETS_DETACH"], False),
            (["NESTS_LATE"], False),
            (["OWN_DEADLINE"], False),
        ],
    ),
    "failover": (
        ["SERVERS_THAT_RESTART=2" if FULL else "SERVERS_THAT_RESTART=1"],
        [
            ([], True),
            (["NO_MARGIN"], False),
            (["EARLY_RECLAIM"], False),
            (["UPTIME"], False),
            (["ONE_SENTINEL"], False),
            (["NO_EPOCH"], False),
            (["FROM_PROMOTION"], False),
            (["SAME_RUN_ID"], False),
            (["CLUSTER"], True),
            (["CLUSTER", "NO_MARGIN"], False),
            (["CLUSTER", "UPTIME"], False),
            (["CLUSTER", "SHORT_PERIOD"], False),
            (["CLUSTER", "REPLICA_ACKS", "NO_MARKER"], False),
            (["CLUSTER", "TRUST_PROMOTION"], False),
            (["CLUSTER", "NO_PAUSE_CHECK"], False),
            (["CLUSTER", "TRUST_NEW_PONG"], False),
            (["CLUSTER", "NO_CONTACT_CHECK"], False),
            (["CLUSTER", "TRUST_RESTART"], False),
            (["CLUSTER", "NO_DELAY"], False),
            (["CLUSTER", "UNANNOUNCED"], False),
            (["CLUSTER", "TRUST_OLD_FLAG"], False),
            (["CLUSTER", "NO_EPOCH"], False),
            (["CLUSTER", "FLAPPING"], False),
            (["CLUSTER", "FLAPPING", "REPLICA_ACKS"], True),
        ],
    ),
    "trust": (
        [],
        [
            ([], True),
            (["BY_ADDRESS"], False),
            (["ANY_SUCCESSOR"], False),
            (["FROM_SWITCH"], False),
            (["EARLY_START"], False),
            (["UPTIME"], False),
            (["NO_EXPIRY"], False),
            (["DNS"], True),
            (["DNS", "NO_EXPIRY"], False),
            (["CLUSTER"], True),
            (["CLUSTER", "ANY_MEMBER"], False),
            (["CLUSTER", "ANY_MAP"], False),
            (["CLUSTER", "ANY_SEED"], False),
            (["CLUSTER", "NO_WAIT"], False),
        ],
    ),
    "migration": (
        [],
        [
            ([], True),
            (["REACH"], False),
            (["ANY_COUNT"], False),
            (["ANY_SLOTS"], False),
            (["SLOTS_FIRST"], False),
        ],
    ),
    "switchover": (
        [],
        [
            ([], True),
            (["REACH"], False),
            (["FULL_SYNC"], False),
            (["NO_RUN_ID"], False),
            (["ANY_EPOCH"], False),
            (["FORGET_WAIT"], False),
            (["KEEP_WITNESS"], False),
        ],
    ),
    "marker": (
        ["MOVES=4" if FULL else "MOVES=3"],
        [
            ([], True),
            (["ANY_AUTHOR"], False),
            (["FIRST_OWN"], False),
            (["NEWEST_OF_ANY"], False),
            (["AMEND_FIRST"], False),
            (["NO_FLUSH_CHECK"], False),
            (["ANY_WITNESS"], False),
            (["ALL_LEAVE"], False),
        ],
    ),
    "watchdog": (
        ["TMAX=30" if FULL else "TMAX=16"],
        [
            ([], True),
            (["OUTLIVES"], False),
            (["STOPS"], False),
            (["FORK_RENEWS"], False),
            (["FORK_RELEASES"], False),
        ],
    ),
}


def run(command, folder):
    return subprocess.run(
        command,
        cwd=folder,
        stdin=subprocess.DEVNULL,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        check=True,
    ).stdout


def number(regex, text):
    match = re.search(regex, text, re.M)
    return int(float(match[1])) if match else 0


def search(model, flags, live):
    """Build and run the verifier, and return its output."""
    with tempfile.TemporaryDirectory(prefix="pawl-model-") as folder:
        shutil.copy(os.path.join(HERE, model + ".pml"), folder)
        run(["spin", *flags, "-a", model + ".pml"], folder)
        run(
            [
                os.environ.get("CC", "cc"),
                "-O0" if model in ("recovery", "release", "failover", "trust", "marker") else "-O2",
                "-DMEMLIM=1500",
                "-DCOLLAPSE",
                *([] if live else ["-DSAFETY", "-DNOCLAIM"]),
                "-o",
                "pan",
                "pan.c",
            ],
            folder,
        )
        return run(["./pan", "-m100000", *(["-a", "-f"] if live else [])], folder)


def check(model, size, defines, holds):
    """Return whether the variant has the expected result."""
    began = time.monotonic()
    flags = ["-D" + define for define in defines + size]
    out = search(model, flags, "LIVE" in defines)
    errors = number(r"errors: (\d+)", out)
    complete = (
        "Search not completed" not in out
        and "max search depth too small" not in out
        and "out of memory" not in out
    )
    # A broken variant must violate a property; a deadlock does not count.
    refuted = errors > 0 and ("LIVE" in defines or "assertion violated" in out)
    good = "errors:" in out and (errors == 0 and complete if holds else refuted)
    how = "exhaustive" if complete else "not exhaustive"
    if errors:
        how = "ended by the error"
    states = number(r"^ *([0-9.e+]+) states, stored", out)
    depth = number(r"depth reached (\d+)", out)
    print(
        f"{model} ({' '.join(flags)}): {'refuted' if errors else 'holds'}"
        f"{'' if good else ', WRONG'}; {states} states, depth {depth}, {how}, "
        f"{time.monotonic() - began:.1f} s",
        flush=True,
    )
    if not good:
        print(out)
    return good


@pytest.mark.slow
@pytest.mark.parametrize(
    "model, variant",
    [
        pytest.param(model, variant, id="-".join([model, *variant[0]]))
        for model, (_, variants) in MODELS.items()
        for variant in variants
    ],
)
def test_model(model, variant):
    if shutil.which("spin") is None:
        pytest.skip("spin is not installed; run ./dev install")
    assert check(model, MODELS[model][0], *variant)
