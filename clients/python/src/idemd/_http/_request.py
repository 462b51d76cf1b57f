"""A request without its body, and the checks of its fields."""

import re
from collections.abc import Callable, MutableMapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from ._keys import FIELD_BYTES_MAX
from ._problems import Problem, ProblemError

METHOD_OVERRIDES = ("x-http-method-override", "x-http-method", "x-method-override")


@dataclass
class Head:
    method: str
    target: bytes
    """The full path as the client sent it. Some servers include the query, or a scheme and a host."""
    query: bytes
    values: Callable[[str], list[bytes]]
    """Returns the values of a header, whose name is in lower case."""
    state: MutableMapping[str, Any]
    """The ASGI scope or the WSGI environment."""
    route: str
    """The route's pattern, or an empty string if the framework has none. The path can name a customer."""

    def key(self, name: str) -> str:
        key = self._value(name.lower(), Problem.KEY_REPEATED)
        if key is None:
            raise ProblemError(Problem.KEY_MISSING)
        if key.startswith(b'"'):  # A structured-field string (RFC 9651).
            if not re.fullmatch(rb'"(?:[^"\\]|\\["\\])*"', key):
                raise ProblemError(Problem.KEY_INVALID)
            key = re.sub(rb"\\(.)", rb"\1", key[1:-1])
        if not re.fullmatch(rb"[!-~]{1,255}", key):
            raise ProblemError(Problem.KEY_INVALID if key else Problem.KEY_EMPTY)
        return key.decode()

    def hashed_fields(self) -> list[bytes | None]:
        fields = {
            Problem.PATH: re.sub(rb"^https?://[^/]*", b"", self.target.partition(b"?")[0]),
            # ASGI and WSGI do not distinguish `/a?` from `/a`.
            Problem.QUERY: self.query or None,
            Problem.CONTENT_TYPE: self._value("content-type", Problem.CONTENT_TYPE_REPEATED),
        }
        for too_long, value in fields.items():
            if value and len(value) > FIELD_BYTES_MAX:
                raise ProblemError(too_long)
        return list(fields.values())

    def method_overrides(self) -> list[str | bytes]:
        """Returns names and values in turn. Such a header can select another handler."""
        return [
            each for name in METHOD_OVERRIDES for value in self.values(name) for each in (name, value.strip(b" \t"))
        ]

    def content_length(self) -> int | None:
        length = self._value("content-length", Problem.REQUEST_LENGTH)
        if length is not None and not re.fullmatch(rb"[0-9]{1,20}", length):
            raise ProblemError(Problem.REQUEST_LENGTH)
        return None if length is None else int(length)

    def check_body(self, body: bytes, limit: int) -> bytes:
        """Outer code may have consumed the stream. Different requests would then have the same fingerprint."""
        length = self.content_length()
        if len(body) > limit:
            raise ProblemError(Problem.REQUEST_TOO_LARGE)
        if length is not None and length != len(body):
            raise ProblemError(Problem.BODY_READ if length > len(body) else Problem.REQUEST_LENGTH)
        if length is None and not body and self._announces_body():
            raise ProblemError(Problem.LENGTH_REQUIRED)
        return body

    def _announces_body(self) -> bool:
        """HTTP/2 has no header for a body of unknown length, and a browser sends no length with an empty DELETE."""
        version = self.state.get("http_version") or self.state.get("SERVER_PROTOCOL", "1.1").removeprefix("HTTP/")
        return bool(self.values("transfer-encoding" if version.startswith("1") else "content-type"))

    def _value(self, name: str, repeated: Problem) -> bytes | None:
        values = self.values(name)
        if len(values) > 1:
            raise ProblemError(repeated)
        return values[0].strip(b" \t") if values else None


def encode_path(path: str) -> bytes:
    """Restores the usual spelling of a path, for a server that passes only the decoded path."""
    return quote(path, safe="/:@!$&'()*+,;=").encode()
