"""Renews the hold of one record while its work runs.

Each record has its own thread or task, so the settler cannot delay its EXTEND.
"""

import logging
import math
import threading
from time import monotonic

from ._attempts import Attempt, Attempts, growing_pauses
from ._errors import StoreError
from ._hold import NOT_RENEWED, Hold
from ._runtime import Sleep

log = logging.getLogger("idemd")


class Renewal:
    """Makes the attempt's record a part of `hold`, and renews it if the attempt has `renew_for_ms`."""

    def __init__(self, attempts: Attempts, attempt: Attempt, hold: Hold) -> None:
        self._attempts, self._attempt, self._hold = attempts, attempt, hold
        self._ended = False
        # A late reply must not add a finished step to the hold again.
        self._ending = threading.Lock()

    def __enter__(self) -> None:
        attempt = self._attempt
        self._hold.set_end(attempt.key, attempt.hold_until)
        if attempt.step is None:
            self._hold.renew_until = attempt.hold_start + attempt.renew_for_ms / 1000
        self._stop = self._attempts.runtime.spawn(self._run) if attempt.renew_for_ms else None

    def __exit__(self, *_: object) -> None:
        if self._attempt.step is None:
            self._hold.renew_until = 0
        with self._ending:
            self._ended = True
            self._hold.set_end(self._attempt.key, math.inf)
        if self._stop:
            self._stop()

    async def _run(self, sleep: Sleep) -> None:
        attempt, runtime, pauses = self._attempt, self._attempts.runtime, growing_pauses()
        while True:
            await sleep(attempt.hold_start + attempt.hold_ms / 3000 - monotonic())
            sent = runtime.start(self._extend)
            await runtime.wait(sent)
            try:
                if not self._accept(sent.result()):
                    return
                pauses = growing_pauses()
            except StoreError as error:
                if self._ended:
                    return
                self._hold.cause = str(error)
                if not error.transient:
                    log.warning("A hold is no longer renewed, because %s.", error)
                    return
                await sleep(next(pauses))

    def _extend(self) -> bool | None:
        """Returns `None` if the renewal is over. It decides here, because the command may have waited for a thread."""
        attempt, now = self._attempt, monotonic()
        if self._ended or self._hold.lost or now > self._hold.renew_until:
            return None
        extended = self._attempts.store.extend(attempt.key, attempt.fingerprint, attempt.owner, attempt.hold_ms)
        if extended:
            attempt.hold_start = now
        return extended

    def _accept(self, reply: bool | None) -> bool:
        """Returns whether the renewal continues."""
        with self._ending:
            if self._ended or reply is None:
                return False
            if not reply:
                self._hold.lose(self._attempt.key)
            elif not self._hold.lost:
                self._hold.cause = NOT_RENEWED
                self._hold.set_end(self._attempt.key, self._attempt.hold_until)
            return reply
