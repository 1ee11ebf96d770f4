"""Reads mutants.txt and applies its entries. README.md describes the format."""

import contextlib
import re
from pathlib import Path


class Mutant:
    def __init__(self, name):
        self.name = name
        self.fields = {}
        self.old = ""
        self.new = ""

    def mutate(self, source):
        """Return the mutated text of the file. Matching ignores whitespace."""
        path = self.fields["file"]
        pattern = r"\s*".join(map(re.escape, re.findall(r"\w+|\S", self.old)))
        text, count = re.subn(
            pattern, lambda _: self.new.strip(), Path(source, path).read_text("utf-8")
        )
        if count != 1:
            raise ValueError(f"the original code occurs {count} times in {path}, expected once")
        return text

    @contextlib.contextmanager
    def applied(self, source):
        path = Path(source, self.fields["file"])
        original = path.read_bytes()
        path.write_text(self.mutate(source), "utf-8")
        try:
            yield
        finally:
            path.write_bytes(original)


def read_all():
    mutants = []
    with Path(__file__).with_name("mutants.txt").open(encoding="utf-8") as file:
        for number, line in enumerate(file, 1):
            if match := re.match(r"\[([a-z0-9-]+)\]$", line):
                mutants.append(Mutant(match[1]))
            elif match := re.match(r"(breaks|file|seen by): (.+)", line):
                mutants[-1].fields[match[1]] = match[2]
            elif line.startswith("-"):
                mutants[-1].old += line[1:]
            elif line.startswith("+"):
                mutants[-1].new += line[1:]
            elif line.strip() and not line.startswith("#"):
                raise ValueError(f"mutants.txt:{number}: cannot parse: {line}")
    return mutants


def check_all(source):
    """Yield a problem for each mutant that is malformed or no longer matches the source code."""
    names = set()
    for mutant in read_all():
        try:
            if mutant.name in names:
                raise ValueError("another mutant has this name")
            if set(mutant.fields) != {"breaks", "file", "seen by"}:
                raise ValueError("expected the fields 'breaks', 'file' and 'seen by'")
            if mutant.old == mutant.new:
                raise ValueError("it changes nothing")
            mutant.mutate(source)
        except (OSError, ValueError) as error:
            yield f"tests/mutants/mutants.txt: {mutant.name}: {error}"
        names.add(mutant.name)
