"""Finds decorators between an adapter and the work. A replay skips them, and any of them could authorize."""

import inspect
from collections.abc import Collection, Iterator
from functools import partial
from traceback import walk_stack, walk_tb
from types import FrameType
from typing import Any

# The wrappers from these modules never authorize: they open a transaction, check arguments, or serialize.
_HARMLESS = {
    "apiflask.scaffold",
    "django.db.transaction",
    "django.views.decorators.csrf",
    "django.views.decorators.http",
    "drf_spectacular.drainage",
    "flask_restful",
    "flask_restx.marshalling",
    "flask_smorest.arguments",
    "flask_smorest.blueprint",
    "flask_smorest.response",
    "ninja.pagination",
    "webargs.core",
}


def reject_decorators(function: object, advice: str) -> None:
    """Raises `TypeError` if `function` is the wrapper of a decorator."""
    for layer in layers(function):
        if _is_wrapper(layer) and not _is_harmless(layer):
            name = getattr(function, "__qualname__", type(function).__name__)
            decorator = layer.__code__.co_qualname if inspect.isfunction(layer) else type(layer).__name__
            raise TypeError(
                f"a replay would skip the decorator {decorator.partition('.<locals>')[0]} of {name}, "
                f"and any authorization in it; {advice}"
            )


def calling_frames() -> list[FrameType]:
    return [frame for frame, _ in walk_stack(inspect.currentframe())][1:]


def serializer_raised(error: Exception, callers: Collection[FrameType]) -> bool:
    """A serializer may fail on the finished response that it got instead of the view's value.

    `callers` are the frames that called the covered view. The innermost one that saw `error` has raised it.
    """
    frames = [frame for frame, _ in walk_tb(error.__traceback__) if frame in callers]
    if frames and frames[-1].f_globals.get("__name__") in _HARMLESS:
        return True
    error.add_note("idemd: a replay gives the outer decorators a finished response; they must accept one")
    return False


def layers(function: Any, *, bindings: bool = False) -> Iterator[Any]:
    """Yields a callable and the callables that it wraps. `bindings` includes bound methods and `partial`."""
    while function is not None:
        link = "__func__" if inspect.ismethod(function) else "func" if isinstance(function, partial) else None
        if bindings or not link:
            yield function
        function = getattr(function, link or "__wrapped__", None)


def module_of(function: object) -> str:
    """Returns the module that defines the code. `functools.wraps` overwrites `__module__`."""
    return str(getattr(function, "__globals__", {}).get("__name__"))


def is_being_defined(function: object) -> bool:
    """Returns whether the `def` statement of `function` is still applying its decorators."""
    if not inspect.isfunction(function) or function.__name__ == "<lambda>":
        return False
    frame = inspect.currentframe()
    while frame and not any(each is function.__code__ for each in frame.f_code.co_consts):
        frame = frame.f_back
    return frame is not None and not any(each is function for each in frame.f_locals.values())


def _is_wrapper(layer: Any) -> bool:
    if hasattr(layer, "__wrapped__"):
        return True
    # A decorator without `functools.wraps` leaves only a reference to the function.
    return any(is_being_defined(each) or _may_wrap(layer, each) for each in references(layer))


def _may_wrap(layer: Any, value: Any) -> bool:
    code = getattr(layer, "__code__", None)
    if not code or not _was_passed_in(value, code):
        return False
    if code.co_flags & inspect.CO_VARARGS:
        return True
    # A factory may pass a helper to a view. A function without parameters cannot take the arguments of a wrapper.
    return not is_being_defined(layer) and bool(inspect.signature(value).parameters or not code.co_argcount)


def _was_passed_in(value: object, code: Any) -> bool:
    scope = code.co_qualname.rpartition("<locals>")[0]
    return inspect.isfunction(value) and not value.__qualname__.startswith(scope)


def _is_harmless(layer: Any) -> bool:
    if module_of(layer) == "contextlib":
        return any(type(each).__module__ in _HARMLESS for each in references(layer))
    return module_of(layer) in _HARMLESS


def references(layer: Any) -> Iterator[object]:
    """Yields the attributes of an object, or the variables that a function closes over."""
    if not inspect.isfunction(layer):
        yield from getattr(layer, "__dict__", {}).values()
        return
    for cell in layer.__closure__ or ():
        try:
            yield cell.cell_contents
        except ValueError:  # The variable is not assigned yet.
            yield None
