#!/usr/bin/env python3
"""Every planted bug still fits the sources."""
import os

import pytest

import mutants

FACTS = {"breaks", "file", "seen by"}


def problem(mutant, source):
    if set(mutant.facts) != FACTS:
        return f"has the facts {sorted(mutant.facts)}, wants {sorted(FACTS)}"
    if not mutant.old or mutant.old == mutant.new:
        return "changes nothing"
    times = mutant.times(source)
    if times != 1:
        return f"its text stands {times} times in {mutant.path}, not once"
    return None


@pytest.mark.parametrize("mutant", mutants.read_all(), ids=lambda mutant: mutant.name)
def test_mutant_applies(mutant):
    assert problem(mutant, os.environ["PAWL_SOURCE"]) is None
