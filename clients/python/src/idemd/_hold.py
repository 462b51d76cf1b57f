"""Tells whether a call still has its hold. A lost hold is lost for good.

The answer comes from the clock, so it needs no thread, and is right at once after a pause of the process.
"""

import heapq
import math
import threading
from time import monotonic

from ._errors import HoldLostError
from ._watchdog import Watchdog

NOT_RENEWED = "the work outlasted hold and renew_for, or no EXTEND succeeded in time"


class Hold:
    """The holds of a call and of its running steps. The first one that ends loses them all.

    An operation can run thousands of steps at once, and each step calls these methods, so none may visit all steps.
    """

    def __init__(self, end: float = math.inf) -> None:
        self.cause = NOT_RENEWED
        self.renew_until = 0.0
        """No EXTEND is sent after this time, for the call or for a step."""
        self.watchdog = Watchdog(self.left)
        self._first_end = end
        # No record has the empty key. An entry of the heap is stale if it differs from `_ends`.
        self._ends = {b"": end}
        self._heap = [(end, b"")]
        self._changing = threading.Lock()
        self._lost = False

    def left(self) -> float:
        """Returns the seconds until the loss, or 0 after it."""
        left = self._first_end - monotonic()
        if left <= 0:
            self._lost = True
        return 0 if self._lost else left

    @property
    def lost(self) -> bool:
        return not self.left()

    def error(self) -> HoldLostError:
        return HoldLostError(f"the hold is lost, because {self.cause}; the work may have taken effect")

    def set_end(self, key: bytes, end: float) -> None:
        """`end` is a time of the monotonic clock, or infinity after the record's work."""
        with self._changing:
            if self.lost:
                return
            if end == math.inf:
                self._ends.pop(key, None)
            else:
                self._ends[key] = end
                heapq.heappush(self._heap, (end, key))
            self._first_end = self._find_first_end()
        self.watchdog.reset()

    def lose(self, key: bytes) -> None:
        if not self.lost:
            self.cause = "the record has expired, or was abandoned, deleted or resolved"
        self.set_end(key, 0)

    def _find_first_end(self) -> float:
        while True:
            end, key = self._heap[0]
            if self._ends.get(key) == end:
                return end
            heapq.heappop(self._heap)
