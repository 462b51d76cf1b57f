"""Converts values to results and fingerprints."""

import hashlib
import json
import math
from collections.abc import Mapping, Sequence
from typing import Any, Protocol

from ._errors import InvalidError
from ._validate import utf8

# `_result_type` takes a plain union for JSON. The alias of a `type` statement would need Pydantic.
Json = bool | int | float | str | Sequence["Json"] | Mapping[str, "Json"] | None


# `json.dumps` would build this encoder for every value.
_ENCODER = json.JSONEncoder(separators=(",", ":"), allow_nan=False)


class Codec(Protocol):
    """Converts values to stored bytes and back. The modules `msgpack` and `kombu.utils.json` fit this protocol."""

    def dumps(self, value: Any, /) -> bytes | str: ...

    def loads(self, result: bytes, /) -> Any: ...


class JsonCodec:
    """Strict JSON, which the other libraries can read."""

    def dumps(self, value: Any, /) -> bytes:
        return _ENCODER.encode(value).encode()

    def loads(self, result: bytes, /) -> Any:
        return json.loads(result)


def digest(request: Json | bytes) -> str:
    """Returns a stable fingerprint: SHA-256 as 64 hexadecimal digits.

    The input is `request` itself for bytes, UTF-8 for a string, and otherwise compact JSON with sorted keys.
    Raises `InvalidError` for any other value.
    """
    if not isinstance(request, str | bytes):
        request = json.dumps(_plain(request, "request"), separators=(",", ":"), sort_keys=True, ensure_ascii=False)
    return hashlib.sha256(utf8("the input of digest", request) if isinstance(request, str) else request).hexdigest()


def _plain(value: object, path: str) -> Any:
    if isinstance(value, list | tuple):
        return [_plain(each, f"{path}[{index}]") for index, each in enumerate(value)]
    if isinstance(value, dict):
        plain = {_name(name, path): _plain(each, f"{path}[{name!r}]") for name, each in value.items()}
        if len(plain) < len(value):
            raise InvalidError(f"two keys of {path} have the same text; give digest keys of one type")
        return plain
    if isinstance(value, str | int | None) or (isinstance(value, float) and math.isfinite(value)):
        return value
    raise InvalidError(
        f"digest takes only JSON, but {path} is a non-JSON {type(value).__name__}; pass its text or fields"
    )


def _name(name: object, path: str) -> str:
    """Other languages sort the text of a key, so 10 precedes 9."""
    if isinstance(name, str):
        return name
    if isinstance(name, int):
        return json.dumps(name)
    raise InvalidError(f"digest takes only JSON, but {path} has a key of the type {type(name).__name__}; use str()")
