"""Cancels the asyncio tasks of a call when its hold is lost."""

import asyncio
from collections.abc import Callable


class Watchdog:
    """One timer serves all tasks. With a timer for each task, every step would have to reset the timers of all steps.

    `left` returns the seconds until the loss, or 0 after it. Blocking code adds no task, and so needs no event loop.
    """

    def __init__(self, left: Callable[[], float]) -> None:
        self._left = left
        self._timeouts: dict[object, asyncio.Timeout] = {}
        self._timer: asyncio.TimerHandle | None = None

    def watches(self, task: object) -> bool:
        return task in self._timeouts

    def add(self, task: object, timeout: asyncio.Timeout) -> None:
        """The loss expires `timeout`, which `task` has entered."""
        self._timeouts[task] = timeout
        if self._timer is None:
            self.reset()

    def remove(self, task: object) -> None:
        self._timeouts.pop(task, None)
        if not self._timeouts:
            self.reset()

    def reset(self) -> None:
        """Reads `left` again. The timer calls this method too, because a timer can be slightly early."""
        if self._timer:
            self._timer.cancel()
            self._timer = None
        if not self._timeouts:
            return
        if left := self._left():
            self._timer = asyncio.get_running_loop().call_later(left, self.reset)
            return
        for timeout in self._timeouts.values():
            if not timeout.expired():
                timeout.reschedule(0)
