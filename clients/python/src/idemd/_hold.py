"""Tells whether a call still has its hold. A lost hold is lost for good.

The answer comes from the clock, so it needs no thread, and is right at once after a pause of the process.
"""

import math
from collections.abc import Callable
from time import monotonic

from ._errors import HoldExpiredError

NOT_RENEWED = "the work outlasted hold and renew_for, or no EXTEND succeeded in time"


class Hold:
    """The holds of a call and of its running steps. The first one that ends loses them all."""

    def __init__(self, end: float = math.inf) -> None:
        self.cause = NOT_RENEWED
        self.failure: Exception | None = None
        """The error of the step that has ended the attempt."""
        self.renew_until = 0.0
        """No EXTEND is sent after this time, for the call or for a step."""
        self.watchers: dict[object, Callable[[], None]] = {}
        """These functions run after each change of `left`."""
        self._ends: dict[bytes | None, float] = {None: end}
        self._lost = False

    def left(self) -> float:
        """Returns the seconds until the loss, or 0 after it."""
        # Another thread may begin a step.
        left = min(self._ends.copy().values()) - monotonic()
        if left <= 0:
            self._lost = True
        return 0 if self._lost else left

    @property
    def lost(self) -> bool:
        return not self.left()

    def error(self) -> HoldExpiredError:
        return HoldExpiredError(f"the hold is lost, because {self.cause}; the work may have taken effect")

    def set_end(self, key: bytes, end: float) -> None:
        """`end` is a time of the monotonic clock, or infinity after the record's work."""
        if not self.lost:
            self._ends[key] = end
            if end == math.inf:
                del self._ends[key]
        for watcher in self.watchers.values():
            watcher()

    def lose(self, key: bytes) -> None:
        if not self.lost:
            self.cause = "the record has expired, or was abandoned, deleted or resolved"
        self.set_end(key, 0)
