"""Asks nodes for the primary or the slot map, so that a paused node delays no caller.

Each lookup runs in a short-lived thread. Callers share a running lookup, so a paused node occupies only one thread.
"""

import itertools
import os
import threading
from collections.abc import Callable, Hashable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from time import monotonic
from typing import Any, NamedTuple

from ._errors import StoreError

LOOKUP_TIMEOUT = 1.0
# A search asks the next node after this time, and still accepts the earlier node's answer.
HEDGE_DELAY = 0.1


class Lookup(NamedTuple):
    """`ask` returns an answer or a further `Lookup`, or raises `StoreError`. Equal names mean equal lookups."""

    name: Hashable
    ask: Callable[[], Any]


class Lookups:
    """`timeout` limits a search."""

    def __init__(self, timeout: float) -> None:
        self._timeout = max(timeout, 2 * LOOKUP_TIMEOUT)
        self._running: dict[Hashable, Future[Any]] = {}

    def start(self, lookup: Lookup) -> Future[Any]:
        # A forked child inherits the futures without their threads.
        name, future = (os.getpid(), lookup.name), Future[Any]()
        thread = threading.Thread(target=self._ask, args=(name, lookup, future), name="idemd-lookup", daemon=True)
        if (running := self._running.setdefault(name, future)) is not future:
            return running
        try:
            thread.start()
        except RuntimeError:  # The process can start no more threads, but the confirmer may still need the primary.
            thread.run()
        return future

    def _ask(self, name: Hashable, lookup: Lookup, future: Future[Any]) -> None:
        try:
            try:
                answer = lookup.ask()
            finally:
                del self._running[name]
        except Exception as error:
            future.set_exception(error)
        else:
            future.set_result(answer)

    def search(self, lookups: Sequence[Lookup]) -> Any:
        """Returns the first answer. While a node is silent, the search asks the other nodes again."""
        until = monotonic() + self._timeout
        running: dict[Future[Any], Lookup] = {}
        errors: dict[Hashable, StoreError] = {}
        for turn, lookup in enumerate(itertools.cycle(lookups)):
            if turn >= len(lookups) and (not running or monotonic() >= until):
                break
            running[self.start(lookup)] = lookup
            next_turn = monotonic() + HEDGE_DELAY
            while running and (done := wait(running, next_turn - monotonic(), FIRST_COMPLETED).done):
                for future in done:
                    name = running.pop(future).name
                    try:
                        answer = future.result()
                    except StoreError as error:
                        errors[name] = error
                        continue
                    if not isinstance(answer, Lookup):
                        return answer
                    running[self.start(answer)] = answer
        reasons = [*errors.values()] or [StoreError("no node has answered in time", unavailable=True)]
        raise StoreError("; ".join(map(str, reasons)), unavailable=any(each.unavailable for each in reasons))
