"""The rules for BEGIN, COMPLETE and ABORT that the executors and the middleware share.

* A BEGIN without a reply is never repeated. Its record is given back with ABORT.
* COMPLETE is repeated until the server replies. No ABORT follows it.
"""

import asyncio
import logging
import secrets
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from time import monotonic
from typing import TypeAlias

from ._errors import HoldExpiredError, StoreError
from ._outcomes import Abandoned, Acquired, Begin, Completed, Pending, Resolution, RunAgain
from ._runtime import Runtime
from ._settler import Settlement, Settler
from ._store import Store

# ABORT can overtake a delayed BEGIN, so a reply of 0 is not final. These pauses end 1, 3 and 10 s after it.
RECHECKS = (1.0, 2.0, 7.0)

StoreLike: TypeAlias = Store | str | Sequence[str]
Resolver: TypeAlias = Callable[[Abandoned], Awaitable[Resolution[bytes]]]


@dataclass
class Attempt:
    """One call's claim on a record."""

    key: bytes
    fingerprint: bytes
    retention_ms: int
    hold_ms: int
    owner: bytes = field(default_factory=lambda: secrets.token_hex(16).encode())
    # Monotonic seconds. The hold ends no later than on the server, and the deadline is no earlier.
    hold_until: float = 0.0
    deadline: float = 0.0


class Operations:
    """Sends the commands of attempts, and settles lost replies."""

    def __init__(
        self, store: StoreLike, runtime: Runtime, settle_for: float, on_outcome: Callable[[str], object] | None
    ) -> None:
        self.runtime = runtime
        self.settler = Settler(settle_for)
        self.settle_for = settle_for
        self._store = store if isinstance(store, Store) else Store(store)
        self._on_outcome = on_outcome

    def count(self, outcome: str) -> None:
        try:
            if self._on_outcome:
                self._on_outcome(outcome)
        except Exception:
            logging.getLogger("idemd").exception("The on_outcome callback failed.")

    async def begin(self, attempt: Attempt, resolve: Resolver) -> Begin:
        """Raises `StoreError`, `HoldExpiredError`, or the exception of `resolve`. The work must then not run."""
        reply = await self._begin(attempt)
        if not isinstance(reply, Abandoned):
            return reply
        abandoned = replace(attempt, owner=reply.owner)
        match await resolve(reply):
            case None:
                return reply
            case Completed(result):
                if await self.complete(abandoned, result, own_result=False):
                    return Completed(result)
            case RunAgain():
                await self._settle(self._abort_command(abandoned), wait_for_repeats=False)
            case _:
                raise TypeError("resolve_abandoned must return Completed(value), RunAgain() or None")
        # Another caller may have resolved the operation first.
        return await self._begin(attempt)

    async def complete(self, attempt: Attempt, result: bytes, *, own_result: bool = True) -> bool:
        """Returns the reply, or raises `StoreError`. After a transient error, the repeats continue."""
        command = partial(self._store.complete, attempt.key, attempt.fingerprint, attempt.owner, result)
        size_bytes = len(attempt.key) + len(result)
        return await self._settle(Settlement(attempt.key, command, size_bytes, attempt.deadline, own_result=own_result))

    async def abort(self, attempt: Attempt) -> bool:
        """Waits only for the first try, and returns whether that try removed the record."""
        with suppress(StoreError):
            return await self._settle(self._abort_command(attempt), wait_for_repeats=False)
        return False

    async def idle(self, timeout: float | None, busy: Callable[[], bool] = lambda: False) -> bool:
        """`Settler.idle` for asyncio. It polls, because a thread that waits could not be cancelled."""
        started = monotonic()
        while busy() or not self.settler.idle(0):
            if timeout is not None and monotonic() - started >= timeout:
                return False
            await asyncio.sleep(0.02)
        return True

    async def _settle(self, settlement: Settlement, *, wait_for_repeats: bool = True) -> bool:
        until = monotonic() + self.settle_for
        self.settler.open(settlement)
        first_try = self.runtime.start(partial(self.settler.send, settlement))
        await self.runtime.wait(first_try, self.settle_for)
        if first_try.done():
            first_try.result()
        if wait_for_repeats:
            await self.runtime.wait(settlement.reply, until - monotonic())
        if not settlement.reply.done():
            reason = settlement.error or "no reply"
            raise StoreError(f"the operation is not settled yet ({reason}); retry with the same key", reply_lost=True)
        return settlement.reply.result()

    async def _begin(self, attempt: Attempt) -> Begin:
        self.settler.check_capacity()
        sent = self.runtime.start(partial(self._send_begin, attempt))
        try:
            # A frozen server fills the thread pool. The queue behind it must not grow without a bound.
            await self.runtime.wait(sent, self._store.timeout)
            if sent.cancel():
                raise StoreError("BEGIN was not sent: all connections are busy; retry later")
            await self.runtime.wait(sent)
            reply = sent.result()
            if isinstance(reply, Acquired) and monotonic() >= attempt.hold_until:
                # Another caller may already be resolving the operation.
                raise HoldExpiredError("the hold ended before BEGIN was answered; the work did not run")
            return reply
        except BaseException:
            if not sent.cancel():
                self._give_back(attempt, sent)
            raise

    def _send_begin(self, attempt: Attempt) -> Begin:
        def send() -> Begin:
            attempt.hold_until = monotonic() + attempt.hold_ms / 1000
            try:
                return self._store.begin(
                    attempt.key, attempt.fingerprint, attempt.owner, attempt.retention_ms, attempt.hold_ms
                )
            finally:
                attempt.deadline = monotonic() + attempt.retention_ms / 1000

        earlier = [each for each in self.settler.waiting() if each.key == attempt.key]
        reply = send()
        if not earlier or isinstance(reply, Acquired | Completed):
            return reply
        # The server is back, and the record may belong to an earlier call whose next repeat is not yet due.
        try:
            for settlement in earlier:
                if settlement.command():
                    self.settler.finish(settlement, True)
        except StoreError:
            # The resolver must not overrule a result that this process still has to send.
            return Pending() if isinstance(reply, Abandoned) else reply
        return send()

    def _give_back(self, attempt: Attempt, sent: Future[Begin]) -> None:
        """Aborts the record that a BEGIN may have created, once that BEGIN has ended."""
        settlement = self._abort_command(attempt)

        def decide(_: object) -> None:
            if error := sent.exception():
                may_own = not isinstance(error, StoreError) or error.reply_lost
                settlement.rechecks = list(RECHECKS)
            else:
                may_own = isinstance(sent.result(), Acquired)
            if may_own:
                settlement.deadline = attempt.deadline
                self.settler.schedule(settlement, 0)
            else:
                self.settler.finish(settlement, False)

        self.settler.open(settlement)
        sent.add_done_callback(decide)

    def _abort_command(self, attempt: Attempt) -> Settlement:
        command = partial(self._store.abort, attempt.key, attempt.fingerprint, attempt.owner)
        return Settlement(attempt.key, command, len(attempt.key), attempt.deadline)
