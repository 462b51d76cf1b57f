"""A buffered response and its stored form, the envelope. Numbers are big-endian.

version  u8    1
status   u16
headers  u8    count; each header is a name, a u16 length and the value
               a name is a u8 (1 + its index in STORED_HEADERS), or for an extra header 5, a u8 length and the text
body     u32   length, and the bytes
"""

import re
import struct
import sys
import zlib
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, replace

from ._keys import FIELD_BYTES_MAX
from ._problems import Problem, ProblemError, status_only_document

VERSION = 1
EXTRA = 5
BODY_BYTES_MAX = 1024 * 1024
STORED_HEADERS = (b"content-type", b"content-language", b"etag", b"last-modified")
# The Node package marks a stored error with such a name. The mark must not reach a client.
RESERVED = b"idemd-"
NO_BODY = (204, 205, 304)
TOKEN = re.compile(r"[a-z0-9!#$%&'*+.^_`|~-]{1,255}")

_REFUSED_HEADERS = re.compile(
    r"set-cookie2?|cookie|(proxy-)?(authorization|authentication-info)|(www|proxy)-authenticate|(proxy-)?connection"
    r"|keep-alive|te|trailer|transfer-encoding|upgrade|content-(length|encoding|range)"
)

_ENCODINGS = (b"identity", b"gzip", b"x-gzip", b"deflate", b"br", b"zstd")
_CONTROL = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")


def is_replayable(name: str) -> bool:
    return bool(TOKEN.fullmatch(name)) and not _REFUSED_HEADERS.fullmatch(name)


def _decompress(encoding: bytes, body: bytes, size: int) -> tuple[bytes, bool]:
    """Stops after about `size` bytes. For br and zstd, it uses the library that the application has imported."""
    if encoding == b"br":
        stream = sys.modules["brotli"].Decompressor()
        return stream.process(body, output_buffer_limit=size), stream.is_finished()
    if encoding == b"zstd" and (library := sys.modules.get("zstandard")):
        # Only the reader has a limit, and only `decompressobj` reports the end.
        plain, stream = (
            library.ZstdDecompressor().stream_reader(body).read(size),
            library.ZstdDecompressor().decompressobj(),
        )
        if len(plain) < size:
            stream.decompress(body)
    else:
        # This window size accepts the headers of gzip and deflate.
        stream = sys.modules["compression.zstd"].ZstdDecompressor() if encoding == b"zstd" else zlib.decompressobj(47)
        plain = stream.decompress(body, size)
    return plain, stream.eof and not stream.unused_data


@dataclass
class Response:
    """Header names are in lower case."""

    status: int
    headers: list[tuple[bytes, bytes]]
    body: bytes = b""
    is_too_large: bool = False
    """The body has exceeded the limit, and was dropped."""

    def status_only(self) -> Response:
        body = b"" if self.status in NO_BODY else status_only_document(self.status)
        return Response(self.status, [(b"content-type", b"application/problem+json")], body)

    def check(self) -> None:
        """Raises `ProblemError` if the status or a header rules out a replay."""
        if self.status < 200:
            raise ProblemError(Problem.INFORMATIONAL)
        if self.status == 206:
            raise ProblemError(Problem.PARTIAL)
        for name, value in self.headers:
            token = value.partition(b";")[0].strip().lower()
            if name == b"content-type" and token == b"text/event-stream":
                raise ProblemError(Problem.EVENT_STREAM)
            if name == b"content-encoding" and token not in _ENCODINGS:
                raise ProblemError(Problem.ENCODED)

    def decompressed(self, limit: int) -> Response:
        """A handler may ignore `Accept-Encoding`, and the envelope has no `Content-Encoding`."""
        body = self.body
        for name, value in self.headers:
            if name == b"content-encoding" and value.strip().lower() != b"identity" and self.status not in NO_BODY:
                try:
                    body, is_whole = _decompress(value.strip().lower(), body, limit + 1)
                except Exception as error:  # Each library has its own errors.
                    raise ProblemError(Problem.ENCODED) from error
                if len(body) > limit:
                    raise ProblemError(Problem.RESPONSE_TOO_LARGE)
                if not is_whole:
                    raise ProblemError(Problem.ENCODED)
        return replace(self, body=body)

    def encode(self, extra_names: Iterable[bytes]) -> bytes:
        labels = {name: bytes([number]) for number, name in enumerate(STORED_HEADERS, 1)}
        for name in extra_names:
            labels.setdefault(name, bytes([EXTRA, len(name)]) + name)
        headers = [(label, value) for stored, label in labels.items() for name, value in self.headers if name == stored]
        if len(headers) > 255:
            raise ProblemError(Problem.HEADER_VALUES)
        if sum(len(label[2:]) + len(value) for label, value in headers) > FIELD_BYTES_MAX:
            raise ProblemError(Problem.HEADER_BYTES)
        parts = [struct.pack(">BHB", VERSION, self.status, len(headers))]
        parts += [label + struct.pack(">H", len(value)) + value for label, value in headers]
        return b"".join([*parts, struct.pack(">I", len(self.body)), self.body])

    @staticmethod
    def decode(envelope: bytes) -> Response:
        """Accepts only the exact output of `encode` for a valid response."""
        if envelope and envelope[0] != VERSION:
            raise ProblemError(Problem.ENVELOPE_VERSION)
        with suppress(struct.error, IndexError, ProblemError):
            status, count = struct.unpack_from(">HB", envelope, 1)
            headers, offset = [], 4
            for _ in range(count):
                if envelope[offset] == EXTRA:
                    end = offset + 2 + envelope[offset + 1]
                    name = envelope[offset + 2 : end]
                else:
                    name, end = STORED_HEADERS[envelope[offset] - 1], offset + 1
                offset = end + 2 + struct.unpack_from(">H", envelope, end)[0]
                headers.append((name, envelope[end + 2 : offset]))
            response = Response(status, headers, envelope[offset + 4 :])
            if (
                200 <= status <= 999
                and len(response.body) <= (0 if status in NO_BODY else BODY_BYTES_MAX)
                and all(is_replayable(name.decode("latin-1")) and not _CONTROL.search(value) for name, value in headers)
                and response.encode(name for name, _ in headers) == envelope
            ):
                return response
        raise ProblemError(Problem.ENVELOPE_MALFORMED)
