"""Writes and reads the marks of an owner token, which tell idemctl and later attempts how to resolve a record.

    [enc-XXXXXXXX-][http-|http-gateway-][repeatable-]TOKEN[-forgotten]

A mark counts only at its position, because a token from another client can contain any text.
"""

import re
import secrets

# The server appends this mark.
FORGOTTEN_SUFFIX = b"-forgotten"

_HTTP = re.compile(rb"(?:enc-[0-9a-f]{8}-)?http-")
_REPEATABLE = re.compile(rb"(?:enc-[0-9a-f]{8}-)?(?:http-|http-gateway-)?repeatable-")


def new_owner(ring_id: bytes | None, *, is_http: bool, is_repeatable: bool) -> bytes:
    encrypted = b"enc-%s-" % ring_id if ring_id else b""
    http = b"http-" if is_http else b""
    repeatable = b"repeatable-" if is_repeatable else b""
    return encrypted + http + repeatable + secrets.token_hex(16).encode()


def is_http(owner: bytes) -> bool:
    return _HTTP.match(owner) is not None


def is_repeatable(owner: bytes) -> bool:
    return _REPEATABLE.match(owner) is not None


def is_forgotten(owner: bytes) -> bool:
    return owner.endswith(FORGOTTEN_SUFFIX)
