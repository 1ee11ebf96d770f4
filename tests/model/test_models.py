#!/usr/bin/env python3
"""Check the models with spin.

The design as it is must hold, and each broken variant must be refuted. Prints states, depth and
whether the search was exhaustive.

Models are as large as the time of ./dev test allows; PAWL_TEST_FULL=1 takes larger ones."""
import os
import re
import shutil
import subprocess
import tempfile
import time

import pytest

HERE = os.path.dirname(os.path.abspath(__file__))
FULL = os.environ.get("PAWL_TEST_FULL") == "1"

# Size, then of each variant: name, definitions, must hold.
MODELS = {
    "handoff": (["TMAX=9" if FULL else "TMAX=7"], [
        ("the design: safety", [], True),
        ("the design: who stays is served", ["LIVE"], True),
        ("lease from the message's arrival", ["ARRIVAL"], False),
        ("leaving and giving back apart", ["TWO_STEP_CANCEL"], False),
        ("retracting a published grant", ["RETRACT"], False),
        ("joining again under the old hold id", ["SAME_ID"], False),
        ("no re-check: who stays is served", ["LIVE", "NO_RECHECK"], False),
    ]),
    "lease": (["TMAX=5", "ROUNDS=2" if FULL else "ROUNDS=1"], [
        ("the design", [], True),
        ("lease from the answer's arrival", ["ARRIVAL"], False),
        ("no claim before the read", ["NO_CLAIM"], False),
        ("no fence", ["NO_FENCE"], False),
        ("the last token in the key that expires", ["KEY_FENCE"], False),
    ]),
    "exactly_once": (["ATTEMPTS=3" if FULL else "ATTEMPTS=2"], [
        ("the design", [], True),
        ("a counter, no ids", ["COUNTER"], False),
        ("a release looks for the owner only", ["OWNER_ONLY"], False),
        ("no tombstone", ["NO_TOMB"], False),
        ("a tombstone that ends early", ["SHORT_TOMB"], False),
    ]),
    "watchdog": (["TMAX=30" if FULL else "TMAX=16"], [
        ("the design", [], True),
        ("a renewal outlives the release", ["OUTLIVES"], False),
        ("the first failure stops it", ["STOPS"], False),
        ("a forked child renews", ["FORK_RENEWS"], False),
        ("a forked child releases", ["FORK_RELEASES"], False),
    ]),
}


def run(command, folder):
    return subprocess.run(command, cwd=folder, stdin=subprocess.DEVNULL, text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=True).stdout


def number(regex, text):
    match = re.search(regex, text, re.M)
    return int(float(match[1])) if match else 0


def search(model, flags, live):
    """What the verifier of spin says."""
    with tempfile.TemporaryDirectory(prefix="pawl-model-") as folder:
        shutil.copy(os.path.join(HERE, model + ".pml"), folder)
        run(["spin", *flags, "-a", model + ".pml"], folder)
        run([os.environ.get("CC", "cc"), "-O2", "-DMEMLIM=1500", "-DCOLLAPSE",
             *([] if live else ["-DSAFETY", "-DNOCLAIM"]), "-o", "pan", "pan.c"], folder)
        return run(["./pan", "-m100000", *(["-a", "-f"] if live else [])], folder)


def check(model, size, name, defines, holds):
    """True if the variant does what it must."""
    began = time.monotonic()
    flags = ["-D" + define for define in defines + size]
    out = search(model, flags, "LIVE" in defines)
    errors = number(r"errors: (\d+)", out)
    complete = ("Search not completed" not in out and "max search depth too small" not in out and
                "out of memory" not in out)
    # A broken variant must break a promise, not just stop somewhere.
    refuted = errors > 0 and ("LIVE" in defines or "assertion violated" in out)
    good = "errors:" in out and (errors == 0 and complete if holds else refuted)
    how = "exhaustive" if complete else "not exhaustive"
    if errors:
        how = "ended by the error"
    states = number(r"^ *([0-9.e+]+) states, stored", out)
    depth = number(r"depth reached (\d+)", out)
    print(f"{model}: {name} ({' '.join(flags)}): {'refuted' if errors else 'holds'}"
          f"{'' if good else ', WRONG'}; {states} states, depth {depth}, {how}, "
          f"{time.monotonic() - began:.1f} s", flush=True)
    if not good:
        print(out)
    return good


@pytest.mark.slow
@pytest.mark.parametrize("model, variant", [
    pytest.param(model, variant, id="-".join([model, *variant[1]]))
    for model, (_, variants) in MODELS.items() for variant in variants])
def test_model(model, variant):
    if shutil.which("spin") is None:
        pytest.skip("spin is not installed; run ./dev install")
    assert check(model, MODELS[model][0], *variant)
