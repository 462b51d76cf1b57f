"""Finds a framework's authorization inside a protected route, where a replay would skip it.

Only the framework's own decorators count. They are recognized by the module of their code, which `functools.wraps`
does not change.
"""

import inspect
from collections.abc import Callable, Iterable
from functools import partial

type Parts = Callable[[object], Iterable[object]]


def has_guard(target: object, module: str, further_parts: Parts = lambda _: ()) -> bool:
    """Returns whether `target`, or anything that it wraps, is a function of `module`."""
    # The values keep each object alive, so that no other one gets its id.
    seen: dict[int, object] = {}
    unvisited = [target]
    while unvisited:
        each = unvisited.pop()
        if each is None or id(each) in seen:
            continue
        seen[id(each)] = each
        if is_function_of(each, module):
            return True
        if isinstance(each, partial):
            unvisited += [each.func, *filter(callable, each.args)]
        elif inspect.ismethod(each):
            unvisited.append(each.__func__)
        else:
            unvisited += [own_attribute(each, "__wrapped__"), *further_parts(each)]
    return False


def is_function_of(value: object, module: str) -> bool:
    return inspect.isfunction(value) and value.__globals__.get("__name__") == module


def own_attribute(value: object, name: str) -> object:
    """`getattr` would follow a proxy or a mock without an end."""
    return getattr(value, "__dict__", {}).get(name)
