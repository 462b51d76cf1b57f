"""The rules that a call and a step share: from the replies of the server to values and errors."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, TypeAlias, TypeVar, cast

from ._attempts import Attempt, Attempts
from ._codec import Codec
from ._errors import (
    AbandonedError,
    ConflictError,
    NoEffect,
    NoEffectError,
    PendingError,
    StoreError,
    UndecodableError,
    UnsettledError,
    UnstorableError,
    name_step,
)
from ._hold import Hold
from ._outcomes import (
    Abandoned,
    Acquired,
    Completed,
    Conflict,
    Executed,
    Outcome,
    Pending,
    Replayed,
    Resolution,
    RunAgain,
)
from ._renewal import Renewal
from ._validate import RESULT_BYTES_MAX

T = TypeVar("T")
ResolveAbandoned: TypeAlias = Callable[[str, Abandoned], Resolution[Any] | Awaitable[Resolution[Any]]]


class Runner:
    def __init__(self, attempts: Attempts, codec: Codec) -> None:
        self.attempts = attempts
        self._codec = codec

    async def begin(self, attempt: Attempt, key: str, resolver: ResolveAbandoned | None) -> Outcome[Any] | None:
        """Returns `None` if the work may run. The resolver gets `key`."""
        reply = await self.attempts.begin(attempt, partial(self._resolve, attempt, key, resolver))
        if isinstance(reply, Acquired):
            attempt.fence = reply.fence
            return None
        return Replayed(self._decode(reply.value)) if isinstance(reply, Completed) else reply

    async def work(self, attempt: Attempt, hold: Hold, work: Callable[[], Awaitable[T]], abort_on_error: bool) -> T:
        try:
            with Renewal(self.attempts, attempt, hold):
                return await work()
        except NoEffect as error:
            await self._abort(attempt)
            aborted = NoEffectError(f"the work had no effect, and a retry runs it again: {error!r}")
            if attempt.step is not None:
                name_step(aborted, attempt.step)
            raise aborted from error
        except BaseException:
            # After a lost hold, a resolver may be deciding. Work in a thread also survives its cancellation.
            if abort_on_error and not hold.lost and hold.failure is None:
                await self._abort(attempt)
            raise

    async def complete(self, attempt: Attempt, value: Any) -> Executed[Any]:
        result, decoded = self._round_trip(attempt, value)
        try:
            return Executed(decoded, await self.attempts.complete(attempt, result))
        except StoreError as error:
            error_class = UnsettledError if error.transient else UnstorableError
            raise error_class(f"the work ran, but {error}", value) from error

    async def _abort(self, attempt: Attempt) -> None:
        if await self.attempts.abort(attempt) and attempt.step is None:
            self.attempts.count("aborted")

    async def _resolve(
        self, attempt: Attempt, key: str, resolver: ResolveAbandoned | None, abandoned: Abandoned
    ) -> Resolution[bytes]:
        if resolver is None:
            return None
        try:
            resolution = await self.attempts.runtime.call(partial(resolver, key, abandoned))
        except NoEffect as error:
            # It would abort the operation around this step.
            raise TypeError("resolve_abandoned raised NoEffect; return None if the outcome is unknown") from error
        if isinstance(resolution, Completed):
            return Completed(self._round_trip(attempt, resolution.value)[0])
        return cast(Resolution[bytes], resolution)

    def _round_trip(self, attempt: Attempt, value: Any) -> tuple[bytes, Any]:
        """The first caller gets the decoded value too. Otherwise a tuple would become a list only in a rare replay."""
        try:
            result = self._codec.dumps(value)
            result = result.encode() if isinstance(result, str) else result
            max_bytes = RESULT_BYTES_MAX - (attempt.encryption_key.overhead_bytes if attempt.encryption_key else 0)
            if len(result) > max_bytes:
                raise ValueError(f"it has {len(result)} bytes, expected at most {max_bytes}")
            return result, self._codec.loads(result)
        except Exception as error:
            raise UnstorableError(f"the work ran, but its value cannot be stored: {error}", value) from error

    def _decode(self, result: bytes) -> Any:
        try:
            return self._codec.loads(result)
        except Exception as error:
            raise UndecodableError("the work ran before, but the codec cannot read its result") from error


def run_again(key: str, abandoned: Abandoned) -> RunAgain:
    """The resolver of a resumable operation."""
    return RunAgain()


def value_of(outcome: Outcome[T]) -> T:
    match outcome:
        case Executed() | Replayed():
            return outcome.value
        case Pending():
            raise PendingError("an earlier attempt may still be running the work; retry later")
        case Abandoned(forgotten=True):
            raise AbandonedError(
                "the server may have forgotten this operation, because it is older than nine tenths of its retention "
                "or than the server's horizon; a resolver (resolve_abandoned) or idemctl resolve must decide",
                outcome,
            )
        case Abandoned():
            raise AbandonedError("an earlier call left no result; check its effect in resolve_abandoned", outcome)
        case Conflict():
            raise ConflictError(
                "the key was used with another fingerprint or key ring; only a new request may use a new key"
            )
