"""The operation that work receives, and the rules of its steps. Each step is a record of its own."""

import hashlib
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeAlias, TypeVar, cast, overload

from . import _validate as validate
from ._attempts import Attempt
from ._codec import Json
from ._derive import AbandonedOperation, derive
from ._errors import InvalidError, UnsettledError, UnstorableError, WorkError, name_step
from ._hold import Hold
from ._outcomes import Outcome, Resolution
from ._owner import Kind
from ._runner import ResolveAbandoned, Runner, value_of
from ._runtime import Blocking
from ._tracing import Span
from ._validate import Duration

T = TypeVar("T")
J = TypeVar("J", bound=Json)
ResolveSteps: TypeAlias = Callable[[str, str, AbandonedOperation], Resolution[Any] | Awaitable[Resolution[Any]]]


@dataclass(eq=False)
class Step:
    """The unchecked arguments of `step`."""

    name: str
    work: Callable[[], Any]
    fingerprint: str | bytes | None
    repeatable: bool
    repeat_for: Duration | None
    resolver: ResolveAbandoned | None
    result_type: object


class BaseOperation:
    def __init__(self, runner: Runner, key: str, attempt: Attempt, hold: Hold, resume_for_ms: int) -> None:
        self._runner, self._key, self._attempt, self._hold = runner, key, attempt, hold
        self._runtime = runner.attempts.runtime
        self._may_be_async = not isinstance(self._runtime, Blocking)
        self._resume_for_ms = resume_for_ms
        self._step_resolver: ResolveSteps | None = None
        self._steps: dict[str, Attempt] = {}
        self._unfinished: set[str] = set()
        self._working: set[Step] = set()
        self._ended = False
        self._failure: Exception | None = None
        """The error of the step that has ended the attempt."""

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
        """Raises `HoldLostError` once the hold is lost. Blocking work calls it before each effect."""
        if self._hold.lost:
            raise self._hold.error()

    def derive(self, name: str) -> str:
        """Returns an idempotency key for a provider: a UUID that is the same in every attempt and language.

        `name` has 1 to 64 characters of `A-Za-z0-9_.:-`.
        """
        return derive(name, self._attempt.key)

    async def _run(self, work: Callable[[Any], Any]) -> Any:
        """Runs the operation's work. The error that ended the attempt replaces the work's value or exception."""
        try:
            value = await self._runtime.call(partial(work, self), self._hold)
            for name in self._unfinished.copy():
                self._end(name, InvalidError("the work has returned before this step; await or join each step"))
        except Exception:
            await self._outlast_steps()
            if self._failure is None:
                raise
        finally:
            self._ended = True
        if self._failure is not None:
            await self._outlast_steps()
            raise self._failure
        return value

    async def _outlast_steps(self) -> None:
        """`asyncio.gather` raises while its other steps run. Without renewal, they would become abandoned."""
        self._ended = True
        while self._working and not self._hold.lost:
            await self._runtime.sleep(0.01)

    def _step(self, step: Step) -> Coroutine[Any, Any, Any]:
        """The step counts as unfinished from this call on, so a missing `await` cannot complete the operation."""

        async def run() -> Any:
            try:
                return await self._traced_step(step)
            finally:
                self._working.discard(step)
                self._unfinished.discard(str(step.name))

        self._unfinished.add(str(step.name))
        return run()

    async def _traced_step(self, step: Step) -> Any:
        """Every failure ends the attempt. No record has it, so the next attempt could take another branch."""
        with Span("idem_step") as traced:
            traced.outcome = "work"
            try:
                outcome = await self._execute_step(step)
                traced.outcome = type(outcome).__name__.lower()
                return value_of(outcome)
            except Exception as error:
                self._end(step.name, error)
                raise
            except BaseException:
                if self._hold.lost:
                    traced.outcome = "hold_lost"
                    self._end(step.name, self._hold.error())
                else:
                    self._end(step.name, WorkError("it was interrupted, and may have taken effect"))
                raise

    async def _execute_step(self, step: Step) -> Outcome[Any]:
        runner, hold = self._runner.with_type(step.result_type), self._hold
        attempt, resolver = self._prepare(step)
        if outcome := await runner.begin(attempt, self._key, resolver):
            return outcome
        try:
            self._check_step()
        except Exception:
            await runner.attempts.abort(attempt)
            raise
        self._working.add(step)
        value = await runner.work(attempt, hold, partial(self._runtime.call, step.work, hold), abort_on_error=False)
        executed = await runner.complete(attempt, value)
        if not executed.stored:
            hold.lose(attempt.key)
            raise hold.error()
        return executed

    def _prepare(self, step: Step) -> tuple[Attempt, ResolveAbandoned]:
        """Checks the arguments, and claims the name."""
        parent = self._attempt
        # A resolver or an operator would complete the abandoned operation, and its remaining steps would never run.
        if parent.kind is not Kind.RESUMABLE:
            raise InvalidError("a step needs resumable=True; put all effects of the work into steps, and set it")
        key = b"%s#%s" % (parent.key, validate.name(step.name))
        validate.work(step.work, may_be_async=self._may_be_async)
        validate.arguments(step.work, takes_operation=False)
        validate.callback("resolve_abandoned", step.resolver, may_be_async=self._may_be_async)
        repeat_for_ms = validate.repeat_for_ms(step.repeat_for, step.repeatable)
        stored_forms = self._stored_forms(step.fingerprint)
        attempt = Attempt(
            key,
            stored_forms[0],
            max(self._resume_for_ms, parent.retention_ms),
            parent.hold_ms,
            renew_for_ms=parent.renew_for_ms,
            stored_forms=stored_forms,
            keep=True,
            age=parent.server_age,
            step=step.name,
            repeat_for_ms=repeat_for_ms,
            check=self._check_step,
            encryption_key=parent.encryption_key,
        )
        # `setdefault` lets only one of several threads win.
        if self._steps.setdefault(step.name, attempt) is not attempt:
            advice = "give each effect its own name, and leave retries to the next attempt"
            raise InvalidError(f"this attempt has used the name before; {advice}")
        return attempt, partial(self._resolve, step)

    def _stored_forms(self, fingerprint: str | bytes | None) -> list[bytes]:
        """During the migration to encryption, a step has two forms. The form of the operation's record comes first."""
        parent, encryption = self._attempt, self._runner.attempts.encryption
        hidden, plain = parent.stored_forms[0], parent.stored_forms[-1]
        if fingerprint is not None:
            inputs = encryption.stored_forms(validate.fingerprint(fingerprint))
            hidden, plain = hidden + b"\0" + inputs[0], plain + b"\0" + inputs[-1]
        forms = [hidden, plain] if parent.fingerprint == parent.stored_forms[0] else [plain, hidden]
        return [hashlib.sha256(b"step\0" + each).hexdigest().encode() for each in dict.fromkeys(forms)]

    def _resolve(
        self, step: Step, key: str, abandoned: AbandonedOperation
    ) -> Resolution[Any] | Awaitable[Resolution[Any]]:
        if step.resolver:
            return step.resolver(key, abandoned)
        return self._step_resolver(step.name, key, abandoned) if self._step_resolver else None

    def _resolve_steps(self, resolver: ResolveSteps) -> None:
        validate.callback("the resolver of resolve_steps", resolver, may_be_async=self._may_be_async)
        self._step_resolver = resolver

    def _check_step(self) -> None:
        if self._ended:
            raise InvalidError("the call has ended; use an operation only inside its work")
        if self._failure is not None:
            raise self._failure
        self.check()

    def _end(self, name: str, error: Exception) -> None:
        name_step(error, name)
        if isinstance(error, UnsettledError | UnstorableError):
            # The caller would take the step's value for that of the operation.
            error.value = None
        if self._failure is None:
            self._failure = error


