"""The operation that work receives, and the rules of its steps. Each step is a record of its own."""

import asyncio
import hashlib
import re
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, TypeVar, cast
from uuid import UUID

from . import _validate as validate
from ._attempts import Attempt
from ._errors import HoldExpiredError, InvalidStepError, NotStoredError, UnsettledError, name_step
from ._hold import Hold
from ._outcomes import Abandoned, Resolution
from ._runner import ResolveAbandoned, Runner, run_again, value_of
from ._runtime import Blocking
from ._tracing import Span

T = TypeVar("T")


class BaseOperation:
    def __init__(self, runner: Runner, key: str, attempt: Attempt, hold: Hold) -> None:
        self._runner, self._key, self._attempt, self._hold = runner, key, attempt, hold
        self._runtime = runner.attempts.runtime
        self._steps: dict[str, Attempt] = {}
        self._unfinished: set[str] = set()
        self._working: set[str] = set()
        self._ended = False

    @property
    def key(self) -> str:
        """The key of the call, without the prefix."""
        return self._key

    @property
    def fence(self) -> int:
        """The fencing token, below 2**63. An attempt that replaces an abandoned one has a higher token."""
        return cast(int, self._attempt.fence)

    @property
    def hold_lost(self) -> bool:
        """True once the hold of the operation or of a running step is lost. It never becomes false again."""
        return self._hold.lost

    def check(self) -> None:
        """Raises `HoldExpiredError` once the hold is lost. Blocking work calls it before each effect."""
        if self._hold.lost:
            raise self._hold.error()

    def derive(self, name: str) -> str:
        """Returns an idempotency key for a provider: a UUID that is the same in every attempt and language.

        `name` has 1 to 64 characters of `A-Za-z0-9_.:-`.
        """
        data = bytearray(hashlib.sha256(b"derive\0%s\0%s" % (_name(name), self._attempt.key)).digest()[:16])
        data[6], data[8] = data[6] & 0x0F | 0x80, data[8] & 0x3F | 0x80
        return str(UUID(bytes=bytes(data)))

    async def _run(self, work: Callable[[Any], Any]) -> Any:
        """Runs the operation's work. The error that ended the attempt replaces the work's value or exception."""
        try:
            value = await self._runtime.call(partial(work, self), self._hold)
            for name in self._unfinished.copy():
                self._end(name, InvalidStepError("the work has returned before this step; await or join each step"))
        except Exception:
            await self._outlast_steps()
            if self._hold.failure is None:
                raise
        finally:
            self._ended = True
        if self._hold.failure is not None:
            await self._outlast_steps()
            raise self._hold.failure
        return value

    async def _outlast_steps(self) -> None:
        """`asyncio.gather` raises while its other steps run. Without renewal, they would become abandoned."""
        self._ended = True
        while self._working and not self._hold.lost:
            await self._runtime.sleep(0.01)

    def _step(
        self, name: str, work: Callable[[], Any], repeatable: bool, resolver: ResolveAbandoned | None
    ) -> Coroutine[Any, Any, Any]:
        """The step counts as unfinished from this call on, so a missing `await` cannot complete the operation."""

        async def run() -> Any:
            try:
                return await self._traced_step(name, work, repeatable, resolver)
            finally:
                self._unfinished.discard(str(name))

        self._unfinished.add(str(name))
        return run()

    async def _traced_step(
        self, name: str, work: Callable[[], Any], repeatable: bool, resolver: ResolveAbandoned | None
    ) -> Any:
        with Span("idem_step") as traced:
            traced.outcome = "work"
            try:
                attempt = self._new_step(name, work, repeatable, resolver)
                if outcome := await self._runner.begin(attempt, self._key, run_again if repeatable else resolver):
                    traced.outcome = "replayed"
                    return value_of(outcome)
                try:
                    self._check_step()
                except Exception:
                    await self._runner.attempts.abort(attempt)
                    raise
            except Exception as error:
                self._end(name, error)
                raise
            self._working.add(name)
            try:
                value = await self._run_step(name, attempt, work, repeatable)
            except (HoldExpiredError, asyncio.CancelledError) as error:
                if self._hold.lost:
                    traced.outcome = "hold_lost"
                    self._end(name, error if isinstance(error, HoldExpiredError) else self._hold.error())
                raise
            finally:
                self._working.discard(name)
            traced.outcome = "executed"
            return value

    async def _run_step(self, name: str, attempt: Attempt, work: Callable[[], Any], repeatable: bool) -> Any:
        runner, hold = self._runner, self._hold
        value = await runner.work(attempt, hold, partial(self._runtime.call, work, hold), repeatable)
        try:
            executed = await runner.complete(attempt, value)
            if not executed.stored:
                hold.lose(attempt.key)
                raise hold.error()
        except Exception as error:
            self._end(name, error)
            raise
        return executed.value

    def _new_step(
        self, name: str, work: Callable[[], Any], repeatable: bool, resolver: ResolveAbandoned | None
    ) -> Attempt:
        parent, may_be_async = self._attempt, not isinstance(self._runtime, Blocking)
        try:
            key = b"%s#%s" % (parent.key, _name(name))
            validate.work(work, may_be_async=may_be_async)
            validate.arguments(work, takes_operation=False)
            validate.callback("resolve_abandoned", resolver, may_be_async=may_be_async)
            if validate.flag("repeatable", repeatable) and resolver:
                raise ValueError("a repeatable step never asks resolve_abandoned; remove one of them")
        except (TypeError, ValueError) as error:
            raise InvalidStepError(str(error)) from None
        attempt = Attempt(
            key,
            _step_fingerprint(parent.fingerprint),
            parent.retention_ms,
            parent.hold_ms,
            renew_for_ms=parent.renew_for_ms,
            other_fingerprint=parent.other_fingerprint and _step_fingerprint(parent.other_fingerprint),
            step=name,
            check=self._check_step,
            encryption_key=parent.encryption_key,
        )
        # `setdefault` lets only one of several threads win.
        if self._steps.setdefault(name, attempt) is not attempt:
            advice = "give each effect its own name, and leave retries to the next attempt"
            raise InvalidStepError(f"this attempt has used the name before; {advice}")
        return attempt

    def _check_step(self) -> None:
        if self._ended:
            raise InvalidStepError("the call has ended; use an operation only inside its work")
        if self._hold.failure is not None:
            raise self._hold.failure
        self.check()

    def _end(self, name: str, error: Exception) -> None:
        name_step(error, name)
        if isinstance(error, UnsettledError | NotStoredError):
            # The caller would take the step's value for that of the operation.
            error.value = None
        if self._hold.failure is None:
            self._hold.failure = error


