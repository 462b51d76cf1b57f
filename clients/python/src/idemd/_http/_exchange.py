"""The decisions about one request. An adapter calls `accept`, `begin`, the handler and `complete`, in this order.

A method that returns a response ends the request with that response. A response is stored before it is sent.
"""

import secrets
from collections.abc import Awaitable, Callable
from functools import partial
from time import monotonic, time_ns
from typing import Any

from .._age import Age, age_since
from .._attempts import Attempt, Overtaken
from .._errors import InvalidError, KeyDestroyedError, KeyUnavailableError, NoEffect, StoreError, UndecodableError
from .._hold import Hold
from .._label import derived_name, new_label
from .._no_effect import comes_from_inner_call, proves_no_effect, tick
from .._outcomes import Abandoned, Acquired, Completed, Conflict, Pending, Resolution
from .._tracing import current_trace_id, record_span
from ._fate import Fate, fate_of, is_doubtful_refusal
from ._keys import (
    FIELD_BYTES_MAX,
    OPERATION,
    AbandonedRequest,
    OperationKey,
    Principal,
    as_principal,
    hash_fields,
    storage_key,
)
from ._policy import RESOLVER_SECONDS_MAX, BasePolicy
from ._problems import METHODS, OVERFLOWS, Problem, ProblemError
from ._request import Head
from ._response import RESERVED, Response

Buffer = Callable[[Any], Awaitable[Response]]
"""Reads a response of the framework. Raises `ProblemError`."""


def pass_through(policy: BasePolicy, head: Head) -> bool:
    """Lets a request without an optional key bypass the store, and returns whether it does."""
    if policy.key_required or head.values(policy.key_header.lower()):
        return False
    # The same handler serves both kinds of client, so it needs ids that no other request has.
    head.state.setdefault(OPERATION, OperationKey("", secrets.token_hex(16)))
    return True


