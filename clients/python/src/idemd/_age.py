"""The age of an operation, which BEGIN sends so that the server can tell a late retry from a new operation."""

from collections.abc import Callable
from datetime import datetime
from time import time

from ._errors import InvalidError

type Instant = datetime | float
"""An aware `datetime`, or Unix seconds."""
type Age = Callable[[], int]
"""Returns the present age in milliseconds. It rounds down, because an overstated age can precede the horizon."""

# The clock of the message's producer may be ahead.
FUTURE_SECONDS_MAX = 60
# 2001-01-01T00:00Z. An earlier time is a missing value or has another unit, and would put the operation in doubt.
UNIX_SECONDS_MIN = 978_307_200
EXPECTED = f"an aware datetime or Unix seconds, from 2001 to {FUTURE_SECONDS_MAX} seconds in the future"


def age_since(created_at: object) -> Age:
    """Follows the system clock. Raises `InvalidError` unless `created_at` is a valid `Instant`."""
    if isinstance(created_at, datetime):
        # Python would assume the local time zone, and workers in two zones would disagree by hours.
        if created_at.utcoffset() is None:
            raise InvalidError(f"created_at is {created_at}, which has no time zone; expected {EXPECTED}")
        seconds = created_at.timestamp()
    elif isinstance(created_at, int | float) and not isinstance(created_at, bool):
        seconds = created_at
    else:
        raise InvalidError(f"created_at has the type {type(created_at).__name__}, expected {EXPECTED}")
    if not UNIX_SECONDS_MIN <= seconds <= time() + FUTURE_SECONDS_MAX:
        raise InvalidError(f"created_at is {created_at}, expected {EXPECTED}")
    return lambda: max(0, int(1000 * (time() - seconds)))
