"""The options of covered routes, and the state that their requests share."""

import os
import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from typing import Any, ClassVar, Literal, Self

from .. import _validate as validate
from .._age import Instant
from .._attempts import Attempts, StoreLike, open_store
from .._encryption import Encryption
from .._errors import InvalidError
from .._key_ring import KeyRing
from .._outcomes import Resolution
from .._runtime import Blocking, Runtime
from ._keys import FIELD_BYTES_MAX, KEY_PREFIX, AbandonedRequest, Caller
from ._log import FailureLog
from ._problems import KEY_HEADER, METHODS, Problem
from ._response import BODY_BYTES_MAX, RESERVED, TOKEN, Response, is_replayable

type MaybeAwaitable[T] = T | Awaitable[T]

REPLAY_HEADER = "Idempotent-Replayed"
HOLD_MS_DEFAULT = 120_000
COMPLETE_SECONDS_MAX = 30
RESOLVER_SECONDS_MAX = 30

# An adapter would set such a header to `true` on replays, and remove it from first responses.
_RESERVED_HEADERS = re.compile(
    r"(access-control|content|idemd|proxy)-.*|accept-ranges|age|allow|cache-control|connection|date|etag|expires"
    r"|idempotency-key|keep-alive|last-modified|link|location|pragma|referrer-policy|refresh|retry-after|server"
    r"|set-cookie|strict-transport-security|te|trailer|transfer-encoding|upgrade|vary|via|warning|www-authenticate"
    r"|x-content-type-options|x-frame-options|x-xss-protection"
)


