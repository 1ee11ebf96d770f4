#!/usr/bin/env python3
"""Checks that the Spin models and the code label the same steps.

A comment "model: NAME/STEP" marks a step in NAME.pml and the code that implements it. When you
change one of them, review the other."""

import glob
import os
import re

SOURCE = os.environ.get("PAWL_SOURCE") or os.path.realpath(os.path.join(__file__, "../../.."))
STEP = r"[a-z_]+/[a-z-]+"
LABEL = re.compile(rf"model: ({STEP}(?:, {STEP})*)")


def labels(paths):
    found = {}
    for path in paths:
        with open(path, encoding="utf-8") as file:
            for number, line in enumerate(file, 1):
                for match in LABEL.findall(line):
                    for label in match.split(", "):
                        found.setdefault(label, f"{os.path.relpath(path, SOURCE)}:{number}")
    return found


def test_models_and_code_have_the_same_labels():
    code = labels(
        path
        for ending in ("c", "lua")
        for path in glob.glob(os.path.join(SOURCE, "src/**/*." + ending), recursive=True)
    )
    for path in sorted(glob.glob(os.path.join(SOURCE, "tests/model/*.pml"))):
        name = os.path.basename(path)[:-4]
        model = labels([path])
        ours = {label: place for label, place in code.items() if label.startswith(name + "/")}
        errors = [
            f"{place}: {label} has no counterpart"
            for label, place in {**model, **ours}.items()
            if label not in model or label not in ours
        ]
        errors += [f"{path}: no labels"] if not model else []
        assert not errors
