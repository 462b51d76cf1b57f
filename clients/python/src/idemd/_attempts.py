"""The rules for BEGIN, COMPLETE and ABORT that the executors and the HTTP adapters share.

* Only a RETRYABLE BEGIN is repeated after a lost reply. No BEGIN follows the ABORT of its owner token.
* An owner token that is given up after a lost reply gets ABORT.
* Each BEGIN with REPEAT follows its own `abandoned`. Such an attempt is a takeover, and never gets ABORT.
* Work starts only in the first half of its hold.
* COMPLETE is repeated until the server replies. No ABORT follows it.
* Results enter and leave this layer as plaintext.
"""

import asyncio
import itertools
import logging
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from time import monotonic

from . import _owner
from . import _validate as validate
from ._age import Age
from ._confirmer import Confirmation, Confirmer
from ._encryption import Encryption, EncryptionKey
from ._errors import InvalidError, StoreError
from ._label import Label
from ._memory import MemoryStore
from ._outcomes import Abandoned, Acquired, Begin, Completed, Conflict, Pending, Record, Resolution, RunAgain
from ._router import ClusterClient
from ._runtime import Runtime
from ._store import Store

# ABORT can overtake a delayed BEGIN, so a reply of 0 is not final. These pauses end 1, 3 and 10 s after it.
RECHECKS = (1.0, 2.0, 7.0)
# The pauses between two tries of BEGIN, EXTEND, INSPECT or IDEMSCAN. The last one repeats.
PAUSES = (0.01, 0.02, 0.04, 0.08, 0.16, 0.25)
RETRY_FOR_DEFAULT = 15
NO_LABEL = Label()
# An ABORT lifts the doubt about an operation, unless the aborted record is older than the horizon. The next BEGIN then
# finds the operation forgotten, and the second ABORT lifts that doubt.
RESOLUTIONS_MAX = 2


class Overtaken:
    """Replaces a resolution if another caller has already resolved or repeated the abandoned attempt."""


class ResolutionRefusedError(StoreError):
    """The server has refused the COMPLETE with a resolver's result, and would refuse a repeat too."""


type StoreLike = Store | MemoryStore | str | Sequence[str] | ClusterClient
type Resolver = Callable[[Abandoned], Awaitable[Resolution[bytes] | Overtaken]]


@dataclass
class Attempt:
    """One call's claim on a record."""

    key: bytes
    fingerprint: bytes
    """The caller's fingerprint until `begin`, and then the stored one."""
    retention_ms: int
    hold_ms: int
    renew_for_ms: int = 0
    wait: float = 0
    """The seconds for which the call asks again while the operation is pending."""
    keep: bool = False
    is_sliding: bool = False
    label: Label = NO_LABEL
    age: Age | None = None
    fenced: bool = False
    is_http: bool = False
    repeat_for_ms: int | None = None
    """Makes the attempt repeatable: it takes an abandoned record over while the operation is younger."""
    is_takeover: bool = False
    """BEGIN has REPEAT, so an earlier attempt may have had its effect. ABORT would let the work run at any age."""
    was_resolved: bool = False
    """The server has stored the result of this call's own resolver."""
    encryption_key: EncryptionKey | None = None
    owner: bytes = b""
    tries: int = 0
    unanswered: bool = False
    """A BEGIN with this owner token got no reply, and may still arrive."""
    # Monotonic seconds. The hold starts no later than on the server, and the deadline is no earlier.
    hold_start: float = 0.0
    deadline: float = 0.0

    @property
    def hold_until(self) -> float:
        """A renewed hold ends a twentieth early, because timers are late and clocks differ."""
        return self.hold_start + self.hold_ms / 1000 * (0.95 if self.renew_for_ms else 1)

    def confirm_until(self) -> float:
        """Returns the time at which the repeats of a new COMPLETE or ABORT end. A kept record has no deadline."""
        return monotonic() + self.retention_ms / 1000 if self.keep else self.deadline

    def new_owner(self, ring_id: bytes | None) -> None:
        self.owner = _owner.new_owner(ring_id, is_http=self.is_http, is_repeatable=self.repeat_for_ms is not None)
        self.tries, self.unanswered = 0, False

    def may_take_over(self, abandoned: Abandoned) -> bool:
        """Without the mark, the abandoned attempt may have charged without the provider's key."""
        return self.repeat_for_ms is not None and _owner.is_repeatable(abandoned.owner)


