"""Stops a replay if a filter in a middleware reads a value that only the handler sets, such as `request.state.hide`.

A replay lacks that value, so a filter could pass a field that it dropped from the first response.
The record lists only names, because a value may be secret.
"""

from collections.abc import Callable, Collection, Mapping
from functools import partial
from itertools import chain, dropwhile, islice, takewhile
from types import FrameType
from typing import Any
from urllib.parse import quote, unquote

from .._decorators import calling_frames
from ._exchange import log
from ._filters import TRUSTED, may_filter
from ._response import RESERVED, Response

# Its value is a percent-encoded list such as `request.hide,header.x-redact`.
UNSTORED = RESERVED + b"unstored"
CONTENTS_MAX = 1000
# These modules read a value for their caller.
_ACCESSORS = (
    __name__,
    "collections.abc",
    "django.http.response",
    "django.utils.datastructures",
    "idemd._django_unstored",
    "rest_framework.request",
    "starlette.datastructures",
    "starlette.requests",
)

Places = Mapping[str, dict[str, Any]]
"""The dictionaries that a handler can change, by the prefix of their names."""
Snapshot = dict[str, list[object]]


def snapshot(places: Places, ignored: Mapping[str, Collection[str]]) -> Snapshot:
    return {
        f"{prefix}{key}": _contents(value)
        for prefix, place in places.items()
        for key, value in list(place.items())
        if key not in ignored.get(prefix, ())
    }


def _contents(value: object) -> list[object]:
    found: list[Any] = [value]
    for each in found:
        # `isinstance` would evaluate a lazy object, such as Django's user.
        if issubclass(type(each), dict | list | set | tuple):
            parts = chain.from_iterable(dict.items(each)) if isinstance(each, dict) else each
            found += islice(parts, CONTENTS_MAX - len(found))
    return found


def describe_changes(before: Snapshot, after: Snapshot) -> dict[bytes, bytes]:
    """Returns the notes for the record."""
    names = [name for name in before | after if [*map(id, before.get(name, ()))] != [*map(id, after.get(name, ()))]]
    return {UNSTORED: ",".join(map(quote, names)).encode()} if names else {}


class Guard:
    """`withdraw` empties the replay, because a middleware could catch the exception and send the body."""

    def __init__(self, replay: Response, logged_only: Collection[str], withdraw: Callable[[], None]) -> None:
        self.names = set(map(unquote, replay.notes[UNSTORED].decode("latin-1").split(","))).difference(logged_only)
        self._withdraw = withdraw

    def watch(self, places: Places) -> None:
        for prefix, place in places.items():
            for name in (each for each in self.names if each.startswith(prefix)):
                key = _WatchedKey(name.removeprefix(prefix))
                key.exists, key.on_read = str(key) in place, partial(self.on_read, name)
                place[key] = place.pop(str(key), None)

    def on_read(self, name: str) -> None:
        if name not in self.names:
            return
        frames = dropwhile(lambda each: _module(each) in _ACCESSORS, calling_frames())
        readers = list(takewhile(lambda each: not TRUSTED.fullmatch(_module(each)), frames))
        if not any(map(may_filter, readers)):
            return
        self._withdraw()
        message = (
            f"{_module(readers[0])} read {name}, which the handler set and a replay lacks; filter inside the handler, "
            f"or if the reader never changes the body, add {name!r} to the option logged_only"
        )
        log.error("A replay failed: %s", message)
        raise RuntimeError(message)


def _module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


class _WatchedKey(str):
    """Reports each lookup of this key. A middleware holds the dictionary already, so the adapter cannot replace it."""

    exists: bool
    on_read: Callable[[], None]
    __hash__ = str.__hash__

    def __eq__(self, other: object) -> bool:
        if str(self) != other:
            return False
        self.on_read()
        return self.exists