class Operation(BaseOperation):
    """What the work of `Executor.run_operation` receives. Threads can share it until the work ends."""

    @overload
    def step(
        self,
        name: str,
        work: Callable[[], J],
        *,
        fingerprint: str | bytes | None = None,
        repeatable: bool = False,
        repeat_for: Duration | None = None,
        resolve_abandoned: Callable[[str, AbandonedOperation], Resolution[J]] | None = None,
    ) -> J: ...

    @overload
    def step(
        self,
        name: str,
        work: Callable[[], T],
        *,
        result_type: object,
        fingerprint: str | bytes | None = None,
        repeatable: bool = False,
        repeat_for: Duration | None = None,
        resolve_abandoned: Callable[[str, AbandonedOperation], Resolution[T]] | None = None,
    ) -> T: ...

    def step(
        self,
        name: str,
        work: Callable[[], T],
        *,
        result_type: object = None,
        fingerprint: str | bytes | None = None,
        repeatable: bool = False,
        repeat_for: Duration | None = None,
        resolve_abandoned: Callable[[str, AbandonedOperation], Resolution[T]] | None = None,
    ) -> T:
        """Returns the value of `work`, from this attempt or from an earlier one. The call must be `resumable`.

        Any exception ends the attempt and fails the whole call, even if the caller catches it. For a fallback, let
        `work` return its failure as a value.

        Args:
            name: Has 1 to 64 characters of `A-Za-z0-9_.:-`. An attempt uses it once.
            work: A function without arguments.
            result_type: The type of a value that is not JSON, as for `Executor.run_once`.
            fingerprint: Identifies the step's input with 1 to 128 bytes. Another input raises `ConflictError`.
            repeatable: An abandoned step runs again, as long as the operation is younger than `repeat_for`.
            repeat_for: How long the provider deduplicates: 23 hours by default, at most 90 days, or `math.inf`.
            resolve_abandoned: Gets the operation's key, and decides about an abandoned step that does not repeat.
        """
        return cast(
            T,
            Blocking.run(
                self._step(Step(name, work, fingerprint, repeatable, repeat_for, resolve_abandoned, result_type))
            ),
        )

    def resolve_steps(self, resolver: Callable[[str, str, AbandonedOperation], Resolution[Any]]) -> None:
        """Sets the resolver for all later steps that have no `resolve_abandoned`.

        `resolver` gets the step's name, the operation's key and the `AbandonedOperation`. After the server may have
        forgotten steps, the resolver is also asked about steps that never began.
        """
        self._resolve_steps(resolver)


