"""pawl's own lint rules: layering, module cycles and banned functions. Used by lint.py."""

import ast
import graphlib
import importlib.util
import os
import re
import subprocess

UNSAFE = re.compile(
    r"(?<![\w.>])(strcpy|strcat|sprintf|vsprintf|gets|strtok|atoi|atol|atof|system|popen|alloca|"
    r"signal|setlocale|localeconv|strncpy|strncat|mktemp|tmpnam)(?=\s*\()"
)
# The library never prints, exits or installs signal handlers. Only its checks for tests may abort.
INVARIANT_CHECKS = "src/util/invariant.c"
PROCESS_WIDE = re.compile(
    r"(?<![\w.>])(printf|vprintf|puts|putchar|perror|exit|_exit|abort|quick_exit|sigaction|syslog|"
    r"err|errx|warn|warnx)(?=\s*\()|\b(stdout|stderr)\b"
)
REDIS_TERM = re.compile(r"(?<![a-z])((hi)?redis|slot|pttl|channel|script)s?(?![a-z])", re.I)
COMMENT_OR_LITERAL = re.compile(r"""/\*.*?\*/|//[^\n]*|"(\\.|[^"\\\n])*"|'(\\.|[^'\\\n])*'""", re.S)
# The bindings show the library's messages unchanged, and their users do not know the names of the C
# API. Only a C caller can forget PAWL_SIZE.
C_NAME = re.compile(r"\bPAWL_(?!SIZE\b)[A-Z]\w+|\bpawl_\w+\(\)|\b\w+_ms\b")
INCLUDE = re.compile(r'\s*#\s*include\s*(["<])([^">]+)')

# The folders of src/, lowest first. A file may include its own layer and the lower ones.
LAYERS = ["platform", "util", "core", "net", "backend", "runtime", "engine", "api"]
# The same for src/backend/redis/. The files directly in it are above all of these.
REDIS_LAYERS = ["conn", "protocol", "node", "topology", "lock", "admin"]
BUILT_ON = {
    "etcd": "ordered",
    "file": "ordered",
    "memory": "ordered",
    "postgresql": "ordered",
    "zookeeper": "ordered",
    "redlock": "redis",
}
# The subpackages and modules of the Python binding, lowest first. A module may import from its own
# layer and the lower ones, but not in a cycle.
PYTHON_LAYERS = [
    {"_errors", "_native", "_options", "_owner", "_records"},
    {"_callers", "_connection", "_names"},
    {"_transactions"},
    {"_hold"},
    {"_web"},
    {"_blocks"},
    {"__init__", "_client", "_decorator", "_fence", "_handle", "_lock"},
    {"asgi", "django", "opentelemetry"},
]
PROGRAMS = {"cli", "dashboard", "examples", "support"}
# The modules of the library that support/meson.build compiles into the programs.
SHARED_WITH_PROGRAMS = {"src/util/duration.h", "src/util/hex.h", "src/util/utf8.h"}
STORE_NEUTRAL = {"core", "runtime", "engine", "api"}
# Outside src/platform, the library includes only these headers in angle brackets.
PORTABLE_HEADER = re.compile(
    r"(ctype|float|inttypes|limits|math|std(align|arg|atomic|bool|def|int|io|lib)|string|"
    r"pawl|pawl_admin|libpq-fe)\.h|(hiredis|nghttp2|openssl|protobuf-c|zookeeper)/.*"
)
# Its conditionals test only the library's own macros and the versions of its dependencies.
CONDITIONAL = re.compile(r"\s*#\s*(?:if|ifdef|ifndef|elif)\b(.*)")
FOREIGN_MACRO = re.compile(r"\b(?!defined\b|PAWLI?_|HIREDIS_|OPENSSL_)[A-Za-z_]\w*")
# These are declared by portable headers, but are not portable or not UTF-8 on Windows.
SYSTEM_CALL = re.compile(r"(?<![\w.>])(pthread_\w+|errno\b|(getenv|fopen|strerror)(?=\s*\())")
# core holds pure state machines: no sockets, clocks or threads.
IO_CALL = re.compile(
    r"\bpawli_(boot_ns|real_ns|(thread|mutex|cond|socket|wakeup|poller)_\w+)(?=\()"
)
# Alibaba Cloud's proxy reads each script, and rejects one whose commands it cannot see.
COMPUTED_COMMAND = re.compile(r"\bredis\.p?call\b(?!\('[A-Z]+'[,)])")


def points_up_in_redis(user, used):
    """Whether both paths are in the Redis backend, and `used` is in a higher folder."""

    def level(path):
        folder = os.path.dirname(path).split("/")[3:]
        return REDIS_LAYERS.index(folder[0]) if folder else len(REDIS_LAYERS)

    return all(path.startswith("src/backend/redis/") for path in (user, used)) and level(
        used
    ) > level(user)


def library_may_include(path, header, quoted):
    layer, module = path.split("/")[1:3]
    if not quoted:
        return layer == "platform" or (
            PORTABLE_HEADER.fullmatch(header) and (layer != "core" or "/" not in header)
        )
    target, *rest = header.split("/")
    if not rest:  # in the same folder, or generated
        return True
    if target == "platform" and len(rest) > 1:  # private to one system
        return layer == "platform"
    if points_up_in_redis(path, "src/" + header):
        return False
    if target == "backend" and len(rest) > 1:  # private to one backend
        return layer == "backend" and rest[0] in (module, BUILT_ON.get(module))
    return target in LAYERS[: LAYERS.index(layer) + 1]


