"""Reads an ASGI request."""

import asyncio
from contextlib import suppress

from starlette.requests import HTTPConnection
from starlette.types import Receive, Scope

from .._http._keys import OperationKey, operation_in
from .._http._problems import Problem, ProblemError
from .._http._request import Head, encode_path

DRAIN_BYTES_MAX = 16 * 1024 * 1024
DRAIN_SECONDS_MAX = 2


def operation_key(request: HTTPConnection) -> OperationKey:
    """Returns the request's operation. Raises `LookupError` if the request is not covered."""
    return operation_in(request.scope)


def read_head(scope: Scope) -> Head:
    def values(wanted: str) -> list[bytes]:
        return [value for name, value in scope["headers"] if name.lower() == wanted.encode()]

    target = scope.get("raw_path") or encode_path(scope["path"])
    return Head(scope["method"], target, scope.get("query_string", b""), values, scope, _pattern_of(scope))


def _pattern_of(scope: Scope) -> str:
    """Newer versions of FastAPI keep the prefix of `include_router` outside the route, and names would merge."""
    route = scope.get("route")
    included = scope.get("fastapi", {}).get("effective_route_context")
    is_included = route is not None and getattr(included, "original_route", None) is route
    return getattr(included if is_included else route, "path", "")


async def read_body(head: Head, receive: Receive, limit: int) -> bytes:
    length = head.content_length()
    if length and length > limit:
        # With `Expect`, reading would send "100 Continue" and invite the upload.
        if length <= DRAIN_BYTES_MAX and not head.values("expect"):
            await _drain(receive)
        raise ProblemError(Problem.REQUEST_TOO_LARGE)
    body, more = bytearray(), True
    while more and len(body) <= limit:
        message = await receive()
        if message["type"] != "http.request":
            raise ProblemError(Problem.REQUEST_BROKEN)
        body += message.get("body", b"")[: limit + 1]
        more = message.get("more_body", False)
    if more:
        await _drain(receive)
    return head.check_body(bytes(body), limit)


async def _drain(receive: Receive) -> None:
    """A client that is still writing would otherwise see a connection reset instead of the 413."""
    left = DRAIN_BYTES_MAX
    with suppress(TimeoutError):
        async with asyncio.timeout(DRAIN_SECONDS_MAX):
            while left > 0 and (message := await receive()).get("more_body"):
                left -= len(message.get("body", b""))
