"""Checks that a result type restores a value. Pydantic converts what does not fit, and runs validators again.

`==` cannot decide this: it ignores the class of a number, is identity for a dataclass with `eq=False`, and includes
Pydantic's own state.
"""

from collections import deque
from collections.abc import Mapping, Set
from dataclasses import fields, is_dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

# A value may come back as a plain class that it extends, as a `StrEnum` does in a `str` field.
_PLAIN = (str, bytes, int, float, Decimal, UUID, datetime, date, time, timedelta, list, tuple, dict, set, frozenset)
# These changes of the class lose nothing either, and ordinary code relies on them.
_HARMLESS = ((int, float), (int, Decimal), (tuple, list), (list, tuple), (set, frozenset), (frozenset, set))


def check_unchanged(value: Any, decoded: Any, path: str = "value") -> None:
    """Raises `ValueError` unless the classes and contents are equal at every depth."""
    classes = _class_of(value), _class_of(decoded)
    if classes[0] is not classes[1] and not _is_harmless(value, decoded):
        raise ValueError(
            f"{path} would change from {classes[0].__name__} to {classes[1].__name__}; "
            "name its exact class in the result type, and give each class of a union a Literal field as a tag"
        )
    parts, decoded_parts = _parts(value), _parts(decoded)
    if parts is not None and decoded_parts is not None and len(parts) == len(decoded_parts):
        for (name, part), (_, decoded_part) in zip(parts, decoded_parts, strict=True):
            check_unchanged(part, decoded_part, path + name)
    elif isinstance(value, Mapping | Set) and set(value) == set(decoded):
        twins = {key: key for key in decoded}
        for key in value:
            check_unchanged(key, twins[key], f"a key of {path}")
            if isinstance(value, Mapping):
                check_unchanged(value[key], decoded[key], f"{path}[{key!r}]")
    elif _comparable(value) != _comparable(decoded):
        raise ValueError(
            f"{path} would come back with other contents; return a type without excluded, secret or init=False fields, "
            "and without validators, serializers or a __post_init__ that change a value"
        )


def _is_harmless(value: Any, decoded: Any) -> bool:
    """Judges a change of the class. The contents must still be equal."""
    if isinstance(decoded, Enum):
        return type(value) in _PLAIN and isinstance(decoded, type(value))
    if type(decoded) in _PLAIN and isinstance(value, type(decoded)):
        return True
    return any(isinstance(value, source) and type(decoded) is target for source, target in _HARMLESS)


def _class_of(value: Any) -> type:
    """Pydantic makes a subclass for `Page[Item]`, and decodes a plain `Page` as that subclass."""
    generic = getattr(type(value), "__pydantic_generic_metadata__", {})
    return generic.get("origin") or type(value)


def _parts(value: Any) -> list[tuple[str, Any]] | None:
    """Returns the declared fields or the items, each with its piece of a path."""
    from pydantic import BaseModel

    if isinstance(value, BaseModel):
        declared = [(f".{name}", vars(value).get(name)) for name in type(value).model_fields]
        return [*declared, ("", value.model_extra or {})]
    if is_dataclass(value):
        return [(f".{each.name}", getattr(value, each.name, None)) for each in fields(value)]
    if isinstance(value, list | tuple | deque):
        return [(f"[{index}]", each) for index, each in enumerate(value)]
    return None


def _comparable(value: Any) -> Any:
    """JSON has only the offset of a zone. In the repeated hour of autumn, `==` is false between any two zones."""
    return (value.replace(tzinfo=None), value.utcoffset()) if isinstance(value, datetime | time) else value
