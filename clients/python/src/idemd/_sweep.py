"""Resolves the abandoned operations of one name, for which no caller may ever return.

A sweep sends IDEMSCAN, INSPECT and COMPLETE. It never sends BEGIN or ABORT: a key that it had freed would lose its work
if the process died before the application has enqueued that job.
"""

import logging
from collections import deque
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal

from . import _owner
from ._attempts import Attempt, Attempts, Overtaken
from ._codec import Codec
from ._errors import CallKey, IdemError, InvalidError, StoreError
from ._label import LABEL_BYTES_MAX, derived_name, encode
from ._outcomes import Abandoned, Completed, Resolution, RunAgain
from ._runner import ResolveAbandoned, Runner
from ._runtime import Blocking
from ._scan import FIRST_CURSOR, Scanned

log = logging.getLogger("idemd")


@dataclass(frozen=True)
class Swept:
    """The report of a sweep about one operation. Every outcome except `completed` has left it abandoned."""

    key: str
    """The key of its call, without the prefix."""
    note: str
    outcome: Literal["completed", "run_again", "unknown", "failed"]
    """After `run_again`, enqueue the job. Its call then asks its own resolver, or repeats the work."""
    value: Any = None
    """The stored result, for `completed`."""
    error: Exception | None = None
    """The cause, for `failed`."""


class Scan:
    """Lists the abandoned operations of one name, shard after shard, and holds one page at a time."""

    def __init__(self, attempts: Attempts, prefix: bytes, name: str) -> None:
        if not isinstance(name, str):
            raise InvalidError(f'name has the type {type(name).__name__}, expected str; "" selects unnamed operations')
        # A long name is stored as it is if the application has given it, and shortened if it is a task's template.
        forms = dict.fromkeys(encode("name", each) for each in (name, derived_name(name)))
        self._names = [each for each in forms if len(each) <= LABEL_BYTES_MAX]
        self._attempts, self._prefix = attempts, prefix
        self._unfinished: deque[tuple[int, bytes]] | None = None
        """The shards and names that are left. The cursor belongs to the first pair."""
        self._cursor = FIRST_CURSOR
        self._page: deque[Scanned] = deque()

    async def next(self) -> Scanned | None:
        store = self._attempts.store
        if self._unfinished is None:
            shards = await self._attempts.read("IDEMSCAN", store.shards)
            self._unfinished = deque((shard, name) for shard in shards for name in self._names)
        while not self._page and self._unfinished:
            shard, name = self._unfinished[0]
            # A cursor of another server process begins the scan again, so a step can be repeated after a failover.
            page = await self._attempts.read("IDEMSCAN", partial(store.scan, shard, self._cursor, self._prefix, name))
            self._cursor, self._page = page.cursor, deque(page.found)
            if page.cursor == FIRST_CURSOR:
                self._unfinished.popleft()
        return self._page.popleft() if self._page else None


@dataclass
class Sweep:
    """Nothing is sent until the application asks for a report."""

    attempts: Attempts
    scan: Scan
    prefix: str
    codec: Codec
    resolver: ResolveAbandoned
    retention_ms: int
    repeat_for_ms: int

    def __iter__(self) -> Iterator[Swept]:
        while swept := Blocking.run(self._next()):
            yield swept

    async def __aiter__(self) -> AsyncIterator[Swept]:
        while swept := await self._next():
            yield swept

    async def _next(self) -> Swept | None:
        while found := await self.scan.next():
            # The resolver must not overrule a result that this process still has to send.
            if self.attempts.confirmer.idle(0, found.key) and (swept := await self._report(found)):
                return swept
        return None

    async def _report(self, found: Scanned) -> Swept | None:
        """Returns `None` if another caller has dealt with the operation since the scan."""
        key = found.key.removeprefix(self.prefix.encode()).decode(errors="backslashreplace")
        report = partial(Swept, key, found.record.note)
        attempt = Attempt(found.key, found.fingerprint, self.retention_ms, 0, keep=True, owner=found.record.owner)
        runner = Runner(self.attempts, attempt, CallKey(self.prefix, key), self.codec, self.resolver)
        try:
            resolution = await self._resolve(found, runner)
        except Exception as error:
            if isinstance(error, IdemError) and error is not runner.application_error:
                runner.key.add_to(error)
                if isinstance(error, StoreError):
                    raise
            log.warning("A sweep has failed to resolve the key %r, which stays abandoned: %r", self.prefix + key, error)
            return report("failed", error=error)
        match resolution:
            case Completed(value):
                self.attempts.count("resolved")
                return report("completed", value=value)
            case RunAgain():
                return report("run_again")
            case None:
                return report("unknown")
            case Overtaken():
                return None

    async def _resolve(self, found: Scanned, runner: Runner) -> Resolution[Any] | Overtaken:
        self._check_form(found)
        abandoned = Abandoned(found.record.owner, found.since)
        # Forgotten work may never have begun, and repeatable work may have further effects to finish.
        is_young = found.age_ms is not None and found.age_ms < self.repeat_for_ms
        if abandoned.forgotten or (is_young and _owner.is_repeatable(abandoned.owner)):
            return RunAgain()
        return await runner.complete_abandoned(abandoned)

    def _check_form(self, found: Scanned) -> None:
        """Raises `InvalidError` unless the operation's own callers could read a result of this executor."""
        if _owner.is_http(found.record.owner):
            raise InvalidError("the operation is an HTTP request, which a sweep cannot answer; use idemctl resolve")
        ring_id, encryption = _owner.ring_id(found.record.owner), self.attempts.encryption
        if ring_id != encryption.ring_id() and not (ring_id is None and encryption.allow_plaintext):
            raise InvalidError("the operation's key ring is not this executor's; sweep with the settings of its calls")
        try:
            found.key.decode()
        except UnicodeDecodeError:
            raise InvalidError("the key is not UTF-8, so no call can name it; use idemctl resolve") from None
