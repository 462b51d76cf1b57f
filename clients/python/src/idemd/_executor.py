"""The executors. `_BaseExecutor` has the rules, and its subclasses add only the calling convention."""

import inspect
from collections.abc import Awaitable, Callable
from functools import partial, wraps
from typing import Any, ClassVar, ParamSpec, TypeVar

from . import _validate as validate
from ._attempts import Attempt, Attempts, StoreLike, open_store
from ._codec import Codec, Json
from ._decorators import reject_decorators
from ._errors import (
    AbandonedError,
    ConflictError,
    HoldExpiredError,
    NotStoredError,
    PendingError,
    StoreError,
    UndecodableError,
    UnsettledError,
)
from ._outcomes import Abandoned, Acquired, Completed, Conflict, Executed, Outcome, Pending, Replayed, Resolution
from ._runtime import Asyncio, Blocking, Runtime
from ._task_key import KeyFormatter, TaskKeys
from ._validate import DAY, RESULT_BYTES_MAX, WEEK, Duration

P = ParamSpec("P")
T = TypeVar("T")

HOLD_MS_DEFAULT = 60_000


class _BaseExecutor:
    _runtime_class: ClassVar[type[Runtime]]

    def __init__(
        self,
        store: StoreLike,
        *,
        prefix: str,
        deployment: str | None = None,
        hold: Duration | None = None,
        retention: Duration = DAY,
        max_retention: Duration = WEEK,
        retry_for: Duration | None = None,
        wait: Duration = 0,
        settle_for: Duration = 30,
        abort_on_error: bool = False,
        resolve_abandoned: Callable[[str, Abandoned], Resolution[Any] | Awaitable[Resolution[Any]]] | None = None,
        codec: Codec | None = None,
        on_outcome: Callable[[str], object] | None = None,
    ) -> None:
        """Checks the options and opens no connection. Durations are seconds or a `timedelta`.

        Args:
            store: A URL, a list with the URLs of a cluster, a `RedisCluster` for shards, or a `Store`.
            prefix: Precedes every key. No other executor's prefix may start with it.
            deployment: The only deployment id to accept, as for `Store`.
            hold: How long the work may take: 60 s by default, at most the retention.
            retention: How long the server keeps the record, from BEGIN.
            max_retention: The upper bound of every retention: at most 90 days. The server's `idem-max-ttl-ms` must
                allow it too.
            retry_for: How long a call repeats BEGIN during an outage: 15 s for a cluster or shards, otherwise 0.
            wait: How long a call asks again while the operation is pending.
            settle_for: How long a call waits for repeats of COMPLETE.
            abort_on_error: Frees the key when the work raises or is cancelled. A retry then runs the work again.
            resolve_abandoned: Gets the key without the prefix, and finds out whether abandoned work took effect.
            codec: Replaces JSON.
            on_outcome: Gets `executed`, `replayed`, `pending`, `conflict`, `abandoned` or `aborted`.
        """
        self._prefix = validate.text("prefix", prefix)
        self._max_retention_ms = validate.max_retention_ms(max_retention)
        self._retention_ms = validate.retention_ms(retention, self._max_retention_ms)
        self._hold_ms = HOLD_MS_DEFAULT if hold is None else validate.hold_ms(hold, HOLD_MS_DEFAULT, self._retention_ms)
        self._abort_on_error = validate.flag("abort_on_error", abort_on_error)
        validate.callback("resolve_abandoned", resolve_abandoned, may_be_async=self._runtime_class is Asyncio)
        self._resolve_abandoned = resolve_abandoned
        self._codec = codec or Json()
        self._task_keys = TaskKeys()
        store = open_store(store, deployment)
        settle_for = validate.seconds("settle_for", settle_for)
        self._attempts = Attempts(store, self._runtime_class(), settle_for, on_outcome, retry_for, wait)

    @property
    def unsettled(self) -> int:
        """The number of operations whose COMPLETE or ABORT is being repeated."""
        return len(self._attempts.settler.waiting())

    def _durations_ms(self, hold: Duration | None, retention: Duration | None) -> tuple[int, int]:
        max_ms = self._max_retention_ms
        retention_ms = self._retention_ms if retention is None else validate.retention_ms(retention, max_ms)
        return retention_ms, validate.hold_ms(hold, self._hold_ms, retention_ms)

    async def _execute(
        self,
        key: str,
        work: Callable[[], Any],
        fingerprint: str | bytes | None,
        hold: Duration | None,
        retention: Duration | None,
    ) -> Outcome[Any]:
        if not callable(work):
            raise TypeError("work is not callable; pass a function, such as `lambda: charge(order)`")
        storage_key = self._prefix + validate.text("key", key)
        attempt = Attempt(storage_key, validate.fingerprint(fingerprint), *self._durations_ms(hold, retention))
        reply = await self._attempts.begin(attempt, partial(self._resolve, key))
        if isinstance(reply, Acquired):
            return await self._complete(attempt, await self._run(attempt, work))
        outcome = Replayed(self._decode(reply.value)) if isinstance(reply, Completed) else reply
        self._attempts.count(type(outcome).__name__.lower())
        return outcome

    async def _run(self, attempt: Attempt, work: Callable[[], Any]) -> Any:
        try:
            return await self._attempts.runtime.call(work, attempt.hold_until)
        except HoldExpiredError:
            # Work in a thread survives its cancellation, so ABORT would let a retry run beside it.
            raise
        except BaseException:
            if self._abort_on_error and await self._attempts.abort(attempt):
                self._attempts.count("aborted")
            raise

    async def _complete(self, attempt: Attempt, value: Any) -> Executed[Any]:
        result, decoded = self._round_trip(value)
        try:
            stored = await self._attempts.complete(attempt, result)
        except StoreError as error:
            error_class = UnsettledError if error.transient else NotStoredError
            raise error_class(f"the work ran, but {error}", value) from error
        self._attempts.count("executed")
        return Executed(decoded, stored)

    async def _resolve(self, key: str, abandoned: Abandoned) -> Resolution[bytes]:
        if self._resolve_abandoned is None:
            return None
        resolution = await self._attempts.runtime.call(partial(self._resolve_abandoned, key, abandoned))
        return Completed(self._round_trip(resolution.value)[0]) if isinstance(resolution, Completed) else resolution

    def _round_trip(self, value: Any) -> tuple[bytes, Any]:
        """The first caller gets the decoded value too. Otherwise a tuple would become a list only in a rare replay."""
        try:
            result = self._codec.dumps(value)
            result = result.encode() if isinstance(result, str) else result
            if len(result) > RESULT_BYTES_MAX:
                raise ValueError(f"it has {len(result)} bytes, expected at most {RESULT_BYTES_MAX}")
            return result, self._codec.loads(result)
        except Exception as error:
            raise NotStoredError(f"the work ran, but its value cannot be stored: {error}", value) from error

    def _decode(self, result: bytes) -> Any:
        try:
            return self._codec.loads(result)
        except Exception as error:
            raise UndecodableError("the work ran before, but the codec cannot read its result") from error


