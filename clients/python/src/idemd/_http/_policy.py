"""The middleware's options, and the state that its requests share."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, Literal, TypeAlias, TypeVar

from starlette.requests import HTTPConnection, Request

from .. import _validate as validate
from .._http._keys import FIELD_BYTES_MAX, Principal
from .._operations import Operations, StoreLike
from .._outcomes import Abandoned, Resolution
from .._runtime import Asyncio
from ._problems import METHODS, Problem
from ._response import BODY_BYTES_MAX, Response

T = TypeVar("T")
MaybeAwaitable: TypeAlias = T | Awaitable[T]

# The middleware would set such a header to `true` on replays, and remove it from first responses.
_RESERVED_HEADERS = re.compile(
    r"(access-control|content|proxy)-.*|accept-ranges|age|allow|cache-control|connection|date|etag|expires"
    r"|idempotency-key|keep-alive|last-modified|link|location|pragma|referrer-policy|refresh|retry-after|server"
    r"|set-cookie|strict-transport-security|te|trailer|transfer-encoding|upgrade|vary|via|warning|www-authenticate"
    r"|x-content-type-options|x-frame-options|x-xss-protection"
)


@dataclass(eq=False)
class Policy:
    """The options of `IdempotencyMiddleware`; README.md describes each. Construction opens no connection."""

    store: StoreLike = field(repr=False)  # A URL can contain a password.
    _: KW_ONLY
    namespace: str
    principal: Callable[[HTTPConnection], MaybeAwaitable[Principal | None]]
    scope: Callable[[HTTPConnection], MaybeAwaitable[str]]
    retention: validate.Duration = validate.DAY
    max_retention: validate.Duration = validate.WEEK
    hold: validate.Duration | None = None
    response_timeout: validate.Duration = 30
    retry_for: validate.Duration | None = None
    wait: validate.Duration = 0
    resolve_abandoned: Callable[[Request, Abandoned], MaybeAwaitable[Resolution[Any]]] | None = None
    max_request_bytes: int = 64 * 1024
    max_response_bytes: int = 64 * 1024
    max_detached: int = 1024
    store_status: Callable[[int], bool] | None = None
    profile: Literal["standard", "ietf"] = "standard"
    replay_header: str | None = "Idempotent-Replayed"
    retry_after_seconds: int = 1
    challenge: str | None = None
    problem_base: str = "urn:idem:http:problem:"
    on_outcome: Callable[[str], object] | None = None

    def __post_init__(self) -> None:
        self._check()
        timeout_ms = validate.milliseconds("response_timeout", self.response_timeout)
        self._timeout = timeout_ms / 1000
        self._retention_ms = validate.retention_ms(self.retention, validate.max_retention_ms(self.max_retention))
        self._hold_ms = validate.hold_ms(self.hold, 2 * timeout_ms + 60_000, self._retention_ms)
        self._operations = Operations(self.store, Asyncio(), self._timeout, self.on_outcome, self.retry_for, self.wait)
        self._in_flight: set[asyncio.Task[Response]] = set()

    @property
    def unsettled(self) -> int:
        """The number of operations whose COMPLETE or ABORT is being repeated."""
        return len(self._operations.settler.waiting())

    async def idle(self, timeout: float | None = None) -> bool:
        """Waits for running handlers and lost replies. Returns false after `timeout` seconds."""
        return await self._operations.idle(timeout, busy=lambda: bool(self._in_flight))

    def _check(self) -> None:
        for name, value, least, most in (
            ("the length of namespace", len(validate.text("namespace", self.namespace)), 1, FIELD_BYTES_MAX),
            ("max_request_bytes", self.max_request_bytes, 1, BODY_BYTES_MAX),
            ("max_response_bytes", self.max_response_bytes, 1, BODY_BYTES_MAX),
            ("max_detached", self.max_detached, 1, 2**32 - 1),
            ("retry_after_seconds", self.retry_after_seconds, 0, 2**32 - 1),
        ):
            if not least <= value <= most:
                raise ValueError(f"{name} is {value}, expected {least} to {most}")
        if not callable(self.principal) or not callable(self.scope):
            raise TypeError("principal and scope must be functions of the request")
        if self.profile not in ("standard", "ietf"):
            raise ValueError(f"profile is {self.profile!r}, expected 'standard' or 'ietf'")
        if self.replay_header is not None:
            header = self.replay_header.lower()
            if not re.fullmatch(r"[a-z0-9_-]+", header) or _RESERVED_HEADERS.fullmatch(header):
                raise ValueError(f"replay_header {header!r} is invalid or reserved; choose another name")

    def _problem_response(self, problem: Problem) -> Response:
        status = 422 if problem is Problem.REUSED and self.profile == "ietf" else problem.status
        headers = [(b"content-type", b"application/problem+json")]
        if problem is Problem.METHOD:
            headers.append((b"allow", ", ".join(METHODS).encode()))
        if problem is Problem.UNAUTHENTICATED and self.challenge:
            headers.append((b"www-authenticate", self.challenge.encode()))
        if problem is Problem.PENDING or status == 503:
            headers.append((b"retry-after", b"%d" % self.retry_after_seconds))
        return Response(status, headers, problem.document(status, self.problem_base))