class Attempts:
    """Sends the commands of attempts, and repeats them after lost replies."""

    def __init__(
        self,
        store: Store | MemoryStore,
        runtime: Runtime,
        encryption: Encryption,
        confirm_for: float,
        on_outcome: Callable[[str], object] | None,
        retry_for: validate.Duration | None,
    ) -> None:
        self.runtime = runtime
        self.encryption = encryption
        self.confirmer = Confirmer(confirm_for)
        self.confirm_for = confirm_for
        self.store = store
        validate.callback("on_outcome", on_outcome)
        self._on_outcome = on_outcome
        self._retry_for = validate.seconds_or_zero("retry_for", RETRY_FOR_DEFAULT if retry_for is None else retry_for)

    def count(self, outcome: str) -> None:
        try:
            if self._on_outcome:
                self._on_outcome(outcome)
        except Exception:
            logging.getLogger("idemd").exception("The on_outcome callback failed.")

    async def begin(self, attempt: Attempt, resolve: Resolver) -> Begin:
        """Raises an `IdemError` or the exception of `resolve`. The work must then not run."""
        attempt.encryption_key = await self.encryption.current(attempt.key)
        for fingerprint in self.encryption.stored_forms(attempt.fingerprint):
            attempt.fingerprint = fingerprint
            reply = await self._begin_and_wait(attempt, resolve)
            if not isinstance(reply, Conflict):
                return reply
        return Conflict()

    async def _begin_and_wait(self, attempt: Attempt, resolve: Resolver) -> Begin:
        until, pauses = monotonic() + attempt.wait, growing_pauses()
        while True:
            reply = await self._begin_or_resolve(attempt, resolve)
            if not isinstance(reply, Pending) or not await self._pause(pauses, until):
                return reply

    async def _begin_or_resolve(self, attempt: Attempt, resolve: Resolver) -> Begin:
        reply = await self._begin(attempt)
        if isinstance(reply, Abandoned) and attempt.may_take_over(reply):
            attempt.is_takeover = True
            reply = await self._begin(attempt)
            attempt.is_takeover = isinstance(reply, Acquired)
        has_decided = False
        for _ in range(RESOLUTIONS_MAX):
            if not isinstance(reply, Abandoned) or (has_decided and not reply.forgotten):
                break
            abandoned = replace(attempt, owner=reply.owner, unanswered=False)
            match checked(await resolve(reply)):
                case None:
                    break
                case Overtaken():
                    pass
                case Completed(result):
                    has_decided = True
                    if await self.complete_abandoned(abandoned, result):
                        attempt.was_resolved = True
                        return Completed(result)
                case RunAgain():
                    has_decided = True
                    if await self._abort(abandoned):
                        self.count("run_again")
            # Another caller may have resolved the operation first.
            reply = await self._begin(attempt)
        return reply

    async def complete_abandoned(self, abandoned: Attempt, result: bytes) -> bool:
        try:
            return await self.complete(abandoned, result, logs_loss=False)
        except StoreError as error:
            if error.transient:
                raise
            raise ResolutionRefusedError(str(error), transient=False) from error

    async def complete(self, attempt: Attempt, result: bytes, *, logs_loss: bool = True) -> bool:
        """Returns the reply, or raises `StoreError`. After a transient error, the repeats continue."""
        if attempt.encryption_key:
            result = attempt.encryption_key.encrypt(attempt.key, attempt.fingerprint, result)
        command = partial(self.store.complete, attempt.key, attempt.fingerprint, attempt.owner, result)
        size_bytes = len(attempt.key) + len(result)
        confirmation = Confirmation(attempt.key, command, size_bytes, attempt.confirm_until(), logs_loss=logs_loss)
        return await self._confirm(confirmation)

    async def abort(self, attempt: Attempt) -> bool:
        """Waits only for the first try, and returns whether that try removed the record."""
        with suppress(StoreError):
            return await self._abort(attempt)
        return False

    async def inspect(self, key: bytes, *, retry_until: float) -> Record | None:
        """Repeats INSPECT after a transient error until that monotonic time, and then raises `StoreError`."""
        command = partial(self.store.inspect, key)
        return await self._repeat("INSPECT", command, retry_until, lambda error: error.transient)

    async def inspect_abandoned(self, key: bytes, abandoned: Abandoned) -> Record | None:
        """Returns the record for a resolver, or `None` if it no longer belongs to the abandoned attempt."""
        record = await self.read("INSPECT", partial(self.store.inspect, key))
        return record if record and record.is_pending and record.owner == abandoned.owner else None

    async def read[T](self, action: str, command: Callable[[], T]) -> T:
        """Sends a command that changes nothing, and repeats it for `retry_for` like a BEGIN."""
        return await self._repeat(action, command, monotonic() + self._retry_for, lambda error: error.unavailable)

    async def _repeat[T](
        self, action: str, command: Callable[[], T], until: float, may_pass: Callable[[StoreError], bool]
    ) -> T:
        pauses = growing_pauses()
        while True:
            try:
                return await self._reply(action, self.runtime.start(command))
            except StoreError as error:
                if not (may_pass(error) and await self._pause(pauses, until)):
                    raise

    async def idle(self, timeout: float | None, busy: Callable[[], bool] = lambda: False) -> bool:
        """`Confirmer.idle` for asyncio. It polls, because a thread that waits could not be cancelled."""
        started = monotonic()
        while busy() or not self.confirmer.idle(0):
            if timeout is not None and monotonic() - started >= timeout:
                return False
            await asyncio.sleep(0.02)
        return True

    async def _confirm(self, confirmation: Confirmation, *, wait_for_repeats: bool = True) -> bool:
        until = monotonic() + self.confirm_for
        self.confirmer.open(confirmation)
        first_try = self.runtime.start(partial(self.confirmer.send, confirmation))
        await self.runtime.wait(first_try, self.confirm_for)
        if first_try.done():
            first_try.result()
        if wait_for_repeats:
            await self.runtime.wait(confirmation.reply, until - monotonic())
        if not confirmation.reply.done():
            reason = confirmation.error or "no reply"
            message = f"the server has not confirmed the outcome ({reason}); retry with the same key"
            raise StoreError(message, reply_lost=True)
        return confirmation.reply.result()

    async def _abort(self, attempt: Attempt) -> bool:
        try:
            return await self._confirm(self._abort_command(attempt), wait_for_repeats=False)
        finally:
            if attempt.unanswered:
                repeats = self._open_abort(attempt)
                repeats.rechecks, repeats.recheck_after_1, repeats.answered = list(RECHECKS[1:]), True, True
                self.confirmer.schedule(repeats, RECHECKS[0])

    async def _pause(self, pauses: Iterator[float], until: float) -> bool:
        """Sleeps for the next pause, but not beyond `until`. Returns false if that time had already passed."""
        left = until - monotonic()
        if left > 0:
            await self.runtime.sleep(min(next(pauses), left))
        return left > 0

    async def _begin(self, attempt: Attempt) -> Begin:
        self.confirmer.check_capacity()
        until = monotonic() + self._retry_for
        while True:
            attempt.new_owner(self.encryption.ring_id())
            reply = await self._repeat_begin(attempt, until)
            if isinstance(reply, Acquired):
                # Only the rest of the hold separates the work from a resolver or a takeover.
                if monotonic() - attempt.hold_start < attempt.hold_ms / 1000 / 2:
                    return reply
            elif not isinstance(reply, Abandoned) or reply.owner != attempt.owner:
                if attempt.unanswered:
                    self._give_back(attempt, self._open_abort(attempt))
                if isinstance(reply, Completed):
                    return Completed(await self.encryption.decrypt(attempt.key, attempt.fingerprint, reply.value))
                return reply
            # The record is this token's, but too late. Another caller may already be resolving it.
            if attempt.tries == 1:
                self._give_back(attempt, self._open_abort(attempt))
            else:
                await self._abort(attempt)
            if attempt.tries == 1 or monotonic() >= until:
                raise StoreError("BEGIN was answered too late in the hold; this call did not run the work")

    async def _repeat_begin(self, attempt: Attempt, until: float) -> Begin:
        """Sends BEGIN with one owner token until it is answered. Gives the token up after any exception."""
        pauses = growing_pauses()
        while True:
            attempt.tries += 1
            sent = self.runtime.start(partial(self._send_begin, attempt))
            try:
                try:
                    return await self._reply("BEGIN", sent)
                except StoreError as error:
                    if not (error.unavailable and await self._pause(pauses, until)):
                        raise
            except BaseException:
                sent.cancel()
                sent.add_done_callback(partial(self._give_up, attempt, self._open_abort(attempt)))
                raise

    async def _reply[T](self, action: str, sent: Future[T]) -> T:
        if sent.done():
            return sent.result()
        # A frozen server fills the thread pool. The queue behind it must not grow without a bound.
        await self.runtime.wait(sent, self.store.timeout)
        if sent.cancel():
            raise StoreError(f"{action} was not sent: all connections are busy; retry later", unavailable=True)
        await self.runtime.wait(sent)
        return sent.result()

    def _send_begin(self, attempt: Attempt) -> Begin:
        def send() -> Begin:
            # An unanswered BEGIN may have started the hold.
            if not attempt.unanswered:
                attempt.hold_start = monotonic()
            claim = attempt.key, attempt.fingerprint, attempt.owner, attempt.retention_ms, attempt.hold_ms
            age_ms = attempt.age() if attempt.age else None
            repeat_ms = attempt.repeat_for_ms if attempt.is_takeover else None
            try:
                return self.store.begin(
                    *claim,
                    retryable=self._retry_for > 0,
                    fence=attempt.fenced,
                    keep=attempt.keep,
                    age_ms=age_ms,
                    repeat_ms=repeat_ms,
                    sliding=attempt.is_sliding,
                    name=attempt.label.name,
                    note=attempt.label.note,
                )
            except BaseException as error:
                attempt.unanswered |= not isinstance(error, StoreError) or error.reply_lost
                raise
            finally:
                attempt.deadline = monotonic() + attempt.retention_ms / 1000

        earlier = [each for each in self.confirmer.waiting() if each.key == attempt.key]
        reply = send()
        if not earlier or isinstance(reply, Acquired | Completed):
            return reply
        # The server is back, and the record may belong to an earlier call whose next repeat is not yet due.
        try:
            for confirmation in earlier:
                if confirmation.command() and not confirmation.recheck_after_1:
                    self.confirmer.finish(confirmation, True)
        except StoreError:
            # The resolver must not overrule a result that this process still has to send.
            return Pending() if isinstance(reply, Abandoned) else reply
        return send()

    def _give_up(self, attempt: Attempt, abort: Confirmation, ended: Future[Begin]) -> None:
        """Aborts the record if a BEGIN may have created it."""
        acquired = not ended.cancelled() and not ended.exception() and isinstance(ended.result(), Acquired)
        if acquired or attempt.unanswered:
            self._give_back(attempt, abort)
        else:
            self.confirmer.finish(abort, False)

    def _give_back(self, attempt: Attempt, abort: Confirmation) -> None:
        abort.deadline = attempt.confirm_until()
        if attempt.unanswered:
            abort.rechecks, abort.recheck_after_1 = list(RECHECKS), self._retry_for > 0
        self.confirmer.schedule(abort, 0)

    def _open_abort(self, attempt: Attempt) -> Confirmation:
        """`idle` waits for the ABORT from now on, although its BEGIN may still be running."""
        abort = self._abort_command(attempt)
        self.confirmer.open(abort)
        return abort

    def _abort_command(self, attempt: Attempt) -> Confirmation:
        abort = partial(self.store.abort, attempt.key, attempt.fingerprint, attempt.owner)
        command = (lambda: False) if attempt.is_takeover else abort
        return Confirmation(attempt.key, command, len(attempt.key), attempt.confirm_until())


def checked(resolution: Resolution[bytes] | Overtaken) -> Resolution[bytes] | Overtaken:
    if not isinstance(resolution, Completed | RunAgain | Overtaken | None):
        raise InvalidError("resolve_abandoned must return Completed(value), RunAgain() or None")
    return resolution


def open_store(store: StoreLike, deployment: str | None) -> Store | MemoryStore:
    if not isinstance(store, Store | MemoryStore):
        return Store(store, deployment=deployment)
    if deployment is not None:
        raise InvalidError("deployment cannot change an existing Store; pass it to Store")
    return store


def growing_pauses() -> Iterator[float]:
    return itertools.chain(PAUSES, itertools.repeat(PAUSES[-1]))
