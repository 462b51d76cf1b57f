"""Stores values that are not JSON, such as dataclasses. Pydantic converts them to JSON and back."""

import inspect
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from types import NoneType, SimpleNamespace, UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints, is_typeddict

from . import _validate as validate
from ._codec import Codec, JsonCodec
from ._errors import InvalidError
from ._renamed import RenamedError, check_classes, check_errors, check_typed_dicts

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
    return TypedJsonCodec(result_type) if _is_json(result_type, ()) else TypedCodec(result_type)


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


class TypedJsonCodec(JsonCodec):
    def __init__(self, result_type: Any) -> None:
        self._type = result_type

    def loads(self, result: bytes, /) -> Any:
        value = super().loads(result)
        check_typed_dicts(value, self._type)
        return value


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
        if _always_has_secret(self._adapter.core_schema):
            raise InvalidError(
                f"the result type {result_type!r} cannot be stored, because Pydantic masks its SecretStr or "
                "SecretBytes; remove that field, or give it a serializer"
            )

    def dumps(self, value: Any, /) -> bytes:
        # A field can have one alias for its output and another for its input, so the result uses neither.
        return self._adapter.dump_json([value], by_alias=False, round_trip=True, warnings=False)[1:-1]

    def loads(self, result: bytes, /) -> Any:
        from pydantic import ValidationError

        # Names come first, because one field's alias can be another's name. An alias may be a field's old name.
        with suppress(ValidationError, RenamedError):
            return self._load(result, by_alias=False)
        try:
            return self._load(result, by_alias=True)
        except ValidationError:
            try:
                self._adapter.validate_json(b"[%s]" % result, by_alias=True, by_name=True, extra="forbid")
            except ValidationError as error:
                check_errors(error.errors())
            raise

    def _load(self, result: bytes, *, by_alias: bool) -> Any:
        [value] = self._adapter.validate_json(b"[%s]" % result, by_alias=by_alias, by_name=True)
        if (written := self.dumps(value)) != result:
            check_classes(json.loads(result), json.loads(written), value, by_alias)
        return value


def _always_has_secret(list_schema: Any) -> bool:
    """Follows only the parts that every item has. An optional secret, or one with its own serializer, can be stored."""
    from pydantic import SecretStr, TypeAdapter

    mask = TypeAdapter(SecretStr).core_schema.get("lax_schema", {}).get("serialization", {}).get("function")
    definitions = {each["ref"]: each for each in list_schema.get("definitions", ())}

    def visit(schema: Any) -> bool:
        if serialization := schema.get("serialization"):
            return mask is not None and serialization.get("function") is mask
        if schema.get("serialization_exclude") or schema.get("serialization_exclude_if"):
            return False
        match schema["type"]:
            case "definition-ref":
                # Each definition is visited once, because a type can contain itself.
                return schema["schema_ref"] in definitions and visit(definitions.pop(schema["schema_ref"]))
            case "model" | "model-field" | "dataclass" | "dataclass-field":
                return visit(schema["schema"])
            case "lax-or-strict":
                return visit(schema["lax_schema"])
            case "model-fields":
                return any(map(visit, schema["fields"].values()))
            case "dataclass-args":
                return any(map(visit, schema["fields"]))
        return False

    return visit(list_schema.get("schema", list_schema).get("items_schema", {"type": "any"}))
