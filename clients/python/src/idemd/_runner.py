"""Runs one call of an executor: from the replies of the server to values and errors."""

import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import Any, cast

from ._attempts import Attempt, Attempts, Overtaken, ResolutionRefusedError, checked
from ._codec import Codec
from ._confirmer import warn_dropped
from ._derive import AbandonedOperation
from ._errors import (
    AbandonedError,
    CallKey,
    ConflictError,
    NoEffect,
    NoEffectError,
    PendingError,
    StoreError,
    SupersededError,
    UnconfirmedError,
    UndecodableError,
    UnstorableError,
)
from ._hold import Hold
from ._no_effect import proves_no_effect, tick
from ._operation import Operation
from ._outcomes import Abandoned, Acquired, Completed, Conflict, Executed, Outcome, Pending, Replayed, Resolution
from ._renamed import RenamedError
from ._renewal import Renewal
from ._result_type import TypedCodec
from ._runtime import NotAwaitedError
from ._unchanged import check_unchanged
from ._validate import RESULT_BYTES_MAX

type ResolveAbandoned = Callable[[AbandonedOperation], Resolution[Any] | Awaitable[Resolution[Any]]]

WORK_UNSTORABLE = "the work ran, but its value cannot be stored"
RESOLUTION_UNSTORABLE = "the resolver's value cannot be stored"

log = logging.getLogger("idemd")


