"""The decisions about one request. An adapter calls `accept`, `begin`, the handler and `complete`, in this order.

A step that returns a response ends the request with that response. A response is stored before it is sent.
"""

import logging
from collections.abc import Awaitable, Callable
from functools import partial
from time import monotonic
from typing import Any

from .._age import Age, age_since
from .._attempts import Attempt
from .._errors import KeyDestroyedError, NotCompleted, StoreError, UndecodableError
from .._hold import Hold
from .._outcomes import Abandoned, Acquired, Completed, Conflict, Pending, Resolution
from ._keys import FIELD_BYTES_MAX, OPERATION, OperationKey, Principal, hash_fields, storage_key
from ._policy import BasePolicy
from ._problems import METHODS, Problem, ProblemError
from ._request import Head
from ._response import RESERVED, Response

log = logging.getLogger("idemd")

Buffer = Callable[[Any], Awaitable[Response]]
"""Reads a response of the framework. Raises `ProblemError`."""


def passes_through(policy: BasePolicy, head: Head) -> bool:
    return not policy.key_required and not head.values(policy.key_header.lower())


class Exchange:
    _attempt: Attempt

    def __init__(self, policy: BasePolicy, head: Head) -> None:
        self._policy = policy
        self._attempts = policy._attempts
        self._head = head

    async def accept(self, request: Any, read_body: Callable[[], Awaitable[bytes]]) -> Response | None:
        """Checks the method, the login, the key and the body, in this order."""
        policy, head = self._policy, self._head
        try:
            if head.method not in METHODS:
                raise ProblemError(Problem.METHOD)
            principal, tenant = await self._caller(request)
            key = storage_key(policy.namespace, principal, tenant, head.key(policy.key_header))
            fields = head.method, *head.hashed_fields(), await read_body()
            fingerprint = hash_fields(*fields, policy.namespace, *principal, tenant, *head.method_overrides())
            # An inner BEGIN would get `pending`, and the outer adapter would store that 409.
            if OPERATION in head.state and head.state[OPERATION].storage_key == key:
                raise ProblemError(Problem.NESTED)
        except ProblemError as error:
            return self.problem(error.problem, "refused")
        head.state[OPERATION] = OperationKey(key, fingerprint)
        self._attempt = Attempt(key.encode(), fingerprint.encode(), policy._retention_ms, policy._hold_ms)
        self._attempt.keep = policy.keep_unresolved
        return None

    async def begin(self, request: Any, buffer: Buffer) -> Response | None:
        """The arguments serve `created_at` and `resolve_abandoned`, which may read the body."""
        try:
            self._attempt.age = await self._age(request)
        except ProblemError as error:
            return self.problem(error.problem, "refused")
        try:
            match await self._attempts.begin(self._attempt, partial(self._resolve, request, buffer)):
                case Acquired():
                    return None
                case Completed(envelope):
                    return self._replay(Response.decode(envelope))
                case Pending():
                    return self.problem(Problem.PENDING)
                case Abandoned(forgotten=True):
                    return self.problem(Problem.FORGOTTEN)
                case Abandoned():
                    return self.problem(Problem.ABANDONED)
                case Conflict():
                    return self.problem(Problem.REUSED)
        except ProblemError as error:
            return self.problem(error.problem)
        except (KeyDestroyedError, UndecodableError) as error:
            log.warning("Replying 500: %s", error)
            return self.problem(Problem.ENVELOPE_MALFORMED)
        except NotCompleted as error:
            log.warning("Replying 503: %s", error)
            return self.problem(Problem.STORE_UNAVAILABLE)

    def time_limit(self) -> tuple[float, Problem]:
        """Returns the seconds that the handler may take from now, and the problem after them."""
        attempt = self._attempt
        left = attempt.hold_until - monotonic()
        # Without KEEP, a record that is held for its whole retention expires without being abandoned.
        if (attempt.keep or attempt.hold_ms < attempt.retention_ms) and left < self._policy._timeout:
            return left, Problem.HOLD_ENDED
        return self._policy._timeout, Problem.TIMEOUT

    async def complete(self, response: Response) -> Response | None:
        """Returns `None` if the adapter may send the handler's response."""
        if response.status in self._policy._released:
            await self._attempts.abort(self._attempt)
            self._attempts.count("not_stored")
            return None
        try:
            stored = await self._attempts.complete(self._attempt, self._envelope(response))
        except ProblemError as error:
            return self.problem(error.problem)
        except StoreError as error:
            log.warning("Replying 503: the handler ran, but %s", error)
            return self.problem(Problem.COMPLETION_UNKNOWN)
        if not stored:
            return self.problem(Problem.COMPLETION_REFUSED)
        self._attempts.count("executed")
        return None

    def fail(self) -> None:
        """The handler raised. Its record stays pending, and the application's error handling answers."""
        self._attempts.count("failed")

    def problem(self, problem: Problem, outcome: str | None = None) -> Response:
        self._attempts.count(outcome or problem.outcome)
        return self._policy._problem_response(problem)

    async def _caller(self, request: Any) -> tuple[Principal, str]:
        policy, call = self._policy, self._attempts.runtime.call
        principal = await call(lambda: policy.principal(request))
        if not isinstance(principal, Principal | None):
            raise TypeError("the principal function must return a Principal or None")
        if principal is None or not principal.subject:
            raise ProblemError(Problem.UNAUTHENTICATED)
        if not all(isinstance(field, str) for field in principal):
            raise TypeError("each field of a Principal must be a str; convert an id with str()")
        if any(len(field.encode()) > FIELD_BYTES_MAX for field in principal):
            raise ProblemError(Problem.PRINCIPAL)
        tenant = await call(lambda: policy.scope(request))
        if not isinstance(tenant, str) or not tenant or len(tenant.encode()) > FIELD_BYTES_MAX:
            raise ProblemError(Problem.SCOPE)
        return principal, tenant

    async def _age(self, request: Any) -> Age | None:
        policy = self._policy
        if policy.created_at is None:
            return None
        key = self._head.key(policy.key_header)
        created_at = await self._attempts.runtime.call(partial(policy.created_at, request, key))
        try:
            return age_since(created_at)
        except (TypeError, ValueError):
            raise ProblemError(Problem.CREATED_AT) from None

    def _envelope(self, response: Response) -> bytes:
        return response.decompressed(self._policy.max_response_bytes).encode(self._policy._extra_names)

    def _replay(self, stored: Response) -> Response:
        notes = {name: value for name, value in stored.headers if name.startswith(RESERVED)}
        headers = [each for each in stored.headers if each[0] not in notes]
        if marker := self._policy._marker:
            headers = [*(each for each in headers if each[0] != marker), (marker, b"true")]
        self._attempts.count("replayed")
        return Response(stored.status, headers, stored.body, notes, is_replay=True)

    async def _resolve(self, request: Any, buffer: Buffer, abandoned: Abandoned) -> Resolution[bytes]:
        policy = self._policy
        if policy.resolve_abandoned is None:
            return None
        resolve = partial(policy.resolve_abandoned, request, abandoned)
        try:
            resolution: Resolution[Any] = await self._attempts.runtime.call(
                resolve, Hold(monotonic() + policy._timeout)
            )
        except Exception:
            log.exception("The resolve_abandoned callback failed, so the operation stays abandoned.")
            return None
        if isinstance(resolution, Completed):
            return Completed(self._envelope(await buffer(resolution.value)))
        return resolution
