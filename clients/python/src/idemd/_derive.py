"""Derives idempotency keys for providers. clients/testdata/vectors.json pins their bytes."""

import hashlib
from dataclasses import dataclass, field
from datetime import datetime
from uuid import UUID

from . import _validate as validate
from ._outcomes import Abandoned


def derive(name: str, *fields: bytes) -> str:
    """Returns a UUID of version 8, because many providers accept no longer key."""
    data = bytearray(hashlib.sha256(b"\0".join([b"derive", validate.name(name), *fields])).digest()[:16])
    data[6], data[8] = data[6] & 0x0F | 0x80, data[8] & 0x3F | 0x80
    return str(UUID(bytes=bytes(data)))


@dataclass(frozen=True)
class AbandonedOperation(Abandoned):
    """The argument of a call's resolver, and the first one of a task's resolver."""

    key: str
    """The key of the call, without the prefix."""
    created_at: datetime | None
    """The time of the first attempt in UTC, by the server's clock, or the call's `created_at` if that is earlier.

    It is `None` if the operation began with `keep_unresolved=False`.
    """
    _full_key: bytes = field(repr=False)
    name: str = ""
    """The name, the note and the trace id are those of the abandoned attempt. Each is empty if it had none."""
    note: str = ""
    trace_id: str = ""

    def derive(self, name: str) -> str:
        """Returns the idempotency key that the work got from `Operation.derive`."""
        return derive(name, self._full_key)
