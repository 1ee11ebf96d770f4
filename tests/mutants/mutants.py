"""Reads the mutants in lists/ and applies them. tests/README.md describes the format."""

import contextlib
import re
from pathlib import Path

LISTS = sorted(Path(__file__).with_name("lists").glob("*.txt"))


class Mutant:
    def __init__(self, name, list_path):
        self.name = name
        self.list_path = list_path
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

    def record_killer(self, test):
        """Replace the field 'seen by' in the mutant's list."""
        text = self.list_path.read_text("utf-8")
        # A name can also end the id of a parametrised test, so match a whole line.
        before, heading, rest = re.split(rf"(?m)^(\[{re.escape(self.name)}\])$", text)
        rest = rest.replace(f"seen by: {self.fields['seen by']}\n", f"seen by: {test}\n", 1)
        self.list_path.write_text(before + heading + rest, "utf-8")


def read_list(path):
    mutants = []
    with path.open(encoding="utf-8") as file:
        for number, line in enumerate(file, 1):
            if match := re.match(r"\[([a-z0-9-]+)\]$", line):
                mutants.append(Mutant(match[1], path))
            elif match := re.match(r"(breaks|file|seen by): (.+)", line):
                mutants[-1].fields[match[1]] = match[2]
            elif line.startswith("-"):
                mutants[-1].old += line[1:]
            elif line.startswith("+"):
                mutants[-1].new += line[1:]
            elif line.strip() and not line.startswith("#"):
                raise ValueError(f"{path.name}:{number}: cannot parse: {line}")
    return mutants


def read_all():
    return [mutant for path in LISTS for mutant in read_list(path)]


def list_for(source_file):
    """Return the name of the list for the file's nearest folder that has one, or for its top one."""
    names = ["-".join(folder.parts) + ".txt" for folder in Path(source_file).parents[:-1]]
    existing = {path.name for path in LISTS}
    return next((name for name in names if name in existing), names[-1])


def check_all(source):
    """Yield a problem for each mutant that is malformed, misplaced or no longer applies."""
    names, last_files = set(), {}
    for mutant in read_all():
        try:
            if mutant.name in names:
                raise ValueError("another mutant has this name")
            if list(mutant.fields) != ["breaks", "file", "seen by"]:
                raise ValueError(
                    "expected the fields 'breaks', 'file' and 'seen by', in this order"
                )
            if mutant.old == mutant.new:
                raise ValueError("it changes nothing")
            file, test_file = mutant.fields["file"], mutant.fields["seen by"].partition("::")[0]
            if mutant.list_path.name != list_for(file):
                raise ValueError(f"it belongs in {list_for(file)}")
            previous_file = last_files.get(mutant.list_path, "")
            last_files[mutant.list_path] = file
            if file < previous_file:
                raise ValueError(f"the mutants of {file} belong before those of {previous_file}")
            if not Path(source, "tests", test_file).exists():
                raise ValueError(f"tests/{test_file} does not exist")
            mutant.mutate(source)
        except (OSError, ValueError) as error:
            yield f"tests/mutants/lists/{mutant.list_path.name}: {mutant.name}: {error}"
        names.add(mutant.name)
