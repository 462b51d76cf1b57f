"""The rules that a call and a step share: from the replies of the server to values and errors."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, TypeAlias, TypeVar, cast

from ._attempts import Attempt, Attempts
from ._codec import Codec, JsonCodec
from ._derive import AbandonedOperation
from ._errors import (
    AbandonedError,
    ConflictError,
    InvalidError,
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
from ._renamed import RenamedError
from ._renewal import Renewal
from ._result_type import TypedCodec, codec_for
from ._unchanged import check_unchanged
from ._validate import RESULT_BYTES_MAX

T = TypeVar("T")
ResolveAbandoned: TypeAlias = Callable[[str, AbandonedOperation], Resolution[Any] | Awaitable[Resolution[Any]]]


@dataclass(frozen=True)
class Runner:
    attempts: Attempts
    prefix: bytes
    own_codec: Codec | None
    """The executor's option."""
    typed_codec: Codec = field(default_factory=JsonCodec)

    def with_type(self, result_type: object) -> "Runner":
        """Returns the runner for one call or step. The executor's own codec converts every type by itself."""
        return self if self.own_codec else replace(self, typed_codec=codec_for(result_type))

    @property
    def _codec(self) -> Codec:
        return self.own_codec or self.typed_codec

    async def begin(self, attempt: Attempt, key: str, resolver: ResolveAbandoned | None) -> Outcome[Any] | None:
        """Returns `None` if the work may run. The resolver gets `key`."""
        reply = await self.attempts.begin(attempt, partial(self._resolve, attempt, key, resolver))
        if isinstance(reply, Acquired):
            attempt.fence = reply.fence
            return None
        if isinstance(reply, Pending):
            return Pending(retry_after=attempt.hold_ms / 1000)
        return Replayed(self._decode(reply.value)) if isinstance(reply, Completed) else reply

    async def work(self, attempt: Attempt, hold: Hold, work: Callable[[], Awaitable[T]], abort_on_error: bool) -> T:
        try:
            with Renewal(self.attempts, attempt, hold):
                return await work()
        except NoEffect as error:
            await self._abort(attempt)
            if attempt.is_takeover:
                result = "this run had no effect, but an earlier one may have had, so the record stays pending"
            else:
                result = "the work had no effect, and a retry runs it again"
            aborted = NoEffectError(f"{result}: {error!r}")
            if attempt.step is not None:
                name_step(aborted, attempt.step)
            raise aborted from error
        except BaseException:
            # After a lost hold, a resolver may be deciding. Work in a thread also survives its cancellation.
            if abort_on_error and not hold.lost:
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
        operation = AbandonedOperation(abandoned.owner, abandoned.since, key, self.prefix + key.encode())
        try:
            resolution = await self.attempts.runtime.call(partial(resolver, key, operation))
        except NoEffect as error:
            # It would abort the operation around this step.
            raise InvalidError("resolve_abandoned raised NoEffect; return None if the outcome is unknown") from error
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
            decoded = self._codec.loads(result)
            if isinstance(self._codec, TypedCodec):
                check_unchanged(value, decoded)
            return result, decoded
        except Exception as error:
            raise UnstorableError(f"the work ran, but its value cannot be stored: {error}", value) from error

    def _decode(self, result: bytes) -> Any:
        try:
            return self._codec.loads(result)
        except RenamedError as error:
            raise UndecodableError(f"the work ran before, but {error}") from None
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
            raise PendingError("an earlier attempt may still be running the work; retry later", outcome.retry_after)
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
                "the key was used with another fingerprint or key ring, and that operation may have run; "
                "a retry must repeat it exactly"
            )
