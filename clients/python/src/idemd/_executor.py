"""The executors. `BaseExecutor` makes each call, and its subclasses add only the calling convention."""

import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from functools import cache, partial, wraps
from typing import Any, Concatenate, Literal, TypedDict, Unpack, overload

from . import _validate as validate
from ._age import Instant
from ._base_executor import BaseExecutor, CallOptions, Options, call_options
from ._codec import Json
from ._derive import AbandonedOperation
from ._errors import CallKey, InvalidError, UnconfirmedError
from ._label import derived_name, new_label
from ._operation import Operation
from ._outcomes import Outcome, Resolution
from ._result_type import return_type
from ._runner import ResolveAbandoned
from ._runtime import Asyncio, Blocking
from ._sweep import Swept
from ._task_key import KeyTemplate, check_needs_no_fingerprint
from ._validate import Duration

# A task's explicit `fingerprint=None` differs from a missing one.
UNSET = sentinel("UNSET")


class TaskOptions(TypedDict, total=False):
    """The keywords that both overloads of `Executor.task` share."""

    fingerprint: Callable[..., str | bytes] | None
    resolve_abandoned: Callable[..., Resolution[Any]] | None
    no_effect_for: Sequence[type[Exception]]
    created_at: Callable[..., Instant] | None
    hold: Duration | None
    retention: Duration | None
    renew_for: Duration | None
    wait: Duration | None
    repeatable: bool | None
    repeat_for: Duration | None
    result_type: object
    name: str | None
    note: Callable[..., str | None] | None