class AsyncOperation(BaseOperation):
    """What the work of `AsyncExecutor.run_operation` receives. Tasks of one loop can share it until the work ends."""

    @overload
    def step(
        self,
        name: str,
        work: Callable[[], Awaitable[J]],
        *,
        fingerprint: str | bytes | None = None,
        repeatable: bool = False,
        repeat_for: Duration | None = None,
        resolve_abandoned: Callable[[str, AbandonedOperation], Resolution[J] | Awaitable[Resolution[J]]] | None = None,
    ) -> Coroutine[Any, Any, J]: ...

    @overload
    def step(
        self,
        name: str,
        work: Callable[[], Awaitable[T]],
        *,
        result_type: object,
        fingerprint: str | bytes | None = None,
        repeatable: bool = False,
        repeat_for: Duration | None = None,
        resolve_abandoned: Callable[[str, AbandonedOperation], Resolution[T] | Awaitable[Resolution[T]]] | None = None,
    ) -> Coroutine[Any, Any, T]: ...

    def step(
        self,
        name: str,
        work: Callable[[], Awaitable[T]],
        *,
        result_type: object = None,
        fingerprint: str | bytes | None = None,
        repeatable: bool = False,
        repeat_for: Duration | None = None,
        resolve_abandoned: Callable[[str, AbandonedOperation], Resolution[T] | Awaitable[Resolution[T]]] | None = None,
    ) -> Coroutine[Any, Any, T]:
        """Like `Operation.step`. The executor cancels `work` when the hold is lost. A cancelled step has failed."""
        return self._step(Step(name, work, fingerprint, repeatable, repeat_for, resolve_abandoned, result_type))

    def resolve_steps(self, resolver: ResolveSteps) -> None:
        """Like `Operation.resolve_steps`. The resolver may be async."""
        self._resolve_steps(resolver)
