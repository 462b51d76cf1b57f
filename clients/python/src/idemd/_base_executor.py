"""The options of an executor, and the checks before a call."""

import os
from collections.abc import Callable, Sequence
from typing import Any, ClassVar, NamedTuple, TypedDict

from . import _validate as validate
from ._age import Instant, age_since
from ._attempts import Attempt, Attempts, StoreLike, open_store
from ._codec import Codec
from ._encryption import Encryption
from ._errors import CallKey, IdemError, InvalidError
from ._key_ring import KeyRing
from ._label import new_label
from ._no_effect import note_leaving
from ._result_type import codec_for
from ._runner import ResolveAbandoned, Runner, value_of
from ._runtime import Asyncio, Runtime
from ._sweep import Scan, Sweep
from ._task_key import TaskKeys
from ._tracing import Span, current_trace_id
from ._validate import DAY, WEEK, Duration

HOLD_MS_DEFAULT = 60_000
TASK_WAIT_MARGIN_SECONDS = 5


class Options(TypedDict, total=False):
    """The keywords that all calls share. `Executor.run_once` describes them."""

    resolve_abandoned: ResolveAbandoned | None
    no_effect_for: Sequence[type[Exception]]
    created_at: Instant | None
    renew_for: Duration | None
    name: str | None
    note: str | None


class CallOptions(NamedTuple):
    """The options of one call. If the executor has the same option, `None` selects that one."""

    hold: Duration | None = None
    retention: Duration | None = None
    result_type: object = None
    resolve_abandoned: ResolveAbandoned | None = None
    no_effect_for: Sequence[type[Exception]] = ()
    created_at: Instant | None = None
    renew_for: Duration | None = None
    repeatable: bool | None = None
    repeat_for: Duration | None = None
    wait: Duration | None = None
    name: str | None = None
    note: str | None = None
    is_task: bool = False


def call_options(
    hold: Duration | None, retention: Duration | None, result_type: object, options: Options
) -> CallOptions:
    for name in options:
        if name not in Options.__optional_keys__:
            raise TypeError(f"the call got an unexpected keyword argument {name!r}")
    return CallOptions(hold, retention, result_type, **options)


