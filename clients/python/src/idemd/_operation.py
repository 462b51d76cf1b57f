"""The operation that work receives, and the rules of its steps. Each step is a record of its own."""

import asyncio
import hashlib
import re
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, TypeVar, cast
from uuid import UUID

from . import _validate as validate
from ._attempts import Attempt
from ._errors import HoldExpiredError, InvalidStepError, name_step
from ._hold import Hold
from ._outcomes import Abandoned, Resolution
from ._runner import ResolveAbandoned, Runner, run_again, value_of
from ._runtime import Blocking
from ._tracing import span

T = TypeVar("T")


class BaseOperation:
    def __init__(self, runner: Runner, key: str, attempt: Attempt, hold: Hold) -> None:
        self._runner, self._key, self._attempt, self._hold = runner, key, attempt, hold
        self._runtime = runner.attempts.runtime
        self._steps: dict[str, Attempt] = {}
        self._failure: Exception | None = None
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
        except Exception:
            if self._failure is None:
                raise
        finally:
            self._ended = True
        if self._failure is not None:
            raise self._failure
        return value

    async def _step(
        self, name: str, work: Callable[[], Any], repeatable: bool, resolver: ResolveAbandoned | None
    ) -> Any:
        with span("idem_step") as traced:
            traced.outcome = "work"
            with self._ending_on_error(name):
                attempt = self._new_step(name, work, repeatable, resolver)
                if outcome := await self._runner.begin(attempt, self._key, run_again if repeatable else resolver):
                    traced.outcome = "replayed"
                    return value_of(outcome)
                try:
                    self._check_step()
                except Exception:
                    await self._runner.attempts.abort(attempt)
                    raise
            try:
                value = await self._run_step(name, attempt, work, repeatable)
            except (HoldExpiredError, asyncio.CancelledError) as error:
                if self._hold.lost:
                    traced.outcome = "hold_lost"
                    self._end(name, error if isinstance(error, HoldExpiredError) else self._hold.error())
                raise
            traced.outcome = "executed"
            return value

    async def _run_step(self, name: str, attempt: Attempt, work: Callable[[], Any], repeatable: bool) -> Any:
        runner, hold = self._runner, self._hold
        value = await runner.work(attempt, hold, partial(self._runtime.call, work, hold), repeatable)
        with self._ending_on_error(name):
            executed = await runner.complete(attempt, value)
            if not executed.stored:
                hold.lose(attempt.key)
                raise hold.error()
        return executed.value

    def _new_step(
        self, name: str, work: Callable[[], Any], repeatable: bool, resolver: ResolveAbandoned | None
    ) -> Attempt:
        parent, may_be_async = self._attempt, not isinstance(self._runtime, Blocking)
        try:
            key = b"%s#%s" % (parent.key, _name(name))
            validate.work(work, may_be_async=may_be_async)
            validate.callback("resolve_abandoned", resolver, may_be_async=may_be_async)
            if validate.flag("repeatable", repeatable) and resolver:
                raise ValueError("a repeatable step never asks resolve_abandoned; remove one of them")
        except (TypeError, ValueError) as error:
            raise InvalidStepError(str(error)) from None
        attempt = Attempt(
            key,
            hashlib.sha256(b"step\0" + parent.fingerprint).hexdigest().encode(),
            parent.retention_ms,
            parent.hold_ms,
            renew_for_ms=parent.renew_for_ms,
            step=name,
            check=self._check_step,
            encryption_key=parent.encryption_key,
        )
        # `setdefault` lets only one of several threads win.
        if self._steps.setdefault(name, attempt) is not attempt:
            raise InvalidStepError("this attempt has used the name before; number the steps of a loop")
        return attempt

    def _check_step(self) -> None:
        if self._ended:
            raise InvalidStepError("the call has ended; use an operation only inside its work")
        if self._failure is not None:
            raise self._failure
        self.check()

    @contextmanager
    def _ending_on_error(self, name: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            self._end(name, error)
            raise

    def _end(self, name: str, error: Exception) -> None:
        name_step(error, name)
        if self._failure is None:
            self._failure = error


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

    async def step(
        self,
        name: str,
        work: Callable[[], Awaitable[T]],
        *,
        repeatable: bool = False,
        resolve_abandoned: Callable[[str, Abandoned], Resolution[T] | Awaitable[Resolution[T]]] | None = None,
    ) -> T:
        """Like `Operation.step`. The executor cancels `work` when the hold is lost."""
        return cast(T, await self._step(name, work, repeatable, resolve_abandoned))


def _name(name: str) -> bytes:
    if not (isinstance(name, str) and re.fullmatch(r"[A-Za-z0-9_.:-]{1,64}", name)):
        raise ValueError(f"name is {name!r}, expected 1 to 64 characters of A-Za-z0-9_.:-")
    return name.encode()
