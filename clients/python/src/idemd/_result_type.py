"""Stores values that are not JSON, such as dataclasses. Pydantic converts them to JSON and back."""

import inspect
from collections.abc import Mapping, Sequence
from functools import lru_cache
from types import NoneType, SimpleNamespace, UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints, is_typeddict

from . import _validate as validate
from ._codec import Codec, JsonCodec
from ._errors import InvalidError

_JSON_LEAVES = (Any, object, None, NoneType, bool, int, float, str)


def codec_for(result_type: Any) -> Codec:
    """Runs before BEGIN, because a type that fails only after the work would lose its result."""
    try:
        hash(result_type)
    except TypeError:
        return _new_codec(result_type)
    return _cached_codec(result_type)


def return_type(function: Any) -> Any:
    """Returns the return annotation. The other annotations may name types that exist only for the type checker."""
    annotation = validate.signature(function).return_annotation
    if annotation is inspect.Signature.empty:
        return Any
    names = getattr(inspect.unwrap(function), "__globals__", {})
    holder = SimpleNamespace(__annotations__={"return": annotation})
    try:
        # The alias `Json` names itself, and the function's module may lack that name.
        hints = get_type_hints(holder, {"Json": Any, **names}, include_extras=True)
    except NameError as error:
        raise InvalidError(f"the task's return annotation cannot be evaluated ({error}); pass result_type") from error
    return hints["return"]


def _new_codec(result_type: Any) -> Codec:
    return JsonCodec() if _is_json(result_type, ()) else TypedCodec(result_type)


_cached_codec = lru_cache(1024)(_new_codec)


def _is_json(kind: Any, enclosing: tuple[Any, ...]) -> bool:
    """Returns whether JSON alone restores a value of this type. Such a type does not need Pydantic."""
    if kind in _JSON_LEAVES or kind in enclosing or getattr(kind, "__forward_arg__", kind) == "Json":
        return True
    origin, parts = get_origin(kind) or kind, get_args(kind)
    if origin is Literal:
        return all(type(each) in _JSON_LEAVES for each in parts)
    if is_typeddict(kind):
        try:
            parts = tuple(get_type_hints(kind).values())
        except NameError:
            return False
    elif origin in (dict, Mapping):
        if parts and parts[0] not in (str, Any):
            return False
    elif origin not in (list, Sequence, Union, UnionType):
        return False
    return all(_is_json(each, (*enclosing, kind)) for each in parts)


class TypedCodec:
    def __init__(self, result_type: Any) -> None:
        try:
            from pydantic import ConfigDict, TypeAdapter
        except ImportError as error:
            raise InvalidError(f"the result type {result_type!r} needs Pydantic; install idemd[types]") from error
        # Pydantic refuses a configuration for a model or a dataclass, but accepts it for a list of them.
        config = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")
        try:
            self._adapter = TypeAdapter[list[Any]](list[result_type], config=config)
            # Pydantic also validates types that have no JSON form, such as functions.
            self._adapter.json_schema()
        except Exception as error:
            advice = "return a dataclass, a Pydantic model or JSON, or give the executor a codec"
            raise InvalidError(f"the result type {result_type!r} cannot be stored as JSON; {advice}") from error

    def dumps(self, value: Any, /) -> bytes:
        # A field can have one alias for its output and another for its input, so the result uses neither.
        return self._adapter.dump_json([value], by_alias=False, round_trip=True, warnings=False)[1:-1]

    def loads(self, result: bytes, /) -> Any:
        [value] = self._adapter.validate_json(b"[%s]" % result, by_alias=False, by_name=True)
        return value
