"""The warnings that lead an operator from a failed request to its record."""

import logging
import os
import threading
from collections import deque
from time import monotonic

# An outage of the store fails every request.
LINES_PER_SECOND_MAX = 10

log = logging.getLogger("idemd")


class FailureLog:
    def __init__(self) -> None:
        self._times: deque[float] = deque(maxlen=LINES_PER_SECOND_MAX)
        self._dropped = 0
        self._locks: dict[int, threading.Lock] = {}

    def warn(self, storage_key: str, route: str, reason: str) -> None:
        """No argument may have the client's key, the caller, the path, a body or the text of an application's error."""
        # A forked child may have inherited a held lock.
        with self._locks.setdefault(os.getpid(), threading.Lock()):
            now = monotonic()
            if len(self._times) == LINES_PER_SECOND_MAX and now - self._times[0] < 1:
                self._dropped += 1
                return
            self._times.append(now)
            dropped, self._dropped = self._dropped, 0
        note = f" ({dropped} earlier lines were dropped)" if dropped else ""
        log.warning("%s key=%s route=%s%s", reason, storage_key, route, note)
