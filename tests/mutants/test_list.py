"""Every mutant is well formed and still matches the source code."""

import pytest

import mutants
from cases import SOURCE

MUTANTS = mutants.read_all()


def test_names_are_unique():
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS) > 0


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_mutant_applies(mutant):
    assert set(mutant.fields) == {"breaks", "file", "seen by"}
    assert mutant.old != mutant.new
    mutant.mutate(SOURCE)