class Executor(_BaseExecutor):
    """Runs blocking work once per key. Threads and forked processes can share an executor."""

    _runtime_class = Blocking

    def run_once(
        self,
        key: str,
        work: Callable[[], T],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
    ) -> T:
        """Returns the value of `work`, from now or from an earlier call.

        Raises `NotCompleted`, `NotStoredError` or the work's exception.
        `fingerprint` has 1 to 128 bytes and identifies the request; see `digest`. The value passes through the codec.
        The executor cannot stop blocking work when the hold ends, so the work needs its own timeouts.
        """
        return _value(self.execute_once(key, work, fingerprint, hold, retention))

    def execute_once(
        self,
        key: str,
        work: Callable[[], T],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
    ) -> Outcome[T]:
        """Like `run_once`, but returns the outcome. Only `Executed` and `Replayed` mean that the work is done."""
        _reject_async(work)
        return Blocking.run(self._execute(key, work, fingerprint, hold, retention))

    def task(
        self,
        key: str | Callable[..., str],
        *,
        fingerprint: Callable[..., str | bytes] | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
    ) -> Callable[[Callable[P, T]], Callable[P, T]]:
        """Decorates a Celery or RQ task with `run_once`.

        `key` is a format string over the task's parameters, such as `"charge:{order_id}"`, or a function.
        That function and `fingerprint` get the task's arguments.
        """
        if isinstance(key, str) and all(field is None for _, field, _, _ in KeyFormatter().parse(key)):
            raise ValueError(f"all calls would share the key {key!r}; name a parameter, as in 'charge:{{order_id}}'")
        validate.callback("key", None if isinstance(key, str) else key)
        validate.callback("fingerprint", fingerprint)
        self._durations_ms(hold, retention)

        def decorate(function: Callable[P, T]) -> Callable[P, T]:
            # The queue has registered the bare function, and its workers would run that one.
            if any(hasattr(function, name) for name in ("delay", "send_with_options", "call_local")):
                raise TypeError(
                    "once.task is above the queue's decorator and covers nothing; put it directly above def"
                )
            _reject_async(function)
            reject_decorators(function, "put once.task directly above def")
            signature = inspect.signature(function)
            if isinstance(key, str):
                KeyFormatter().check(key, signature)
                self._task_keys.claim(key, function)

            @wraps(function)
            def run(*args: P.args, **kwargs: P.kwargs) -> T:
                call = signature.bind(*args, **kwargs)
                call.apply_defaults()
                if isinstance(key, str):
                    name = KeyFormatter().vformat(key, (), call.arguments)
                else:
                    name = key(*call.args, **call.kwargs)
                storage_key = self._prefix + validate.text("key", name)
                token = fingerprint(*call.args, **call.kwargs) if fingerprint else None
                if fingerprint and token is None:
                    raise TypeError("the fingerprint function returned None; return idemd.digest(request)")
                try:
                    return self.run_once(name, partial(function, *args, **kwargs), token, hold, retention)
                except BaseException:
                    # RQ and Celery end their children with os._exit, which skips atexit and kills the settler.
                    self._attempts.settler.idle(self._attempts.settle_for, storage_key)
                    raise

            return run

        return decorate

    def idle(self, timeout: float | None = None) -> bool:
        """Waits until all lost replies are settled. Returns false after `timeout` seconds."""
        return self._attempts.settler.idle(timeout)