def program_may_include(header):
    if header in SHARED_WITH_PROGRAMS:
        return True
    return "src/" not in header and not os.path.exists(os.path.join("src", header))


def system_dependency(code_line):
    if conditional := CONDITIONAL.match(code_line):
        return FOREIGN_MACRO.search(conditional[1])
    return SYSTEM_CALL.search(code_line)


def check_file(path, text):
    """Yield the problems in a C file. `path` is relative to the repository, the current folder."""
    top, *rest = path.split("/")
    layer = rest[0] if top == "src" and len(rest) > 1 else None
    code = COMMENT_OR_LITERAL.sub(lambda match: re.sub(r"[^\n]", " ", match[0]), text)
    for literal in COMMENT_OR_LITERAL.finditer(text):
        if layer and literal[0].startswith('"') and (found := C_NAME.search(literal[0])):
            number = text.count("\n", 0, literal.start()) + 1
            yield f"{path}:{number}: a message must not use the C name {found[0]}"
    for number, (line, code_line) in enumerate(zip(text.splitlines(), code.splitlines()), 1):
        place = f"{path}:{number}"
        if found := UNSAFE.search(code_line):
            yield f"{place}: {found[0]}() is banned"
        if layer and path != INVARIANT_CHECKS and (found := PROCESS_WIDE.search(code_line)):
            yield f"{place}: the library must not use {found[0]}"
        if layer and layer != "platform" and (found := system_dependency(code_line)):
            yield f"{place}: {found[0]} belongs in src/platform"
        if layer == "core" and (found := IO_CALL.search(code_line)):
            yield f"{place}: core must not use {found[0]}"
        if layer in STORE_NEUTRAL and (found := REDIS_TERM.search(line)):
            yield f"{place}: '{found[0]}' belongs in the Redis backend"
        if found := INCLUDE.match(line):
            if layer and not library_may_include(path, found[2], found[1] == '"'):
                yield f"{place}: this layer must not include {found[2]}"
            if top in PROGRAMS and not program_may_include(found[2]):
                yield f"{place}: programs use only the public headers, not {found[2]}"


def check_script(path, text):
    """Yield the problems in a Lua script, or in the scripts that a C file contains."""
    for number, line in enumerate(text.splitlines(), 1):
        if COMPUTED_COMMAND.search(line) and not line.lstrip().startswith("--"):
            yield f"{path}:{number}: the name of a Redis command must be a literal"


def python_imports(module, text):
    """Yield the line and the absolute name of each import, also in functions or for types."""
    package = module.rpartition(".")[0]
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Import):
            yield from ((node.lineno, alias.name) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            source = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
            yield from ((node.lineno, f"{source}.{alias.name}") for alias in node.names)


def check_python_package(sources):
    """Yield the upward imports and an import cycle of the binding, given its {path: text}."""
    levels = {part: level for level, layer in enumerate(PYTHON_LAYERS) for part in layer}
    paths = {
        path.removeprefix("bindings/python/").removesuffix(".py").replace("/", "."): path
        for path in sources
    }
    graph = {module: set() for module in paths}
    for module, path in paths.items():
        level = levels.get(module.split(".")[1])
        if level is None:
            yield f"{path}: not listed in PYTHON_LAYERS of tools/check_source.py"
            continue
        for line, name in python_imports(module, sources[path]):
            if name.split(".")[0] != "pawl":
                continue
            part = next(filter(levels.__contains__, name.split(".")[1:2]), "__init__")
            if levels[part] > level:
                yield f"{path}:{line}: this layer must not import {name}"
            # The name is a module, or a member of a module or of a package.
            parent = name.rpartition(".")[0]
            candidates = (name, f"{name}.__init__", parent, f"{parent}.__init__")
            graph[module].update([each for each in candidates if each in paths][:1])
    try:
        graphlib.TopologicalSorter(graph).prepare()
    except graphlib.CycleError as error:
        yield "import cycle: " + " -> ".join(reversed(error.args[1]))


def find_cycles(objects):
    """Yield the cycles and upward calls in one binary, given its {source file: object file}.

    This reads symbols, not includes, because files that share a header can still call each other.
    """
    defined_in, used_by = {}, {source: [] for source in objects}
    for source, path in objects.items():
        for line in subprocess.check_output(["nm", "-gP", path], text=True).splitlines():
            symbol, kind = line.split()[:2]
            if kind == "U":
                used_by[source].append(symbol)
            else:
                defined_in[symbol] = source
    graph = {
        source: {defined_in[symbol]: symbol for symbol in symbols if symbol in defined_in}
        for source, symbols in used_by.items()
    }
    for caller, callees in graph.items():
        yield from (
            f"{caller}: this layer must not use {symbol} of {callee}"
            for callee, symbol in callees.items()
            if points_up_in_redis(caller, callee)
        )
    while True:
        try:
            graphlib.TopologicalSorter(graph).prepare()
            return
        except graphlib.CycleError as error:
            cycle = error.args[1][::-1]
        yield f"cycle: {cycle[0]}" + "".join(
            f" -> {callee} ({graph[caller].pop(callee)})"
            for caller, callee in zip(cycle, cycle[1:])
        )
