"""Builds a task's key from a template and the task's arguments.

Nothing is escaped or normalized, because a changed key would run its work again. The template refuses a call instead,
unless equal values give one key, and the key shows where each value ends.
"""

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime
from functools import partial
from inspect import Signature
from string import Formatter
from typing import Any, NamedTuple
from uuid import UUID

from ._errors import InvalidError

KEEP_KEYS = "to keep the task's existing keys, replace the template with a key function that returns the same text"

# These texts may contain a separator, because their own form tells where they end.
_UUID = r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}"
_DATE = r"\d{4}-\d\d-\d\d(?: \d\d:\d\d:\d\d(?:\.\d{6})?(?:\+00:00)?)?"
_NEGATIVE = r"-\d+"

type Id = str | int | UUID | date


class _Field(NamedTuple):
    name: str
    spec: str
    conversion: str | None

    @property
    def parameter(self) -> str:
        return re.split(r"[.\[]", self.name)[0]


class _IdFormatter(Formatter):
    """Accepts only ids. `None` would merge operations, and the text of an object can contain its memory address."""

    def get_field(self, field_name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        try:
            value, name = super().get_field(field_name, args, kwargs)
        except (AttributeError, LookupError, TypeError) as error:
            raise InvalidError(f"the key needs {field_name}, which the task's arguments lack") from error
        if not isinstance(value, str | int | UUID | date) or value == "":
            raise InvalidError(f"{field_name} in the key must be a non-empty str, an int, a UUID or a date")
        return value, name


_FORMATTER = _IdFormatter()


class KeyTemplate:
    """A format string over a task's parameters. Each method raises `InvalidError`."""

    def __init__(self, template: str) -> None:
        self._template = template
        self._fields: list[_Field] = []
        self._literals = [""]
        """The text before each field, and then the text after the last one."""
        for literal, name, spec, conversion in _FORMATTER.parse(template):
            self._literals[-1] += literal
            if name is not None:
                self._fields.append(_Field(name, spec or "", conversion))
                self._literals.append("")
        if not self._fields:
            raise InvalidError(f"all calls would share the key {template!r}; name a parameter, as in '{{order_id}}'")
        if "" in self._literals[1:-1]:
            raise InvalidError(
                f"the key {template!r} has two fields without a separator, so (1, 23) and (12, 3) would share a key; "
                f"separate the fields of a new task; {KEEP_KEYS}"
            )
        if any(field.conversion not in (None, "s") for field in self._fields):
            raise InvalidError(
                f"the key {template!r} has a conversion whose text depends on the value's class, which a queue can "
                f"change; remove it from a new task; {KEEP_KEYS}"
            )

    @property
    def shape(self) -> str:
        return "{}".join(self._literals)

    def check(self, signature: Signature) -> None:
        for field in self._fields:
            if field.parameter not in signature.parameters:
                raise InvalidError(
                    f"the key {self._template!r} names {field.name!r}, but the task's parameters are {signature}"
                )

    def has_whole(self, parameter: str) -> bool:
        """`{order.id}` leaves out the rest of the order, and a format such as `{day:%Y}` can leave out a part too."""
        return any(field.name == parameter and not field.spec for field in self._fields)

    def format(self, arguments: Mapping[str, Any]) -> str:
        texts = [_text_of(field, arguments) for field in self._fields]
        # The last field ends with the key.
        for field, text, separator in zip(self._fields, texts, self._literals[1:-1], strict=False):
            if not _shows_its_end(field, text, separator):
                raise InvalidError(
                    f"the key {self._template!r} does not show where this value of {field.name} ends, so other "
                    f"arguments could have the same key; give a new task a separator that no value contains; {KEEP_KEYS}"
                )
        return self._literals[0] + "".join(text + after for text, after in zip(texts, self._literals[1:], strict=True))


def _shows_its_end(field: _Field, text: str, separator: str) -> bool:
    """A text must end at the first separator, or have a fixed form. Other fields do not matter, or a key that is right
    would be refused on the day when its year, month and day first look like one date."""
    if (text + separator).find(separator) == len(text):
        return True
    forms = [_time_form(field.spec)] if "%" in field.spec else [_UUID, _DATE]
    if not separator[0].isdigit():
        forms.append(_NEGATIVE)
    return any(re.fullmatch(form, text, re.ASCII) for form in forms)


def _time_form(spec: str) -> str:
    """Returns the pattern of a time in a format of digits, such as `%Y-%m`."""
    digits = {"%Y": r"\d{4}", **dict.fromkeys(("%y", "%m", "%d", "%H", "%M", "%S"), r"\d\d")}
    return "".join(digits.get(part, re.escape(part)) for part in re.split("(%.)", spec))


def _text_of(field: _Field, arguments: Mapping[str, Any]) -> str:
    """A queue can deliver any equal value in the argument's place, so the text must be that of the plainest one."""
    value, _ = _FORMATTER.get_field(field.name, (), arguments)
    spec = _FORMATTER.vformat(field.spec, (), arguments) if field.spec else ""
    plain = _plain(value)
    try:
        text = format(_FORMATTER.convert_field(value, field.conversion), spec)
        is_stable = plain is not None and text == format(_FORMATTER.convert_field(plain, field.conversion), spec)
    except (TypeError, ValueError) as error:
        message = f"{field.name} in the key is a {type(value).__name__}, which lacks the format {spec!r}"
        raise InvalidError(message) from error
    if not is_stable:
        raise InvalidError(
            f"{field.name} in the key is a {type(value).__name__} whose text differs from that of an equal value, "
            f"so one operation could get two keys; give a new task a plain str or int, or a time in UTC; {KEEP_KEYS}"
        )
    return text


def _plain(value: Id) -> Id | None:
    """Returns the equal value of the standard class, or `None` for a time with an offset from UTC."""
    match value:
        case str():
            return str.__str__(value)
        case int():
            return int.__int__(value)
        case UUID():
            return UUID(int=value.int)
        case datetime():
            offset = value.utcoffset()
            return None if offset else datetime.combine(value.date(), value.time(), None if offset is None else UTC)
        case date():
            return date(value.year, value.month, value.day)


def check_needs_no_fingerprint(template: KeyTemplate | None, signature: Signature) -> None:
    """Raises `InvalidError` if two calls with different arguments can have one key. A key function has no template."""
    if omitted := [each for each in signature.parameters if not (template and template.has_whole(each))]:
        omits = "the key omits all or a part of" if template else "a key function may omit"
        raise InvalidError(
            f"{omits} {', '.join(omitted)}, so a call with other arguments would get the first call's result; "
            "pass a function as fingerprint, or fingerprint=None if the key alone identifies the work; "
            "a task that already has records needs None, because they would conflict with a fingerprint"
        )


class TaskKeys:
    """What the tasks of one executor must not share."""

    def __init__(self) -> None:
        self._by_shape: dict[str, str] = {}
        self._by_name: dict[str, str] = {}

    def claim_keys(self, template: KeyTemplate, function: Any) -> None:
        """Two tasks with one template would get each other's results."""
        task = _full_name(function)
        if (other := self._by_shape.setdefault(template.shape, task)) != task:
            raise InvalidError(
                f"{other} and {task} would share keys; give the new task an executor with another prefix"
            )

    def claim_default_name(self, name: str, function: Any) -> None:
        """A sweep would ask one task's resolver about the operations of both."""
        task = _full_name(function)
        if (other := self._by_name.setdefault(name, task)) != task:
            raise InvalidError(f"{other} and {task} would share the name {name!r}; pass name to one of them")


def _full_name(function: Any) -> str:
    if isinstance(function, partial):
        return _full_name(function.func)
    return f"{function.__module__}.{getattr(function, '__qualname__', type(function).__name__)}"
