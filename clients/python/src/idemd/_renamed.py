"""Finds a renamed field in a stored result. Otherwise a stored decline could replay with the new field's default.

An object counts as renamed if it has a field that its type does not know, and lacks one that the type always writes.
Only adding or only removing a field is harmless.
"""

from collections import deque
from collections.abc import Collection, Mapping, Set
from dataclasses import fields, is_dataclass
from types import UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints, is_typeddict


class RenamedError(ValueError):
    """The message has the names of the fields, and no value."""


def check_classes(stored: Any, written: Any, value: Any, by_alias: bool) -> None:
    """Checks the models and dataclasses in `value`. It was decoded from the JSON `stored`, and encodes as `written`.

    `by_alias` tells whether the decoder has accepted aliases.
    """
    from pydantic import BaseModel, RootModel

    if stored == written:
        return
    if isinstance(value, RootModel):
        check_classes(stored, written, value.root, by_alias)
    elif isinstance(stored, list) and isinstance(written, list):
        # A set has no order, so its items can only be paired if they have one class.
        if isinstance(value, list | tuple | deque) or (isinstance(value, Set) and len(set(map(type, value))) == 1):
            for items in zip(stored, written, value, strict=False):
                check_classes(*items, by_alias)
    elif isinstance(stored, dict) and isinstance(written, dict):
        if isinstance(value, BaseModel) or is_dataclass(value):
            _check_object(stored, written, value, by_alias)
        elif isinstance(value, Mapping):
            for name, item in zip(written, value.values(), strict=False):
                check_classes(stored.get(name), written[name], item, by_alias)


def _check_object(stored: dict[str, Any], written: dict[str, Any], value: Any, by_alias: bool) -> None:
    declared = {name: names if by_alias else [name] for name, names in _spellings(value).items()}
    spellings = {name: [name] for name in written} | declared
    found = {name: [each for each in spellings[name] if each in stored] for name in written}
    known = {each for names in spellings.values() for each in names}
    _refuse(stored.keys() - known, [name for name in written if not found[name]])
    for name in written:
        if found[name]:
            check_classes(stored[found[name][0]], written[name], getattr(value, name, None), by_alias)


def _spellings(value: Any) -> dict[str, list[str]]:
    """Returns the name and the aliases of each declared field."""
    if not is_dataclass(value):
        return {name: [name, *_aliases(info)] for name, info in type(value).model_fields.items()}
    spellings = {}
    for field in fields(value):
        # Pydantic's `Field` is the default, or a part of `Annotated`.
        infos = [field.default, *get_args(field.type)]
        spellings[field.name] = [field.name, *(alias for info in infos for alias in _aliases(info))]
    return spellings


def _aliases(info: object) -> list[str]:
    """An alias is a name, an `AliasPath`, or an `AliasChoices` of both."""
    alias = getattr(info, "validation_alias", None)
    choices = [] if alias is None else getattr(alias, "choices", [alias])
    return [each if isinstance(each, str) else each.path[0] for each in choices]


def check_errors(errors: list[Any]) -> None:
    """Takes Pydantic's errors with `extra="forbid"`. They show a field that was renamed and has no default."""
    unknown = [each["loc"] for each in errors if each["type"] in ("extra_forbidden", "unexpected_keyword_argument")]
    for missing in (each["loc"] for each in errors if each["type"] == "missing"):
        _refuse([str(each[-1]) for each in unknown if each[:-1] == missing[:-1]], [str(missing[-1])])


def check_typed_dicts(stored: Any, kind: Any) -> None:
    """Checks a value whose type needs no Pydantic."""
    origin, parts = get_origin(kind), get_args(kind)
    if origin in (Union, UnionType):
        _check_union(stored, parts)
    elif is_typeddict(kind) and isinstance(stored, dict):
        hints = get_type_hints(kind)
        _refuse(stored.keys() - hints, kind.__required_keys__ - stored.keys())
        for name in stored.keys() & hints:
            check_typed_dicts(stored[name], hints[name])
    elif parts and isinstance(stored, dict | list) and _can_hold(kind, stored):
        for item in stored.values() if isinstance(stored, dict) else stored:
            check_typed_dicts(item, parts[-1])


def _check_union(stored: Any, members: tuple[Any, ...]) -> None:
    errors = []
    for member in members:
        try:
            if _can_hold(member, stored):
                return check_typed_dicts(stored, member)
        except RenamedError as error:
            errors.append(error)
    if errors:
        raise errors[0]


def _can_hold(kind: Any, stored: Any) -> bool:
    origin = dict if is_typeddict(kind) else get_origin(kind) or kind
    return kind is Any or (isinstance(origin, type) and isinstance(stored, origin))


def _refuse(unknown: Collection[str], lacking: Collection[str]) -> None:
    if unknown and lacking:
        raise RenamedError(
            f"the result has the unknown field {min(unknown)!r} and lacks the field {min(lacking)!r}; "
            "after a rename, declare the old name as an alias"
        )
