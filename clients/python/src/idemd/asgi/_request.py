"""Validates and buffers a request. The checks run in this order: method, login, key, body."""

import asyncio
import re
from contextlib import suppress
from urllib.parse import quote

from starlette.requests import HTTPConnection
from starlette.types import Receive, Scope

from .._http._keys import FIELD_BYTES_MAX, OPERATION, OperationKey, Principal, hash_fields, storage_key
from .._http._policy import Policy
from .._http._problems import METHODS, Problem, ProblemError

DRAIN_BYTES_MAX = 16 * 1024 * 1024
DRAIN_SECONDS_MAX = 2


async def accept(policy: Policy, scope: Scope, receive: Receive) -> tuple[Scope, bytes]:
    """Returns the handler's ASGI scope and the request body. Raises `ProblemError`."""
    if scope["method"] not in METHODS:
        raise ProblemError(Problem.METHOD)
    principal, tenant = await _caller(policy, HTTPConnection(scope))
    key = _key(scope)
    fields = _hashed_fields(scope)
    body = await _read_body(scope, receive, policy.max_request_bytes)
    operation = OperationKey(
        storage_key(policy.namespace, principal, tenant, key),
        hash_fields(scope["method"], *fields, body, policy.namespace, *principal, tenant),
    )
    # An inner BEGIN would get `pending`, and the outer middleware would store that 409.
    if OPERATION in scope and scope[OPERATION].storage_key == operation.storage_key:
        raise ProblemError(Problem.NESTED)
    # The stored response must be plain bytes: a retry may accept other encodings, and `pathsend` sends no body.
    headers = [(name, value) for name, value in scope["headers"] if name.lower() != b"accept-encoding"]
    offered = scope.get("extensions") or {}
    extensions = {name: value for name, value in offered.items() if not name.startswith("http.response.")}
    return {**scope, "headers": headers, "extensions": extensions, OPERATION: operation}, body


async def _caller(policy: Policy, request: HTTPConnection) -> tuple[Principal, str]:
    call = policy._operations.runtime.call
    principal = await call(lambda: policy.principal(request))
    if not isinstance(principal, Principal | None):
        raise TypeError("the principal function must return a Principal or None")
    if principal is None or not principal.subject:
        raise ProblemError(Problem.UNAUTHENTICATED)
    if any(len(field.encode()) > FIELD_BYTES_MAX for field in principal):
        raise ProblemError(Problem.PRINCIPAL)
    tenant = await call(lambda: policy.scope(request))
    if not tenant or len(tenant.encode()) > FIELD_BYTES_MAX:
        raise ProblemError(Problem.SCOPE)
    return principal, tenant


def _header(scope: Scope, wanted: bytes, repeated: Problem) -> bytes | None:
    values: list[bytes] = [value for name, value in scope["headers"] if name.lower() == wanted]
    if len(values) > 1:
        raise ProblemError(repeated)
    return values[0].strip(b" \t") if values else None


def _key(scope: Scope) -> str:
    key = _header(scope, b"idempotency-key", Problem.KEY_REPEATED)
    if key is None:
        raise ProblemError(Problem.KEY_MISSING)
    if key.startswith(b'"'):  # A structured-field string (RFC 9651).
        if not re.fullmatch(rb'"(?:[^"\\]|\\["\\])*"', key):
            raise ProblemError(Problem.KEY_INVALID)
        key = re.sub(rb"\\(.)", rb"\1", key[1:-1])
    if not re.fullmatch(rb"[!-~]{1,128}", key):
        raise ProblemError(Problem.KEY_INVALID if key else Problem.KEY_EMPTY)
    return key.decode()


def _hashed_fields(scope: Scope) -> list[bytes | None]:
    fields = {
        # Some servers include the query in `raw_path`.
        Problem.PATH: (scope.get("raw_path") or quote(scope["path"]).encode()).partition(b"?")[0],
        # ASGI does not distinguish `/a?` from `/a`.
        Problem.QUERY: scope.get("query_string") or None,
        Problem.CONTENT_TYPE: _header(scope, b"content-type", Problem.CONTENT_TYPE_REPEATED),
    }
    for too_long, value in fields.items():
        if value and len(value) > FIELD_BYTES_MAX:
            raise ProblemError(too_long)
    return list(fields.values())


async def _read_body(scope: Scope, receive: Receive, limit: int) -> bytes:
    length = _header(scope, b"content-length", Problem.REQUEST_LENGTH)
    if length is not None and not re.fullmatch(rb"[0-9]{1,20}", length):
        raise ProblemError(Problem.REQUEST_LENGTH)
    if length and int(length) > limit:
        # With `Expect`, reading would send "100 Continue" and invite the upload.
        if int(length) <= DRAIN_BYTES_MAX and "expect" not in HTTPConnection(scope).headers:
            await _drain(receive)
        raise ProblemError(Problem.REQUEST_TOO_LARGE)
    body, more = bytearray(), True
    while more:
        message = await receive()
        if message["type"] != "http.request":
            raise ProblemError(Problem.REQUEST_BROKEN)
        chunk, more = message.get("body", b""), message.get("more_body", False)
        if len(body) + len(chunk) > limit:
            if more:
                await _drain(receive)
            raise ProblemError(Problem.REQUEST_TOO_LARGE)
        body += chunk
    if length and int(length) != len(body):
        raise ProblemError(Problem.REQUEST_LENGTH)
    return bytes(body)


async def _drain(receive: Receive) -> None:
    """A client that is still writing would otherwise see a connection reset instead of the 413."""
    left = DRAIN_BYTES_MAX
    with suppress(TimeoutError):
        async with asyncio.timeout(DRAIN_SECONDS_MAX):
            while left > 0 and (message := await receive()).get("more_body"):
                left -= len(message.get("body", b""))
