"""The list of planted bugs: read, checked against the sources, applied."""
import os
import re

LIST = os.path.join(os.path.dirname(os.path.abspath(__file__)), "mutants.txt")


class Mutant:
    def __init__(self, name):
        self.name = name
        self.facts = {}
        self.old = ""
        self.new = ""

    @property
    def path(self):
        return self.facts["file"]

    @property
    def pattern(self):
        """Matches the original code regardless of how it is wrapped or indented."""
        return re.compile(r"\s*".join(map(re.escape, re.findall(r"\w+|\S", self.old))))

    def times(self, source):
        """How often the text to be replaced stands in its file."""
        with open(os.path.join(source, self.path), encoding="utf-8") as file:
            return len(self.pattern.findall(file.read()))

    def apply(self, source):
        """Plant it; returns the text that was there before."""
        path = os.path.join(source, self.path)
        with open(path, encoding="utf-8") as file:
            before = file.read()
        with open(path, "w", encoding="utf-8") as file:
            file.write(self.pattern.sub(lambda _: self.new.strip(), before, 1))
        return before


def read_all():
    mutants = []
    with open(LIST, encoding="utf-8") as file:
        for number, line in enumerate(file, 1):
            if re.match(r"\[[a-z0-9-]+\]$", line):
                mutants.append(Mutant(line.strip()[1:-1]))
            elif line.startswith("-"):
                mutants[-1].old += line[1:]
            elif line.startswith("+"):
                mutants[-1].new += line[1:]
            elif re.match(r"(breaks|file|seen by): ", line):
                name, _, value = line.strip().partition(": ")
                mutants[-1].facts[name] = value
            elif line.strip() and not line.startswith("#"):
                raise ValueError(f"mutants.txt:{number}: no name, fact or change: {line}")
    return mutants
