"""Logs the start of an outage, because a call that waits for `retry_for` is otherwise silent."""

import logging

from ._errors import StoreError
from ._internals import Address

# The confirmer and the renewal report the failures of their own commands.
LOGGED_ACTIONS = ("BEGIN", "IDEMSCAN")

log = logging.getLogger("idemd")


class Outages:
    """Each shard has its own outages. Otherwise the answers of one shard would repeat the warning about another."""

    def __init__(self) -> None:
        self._current: dict[tuple[str, Address | None], object] = {}

    def note_failure(self, action: str, shard: Address | None, address: str, error: StoreError) -> None:
        if not error.unavailable or action not in LOGGED_ACTIONS:
            return
        # `setdefault` lets one of several threads win, without a lock that a forked child could inherit.
        mark = object()
        if self._current.setdefault((action, shard), mark) is mark:
            log.warning("The idemd server at %s is unavailable: %s", address, error)

    def note_answer(self, action: str, shard: Address | None) -> None:
        if self._current:
            self._current.pop((action, shard), None)
