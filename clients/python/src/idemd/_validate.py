"""Checks arguments before any command is sent."""

import inspect
import math
import re
from annotationlib import Format
from collections.abc import Sequence
from datetime import timedelta
from typing import Any

from ._errors import InvalidError

type Duration = float | timedelta
"""A number means seconds."""

DAY = timedelta(days=1)
WEEK = timedelta(days=7)
DAY_MS = 86_400_000
DURATION_MS_MAX = 7 * DAY_MS
RETENTION_MS_CEILING = 90 * DAY_MS
# Providers forget their idempotency keys too, Stripe after 24 hours.
REPEAT_FOR_MS_UNLIMITED = 2**48 - 1
REPEAT_FOR_MS_DEFAULT = 23 * 3_600_000
RENEW_FOR_MS_DEFAULT = 15 * 60_000
KEY_BYTES_MAX = 4096
TOKEN_BYTES_MAX = 128
RESULT_BYTES_MAX = 4 * 1024 * 1024


def _to_seconds(name: str, duration: Duration) -> float:
    if not isinstance(duration, timedelta | int | float):
        raise InvalidError(f"{name} has the type {type(duration).__name__}, expected seconds or a timedelta")
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def milliseconds(name: str, duration: Duration, max_ms: int = DURATION_MS_MAX, advice_above_max: str = "") -> int:
    ms = 1000.0 * _to_seconds(name, duration)
    # The conversion from seconds can put the bound itself slightly above `max_ms`.
    is_above_max = ms > max_ms + 1e-4
    if is_above_max or duration is True or not (ms >= 1 and math.isclose(ms, round(ms), rel_tol=0, abs_tol=1e-4)):
        expected = f"0.001 seconds to {max_ms / DAY_MS:g} days in whole milliseconds"
        raise InvalidError(f"{name} is {duration!r}, expected {expected}{advice_above_max if is_above_max else ''}")
    return round(ms)


def max_retention_ms(max_retention: Duration) -> int:
    return milliseconds("max_retention", max_retention, RETENTION_MS_CEILING)


def retention_ms(retention: Duration, max_ms: int) -> int:
    advice = "; raise max_retention, which the server's idem-max-ttl-ms must allow too"
    return milliseconds("retention", retention, max_ms, advice)


def repeat_for_ms(repeat_for: Duration | None, repeatable: bool) -> int | None:
    """Returns the operation's age from which work no longer repeats without a resolver."""
    if not flag("repeatable", repeatable):
        if repeat_for is not None:
            raise InvalidError("repeat_for needs repeatable=True")
        return None
    return repeat_limit_ms(repeat_for)


def repeat_limit_ms(repeat_for: Duration | None) -> int:
    if repeat_for is None:
        return REPEAT_FOR_MS_DEFAULT
    if repeat_for == math.inf:
        return REPEAT_FOR_MS_UNLIMITED
    return milliseconds("repeat_for", repeat_for, RETENTION_MS_CEILING, ", or math.inf")


def excluded_by_repeatable(name: str, is_set: bool) -> None:
    if is_set:
        raise InvalidError(f"repeatable excludes {name}; remove one of them")


def needs_keep(name: str, keep_unresolved: bool) -> None:
    if not keep_unresolved:
        raise InvalidError(f"{name} needs keep_unresolved=True")


def seconds(name: str, duration: Duration) -> float:
    return milliseconds(name, duration) / 1000


def seconds_or_zero(name: str, duration: Duration) -> float:
    value = _to_seconds(name, duration)
    if not 0 <= value < math.inf:
        raise InvalidError(f"{name} is {duration!r}, expected a finite duration of 0 seconds or more")
    return value


def hold_ms(hold: Duration | None, default_ms: int, retention_ms: int) -> int:
    """A short retention shortens the default hold, but an explicit `hold` must fit."""
    if hold is None:
        return min(default_ms, retention_ms)
    ms = milliseconds("hold", hold, max(DURATION_MS_MAX, retention_ms))
    if ms > retention_ms:
        raise InvalidError(f"hold is {ms} ms, expected at most the retention of {retention_ms} ms")
    return ms


def renew_for_ms(renew_for: Duration | None, hold_ms: int, retention_ms: int) -> int:
    """A short retention shortens the default, but an explicit `renew_for` must fit."""
    if renew_for is None:
        return min(RENEW_FOR_MS_DEFAULT, retention_ms - hold_ms)
    is_zero = not seconds_or_zero("renew_for", renew_for)
    ms = 0 if is_zero else milliseconds("renew_for", renew_for, RETENTION_MS_CEILING)
    if ms + hold_ms > retention_ms:
        raise InvalidError(
            f"renew_for is {ms} ms, expected at most the retention of {retention_ms} ms minus the hold of {hold_ms} ms"
        )
    return ms