class Exchange:
    _attempt: Attempt
    _caller: tuple[Principal, str]

    def __init__(self, policy: BasePolicy, head: Head) -> None:
        self._policy = policy
        self._attempts = policy._attempts
        self._head = head
        self.failed = False
        """The response renders an error of the handler, or of a later commit or serializer."""
        self.had_no_effect = False
        self._handler_began = tick()
        self._inner_call_failed = False
        self.was_cancelled = False
        """The end of the hold has cancelled the handler."""
        self.outcome: str | None = None
        self._started_ns = time_ns()
        self._name = ""

    async def accept(self, request: Any, read_body: Callable[[], Awaitable[bytes]]) -> Response | None:
        """Checks the method, the login, the key and the body, in this order."""
        policy, head = self._policy, self._head
        try:
            if head.method not in METHODS:
                raise ProblemError(Problem.METHOD)
            self._name = derived_name(" ".join(filter(None, (policy.namespace, head.method, head.route))))
            principal, tenant = self._caller = await self._find_caller(request)
            key = storage_key(policy.namespace, principal, tenant, head.key(policy.key_header), policy.key_prefix)
            fields = head.method, *head.hashed_fields(), await read_body()
            fingerprint = hash_fields(*fields, policy.namespace, *principal, tenant, *head.method_overrides())
            # An inner BEGIN would get `pending`, and the outer adapter would store that 409.
            if OPERATION in head.state and head.state[OPERATION].storage_key == key:
                raise ProblemError(Problem.NESTED)
        except ProblemError as error:
            return self.problem(error.problem, "refused")
        self._attempt = Attempt(key.encode(), fingerprint.encode(), policy._retention_ms, policy._hold_ms)
        self._attempt.keep, self._attempt.is_http = policy._keeps, True
        self._attempt.is_sliding = policy.keep_unresolved is None
        self._attempt.repeat_for_ms, self._attempt.wait = policy._repeat_for_ms, policy._wait
        return None

    async def begin(self, request: Any, buffer: Buffer) -> Response | None:
        """The arguments serve `created_at`, `note` and `resolve_abandoned`, which may read the body."""
        try:
            self._attempt.age = await self._age(request)
        except ProblemError as error:
            return self.problem(error.problem, "refused")
        self._attempt.label = new_label(self._name, await self._note(request), current_trace_id())
        try:
            match await self._attempts.begin(self._attempt, partial(self._resolve, request, buffer)):
                case Acquired():
                    self._publish_operation()
                    self._handler_began = tick()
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
        except StoreError as error:
            return self.problem(Problem.STORE_UNAVAILABLE, cause=str(error))
        # The text of the remaining errors can name a customer's encryption key.
        except (KeyDestroyedError, NoEffect, UndecodableError) as error:
            return self.problem(Problem.ENVELOPE_MALFORMED, cause=type(error).__name__)
        except KeyUnavailableError as error:
            return self.problem(Problem.STORE_UNAVAILABLE, cause=type(error).__name__)

    def hold_left(self) -> float:
        """Returns the seconds until the hold ends."""
        return self._attempt.hold_until - monotonic()

    def handler_raised(self, error: Exception) -> BaseException:
        """Returns the error for the application's error handling: `error`, or the cause of a `NoEffect`."""
        self.failed = True
        self.had_no_effect |= proves_no_effect(error, self._policy.no_effect_for, self._handler_began)
        self._inner_call_failed |= comes_from_inner_call(error, self._handler_began)
        return error.__cause__ if isinstance(error, NoEffect) and error.__cause__ else error

    def stores(self, status: int) -> bool:
        """Returns whether the application's response is a result."""
        return self._fate(status) is Fate.COMPLETE

    async def leave_unstored(self, status: int | None) -> Response | None:
        """Frees the key, or leaves the record pending. `status` is `None` if no error handler rendered the error.

        Returns `None` if the adapter may send the response, and otherwise its replacement.
        """
        if self._fate(status) is Fate.ABORT:
            if not await self._attempts.abort(self._attempt):
                self._warn("The handler had no effect, but the server has not confirmed ABORT.")
            self._end("not_stored")
        else:
            ending = "raised an error" if self.failed or status is None else "responded"
            self._warn(f"The record stays pending: the handler {ending}{f' with {status}' if status else ''}.")
            self._end("failed")
        if is_doubtful_refusal(status, is_takeover=self._attempt.is_takeover):
            return self._policy._problem_response(Problem.PENDING)
        return None

    async def complete(self, response: Response) -> Response | None:
        """Stores a result. Returns `None` if the adapter may send it, and otherwise its replacement."""
        replacement = None
        try:
            envelope = self._envelope(response)
        except ProblemError as error:
            # Any caller can provoke a long list of validation errors, and must not leave a record for the operator.
            if error.problem not in OVERFLOWS or not 300 <= response.status < 500:
                return self.problem(error.problem)
            replacement = response.status_only()
            envelope = replacement.encode(())
        try:
            stored = await self._attempts.complete(self._attempt, envelope, logs_loss=False)
        except StoreError as error:
            return self.problem(Problem.COMPLETION_UNKNOWN, cause=str(error))
        if not stored:
            return self.problem(Problem.COMPLETION_REFUSED)
        self._end("executed")
        return replacement

    def problem(self, problem: Problem, outcome: str | None = None, *, cause: str | None = None) -> Response:
        outcome = outcome or problem.outcome
        if outcome in ("failed", "unavailable"):
            self._warn(f"{problem.detail} ({cause})" if cause else problem.detail)
        self._end(outcome)
        return self._policy._problem_response(problem)

    def _fate(self, status: int | None) -> Fate:
        # The status that renders an inner call's error proves no more than the error itself.
        if self._inner_call_failed and status in self._policy._released:
            return Fate.PENDING
        return fate_of(
            status,
            had_no_effect=self.had_no_effect or status in self._policy._released,
            was_raised=self.failed,
            was_cancelled=self.was_cancelled,
            is_late=monotonic() >= self._attempt.hold_until,
            is_repeatable=self._policy.repeatable,
            is_takeover=self._attempt.is_takeover,
        )

    def _end(self, outcome: str) -> None:
        self.outcome = outcome
        self._attempts.count(outcome)
        record_span("idempotent_request", self._started_ns, outcome, self._name)

    def _warn(self, reason: str) -> None:
        self._policy._log.warn(self._attempt.key.decode(), self._head.route or "unknown", reason)

    async def _find_caller(self, request: Any) -> tuple[Principal, str]:
        policy, call = self._policy, self._attempts.runtime.call
        caller = await call(lambda: policy.principal(request))
        principal = None if caller is None else as_principal(caller)
        if principal is None or not principal.subject:
            raise ProblemError(Problem.UNAUTHENTICATED)
        if not all(isinstance(field, str) for field in principal):
            raise InvalidError("each field of a Principal must be a str; convert an id with str()")
        if any(len(field.encode()) > FIELD_BYTES_MAX for field in principal):
            raise ProblemError(Problem.PRINCIPAL)
        tenant = policy.scope if isinstance(policy.scope, str) else await call(partial(policy.scope, request))
        if not isinstance(tenant, str) or not tenant or len(tenant.encode()) > FIELD_BYTES_MAX:
            raise ProblemError(Problem.SCOPE)
        return principal, tenant

    def _publish_operation(self) -> OperationKey:
        """Only BEGIN tells which form of the fingerprint the record has."""
        operation = OperationKey(self._attempt.key.decode(), self._attempt.fingerprint.decode())
        self._head.state[OPERATION] = operation
        return operation

    async def _age(self, request: Any) -> Age | None:
        policy = self._policy
        if policy.created_at is None:
            return None
        key = self._head.key(policy.key_header)
        created_at = await self._attempts.runtime.call(partial(policy.created_at, request, key))
        try:
            return age_since(created_at)
        except InvalidError:
            raise ProblemError(Problem.CREATED_AT) from None

    async def _note(self, request: Any) -> str | None:
        note = self._policy.note
        return None if note is None else await self._attempts.runtime.call(partial(note, request))

    def _envelope(self, response: Response) -> bytes:
        if response.is_too_large:
            raise ProblemError(Problem.RESPONSE_TOO_LARGE)
        names = self._policy._extra_names
        if 200 <= response.status < 300:
            names = [*names, b"location"]
        return response.decompressed(self._policy.max_response_bytes).encode(names)

    def _replay(self, stored: Response) -> Response:
        headers = [each for each in stored.headers if not each[0].startswith(RESERVED)]
        if marker := self._policy._marker:
            headers = [*(each for each in headers if each[0] != marker), (marker, b"true")]
        self._end("resolved" if self._attempt.was_resolved else "replayed")
        return Response(stored.status, headers, stored.body)

    async def _resolve(self, request: Any, buffer: Buffer, abandoned: Abandoned) -> Resolution[bytes] | Overtaken:
        policy = self._policy
        if policy.resolve_abandoned is None:
            return None
        record = await self._attempts.inspect_abandoned(self._attempt.key, abandoned)
        if record is None:
            return Overtaken()
        label = record.name, record.note, record.trace_id
        key, operation = self._head.key(policy.key_header), self._publish_operation()
        argument = AbandonedRequest(abandoned.owner, abandoned.since, key, *self._caller, operation, *label)
        resolve = partial(policy.resolve_abandoned, request, argument)
        try:
            resolution: Resolution[Any] = await self._attempts.runtime.call(
                resolve, Hold(monotonic() + RESOLVER_SECONDS_MAX)
            )
        except Exception as error:
            self._warn(f"The operation stays abandoned: resolve_abandoned raised {type(error).__name__}.")
            return None
        if isinstance(resolution, Completed):
            return Completed(self._envelope(await buffer(resolution.value)))
        return resolution