class Operation(BaseOperation):
    """What the work of `Executor.run_operation` receives. Threads can share it until the work ends."""

    def step(
        self,
        name: str,
        work: Callable[[], T],
        *,
        repeatable: bool = False,
        resolve_abandoned: Callable[[str, Abandoned], Resolution[T]] | None = None,
    ) -> T:
        """Returns the value of `work`, from this attempt or from an earlier one.

        `name` has 1 to 64 characters of `A-Za-z0-9_.:-`, and an attempt uses it once. An abandoned step runs again only
        if it is `repeatable`, or if `resolve_abandoned` says so. That function gets the operation's key.

        The caller may handle the exception of `work`, and `AbortedError`. Any other error also fails the whole call.
        """
        return cast(T, Blocking.run(self._step(name, work, repeatable, resolve_abandoned)))


class AsyncOperation(BaseOperation):
    """What the work of `AsyncExecutor.run_operation` receives. Tasks of one loop can share it until the work ends."""

    def step(
        self,
        name: str,
        work: Callable[[], Awaitable[T]],
        *,
        repeatable: bool = False,
        resolve_abandoned: Callable[[str, Abandoned], Resolution[T] | Awaitable[Resolution[T]]] | None = None,
    ) -> Coroutine[Any, Any, T]:
        """Like `Operation.step`. The executor cancels `work` when the hold is lost."""
        return self._step(name, work, repeatable, resolve_abandoned)


def _step_fingerprint(of_operation: bytes) -> bytes:
    return hashlib.sha256(b"step\0" + of_operation).hexdigest().encode()


def _name(name: str) -> bytes:
    if not (isinstance(name, str) and re.fullmatch(r"[A-Za-z0-9_.:-]{1,64}", name)):
        raise ValueError(f"name is {name!r}, expected 1 to 64 characters of A-Za-z0-9_.:-")
    return name.encode()