def text(name: str, value: str) -> bytes:
    # Converting other types would turn every missing id into the same key, "None".
    if not isinstance(value, str):
        raise InvalidError(f"{name} has the type {type(value).__name__}, expected str; convert it with str()")
    if not value:
        raise InvalidError(f"{name} is empty")
    return utf8(name, value)


def utf8(name: str, value: str) -> bytes:
    """JSON can carry half of a surrogate pair. `is_retryable` would take a `UnicodeEncodeError` for one of the work."""
    try:
        return value.encode()
    except UnicodeEncodeError:
        raise InvalidError(f"{name} has half of a surrogate pair, which UTF-8 cannot encode") from None


def storage_key(prefix: bytes, key: str) -> bytes:
    joined = prefix + text("key", key)
    if len(joined) > KEY_BYTES_MAX:
        raise InvalidError(f"the prefix and the key have {len(joined)} bytes, expected at most {KEY_BYTES_MAX}")
    return joined


def name(value: str) -> bytes:
    """Checks the name of a derived key."""
    if not (isinstance(value, str) and re.fullmatch(r"[A-Za-z0-9_.:-]{1,64}", value)):
        raise InvalidError(f"name is {value!r}, expected 1 to 64 characters of A-Za-z0-9_.:-")
    return value.encode()


def flag(name: str, value: bool) -> bool:
    # An unset or textual environment variable must not switch the protection off.
    if not isinstance(value, bool):
        raise InvalidError(f"{name} is {value!r}, expected True or False")
    return value


def callback(name: str, function: object, *, may_be_async: bool = False) -> None:
    if function is not None and not callable(function):
        raise InvalidError(f"{name} has the type {type(function).__name__}, expected a function")
    if inspect.iscoroutinefunction(function) and not may_be_async:
        raise InvalidError(f"{name} would never be awaited; define it with def")


def work(function: object, *, may_be_async: bool) -> None:
    if not callable(function):
        raise InvalidError("work is not callable; pass a function, such as `lambda: charge(order)`")
    if inspect.iscoroutinefunction(function) and not may_be_async:
        raise InvalidError("Executor cannot run an async function; use AsyncExecutor")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise InvalidError("a generator would do its work after the call has ended; return a list")


def signature(function: Any, *, follow_wrapped: bool = True) -> inspect.Signature:
    """Accepts annotations with names that exist only for the type checker."""
    return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)


def accepts(function: object, count: int) -> bool:
    """Returns false if a plain function cannot take `count` arguments. `inspect.signature` is too slow for a call."""
    if inspect.ismethod(function):
        function, count = function.__func__, count + 1
    if not inspect.isfunction(function):
        return True
    code = function.__code__
    least = code.co_argcount - len(function.__defaults__ or ())
    most = math.inf if code.co_flags & inspect.CO_VARARGS else code.co_argcount
    return least <= count <= most and code.co_kwonlyargcount <= len(function.__kwdefaults__ or ())


def arguments(function: object, *, takes_operation: bool) -> None:
    """After BEGIN, the same `TypeError` would leave the record pending."""
    if not accepts(function, 1 if takes_operation else 0):
        expected = "one argument, the operation" if takes_operation else "no argument"
        raise InvalidError(f"work must take {expected}")


def resolver(function: object, *, may_be_async: bool) -> None:
    """Without this check, a wrong resolver would fail only after the first crash."""
    if function is None:
        return
    callback("resolve_abandoned", function, may_be_async=may_be_async)
    if not accepts(function, 1):
        raise InvalidError("resolve_abandoned must take one argument, the abandoned operation")


def no_effect_for(errors: Sequence[type[Exception]]) -> None:
    if not isinstance(errors, Sequence) or not all(isinstance(each, type) for each in errors):
        raise InvalidError(f"no_effect_for is {errors!r}, expected a list of exception classes")
    for each in errors:
        if issubclass(Exception, each):
            raise InvalidError(
                f"no_effect_for has {each.__name__}, which also matches a timeout after the effect; "
                "list only errors that prove that there was no effect"
            )
        if not issubclass(each, Exception):
            raise InvalidError(f"no_effect_for has {each.__name__}, expected subclasses of Exception")


def fingerprint(value: str | bytes | None) -> bytes:
    if value is None:
        return b"-"
    token = value.encode() if isinstance(value, str) else value
    if not isinstance(token, bytes) or not 1 <= len(token) <= TOKEN_BYTES_MAX:
        raise InvalidError(f"fingerprint must have 1 to {TOKEN_BYTES_MAX} bytes; pass a digest: idemd.digest(request)")
    return token
