"""Starts the renewals of blocking calls. All calls of a process share one timer thread, which the first call starts.

Most calls end long before their first renewal, so a call only adds an entry and removes it again. The thread keeps its
alarm when an entry is removed, and a call wakes it only to set an earlier alarm. Without an alarm, it sleeps for good.
Each job gets a thread of its own, so a slow job delays no other one.
"""

import logging
import math
import os
import threading
from collections.abc import Callable
from time import monotonic

type Job = Callable[[], object]

log = logging.getLogger("idemd")


class Timer:
    """Times are seconds of the monotonic clock."""

    def __init__(self) -> None:
        # A signal handler may make a call while the interrupted code holds the lock.
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._due: dict[Job, float] = {}
        self._alarm = math.inf

    def add(self, job: Job, due: float) -> None:
        with self._lock:
            self._due[job] = due
            if due < self._alarm:
                self._changed.notify()
                self._alarm = due

    def remove(self, job: Job) -> None:
        """Takes no lock, because the work may have forked while the timer thread held it."""
        self._due.pop(job, None)

    def run(self) -> None:
        while True:
            self._start_next_jobs()

    def _start_next_jobs(self) -> None:
        with self._lock:
            while (pause := self._alarm - monotonic()) > 0:
                self._changed.wait(None if pause == math.inf else pause)
            now, entries = monotonic(), self._due.copy()
            self._alarm = min((due for due in entries.values() if due > now), default=math.inf)
        for job, due in entries.items():
            if due <= now and self._due.pop(job, None) is not None:
                _start_thread(job, "idemd-renewal")


_timers: dict[object, Timer] = {}


def shared_timer() -> Timer:
    # A forked child inherits the timer without its thread. gevent replaces `threading.Lock` when it patches the
    # process, and an earlier native thread cannot use the sockets of the greenlets. Both cases need a new timer.
    process = os.getpid(), threading.Lock
    if timer := _timers.get(process):
        return timer
    new = Timer()
    timer = _timers.setdefault(process, new)
    if timer is new:
        is_running = False
        try:
            is_running = _start_thread(timer.run, "idemd-timer")
        finally:
            if not is_running:
                del _timers[process]
    return timer


def _start_thread(job: Job, name: str) -> bool:
    try:
        threading.Thread(target=job, name=name, daemon=True).start()
    except RuntimeError as error:
        # The process is at its limit of threads, or has almost exited. The work can still run within its first hold.
        log.warning("A hold will not be renewed, because no thread can be started: %s", error)
        return False
    return True
