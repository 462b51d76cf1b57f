"""Writes and reads the marks of an owner token, which tell idemctl and later attempts how to resolve a record.

    [enc-XXXXXXXX-][resumable-|http-|http-gateway-][repeatable-]TOKEN[-forgotten]

A mark counts only at its position, because a token from another client can contain any text.
"""

import re
import secrets
from enum import Enum

# The server appends this mark.
FORGOTTEN_SUFFIX = b"-forgotten"

_REPEATABLE = re.compile(rb"(?:enc-[0-9a-f]{8}-)?(?:resumable-|http-|http-gateway-)?repeatable-")


class Kind(Enum):
    PLAIN = b""
    RESUMABLE = b"resumable-"
    HTTP = b"http-"


def new_owner(ring_id: bytes | None, kind: Kind, is_repeatable: bool) -> bytes:
    encrypted = b"enc-%s-" % ring_id if ring_id else b""
    repeatable = b"repeatable-" if is_repeatable else b""
    return encrypted + kind.value + repeatable + secrets.token_hex(16).encode()


def is_repeatable(owner: bytes) -> bool:
    return _REPEATABLE.match(owner) is not None


def is_forgotten(owner: bytes) -> bool:
    return owner.endswith(FORGOTTEN_SUFFIX)
