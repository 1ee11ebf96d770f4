"""Helpers for the tests of all bindings."""
import subprocess

from cases import SOURCE


def command(redis, *words):
    with redis.client() as connection:
        return connection.command(*words)


def waiters(redis):
    return sum(member.startswith(b"w") for key in command(redis, "KEYS", "pawl:q:*")
               for member in command(redis, "ZRANGE", key, 0, -1))


def assert_true_in_c(facts):
    """Check constant C expressions against pawl.h."""
    code = "".join(f'_Static_assert({fact}, "{fact}");\n' for fact in facts)
    subprocess.run(["cc", "-fsyntax-only", "-include", f"{SOURCE}/include/pawl.h", "-xc", "-"],
                   input=code, text=True, check=True)