@dataclass
class Runner:
    attempts: Attempts
    attempt: Attempt
    key: CallKey
    codec: Codec
    resolver: ResolveAbandoned | None
    no_effect_for: Sequence[type[Exception]] = ()
    abort_on_error: bool = False
    returns_value: bool = False
    """The caller does not see `Executed.stored`, so only an error can tell it of a second run."""
    application_error: BaseException | None = None
    """The exception of the work or the resolver. It reaches the caller unchanged, even if it is an `IdemError`."""
    _resolved_value: Any = None

    async def run(self, work: Callable[..., Any]) -> Outcome[Any]:
        """The work of a fenced attempt gets an `Operation`."""
        try:
            reply = await self.attempts.begin(self.attempt, self._resolve)
        except ResolutionRefusedError as error:
            raise self._unstorable_resolution(error) from error
        if isinstance(reply, Acquired):
            return await self._complete(await self._work(work, reply.fence))
        if isinstance(reply, Pending):
            return Pending(retry_after=self.attempt.hold_ms / 1000)
        return Replayed(self._decode(reply.value)) if isinstance(reply, Completed) else reply

    async def complete_abandoned(self, abandoned: Abandoned) -> Resolution[Any] | Overtaken:
        """Asks the resolver without a BEGIN, and stores only a result. The attempt has the abandoned record's owner."""
        self.attempt.encryption_key = await self.attempts.encryption.current(self.attempt.key)
        resolution = checked(await self._resolve(abandoned))
        if not isinstance(resolution, Completed):
            return resolution
        try:
            is_stored = await self.attempts.complete_abandoned(self.attempt, resolution.value)
        except ResolutionRefusedError as error:
            raise self._unstorable_resolution(error) from error
        return Completed(self._decode(resolution.value)) if is_stored else Overtaken()

    def _unstorable_resolution(self, error: ResolutionRefusedError) -> UnstorableError:
        return UnstorableError(f"{RESOLUTION_UNSTORABLE}: {error}", self._resolved_value)

    async def _work(self, work: Callable[..., Any], fence: int | None) -> Any:
        hold = Hold(self.attempt.hold_until, self.key)
        if self.attempt.fenced:
            work = partial(work, Operation(self.key.key, self.attempt.key, cast(int, fence), hold))
        work_began = tick()
        try:
            with Renewal(self.attempts, self.attempt, hold):
                return await self._call_application(work, hold)
        except BaseException as error:
            if hold.lost:
                warn_dropped(self.attempt.key, "the work lost its hold")
            if error is self.application_error and proves_no_effect(error, self.no_effect_for, work_began):
                await self._free_key(error, hold)
            # After a lost hold, a resolver may be deciding. Work in a thread also survives its cancellation.
            elif self.abort_on_error and not hold.lost:
                await self._abort()
            raise

    async def _call_application(self, function: Callable[[], Any], hold: Hold | None = None) -> Any:
        try:
            return await self.attempts.runtime.call(function, hold)
        except NotAwaitedError:
            raise
        except BaseException as error:
            self.application_error = error
            raise

    async def _free_key(self, error: BaseException, hold: Hold) -> None:
        """Returns if the caller gets the work's own error, which tells it that a retry can run at once."""
        if hold.lost:
            raise hold.error() from error
        if self.attempt.is_takeover:
            raise NoEffectError(
                "the work reported that this repeat had no effect, but an earlier attempt may have had one, "
                f"so the key stays pending: {error!r}"
            ) from error
        await self._abort()
        if isinstance(error, NoEffect):
            raise NoEffectError(f"the work reported that it had no effect: {error!r}") from error

    async def _complete(self, value: Any) -> Executed[Any]:
        result, decoded = self._round_trip(value, WORK_UNSTORABLE)
        until = monotonic() + self.attempts.confirm_for
        try:
            stored = await self.attempts.complete(self.attempt, result)
        except StoreError as error:
            if error.transient:
                raise UnconfirmedError(f"the work ran, but {error}", value) from error
            raise UnstorableError(f"{WORK_UNSTORABLE}: {error}", value) from error
        if not stored and self.returns_value and await self._is_superseded(until):
            self.attempts.count("superseded")
            raise SupersededError(
                "the work ran, but another attempt has the record, and may have run the work too; "
                "check for a second effect",
                value,
            )
        return Executed(decoded, stored)

    async def _is_superseded(self, until: float) -> bool:
        """Without another owner's record, the caller gets its value, because a retry could find the key free."""
        try:
            record = await self.attempts.inspect(self.attempt.key, retry_until=until)
        except StoreError as error:
            log.warning("A result was not stored, and it is unknown whether another attempt has the record: %s", error)
            return False
        return record is not None and record.owner != self.attempt.owner

    async def _abort(self) -> None:
        if await self.attempts.abort(self.attempt):
            self.attempts.count("aborted")

    async def _resolve(self, abandoned: Abandoned) -> Resolution[bytes] | Overtaken:
        if self.resolver is None:
            return None
        record = await self.attempts.inspect_abandoned(self.attempt.key, abandoned)
        if record is None:
            return Overtaken()
        label = record.name, record.note, record.trace_id
        operation = AbandonedOperation(
            abandoned.owner, abandoned.since, self.key.key, record.created_at, self.attempt.key, *label
        )
        resolution = await self._call_application(partial(self.resolver, operation))
        if isinstance(resolution, Completed):
            self._resolved_value = resolution.value
            return Completed(self._round_trip(resolution.value, RESOLUTION_UNSTORABLE)[0])
        return cast(Resolution[bytes], resolution)

    def _round_trip(self, value: Any, failure: str) -> tuple[bytes, Any]:
        """The first caller gets the decoded value too. Otherwise a tuple would become a list only in a rare replay."""
        try:
            result = self.codec.dumps(value)
            result = result.encode() if isinstance(result, str) else result
            encryption_key = self.attempt.encryption_key
            max_bytes = RESULT_BYTES_MAX - (encryption_key.overhead_bytes if encryption_key else 0)
            if len(result) > max_bytes:
                raise ValueError(f"it has {len(result)} bytes, expected at most {max_bytes}")
            decoded = self.codec.loads(result)
            if isinstance(self.codec, TypedCodec):
                check_unchanged(value, decoded)
            return result, decoded
        except Exception as error:
            raise UnstorableError(f"{failure}: {error}", value) from error

    def _decode(self, result: bytes) -> Any:
        try:
            return self.codec.loads(result)
        except RenamedError as error:
            raise UndecodableError(f"the stored result cannot be decoded: {error}") from None
        except Exception as error:
            raise UndecodableError("the stored result cannot be decoded; check the codec and the prefix") from error


def value_of[T](outcome: Outcome[T]) -> T:
    match outcome:
        case Executed() | Replayed():
            return outcome.value
        case Pending():
            raise PendingError("an earlier attempt may still be running the work; retry later", outcome.retry_after)
        case Abandoned(forgotten=True):
            raise AbandonedError(
                "this operation's record may be lost, because the operation is older than nine tenths of its retention "
                "or than the server's horizon; a resolver (resolve_abandoned) or idemctl resolve must decide",
                outcome,
            )
        case Abandoned():
            raise AbandonedError(
                "the hold of an earlier attempt has ended without a result, and its work may have taken effect; "
                "a resolver (resolve_abandoned) or idemctl resolve must decide",
                outcome,
            )
        case Conflict():
            raise ConflictError(
                "the key was used with another fingerprint or key ring, and that operation may have run; "
                "a retry must repeat it exactly"
            )