class Executor(BaseExecutor):
    """Runs blocking work once per key. Threads and forked processes can share an executor."""

    _runtime_class = Blocking

    @overload
    def run_once[J: Json](
        self,
        key: str,
        work: Callable[[], J],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        **options: Unpack[Options],
    ) -> J: ...

    @overload
    def run_once[T](
        self,
        key: str,
        work: Callable[[], T],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object,
        **options: Unpack[Options],
    ) -> T: ...

    def run_once[T](
        self,
        key: str,
        work: Callable[[], T],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object = None,
        **options: Unpack[Options],
    ) -> T:
        """Returns the value of `work`, from now or from an earlier call.

        Raises an `IdemError` or the work's exception.
        `key` must not be empty, and has at most 4096 bytes together with the prefix.
        `fingerprint` has 1 to 128 bytes and identifies the request; see `digest`.
        The executor cannot stop blocking work when the hold is lost, so the work needs its own timeouts.
        `hold`, `retention` and `renew_for` replace the executor's options.

        The value passes through JSON, also in the first call. For any other value, `result_type` names its type: a
        dataclass, a Pydantic model, `Decimal`, `list[Receipt]` or another type that Pydantic converts.

        `resolve_abandoned` gets an `AbandonedOperation`, and finds out whether an earlier attempt took effect. It
        returns `Completed(value)`, `RunAgain()`, or `None` if it cannot tell.

        `no_effect_for` lists exception classes that the work cannot raise after its first effect. Such an exception
        frees the key, and reaches the caller. The key stays pending in a repeat, which raises `NoEffectError`, after a
        lost hold, which raises `HoldLostError`, and if the exception comes from an inner call.

        `created_at` is the time at which the operation was created: an aware `datetime` or Unix seconds, from 2001 to a
        minute in the future. It must be the same in every delivery, and not after the first attempt. With it, an
        operation that the server may have forgotten is abandoned, instead of running again.

        `name` is the kind of operation, by which `sweep` finds it. `note` is any text, such as an order's number.
        They have at most 256 bytes together, and the server keeps them unencrypted until the operation is completed.
        """
        call = call_options(hold, retention, result_type, options)
        value: T = Blocking.run(self._call(key, work, fingerprint, call, returns_value=True))
        return value

    @overload
    def execute_once[J: Json](
        self,
        key: str,
        work: Callable[[], J],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        **options: Unpack[Options],
    ) -> Outcome[J]: ...

    @overload
    def execute_once[T](
        self,
        key: str,
        work: Callable[[], T],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object,
        **options: Unpack[Options],
    ) -> Outcome[T]: ...

    def execute_once[T](
        self,
        key: str,
        work: Callable[[], T],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object = None,
        **options: Unpack[Options],
    ) -> Outcome[T]:
        """Like `run_once`, but returns the outcome. Only `Executed` and `Replayed` mean that the work is done.

        It raises no `SupersededError`, so check `Executed.stored`.
        """
        call = call_options(hold, retention, result_type, options)
        outcome: Outcome[T] = Blocking.run(self._call(key, work, fingerprint, call))
        return outcome

    @overload
    def run_operation[J: Json](
        self,
        key: str,
        work: Callable[[Operation], J],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        **options: Unpack[Options],
    ) -> J: ...

    @overload
    def run_operation[T](
        self,
        key: str,
        work: Callable[[Operation], T],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object,
        **options: Unpack[Options],
    ) -> T: ...

    def run_operation[T](
        self,
        key: str,
        work: Callable[[Operation], T],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object = None,
        **options: Unpack[Options],
    ) -> T:
        """Like `run_once`, but `work` gets an `Operation`."""
        call = call_options(hold, retention, result_type, options)
        value: T = Blocking.run(self._call(key, work, fingerprint, call, takes_operation=True, returns_value=True))
        return value

    @overload
    def execute_operation[J: Json](
        self,
        key: str,
        work: Callable[[Operation], J],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        **options: Unpack[Options],
    ) -> Outcome[J]: ...

    @overload
    def execute_operation[T](
        self,
        key: str,
        work: Callable[[Operation], T],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object,
        **options: Unpack[Options],
    ) -> Outcome[T]: ...

    def execute_operation[T](
        self,
        key: str,
        work: Callable[[Operation], T],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object = None,
        **options: Unpack[Options],
    ) -> Outcome[T]:
        """Like `run_operation`, but returns the outcome."""
        call = call_options(hold, retention, result_type, options)
        outcome: Outcome[T] = Blocking.run(self._call(key, work, fingerprint, call, takes_operation=True))
        return outcome

    @overload
    def task[**P, T](
        self, key: str | Callable[..., str], *, operation: Literal[False] = False, **options: Unpack[TaskOptions]
    ) -> Callable[[Callable[P, T]], Callable[P, T]]: ...

    @overload
    def task[**P, T](
        self, key: str | Callable[..., str], *, operation: Literal[True], **options: Unpack[TaskOptions]
    ) -> Callable[[Callable[Concatenate[Operation, P], T]], Callable[P, T]]: ...

    def task[T](
        self,
        key: str | Callable[..., str],
        *,
        fingerprint: Callable[..., str | bytes] | UNSET | None = UNSET,
        resolve_abandoned: Callable[..., Resolution[Any]] | None = None,
        no_effect_for: Sequence[type[Exception]] = (),
        created_at: Callable[..., Instant] | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        renew_for: Duration | None = None,
        wait: Duration | None = None,
        repeatable: bool | None = None,
        repeat_for: Duration | None = None,
        result_type: object = None,
        name: str | None = None,
        note: Callable[..., str | None] | None = None,
        operation: bool = False,
    ) -> Callable[[Callable[..., T]], Callable[..., T]]:
        """Decorates a task or a Lambda handler with `run_once`, or with `run_operation` if `operation` is true.

        `key` is a format string over the task's parameters, such as `"{order.id}"`, or a function.
        That function, `fingerprint`, `created_at` and `note` get the task's arguments.
        A format string refuses a value that makes the key ambiguous, or whose text differs from that of an equal value.
        Unless it has each parameter as a whole, the task needs `fingerprint`, or an explicit `fingerprint=None`.
        `name` is the format string by default. With a key function, it is the qualified name of the task's function.
        `resolve_abandoned` gets the `AbandonedOperation`, and then the task's arguments.
        With `operation`, the function's first parameter is the `Operation`. The queue does not see that parameter.
        `result_type` is the function's return annotation by default.

        Unless the task or its executor sets `wait`, a call waits for a pending operation for the hold plus 5 seconds.
        The redelivery of a killed task thus reaches the resolver or the repeat, and does not raise `PendingError`.
        """
        source = KeyTemplate(key) if isinstance(key, str) else key
        template = source if isinstance(source, KeyTemplate) else None
        validate.callback("key", None if template else key)
        find_fingerprint = None if fingerprint is UNSET else fingerprint
        validate.callback("fingerprint", find_fingerprint)
        validate.callback("note", note)
        new_label(name, None)
        validate.callback("resolve_abandoned", resolve_abandoned)
        validate.no_effect_for(no_effect_for)
        validate.callback("created_at", created_at)
        if created_at:
            validate.needs_keep("created_at", self._keep_unresolved)
        validate.flag("operation", operation)
        options = CallOptions(
            hold,
            retention,
            no_effect_for=tuple(no_effect_for),
            renew_for=renew_for,
            repeatable=repeatable,
            repeat_for=repeat_for,
            wait=wait,
            is_task=True,
        )
        self._repeat_for_ms(options)
        _, hold_ms, _ = self._durations_ms(options)
        self._wait_seconds(options, hold_ms)

        def decorate(function: Callable[..., T]) -> Callable[..., T]:
            _check_is_function(function)
            validate.work(function, may_be_async=False)
            signature = _without_operation(function) if operation else validate.signature(function)
            if resolve_abandoned:
                _check_resolver(resolve_abandoned, signature)
            if template:
                template.check(signature)
            if fingerprint is UNSET:
                check_needs_no_fingerprint(template, signature)
            if template:
                self._task_keys.claim_keys(template, function)
            task_name = derived_name(key if isinstance(key, str) else _name_of(function)) if name is None else name
            if name is None:
                self._task_keys.claim_default_name(task_name, function)

            # The annotation may name a class that the module defines later, so the first call evaluates it.
            @cache
            def find_type() -> object:
                return return_type(function) if result_type is None and not self._own_codec else result_type

            @wraps(function)
            def run(*args: Any, **kwargs: Any) -> T:
                call = signature.bind(*args, **kwargs)
                call.apply_defaults()
                call_key = source.format(call.arguments) if isinstance(source, KeyTemplate) else _ask(source, call)
                storage_key = self._prefix.encode() + validate.text("key", call_key)
                try:
                    token = _require("fingerprint", find_fingerprint, call, "idemd.digest(request)")
                    task_options = options._replace(
                        created_at=_require("created_at", created_at, call, "an aware datetime or Unix seconds"),
                        result_type=find_type(),
                        resolve_abandoned=partial(_ask, resolve_abandoned, call) if resolve_abandoned else None,
                        name=task_name,
                        note=_ask(note, call) if note else None,
                    )
                except InvalidError as error:
                    CallKey(self._prefix, call_key).add_to(error)
                    raise

                def work(*first: Operation) -> T:
                    return function(*first, *args, **kwargs)

                try:
                    value: T = Blocking.run(
                        self._call(call_key, work, token, task_options, takes_operation=operation, returns_value=True)
                    )
                    return value
                except UnconfirmedError:
                    # The call has already waited for `confirm_for`.
                    raise
                except BaseException:
                    # RQ and Celery end their children with os._exit, which skips atexit and kills the confirmer.
                    # Lambda freezes the confirmer as soon as the handler has returned.
                    self._attempts.confirmer.idle(self._attempts.confirm_for, storage_key)
                    raise

            if operation:
                # Celery checks the arguments of `delay` against this signature.
                vars(run)["__signature__"] = signature
            return run

        return decorate

    def sweep(
        self,
        name: str,
        resolver: Callable[[AbandonedOperation], Resolution[Any]],
        *,
        result_type: object = None,
        repeat_for: Duration | None = None,
    ) -> Iterator[Swept]:
        """Asks `resolver` about each abandoned operation with this name and the executor's prefix, and yields a report.

        Nothing happens until you iterate. `name` is that of the calls or the task; `""` selects those without a name.
        The resolver gets only the `AbandonedOperation`, because the server does not have the work's arguments.

        A sweep stores the value of `Completed` as a call does with `result_type`, and never frees a key. After
        `RunAgain`, it reports `run_again`, and you enqueue the job. It reports the same without asking for a forgotten
        operation, and for a repeatable one that is younger than `repeat_for`, which replaces the executor's option.

        The failure of one operation is a report too. Only a `StoreError` ends the sweep, and you can then start again.
        A sweep is safe beside workers and other sweeps. It can report an operation twice if that stays abandoned.
        """
        return iter(self._sweep(name, resolver, result_type, repeat_for))

    def idle(self, timeout: float | None = None) -> bool:
        """Waits until the server has confirmed each COMPLETE and ABORT. Returns false after `timeout` seconds."""
        return self._attempts.confirmer.idle(timeout)