class AsyncExecutor(_BaseExecutor):
    """Runs asyncio work once per key. Event loops and forked processes can share an executor."""

    _runtime_class = Asyncio

    async def run_once(
        self,
        key: str,
        work: Callable[[], Awaitable[T]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
    ) -> T:
        """Like `Executor.run_once`, but cancels the work and raises `HoldExpiredError` when the hold ends."""
        return _value(await self.execute_once(key, work, fingerprint, hold, retention))

    async def execute_once(
        self,
        key: str,
        work: Callable[[], Awaitable[T]],
        fingerprint: str | bytes | None = None,
        hold: Duration | None = None,
        retention: Duration | None = None,
    ) -> Outcome[T]:
        """Like `run_once`, but returns the outcome. Only `Executed` and `Replayed` mean that the work is done."""
        return await self._execute(key, work, fingerprint, hold, retention)

    async def idle(self, timeout: float | None = None) -> bool:
        """Waits until all lost replies are settled. Returns false after `timeout` seconds."""
        return await self._attempts.idle(timeout)


def _reject_async(work: object) -> None:
    if inspect.iscoroutinefunction(work):
        raise TypeError("Executor cannot run an async function; use AsyncExecutor")
    if inspect.isgeneratorfunction(work) or inspect.isasyncgenfunction(work):
        raise TypeError("a generator would do its work after the call has ended; return a list")


def _value(outcome: Outcome[T]) -> T:
    match outcome:
        case Executed() | Replayed():
            return outcome.value
        case Pending():
            raise PendingError("another call is running the operation or has failed; retry later")
        case Abandoned():
            raise AbandonedError("an earlier call left no result; check its effect in resolve_abandoned", outcome)
        case Conflict():
            raise ConflictError("the key was used with another fingerprint; use a new key for a new request")
