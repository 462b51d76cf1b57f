"""A buffered response and its stored form, the envelope. Numbers are big-endian.

version  u8    1
status   u16
headers  u8    count; each header is a u8 (1 + its index in STORED_HEADERS), a u16 length and the value
body     u32   length, and the bytes
"""

import re
import struct
from contextlib import suppress
from dataclasses import dataclass

from starlette.types import Send

from .._http._keys import FIELD_BYTES_MAX
from .._http._problems import Problem, ProblemError

VERSION = 1
BODY_BYTES_MAX = 1024 * 1024
STORED_HEADERS = (b"content-type", b"content-language", b"etag", b"last-modified")
FRAMING_HEADERS = (b"content-length", b"transfer-encoding", b"trailer")
NO_BODY = (204, 205, 304)

_CONTROL = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")


@dataclass
class Response:
    status: int
    headers: list[tuple[bytes, bytes]]
    body: bytes = b""
    replayed: bool = False

    def encode(self) -> bytes:
        headers = [
            (number, value)
            for number, stored in enumerate(STORED_HEADERS, 1)
            for name, value in self.headers
            if name == stored
        ]
        if len(headers) > 255:
            raise ProblemError(Problem.HEADER_VALUES)
        if sum(len(value) for _, value in headers) > FIELD_BYTES_MAX:
            raise ProblemError(Problem.HEADER_BYTES)
        parts = [struct.pack(">BHB", VERSION, self.status, len(headers))]
        parts += [struct.pack(">BH", number, len(value)) + value for number, value in headers]
        return b"".join([*parts, struct.pack(">I", len(self.body)), self.body])

    @staticmethod
    def decode(envelope: bytes) -> "Response":
        """Accepts only the exact output of `encode` for a valid response."""
        if envelope and envelope[0] != VERSION:
            raise ProblemError(Problem.ENVELOPE_VERSION)
        with suppress(struct.error, IndexError, ProblemError):
            status, count = struct.unpack_from(">HB", envelope, 1)
            headers, offset = [], 4
            for _ in range(count):
                number, length = struct.unpack_from(">BH", envelope, offset)
                offset += 3 + length
                headers.append((STORED_HEADERS[number - 1], envelope[offset - length : offset]))
            response = Response(status, headers, envelope[offset + 4 :], replayed=True)
            if (
                200 <= status <= 999
                and len(response.body) <= (0 if status in NO_BODY else BODY_BYTES_MAX)
                and not any(_CONTROL.search(value) for _, value in headers)
                and response.encode() == envelope
            ):
                return response
        raise ProblemError(Problem.ENVELOPE_MALFORMED)

    async def send(self, send: Send, replay_header: str | None) -> None:
        marker = replay_header.lower().encode() if replay_header else None
        # A handler must not be able to mark a first response as a replay.
        headers = [(name, value) for name, value in self.headers if name not in (*FRAMING_HEADERS, marker)]
        if marker and self.replayed:
            headers.append((marker, b"true"))
        if self.status not in NO_BODY:
            headers.append((b"content-length", b"%d" % len(self.body)))
        await send({"type": "http.response.start", "status": self.status, "headers": headers})
        await send({"type": "http.response.body", "body": self.body})
