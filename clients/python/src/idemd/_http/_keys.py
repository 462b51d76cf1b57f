"""Storage keys and fingerprints. The golden vectors in clients/rust-http/testdata pin their bytes."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple, cast
from uuid import UUID

from .._derive import derive
from .._errors import InvalidError
from .._outcomes import Abandoned

KEY_PREFIX = "idem:http:v1:"
FIELD_BYTES_MAX = 8192
OPERATION = "idemd.operation"


class Principal(NamedTuple):
    """The authenticated caller. Build it only from verified credentials. Each field has at most 8192 bytes."""

    authentication_type: str
    issuer: str
    subject: str


type Caller = Principal | str | int | UUID
"""A plain id is the subject of a `Principal` with an empty type and issuer."""


def as_principal(caller: Caller) -> Principal:
    if isinstance(caller, Principal):
        return caller
    # The text of another value, such as `True` or a user object, could be the same for several callers.
    if isinstance(caller, bool) or not isinstance(caller, str | int | UUID):
        raise InvalidError(f"the principal has the type {type(caller).__name__}, expected str, int, UUID or Principal")
    return Principal("", "", str(caller))


@dataclass(frozen=True)
class OperationKey:
    """Identifies a request. All attempts of that request have the same value."""

    storage_key: str
    """Is empty for a request without an optional key. Such a request has no record, and derives random ids."""
    fingerprint: str = field(repr=False)
    """The form in the record, so that idemctl derives the same keys from the record alone."""

    def derive(self, name: str) -> str:
        """Returns an idempotency key for a provider, as a UUID. `name` has 1 to 64 characters of `A-Za-z0-9_.:-`."""
        # A client can reuse a key for another request after the retention, so the fingerprint counts too.
        return derive(name, self.storage_key.encode(), self.fingerprint.encode())


@dataclass(frozen=True)
class AbandonedRequest(Abandoned):
    """The last argument of a policy's resolver."""

    key: str
    """The client's Idempotency-Key, without quotes."""
    principal: Principal
    scope: str
    _operation: OperationKey = field(repr=False)
    name: str = ""
    """The name, the note and the trace id are those of the abandoned attempt. Each is empty if it had none."""
    note: str = ""
    trace_id: str = ""

    def derive(self, name: str) -> str:
        """Returns the idempotency key that the handler got from `OperationKey.derive`."""
        return self._operation.derive(name)


def operation_in(state: Mapping[str, Any]) -> OperationKey:
    if OPERATION not in state:
        raise LookupError("this request has no operation: its route is not protected, or its handler has not begun")
    return cast(OperationKey, state[OPERATION])


def storage_key(namespace: str, principal: Caller, scope: str, key: str, key_prefix: str = KEY_PREFIX) -> str:
    """Returns the key of a request's record, for `IDEM key INSPECT`. `key` is the unquoted Idempotency-Key."""
    return f"{key_prefix}{{{hash_fields(namespace, *as_principal(principal), scope, key)}}}"


def hash_fields(*fields: str | bytes | None) -> str:
    """SHA-256 over length-prefixed fields. An absent field differs from an empty field."""
    digest = hashlib.sha256()
    for value in fields:
        data = value.encode() if isinstance(value, str) else value
        digest.update(b"\xff" * 8 if data is None else len(data).to_bytes(8, "big") + data)
    return digest.hexdigest()
