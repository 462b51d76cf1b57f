"""Converts values to results and fingerprints."""

import dataclasses
import decimal
import hashlib
import json
from datetime import UTC, date, datetime, time
from enum import Enum
from typing import Any, Protocol
from uuid import UUID

_EXACT = decimal.Context(decimal.MAX_PREC, Emin=decimal.MIN_EMIN, Emax=decimal.MAX_EMAX)


class Codec(Protocol):
    """Converts values to stored bytes and back. The modules `msgpack` and `kombu.utils.json` fit this protocol."""

    def dumps(self, value: Any, /) -> bytes | str: ...

    def loads(self, result: bytes, /) -> Any: ...


class Json:
    """Strict JSON, which the Rust and Node clients can read."""

    def dumps(self, value: Any, /) -> bytes:
        return json.dumps(value, separators=(",", ":"), allow_nan=False).encode()

    def loads(self, result: bytes, /) -> Any:
        return json.loads(result)


def digest(request: Any) -> str:
    """Returns a stable fingerprint: SHA-256 as 64 hexadecimal digits.

    The input is `request` itself for bytes, UTF-8 for a string, and otherwise compact JSON with sorted keys.
    A `Decimal`, a `UUID`, a date and a time count as their text, an enum as its value, and a dataclass as its fields.
    """
    request = _plain(request)
    if not isinstance(request, str | bytes):
        request = json.dumps(request, separators=(",", ":"), sort_keys=True, ensure_ascii=False, allow_nan=False)
    return hashlib.sha256(request.encode() if isinstance(request, str) else request).hexdigest()


def _name(name: Any) -> Any:
    """Other languages sort the text of a key, so 10 precedes 9."""
    return json.dumps(name, allow_nan=False) if isinstance(name, int | float | None) else name


def _plain(value: Any) -> Any:
    """Equal values get the same text: a database may return 1.50 for 1.5, or a time in another zone."""
    match value:
        case Enum():
            return _plain(value.value)
        case decimal.Decimal() if not value.is_finite():
            raise ValueError(f"digest got the Decimal {value}, expected a finite number")
        case decimal.Decimal():
            value = _EXACT.plus(value).normalize(_EXACT)
            return f"{value:f}" if abs(value.adjusted()) < 100 else f"{value:e}"
        case UUID():
            return str(value)
        case datetime() if value.utcoffset() is not None:
            return value.astimezone(UTC).isoformat()
        case date() | time():
            return value.isoformat()
        case list() | tuple():
            return [_plain(each) for each in value]
        case dict():
            plain = {_name(_plain(name)): _plain(each) for name, each in value.items()}
            if len(plain) < len(value):
                raise ValueError("digest got a dict in which two keys have the same text; use keys of one type")
            return plain
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: _plain(getattr(value, field.name)) for field in dataclasses.fields(value)}
    return value