class BaseExecutor:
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
        keep_unresolved: bool = True,
        renew_for: Duration | None = None,
        retry_for: Duration | None = None,
        wait: Duration | None = None,
        confirm_for: Duration = 30,
        abort_on_error: bool = False,
        repeatable: bool = False,
        repeat_for: Duration | None = None,
        codec: Codec | None = None,
        key_ring: KeyRing | None = None,
        key_file: str | os.PathLike[str] | None = None,
        allow_plaintext: bool = False,
        on_outcome: Callable[[str], object] | None = None,
    ) -> None:
        """Checks the options and opens no connection. Durations are seconds or a `timedelta`.

        Args:
            store: A URL, a list with the URLs of a cluster, a `RedisCluster` for shards, a `Store` or a `MemoryStore`.
            prefix: Precedes every key. No other executor's prefix may start with it.
            deployment: The only deployment id to accept, as for `Store`.
            hold: How long duplicates are turned away after the last renewal: 60 s by default, at most the retention.
            retention: How long the server keeps a result, from COMPLETE.
            max_retention: The upper bound of every retention: at most 90 days. The server's `idem-max-ttl-ms` must
                allow it too.
            keep_unresolved: Keeps a record without a result until it is resolved. With `False`, every record expires
                one retention after BEGIN, and the work can then run again. `created_at` needs `True`.
            renew_for: How long a call renews its hold while the work runs: 15 minutes by default, and at most the
                retention minus the hold. With 0, the hold is fixed.
            retry_for: How long a call waits for an unavailable server before the work: 15 s by default.
            wait: How long a call asks again while the operation is pending: 0 by default, except in `task`.
            confirm_for: How long a call waits for repeats of COMPLETE.
            abort_on_error: Frees the key when the work raises or is cancelled. A retry then runs the work again.
            repeatable: Promises that every effect of the work is safe to repeat, so a call runs abandoned work again.
                It excludes `abort_on_error` and `keep_unresolved=False`.
            repeat_for: The operation's age at which repeats end: 23 hours by default, at most 90 days, or `math.inf`.
                Keep it `renew_for` plus two holds below the time for which the provider remembers a key.
            codec: Replaces JSON, and converts every result type by itself.
            key_ring: Encrypts results, and hides fingerprints.
            key_file: The path of a key file, instead of `key_ring`.
            allow_plaintext: Accepts records from before the key ring.
            on_outcome: Gets `executed`, `replayed`, `pending`, `conflict`, `abandoned`, `aborted` or `superseded`.
                A resolver's result counts as `resolved` instead of `replayed`, and a key that it frees as `run_again`.
        """
        validate.text("prefix", prefix)
        self._prefix = prefix
        self._max_retention_ms = validate.max_retention_ms(max_retention)
        self._retention_ms = validate.retention_ms(retention, self._max_retention_ms)
        self._keep_unresolved = validate.flag("keep_unresolved", keep_unresolved)
        self._hold_ms = HOLD_MS_DEFAULT if hold is None else validate.hold_ms(hold, HOLD_MS_DEFAULT, self._retention_ms)
        self._renew_for = renew_for
        self._durations_ms(CallOptions())
        self._abort_on_error = validate.flag("abort_on_error", abort_on_error)
        self._repeatable, self._repeat_for = validate.flag("repeatable", repeatable), repeat_for
        self._repeat_for_ms(CallOptions(repeat_for=repeat_for))
        self._wait = None if wait is None else validate.seconds_or_zero("wait", wait)
        self._own_codec = codec
        self._task_keys = TaskKeys()
        store = open_store(store, deployment)
        confirm_for = validate.seconds("confirm_for", confirm_for)
        runtime = self._runtime_class()
        encryption = Encryption(runtime, key_ring, key_file, allow_plaintext)
        self._attempts = Attempts(store, runtime, encryption, confirm_for, on_outcome, retry_for)

    @property
    def unconfirmed(self) -> int:
        """The number of operations whose COMPLETE or ABORT is being repeated."""
        return len(self._attempts.confirmer.waiting())

    def _durations_ms(self, options: CallOptions) -> tuple[int, int, int]:
        """Returns the retention, the hold and `renew_for`."""
        retention_ms = self._retention_ms
        if options.retention is not None:
            retention_ms = validate.retention_ms(options.retention, self._max_retention_ms)
        hold_ms = validate.hold_ms(options.hold, self._hold_ms, retention_ms)
        renew_for = self._renew_for if options.renew_for is None else options.renew_for
        return retention_ms, hold_ms, validate.renew_for_ms(renew_for, hold_ms, retention_ms)

    def _repeat_for_ms(self, options: CallOptions) -> int | None:
        """Returns `None` unless the call is repeatable."""
        repeatable = self._repeatable if options.repeatable is None else options.repeatable
        repeat_for = self._repeat_for if repeatable and options.repeat_for is None else options.repeat_for
        if repeatable:
            validate.excluded_by_repeatable("abort_on_error", self._abort_on_error)
            validate.excluded_by_repeatable("keep_unresolved=False", not self._keep_unresolved)
        return validate.repeat_for_ms(repeat_for, repeatable)

    def _wait_seconds(self, options: CallOptions, hold_ms: int) -> float:
        wait = self._wait if options.wait is None else validate.seconds_or_zero("wait", options.wait)
        if wait is not None:
            return wait
        # A queue redelivers the task of a killed worker at once, and only once. That call must outlast the hold.
        return hold_ms / 1000 + TASK_WAIT_MARGIN_SECONDS if options.is_task else 0

    async def _call(
        self,
        key: str,
        work: Callable[..., Any],
        fingerprint: str | bytes | None,
        options: CallOptions,
        *,
        takes_operation: bool = False,
        returns_value: bool = False,
    ) -> Any:
        """Returns the outcome, or with `returns_value` its value."""
        call_key, runner = CallKey(self._prefix, key), None
        try:
            with Span("idem_execute_once") as traced:
                self._check_functions(work, options, takes_operation)
                runner = Runner(
                    self._attempts,
                    self._new_attempt(key, fingerprint, options, takes_operation),
                    call_key,
                    self._own_codec or codec_for(options.result_type),
                    options.resolve_abandoned,
                    options.no_effect_for,
                    abort_on_error=self._abort_on_error,
                    returns_value=returns_value,
                )
                traced.outcome, traced.operation_name = "work", options.name or ""
                outcome = await runner.run(work)
                traced.outcome = "resolved" if runner.attempt.was_resolved else type(outcome).__name__.lower()
            self._attempts.count(traced.outcome)
            return value_of(outcome) if returns_value else outcome
        except BaseException as error:
            if isinstance(error, IdemError) and not (runner and error is runner.application_error):
                call_key.add_to(error)
            note_leaving(error)
            raise

    def _sweep(self, name: str, resolver: ResolveAbandoned, result_type: object, repeat_for: Duration | None) -> Sweep:
        if resolver is None:
            raise InvalidError("a sweep needs a resolver; to list the operations, let it return None")
        validate.resolver(resolver, may_be_async=self._runtime_class is Asyncio)
        return Sweep(
            self._attempts,
            Scan(self._attempts, self._prefix.encode(), name),
            self._prefix,
            self._own_codec or codec_for(result_type),
            resolver,
            self._retention_ms,
            validate.repeat_limit_ms(self._repeat_for if repeat_for is None else repeat_for),
        )

    def _check_functions(self, work: Callable[..., Any], options: CallOptions, takes_operation: bool) -> None:
        # `task` has checked the application's functions when it decorated them.
        if options.is_task:
            return
        may_be_async = self._runtime_class is Asyncio
        validate.work(work, may_be_async=may_be_async)
        validate.arguments(work, takes_operation=takes_operation)
        validate.resolver(options.resolve_abandoned, may_be_async=may_be_async)
        validate.no_effect_for(options.no_effect_for)

    def _new_attempt(
        self, key: str, fingerprint: str | bytes | None, options: CallOptions, takes_operation: bool
    ) -> Attempt:
        storage_key = validate.storage_key(self._prefix.encode(), key)
        durations_ms = self._durations_ms(options)
        attempt = Attempt(storage_key, validate.fingerprint(fingerprint), *durations_ms)
        attempt.keep, attempt.fenced = self._keep_unresolved, takes_operation
        attempt.repeat_for_ms, attempt.wait = self._repeat_for_ms(options), self._wait_seconds(options, attempt.hold_ms)
        attempt.label = new_label(options.name, options.note, current_trace_id())
        if options.created_at is not None:
            validate.needs_keep("created_at", self._keep_unresolved)
            attempt.age = age_since(options.created_at)
        return attempt
