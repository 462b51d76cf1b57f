"""Writes and reads an owner. Its marks tell idemctl and later attempts how to resolve a record.

    idemd1:[enc-XXXXXXXX-][http-|http-gateway-][repeatable-]TOKEN@HOST:PID[-forgotten]

Another client's owner can contain any text, so the marks count only if the whole owner has this form.
"""

import os
import re
import socket
from functools import cache

# The server appends this mark to any owner, and needs room for it in its 128 bytes.
FORGOTTEN_SUFFIX = b"-forgotten"
OWNER_BYTES_MAX = 118
# The names of a deployment's hosts often differ only at their end.
HOST_END_BYTES = 10

_OWNER = re.compile(
    rb"idemd1:(enc-(?P<ring>[0-9a-f]{8})-)?(?P<http>http-|http-gateway-)?(?P<repeatable>repeatable-)?"
    rb"[0-9a-f]{32}@[A-Za-z0-9._-]+:[0-9]{1,10}(-forgotten)?"
)


def new_owner(ring_id: bytes | None, *, is_http: bool, is_repeatable: bool) -> bytes:
    encrypted = b"enc-%s-" % ring_id if ring_id else b""
    http = b"http-" if is_http else b""
    repeatable = b"repeatable-" if is_repeatable else b""
    start = b"idemd1:%s%s%s%s@" % (encrypted, http, repeatable, os.urandom(16).hex().encode())
    end = b":%d" % os.getpid()
    return start + _shortened(_host(), OWNER_BYTES_MAX - len(start) - len(end)) + end


def is_http(owner: bytes) -> bool:
    return _has_mark(owner, "http")


def is_repeatable(owner: bytes) -> bool:
    return _has_mark(owner, "repeatable")


def ring_id(owner: bytes) -> bytes | None:
    parts = _OWNER.fullmatch(owner)
    return parts["ring"] if parts else None


def is_forgotten(owner: bytes) -> bool:
    return owner.endswith(FORGOTTEN_SUFFIX)


def _has_mark(owner: bytes, mark: str) -> bool:
    parts = _OWNER.fullmatch(owner)
    return parts is not None and parts[mark] is not None


@cache
def _host() -> bytes:
    try:
        name = os.fsencode(socket.gethostname())
    except OSError:
        name = b""
    return re.sub(rb"[^A-Za-z0-9._-]", b"_", name) or b"unknown"


def _shortened(host: bytes, room: int) -> bytes:
    if len(host) <= room:
        return host
    end = b".." + host[-HOST_END_BYTES:]
    return host[: room - len(end)] + end
