"""Converts values to results and fingerprints."""

import hashlib
import json
from typing import Any, Protocol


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
    """
    if not isinstance(request, str | bytes):
        request = json.dumps(request, separators=(",", ":"), sort_keys=True, ensure_ascii=False, allow_nan=False)
    return hashlib.sha256(request.encode() if isinstance(request, str) else request).hexdigest()