@dataclass(eq=False)
class BasePolicy:
    """The options of all HTTP adapters. The callbacks get the framework's request. Construction opens no connection.

    Options that are not listed here are those of `idemd.Executor`.

    Attributes:
        namespace: A stable name for the service.
        key_prefix: Precedes every storage key: 1 to 128 printable ASCII characters without spaces, `{` or `}`.
            After a change of this prefix or of the namespace, a retry runs again.
        principal: Returns the verified caller's id (a string, an integer or a UUID), or `None` for a 401. If ids from
            several issuers can collide, it returns a `Principal`.
        scope: The tenant: a constant, or a function that returns it.
        repeatable: Promises that every effect of the handler is safe to repeat, so a retry after the hold runs it
            again. A 408, 429 or 5xx is then never stored.
        keep_unresolved: By default, a request without a response stays until it has had no retry for seven days, or
            for the retention if that is longer. `True` keeps it until it is resolved. With `False`, it expires one
            retention after its start. A retry after the expiry runs the handler again.
        note: Gets the request, and returns a text for the record of an unfinished request, such as an order's number.
            It has at most 256 bytes together with the record's name, `namespace METHOD pattern`, and is not encrypted.
        created_at: Gets `(request, key)`, and returns the request's creation time, as from a UUIDv7 key. `None` or an
            invalid time gives 400. It excludes `keep_unresolved=False`.
        hold: 120 s by default, and at most the retention. An async handler is cancelled at its end. Python cannot stop
            blocking code, so its late response is still stored, except under the middleware for Starlette.
        resolve_abandoned: Gets `(request, abandoned)`. Returns `Completed(response)`, `RunAgain()`, or `None` for 409.
        max_request_bytes: 1 byte to 1 MiB.
        max_response_bytes: 1 byte to 1 MiB. A streamed response is buffered up to this limit.
        store_status: Returns `False` for a status that frees the key, such as a handler's 307 or 308.
        no_effect_for: Exception classes that prove that the handler had no effect. They free the key. Only the class
            that leaves the handler counts, not its cause. An error that comes from an executor's call frees no key.
        profile: `"ietf"` gives 422 instead of 409 for a reused key.
        key_header: The header that has the key.
        key_required: With `False`, a request without that header runs unprotected, and derives random ids.
        replay_header: Marks a replay. `None` turns it off.
        replay_headers: Further response headers to store, such as `["Link"]`. A 2xx always stores its `Location`.
            Cookies, credentials, hop-by-hop headers and the prefix `idemd-` are rejected.
        retry_after_seconds: The value of `Retry-After`.
        challenge: The value of `WWW-Authenticate` in a 401.
        problem_base: The prefix of problem types.
        on_outcome: Gets `executed`, `not_stored`, `replayed`, `pending`, `abandoned`, `conflict`, `refused`,
            `unavailable` or `failed`. A resolver's response counts as `resolved` instead of `replayed`, and a key that
            it frees as `run_again`.
    """

    _runtime_class: ClassVar[type[Runtime]]

    store: StoreLike = field(repr=False)  # A URL can contain a password.
    _: KW_ONLY
    deployment: str | None = None
    namespace: str
    key_prefix: str = KEY_PREFIX
    principal: Callable[[Any], MaybeAwaitable[Caller | None]]
    scope: str | Callable[[Any], MaybeAwaitable[str]]
    retention: validate.Duration = validate.DAY
    max_retention: validate.Duration = validate.WEEK
    repeatable: bool = False
    repeat_for: validate.Duration | None = None
    keep_unresolved: bool | None = None
    note: Callable[[Any], MaybeAwaitable[str | None]] | None = None
    created_at: Callable[[Any, str], MaybeAwaitable[Instant | None]] | None = None
    hold: validate.Duration | None = None
    retry_for: validate.Duration | None = None
    wait: validate.Duration = 0
    resolve_abandoned: Callable[[Any, AbandonedRequest], MaybeAwaitable[Resolution[Any]]] | None = None
    key_ring: KeyRing | None = field(default=None, repr=False)
    key_file: str | os.PathLike[str] | None = None
    allow_plaintext: bool = False
    max_request_bytes: int = 64 * 1024
    max_response_bytes: int = 64 * 1024
    store_status: Callable[[int], bool] | None = None
    no_effect_for: Sequence[type[Exception]] = ()
    profile: Literal["standard", "ietf"] = "standard"
    key_header: str = KEY_HEADER
    key_required: bool = True
    replay_header: str | None = REPLAY_HEADER
    replay_headers: Sequence[str] = ()
    retry_after_seconds: int = 1
    challenge: str | None = None
    problem_base: str = "urn:idem:http:problem:"
    on_outcome: Callable[[str], object] | None = None

    def __post_init__(self) -> None:
        self._check()
        self._repeat_for_ms = validate.repeat_for_ms(self.repeat_for, self.repeatable)
        self._keeps = self.keep_unresolved is None or validate.flag("keep_unresolved", self.keep_unresolved)
        validate.excluded_by_repeatable("keep_unresolved=False", self.repeatable and not self._keeps)
        if self.created_at is not None:
            validate.needs_keep("created_at", self._keeps)
        self._retention_ms = validate.retention_ms(self.retention, validate.max_retention_ms(self.max_retention))
        self._hold_ms = validate.hold_ms(self.hold, HOLD_MS_DEFAULT, self._retention_ms)
        self._wait = validate.seconds_or_zero("wait", self.wait)
        store = open_store(self.store, self.deployment)
        runtime = self._runtime_class()
        encryption = Encryption(runtime, self.key_ring, self.key_file, self.allow_plaintext)
        self._attempts = Attempts(store, runtime, encryption, COMPLETE_SECONDS_MAX, self.on_outcome, self.retry_for)
        self._log = FailureLog()
        self._in_flight: set[object] = set()
        """The requests that an event loop runs apart from their clients."""
        self._released = {status for status in range(200, 600) if not self._stores(status)}
        self._marker = (self.replay_header or "").lower().encode()
        self._extra_names = [name.lower().encode() for name in self.replay_headers]

    def with_options(self, **options: Any) -> Self:
        """Returns a policy for other routes, as in `policy.with_options(repeatable=True, hold=30)`.

        Both policies share their connections, and the `idle` of either one waits for both.
        """
        if options.keys() & {"store", "deployment"}:
            raise InvalidError("with_options cannot change store or deployment; create another Policy")
        policy = replace(self, store=self._attempts.store, deployment=None, **options)
        policy._attempts.confirmer, policy._attempts.runtime = self._attempts.confirmer, self._attempts.runtime
        policy._in_flight = self._in_flight
        return policy

    @property
    def unconfirmed(self) -> int:
        """The number of operations whose COMPLETE or ABORT is being repeated."""
        return len(self._attempts.confirmer.waiting())

    def _stores(self, status: int) -> bool:
        """Runs at construction. After the work, a failure would lose the response, and `None` would free the key."""
        return self.store_status is None or validate.flag(f"store_status({status})", self.store_status(status))

    def _check(self) -> None:
        for name, value, least, most in (
            ("the length of namespace", len(validate.text("namespace", self.namespace)), 1, FIELD_BYTES_MAX),
            ("max_request_bytes", self.max_request_bytes, 1, BODY_BYTES_MAX),
            ("max_response_bytes", self.max_response_bytes, 1, BODY_BYTES_MAX),
            ("retry_after_seconds", self.retry_after_seconds, 0, 2**32 - 1),
        ):
            if not least <= value <= most:
                raise InvalidError(f"{name} is {value}, expected {least} to {most}")
        if not callable(self.principal):
            raise InvalidError("principal must be a function of the request")
        may_be_async = self._runtime_class is not Blocking
        if callable(self.scope):
            validate.callback("scope", self.scope, may_be_async=may_be_async)
        elif not isinstance(self.scope, str) or not 1 <= len(self.scope.encode()) <= FIELD_BYTES_MAX:
            raise InvalidError(f"scope must be a string of 1 to {FIELD_BYTES_MAX} bytes, or a function of the request")
        if not re.fullmatch(rb"(?:(?![{}])[!-~]){1,128}", validate.text("key_prefix", self.key_prefix)):
            expected = "1 to 128 printable ASCII characters without spaces, { or }"
            raise InvalidError(f"key_prefix is {self.key_prefix!r}, expected {expected}")
        validate.no_effect_for(self.no_effect_for)
        validate.flag("key_required", self.key_required)
        for name in ("principal", "created_at", "note", "resolve_abandoned"):
            validate.callback(name, getattr(self, name), may_be_async=may_be_async)
        if self.profile not in ("standard", "ietf"):
            raise InvalidError(f"profile is {self.profile!r}, expected 'standard' or 'ietf'")
        if self.replay_header is not None:
            header = self.replay_header.lower()
            if not re.fullmatch(r"[a-z0-9_-]+", header) or _RESERVED_HEADERS.fullmatch(header):
                raise InvalidError(f"replay_header {header!r} is invalid or reserved; choose another name")
        if not self.key_header.isascii() or not TOKEN.fullmatch(self.key_header.lower()):
            raise InvalidError(f"key_header {self.key_header!r} is not a valid header name")
        if isinstance(self.replay_headers, str):
            raise InvalidError("replay_headers must be a list of names")
        markers = (REPLAY_HEADER.lower(), (self.replay_header or "").lower())
        for name in self.replay_headers:
            is_reserved = name.lower() in markers or name.lower().startswith(RESERVED.decode())
            if not name.isascii() or not is_replayable(name.lower()) or is_reserved:
                raise InvalidError(f"replay_headers contains {name!r}, which cannot be replayed; remove it")

    def _problem_response(self, problem: Problem) -> Response:
        status = 422 if problem is Problem.REUSED and self.profile == "ietf" else problem.status
        headers = [(b"content-type", b"application/problem+json")]
        if problem is Problem.METHOD:
            headers.append((b"allow", ", ".join(METHODS).encode()))
        if problem is Problem.UNAUTHENTICATED and self.challenge:
            headers.append((b"www-authenticate", self.challenge.encode()))
        if problem is Problem.PENDING or status == 503:
            headers.append((b"retry-after", b"%d" % self.retry_after_seconds))
        return Response(status, headers, problem.document(status, self.problem_base, self.key_header))
