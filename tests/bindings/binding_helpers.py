"""Helpers for the tests of all bindings."""

import subprocess

from cases import SOURCE


def assert_true_in_c(facts):
    """Check constant C expressions against the public headers."""
    code = "".join(f'_Static_assert({fact}, "{fact}");\n' for fact in facts)
    subprocess.run(
        ["cc", "-fsyntax-only", f"-I{SOURCE}/include", "-include", "pawl_admin.h", "-xc", "-"],
        input=code,
        text=True,
        check=True,
    )
