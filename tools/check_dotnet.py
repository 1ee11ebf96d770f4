"""The lint rules of the .NET packages: namespaces, layers and private members. Used by lint.py."""

import posixpath
import re
from collections.abc import Iterator

ROOT = "bindings/dotnet/"
# The folders, lowest first. A file may name the types of its own layer and of the lower ones.
LAYERS = [
    {"Pawl/Runtime", "Pawl.AspNetCore/Runtime"},
    {"Pawl/Diagnostics"},
    {"Pawl/Interop"},
    {"Pawl/Configuration", "Pawl/Guards"},
    {"Pawl/Handles", "Pawl/Reentry", "Pawl/Scopes"},
    {"Pawl/Hosting"},
    {"Pawl"},
    {"Pawl.AspNetCore/Names"},
    {"Pawl.AspNetCore/Endpoints", "Pawl.AspNetCore/Replies", "Pawl.AspNetCore/Requests"},
    {"Pawl.AspNetCore/Dashboard"},
    {"Pawl.AspNetCore", "Pawl.DistributedLock", "Pawl.Scheduling"},
    {"Pawl/Transactions"},
]
LEVELS = {folder: level for level, layer in enumerate(LAYERS) for folder in layer}
# Every layer may name the public API in a package's top folder, such as the options and exceptions.
# These types belong to the layer of the handles, although their files are elsewhere.
CORE_TYPES = dict.fromkeys(["ILockTransactions", "LockProvider", "PendingLock"], "Pawl/Handles")

NOT_CODE = re.compile(
    r'''//[^\n]*|""".*?"""|@"(""|[^"])*"|(?<!\$)"(\\.|[^"\\\n])*"|'(\\.|[^'\\\n])'|nameof\(\w+\)'''
    r"""|(?P<interpolated>\$"(\\.|\{[^{}\n]*\}|[^"\\\n])*")"""
)
DECLARATION = re.compile(r"^internal [a-z ]*(?:class|struct|interface|enum|record) (\w+)", re.M)
# A name, unless it is the member of an object. It may have the last part of its namespace.
FOLDER_NAMES = "|".join(sorted({posixpath.basename(folder) for folder in LEVELS}))
TYPE_NAME = re.compile(rf"(?:\b(?:{FOLDER_NAMES})\.|(?<!\w)(?<!(?<!\.)\.))(?=([A-Z]\w*))")
PRIVATE_ACCESS = re.compile(r"\b(BindingFlags\.NonPublic|UnsafeAccessor|Unsafe\.As\w*)")


def code_of(text: str) -> str:
    """Remove the comments and the literal texts. The line numbers stay as they are."""
    return NOT_CODE.sub(
        lambda match: " ".join(re.findall(r"\{[^{}]*\}", match["interpolated"] or "")), text
    )


def folder_of(path: str) -> str:
    return posixpath.dirname(path).removeprefix(ROOT)


def check_files(sources: dict[str, str]) -> Iterator[str]:
    """Yield the problems in {path: text}, which must have all C# files of the packages."""
    homes = {
        name: folder_of(path)
        for path, text in sources.items()
        if "/" in folder_of(path)
        for name in DECLARATION.findall(text)
    } | CORE_TYPES
    for path, text in sources.items():
        folder = folder_of(path)
        if folder not in LEVELS:
            yield f"{path}: its folder is not listed in LAYERS of tools/check_dotnet.py"
            continue
        namespace = folder.replace("/", ".")
        if "/" in folder and f"namespace {namespace};" not in text:
            yield f"{path}: its namespace must be {namespace}"
        for number, line in enumerate(code_of(text).splitlines(), 1):
            for name in TYPE_NAME.findall(line):
                if name in homes and LEVELS.get(homes[name], 0) > LEVELS[folder]:
                    yield f"{path}:{number}: this layer must not name {name} of {homes[name]}"
            if not folder.endswith("/Runtime") and (found := PRIVATE_ACCESS.search(line)):
                yield f"{path}:{number}: {found[0]} belongs in a Runtime folder"
