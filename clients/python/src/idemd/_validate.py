"""Checks arguments before any command is sent."""

import math
from datetime import timedelta
from typing import TypeAlias

Duration: TypeAlias = float | timedelta
"""A number means seconds."""

DAY = timedelta(days=1)
DURATION_MS_MAX = 604_800_000
TOKEN_BYTES_MAX = 128
RESULT_BYTES_MAX = 4 * 1024 * 1024


def milliseconds(name: str, duration: Duration) -> int:
    ms = 1000.0 * (duration.total_seconds() if isinstance(duration, timedelta) else duration)
    if not (1 <= ms <= DURATION_MS_MAX and math.isclose(ms, round(ms), rel_tol=0, abs_tol=1e-4)):
        raise ValueError(f"{name} is {duration!r}, expected 0.001 seconds to 7 days in whole milliseconds")
    return round(ms)


def seconds(name: str, duration: Duration) -> float:
    return milliseconds(name, duration) / 1000


def hold_ms(hold: Duration | None, default_ms: int, retention_ms: int) -> int:
    """A short retention shortens the default hold, but an explicit `hold` must fit."""
    if hold is None:
        return min(default_ms, retention_ms)
    ms = milliseconds("hold", hold)
    if ms > retention_ms:
        raise ValueError(f"hold is {ms} ms, expected at most the retention of {retention_ms} ms")
    return ms


def text(name: str, value: str) -> bytes:
    # Converting other types would turn every missing id into the same key, "None".
    if not isinstance(value, str):
        raise TypeError(f"{name} has the type {type(value).__name__}, expected str; convert it with str()")
    if not value:
        raise ValueError(f"{name} is empty")
    return value.encode()


def fingerprint(value: str | bytes | None) -> bytes:
    if value is None:
        return b"-"
    token = value.encode() if isinstance(value, str) else value
    if not isinstance(token, bytes) or not 1 <= len(token) <= TOKEN_BYTES_MAX:
        raise ValueError(f"fingerprint must have 1 to {TOKEN_BYTES_MAX} bytes; pass a digest: idemd.digest(request)")
    return token
