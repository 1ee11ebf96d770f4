"""Finds out whether anything but a decorator's result refers to the function that it decorates.

Reference counts clear most functions at once. Only the others cost a search of the heap.
"""

import collections
import gc
import inspect
import sys
import weakref
from types import CellType, CodeType, FrameType, FunctionType, ModuleType
from typing import Any, Literal, NamedTuple

# How many objects of a decorator's result are examined at first, and before a refusal.
_QUICK_LIMIT, _THOROUGH_LIMIT = 500, 50_000
# A search takes milliseconds, so it is not repeated for a `def` that runs in every request.
_fruitless_searches: set[object] = set()
_Use = Literal["registry", "cache key"]


class Definition(NamedTuple):
    """A `def` statement whose decorators are running.

    Attributes:
        code: The code of the function.
        frame: The frame that runs the statement.
        helpers: The frames between that one and the lock decorator.
    """

    code: CodeType
    frame: FrameType
    helpers: list[FrameType]


def is_held_elsewhere(result: object, references: int, definition: Definition) -> bool:
    """Return whether the function that is being defined can be called other than through `result`.

    Args:
        result: What the earlier decorators have made of the function.
        references: The references to `result`, less those of a direct call of the lock decorator.
        definition: The function's statement.
    """
    if not _search(result, references, definition, _QUICK_LIMIT):
        return False
    before = sys.getrefcount(result)
    gc.collect()  # a decorator may have left garbage that refers to the function
    references -= before - sys.getrefcount(result)
    return _search(result, references, definition, _THOROUGH_LIMIT)


class _Graph:
    """The objects that can be reached from one object, by their id."""

    def __init__(self, root: object, limit: int) -> None:
        self.objects: dict[int, Any] = {id(root): root}
        self.referrers: dict[int, list[int]] = collections.defaultdict(list)
        queue = collections.deque(self.objects)
        while queue and len(self.objects) < limit:
            key = queue.popleft()
            for part in _parts_of(self.objects[key], limit):
                self.referrers[id(part)].append(key)
                if id(part) not in self.objects:
                    self.objects[id(part)] = part
                    queue.append(id(part))

    def leading_to(self, code: CodeType) -> set[int]:
        """Return the objects through which the function with this code can be reached."""
        found: set[int] = set()
        newest = {
            key
            for key, each in self.objects.items()
            if type(each) is FunctionType and each.__code__ is code
        }
        while newest:
            found |= newest
            newest = {referrer for key in newest for referrer in self.referrers[key]} - found
        return found

    def count_outside_references(self, key: int) -> int:
        # Measure what a table and the call add to the count, which depends on the Python version.
        table = {key: object()}
        own = sys.getrefcount(table[key])
        return sys.getrefcount(self.objects[key]) - own - len(self.referrers[key])


def _parts_of(value: Any, limit: int) -> list[object]:
    """Return what an object refers to, without the modules and classes that everything shares."""
    parts = gc.get_referents(value)
    if type(value) is FunctionType:
        shared = (id(value.__globals__), id(value.__builtins__))
        parts = [part for part in parts if id(part) not in shared]
    return [part for part in parts if _is_part(part)] if len(parts) < limit else []


def _is_part(value: Any) -> bool:
    # Do not use isinstance(), which would evaluate a lazy proxy.
    if not gc.is_tracked(value) or issubclass(type(value), (ModuleType, FrameType, CodeType)):
        return False
    if not issubclass(type(value), type):
        return True
    module = sys.modules.get(str(getattr(value, "__module__", "")))
    return getattr(module, "__dict__", {}).get(value.__name__) is not value


def _search(result: object, references: int, definition: Definition, limit: int) -> bool:
    graph = _Graph(result, limit)
    keys = graph.leading_to(definition.code)
    is_direct = not definition.helpers
    if not keys:
        # Either the statement locks some other function, or a thorough search must decide.
        return limit == _QUICK_LIMIT and len(graph.objects) >= limit
    outside = {
        key: graph.count_outside_references(key)
        for key in keys
        # A cache may list itself, so that all caches can be cleared.
        if inspect.getattr_static(graph.objects[key], "cache_clear", None) is None
    }
    if is_direct and id(result) in outside:
        outside[id(result)] = references - len(graph.referrers[id(result)])
    if any(_is_held_weakly(graph.objects[key], graph) for key in outside):
        return True
    shared = [graph.objects[key] for key, count in outside.items() if count > 0]
    # A wrapper can refer to the registry, which is then a part of the graph.
    if is_direct and any(not callable(each) and type(each) is not CellType for each in shared):
        return True
    search = (definition.code.co_filename, definition.code, *sorted(outside.values()))
    if not shared or search in _fruitless_searches:
        return False
    uses = _find_uses(_find_holders(shared, graph, definition), keys, result)
    # The heap does not show a registry that is written in C, such as that of atexit. The references
    # of a debugger look the same.
    is_hidden = is_direct and outside.get(id(result), 0) > 0 and "cache key" not in uses
    is_held = "registry" in uses or (is_hidden and not (sys.gettrace() or sys.getprofile()))
    if not is_held:
        _fruitless_searches.add(search)
    return is_held


def _is_held_weakly(value: object, graph: _Graph) -> bool:
    """Return whether a weak reference can call the object, as those of a signal can."""
    for reference in () if issubclass(type(value), type) else weakref.getweakrefs(value):
        callback = reference.__callback__ if type(reference) is weakref.ref else None
        is_key = getattr(callback, "__qualname__", "").startswith("WeakKeyDictionary.")
        referrers = graph.referrers[id(reference)]
        is_of_wrapper = any(type(graph.objects[key]) is CellType for key in referrers)
        # The result itself may remember a helper object, as a model of Pydantic does.
        is_note = bool(referrers) and type(reference) is weakref.ref and not callback
        is_of_wrapper |= is_note and not callable(value)
        if not (is_key or is_of_wrapper or isinstance(callback, weakref.finalize)):
            return True
    return False


def _find_holders(values: list[object], graph: _Graph, definition: Definition) -> list[object]:
    """Return the objects outside the graph that refer to the values, except for running calls."""
    ignored = {id(graph.objects), id(values), *graph.objects}
    frame: FrameType | None = sys._getframe(1)
    while frame and frame is not definition.frame:
        variables = frame.f_locals
        ignored |= {id(variables), *map(id, variables.values())}
        frame = frame.f_back
    found = gc.get_referrers(*values)
    return [each for each in found if id(each) not in ignored and type(each) is not FrameType]


def _find_uses(holders: list[object], layers: set[int], result: object) -> set[_Use]:
    """Return why the holders refer to the layers. The arguments of a running call do not count."""
    uses: set[_Use] = set()
    for holder in holders:
        if type(holder) is dict:
            # A wrapper or a type checker can remember facts about a function, with it as the key.
            is_registry = any(
                id(value) in layers or (key is result and type(value) is not bool)
                for key, value in list(holder.items())
            )
            uses.add("registry" if is_registry else "cache key")
        elif type(holder) is tuple:
            found = gc.get_referrers(holder)
            own = (id(holders), id(locals()))  # a debugger copies the variables to that dict
            outer = [each for each in found if id(each) not in own and type(each) is not FrameType]
            # A cache of signatures, for example, has the tuple of its arguments as a key.
            keys = {id(key) for each in outer if type(each) is dict for key in list(each)}
            if outer:
                uses.add("cache key" if id(holder) in keys else "registry")
        else:
            uses.add("registry")
    return uses