class AsyncExecutor(BaseExecutor):
    """Runs asyncio work once per key. Event loops and forked processes can share an executor."""

    _runtime_class = Asyncio

    @overload
    async def run_once[J: Json](
        self,
        key: str,
        work: Callable[[], Awaitable[J]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        **options: Unpack[Options],
    ) -> J: ...

    @overload
    async def run_once[T](
        self,
        key: str,
        work: Callable[[], Awaitable[T]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object,
        **options: Unpack[Options],
    ) -> T: ...

    async def run_once[T](
        self,
        key: str,
        work: Callable[[], Awaitable[T]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object = None,
        **options: Unpack[Options],
    ) -> T:
        """Like `Executor.run_once`, but cancels the work and raises `HoldLostError` when the hold is lost."""
        call = call_options(hold, retention, result_type, options)
        value: T = await self._call(key, work, fingerprint, call, returns_value=True)
        return value

    @overload
    async def execute_once[J: Json](
        self,
        key: str,
        work: Callable[[], Awaitable[J]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        **options: Unpack[Options],
    ) -> Outcome[J]: ...

    @overload
    async def execute_once[T](
        self,
        key: str,
        work: Callable[[], Awaitable[T]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object,
        **options: Unpack[Options],
    ) -> Outcome[T]: ...

    async def execute_once[T](
        self,
        key: str,
        work: Callable[[], Awaitable[T]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object = None,
        **options: Unpack[Options],
    ) -> Outcome[T]:
        """Like `run_once`, but returns the outcome. Only `Executed` and `Replayed` mean that the work is done.

        It raises no `SupersededError`, so check `Executed.stored`.
        """
        call = call_options(hold, retention, result_type, options)
        outcome: Outcome[T] = await self._call(key, work, fingerprint, call)
        return outcome

    @overload
    async def run_operation[J: Json](
        self,
        key: str,
        work: Callable[[Operation], Awaitable[J]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        **options: Unpack[Options],
    ) -> J: ...

    @overload
    async def run_operation[T](
        self,
        key: str,
        work: Callable[[Operation], Awaitable[T]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object,
        **options: Unpack[Options],
    ) -> T: ...

    async def run_operation[T](
        self,
        key: str,
        work: Callable[[Operation], Awaitable[T]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object = None,
        **options: Unpack[Options],
    ) -> T:
        """Like `run_once`, but `work` gets an `Operation`."""
        call = call_options(hold, retention, result_type, options)
        value: T = await self._call(key, work, fingerprint, call, takes_operation=True, returns_value=True)
        return value

    @overload
    async def execute_operation[J: Json](
        self,
        key: str,
        work: Callable[[Operation], Awaitable[J]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        **options: Unpack[Options],
    ) -> Outcome[J]: ...

    @overload
    async def execute_operation[T](
        self,
        key: str,
        work: Callable[[Operation], Awaitable[T]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object,
        **options: Unpack[Options],
    ) -> Outcome[T]: ...

    async def execute_operation[T](
        self,
        key: str,
        work: Callable[[Operation], Awaitable[T]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
        *,
        result_type: object = None,
        **options: Unpack[Options],
    ) -> Outcome[T]:
        """Like `run_operation`, but returns the outcome."""
        call = call_options(hold, retention, result_type, options)
        outcome: Outcome[T] = await self._call(key, work, fingerprint, call, takes_operation=True)
        return outcome

    def sweep(
        self, name: str, resolver: ResolveAbandoned, *, result_type: object = None, repeat_for: Duration | None = None
    ) -> AsyncIterator[Swept]:
        """Like `Executor.sweep`, for `async for`. The resolver may be async."""
        return aiter(self._sweep(name, resolver, result_type, repeat_for))

    async def idle(self, timeout: float | None = None) -> bool:
        """Waits until the server has confirmed each COMPLETE and ABORT. Returns false after `timeout` seconds."""
        return await self._attempts.idle(timeout)


def _check_is_function(task: object) -> None:
    """Celery's decorator returns an object. It has registered the bare function, which its workers would run."""
    if not (inspect.isroutine(task) or isinstance(task, partial)):
        raise InvalidError("once.task got an object instead of a function; put it below the queue's decorator")


def _name_of(task: Callable[..., Any]) -> str:
    """Leaves the module out, because it is `__main__` in one process and has its real name in another."""
    return _name_of(task.func) if isinstance(task, partial) else getattr(task, "__qualname__", type(task).__name__)


def _check_resolver(resolver: Callable[..., Any], task: inspect.Signature) -> None:
    """Without this check, a wrong resolver would fail only after the first crash."""
    try:
        signature = validate.signature(resolver, follow_wrapped=False)
    except ValueError:  # Some built-in functions have no signature.
        return
    parameters = task.parameters.values()
    args = [None for each in parameters if each.kind in (each.POSITIONAL_ONLY, each.POSITIONAL_OR_KEYWORD)]
    kwargs = {each.name: None for each in parameters if each.kind is each.KEYWORD_ONLY}
    # The task's *args or **kwargs may fill further parameters of the resolver.
    is_variadic = len(args) + len(kwargs) < len(parameters)
    bind = signature.bind_partial if is_variadic else signature.bind
    try:
        bind(None, *args, **kwargs)
    except TypeError:
        expected = ", ".join(["abandoned", *task.parameters])
        raise InvalidError(f"resolve_abandoned takes {signature}, expected ({expected})") from None


def _ask[T](function: Callable[..., T], call: inspect.BoundArguments, *first: object) -> T:
    """Passes the task's arguments in one form, however the task was called."""
    return function(*first, *call.args, **call.kwargs)


def _require[T](name: str, function: Callable[..., T] | None, call: inspect.BoundArguments, expected: str) -> T | None:
    """A function that returns `None` by mistake must not turn its option off."""
    if function is None:
        return None
    if (value := _ask(function, call)) is None:
        raise InvalidError(f"the {name} function returned None; return {expected}")
    return value


def _without_operation(function: Callable[..., Any]) -> inspect.Signature:
    try:
        return validate.signature(partial(function, None))
    except ValueError:
        raise InvalidError("with operation=True, the task's first parameter must take the operation") from None
