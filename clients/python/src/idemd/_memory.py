"""A store for the tests of an application. It follows the server's rules for the IDEM commands of `Store`."""

import threading
from dataclasses import dataclass
from time import time_ns

from . import _validate as validate
from ._errors import StoreError
from ._label import LABEL_BYTES_MAX, Label, read_label
from ._outcomes import Abandoned, Acquired, Begin, Completed, Conflict, Pending, Record
from ._owner import FORGOTTEN_SUFFIX, is_forgotten
from ._scan import FIRST_CURSOR, PAGE_RECORDS, Page, Scanned, time_of
from ._store import SERVER_TIMEOUT

# The server's times have 48 bits. A kept record has this deadline.
TIME_MS_MAX = 2**48 - 1
# A sliding record outlasts its last BEGIN by this time, or by its TTL if that is longer.
IDLE_MS_MIN = 7 * validate.DAY_MS
# Its deadline is this much later than it must be, and moves only when that margin is used up.
SLIDE_MS = 3_600_000


@dataclass(frozen=True)
class _Kept:
    """What a BEGIN with KEEP adds to its record."""

    ttl_ms: int
    created_ms: int
    replaces_released: bool
    is_sliding: bool

    def deadline_ms(self, now_ms: int) -> int:
        return now_ms + max(self.ttl_ms, IDLE_MS_MIN) + SLIDE_MS if self.is_sliding else TIME_MS_MAX


@dataclass(frozen=True)
class _Released:
    """The trace of an aborted record. It counts as no record, and lifts the doubt about its fingerprint."""

    fingerprint: bytes
    created_ms: int
    deadline_ms: int


@dataclass
class _Record:
    fingerprint: bytes
    owner: bytes
    deadline_ms: int
    hold_until_ms: int | None
    label: Label
    kept: _Kept | None = None
    result: bytes | None = None

    def describe(self) -> Record:
        is_pending = self.result is None
        created_at = time_of(self.kept.created_ms) if is_pending and self.kept else None
        return Record(is_pending, self.owner, created_at, *read_label(self.label))

    def slide(self, now_ms: int) -> None:
        if self.kept and not is_forgotten(self.owner) and self.kept.deadline_ms(now_ms) - SLIDE_MS > self.deadline_ms:
            self.deadline_ms = self.kept.deadline_ms(now_ms)


class MemoryStore:
    """Keeps records in this process, and has the methods of `Store`. Executors, policies and threads can share it.

    Its clock stands still, so only `advance` ends holds and retentions. The timers of an executor use real time.
    So does the age from `created_at`: to test a late retry, pass an old `created_at`. The store has no horizon.
    `max_retention` stands for the server's `idem-max-ttl-ms`.
    """

    timeout = SERVER_TIMEOUT

    def __init__(self, *, max_retention: validate.Duration = validate.WEEK) -> None:
        self._max_ttl_ms = validate.max_retention_ms(max_retention)
        self._now_ms = time_ns() // 1_000_000
        self._records: dict[bytes, _Record | _Released] = {}
        self._lock = threading.Lock()

    def advance(self, duration: validate.Duration) -> None:
        """Moves the clock forward by seconds or a `timedelta`, rounded to milliseconds."""
        ms = round(1000 * validate.seconds_or_zero("duration", duration))
        with self._lock:
            self._now_ms += ms
            self._records = {key: each for key, each in self._records.items() if each.deadline_ms > self._now_ms}

    def clear(self) -> None:
        """Removes all records, so that a test does not get the results of an earlier one."""
        with self._lock:
            self._records = {}

    def begin(
        self,
        key: bytes,
        fingerprint: bytes,
        owner: bytes,
        ttl_ms: int,
        hold_ms: int | None = None,
        retryable: bool = False,
        fence: bool = False,
        keep: bool = False,
        age_ms: int | None = None,
        repeat_ms: int | None = None,
        sliding: bool = False,
        name: bytes = b"",
        note: bytes = b"",
    ) -> Begin:
        _check_tokens(fingerprint, owner)
        if len(key) > 4096:
            raise StoreError("a new key must have at most 4096 bytes", transient=False)
        _check_time("ttl_ms", ttl_ms, self._max_ttl_ms)
        if hold_ms is not None:
            _check_time("hold_ms", hold_ms, ttl_ms)
        _check_keep(hold_ms, keep, age_ms, repeat_ms, sliding)
        if len(name) + len(note) > LABEL_BYTES_MAX:
            raise StoreError(f"name and note must have at most {LABEL_BYTES_MAX} bytes together", transient=False)
        with self._lock:
            now_ms, record = self._now_ms, self._records.get(key)
            if not isinstance(record, _Record):
                released = record
                record = _Record(fingerprint, owner, now_ms + ttl_ms, hold_ms and now_ms + hold_ms, Label(name, note))
                if keep:
                    self._keep(record, ttl_ms, age_ms or 0, released, sliding)
                self._records[key] = record
                is_in_doubt = record.hold_until_ms == now_ms
                return Abandoned(record.owner, time_of(now_ms)) if is_in_doubt else self._acquired(fence)
            if record.fingerprint != fingerprint:
                return Conflict()
            if record.result is not None:
                return Completed(record.result)
            record.slide(now_ms)
            if record.hold_until_ms is not None and record.hold_until_ms <= now_ms:
                if hold_ms is None:
                    return Pending()
                created_ms = min(max(0, now_ms - (age_ms or 0)), record.kept.created_ms if record.kept else now_ms)
                if repeat_ms is None or now_ms - created_ms >= repeat_ms:
                    return Abandoned(record.owner, time_of(record.hold_until_ms))
                record.owner, record.hold_until_ms, record.label = owner, now_ms + hold_ms, Label(name, note)
                record.kept = _Kept(ttl_ms, created_ms, replaces_released=True, is_sliding=sliding)
                record.deadline_ms = record.kept.deadline_ms(now_ms)
                return self._acquired(fence)
            return self._acquired(fence) if retryable and record.owner == owner else Pending()

    def complete(self, key: bytes, fingerprint: bytes, owner: bytes, result: bytes) -> bool:
        if len(result) > validate.RESULT_BYTES_MAX:
            raise StoreError(f"result must have at most {validate.RESULT_BYTES_MAX} bytes", transient=False)
        with self._lock:
            record = self._owned(key, fingerprint, owner)
            if record and record.result is None:
                record.result, record.label = result, Label()
                if record.kept:
                    record.deadline_ms = self._now_ms + record.kept.ttl_ms
            return record is not None and record.result == result

    def abort(self, key: bytes, fingerprint: bytes, owner: bytes) -> bool:
        with self._lock:
            record = self._owned(key, fingerprint, owner)
            if record is None or record.result is not None:
                return False
            kept, hold_has_ended = record.kept, (record.hold_until_ms or TIME_MS_MAX) <= self._now_ms
            if kept and (hold_has_ended or kept.replaces_released):
                self._records[key] = _Released(fingerprint, kept.created_ms, self._now_ms + kept.ttl_ms)
            else:
                del self._records[key]
            return True

    def extend(self, key: bytes, fingerprint: bytes, owner: bytes, hold_ms: int) -> bool:
        _check_time("hold_ms", hold_ms, self._max_ttl_ms)
        with self._lock:
            record, until_ms = self._owned(key, fingerprint, owner), self._now_ms + hold_ms
            if record is None or record.result is not None or until_ms > record.deadline_ms:
                return False
            if record.hold_until_ms is not None:
                if record.hold_until_ms <= self._now_ms:
                    return False
                record.hold_until_ms = max(record.hold_until_ms, until_ms)
            return True

    def inspect(self, key: bytes) -> Record | None:
        with self._lock:
            record = self._records.get(key)
            return record.describe() if isinstance(record, _Record) else None

    def shards(self) -> list[int]:
        return [0]

    def scan(self, shard: int, cursor: bytes, prefix: bytes, name: bytes) -> Page:
        """Lists the keys in their order. A further cursor has the last key of its page."""
        after = b"" if cursor == FIRST_CURSOR else cursor.removeprefix(b">")
        found = []
        with self._lock:
            for key in sorted(each for each in self._records if each.startswith(prefix) and each > after):
                record = self._records[key]
                if not isinstance(record, _Record) or record.result is not None or record.label.name != name:
                    continue
                if record.hold_until_ms is not None and record.hold_until_ms <= self._now_ms:
                    age_ms = self._now_ms - record.kept.created_ms if record.kept else None
                    since = time_of(record.hold_until_ms)
                    found.append(Scanned(key, record.fingerprint, record.describe(), since, age_ms))
                if len(found) == PAGE_RECORDS:
                    return Page(b">" + key, found)
        return Page(FIRST_CURSOR, found)

    def close(self) -> None:
        """Does nothing. The records stay, as they do on a server."""

    def _owners(self) -> dict[bytes, bytes]:
        """Returns the owner token of each record by its key, for `idemd.testing`."""
        with self._lock:
            return {key: each.owner for key, each in self._records.items() if isinstance(each, _Record)}

    def _remove(self, key: bytes) -> None:
        """Lets `idemd.testing` run a handler again."""
        with self._lock:
            del self._records[key]

    def _keep(self, record: _Record, ttl_ms: int, age_ms: int, released: _Released | None, sliding: bool) -> None:
        """Makes a new record kept, or forgotten if an earlier record of its operation may have expired."""
        created_ms = max(0, self._now_ms - age_ms)
        if released:
            created_ms = min(created_ms, released.created_ms)
        record.kept = _Kept(ttl_ms, created_ms, replaces_released=released is not None, is_sliding=sliding)
        may_have_expired = age_ms * 10 > ttl_ms * 9
        if may_have_expired and not (released and released.fingerprint == record.fingerprint):
            record.owner = record.owner[: validate.TOKEN_BYTES_MAX - len(FORGOTTEN_SUFFIX)] + FORGOTTEN_SUFFIX
            record.hold_until_ms = self._now_ms
        else:
            record.deadline_ms = record.kept.deadline_ms(self._now_ms)

    def _acquired(self, fence: bool) -> Acquired:
        return Acquired(self._now_ms if fence else None)

    def _owned(self, key: bytes, fingerprint: bytes, owner: bytes) -> _Record | None:
        _check_tokens(fingerprint, owner)
        record = self._records.get(key)
        if isinstance(record, _Record) and (record.fingerprint, record.owner) == (fingerprint, owner):
            return record
        return None


def _check_tokens(fingerprint: bytes, owner: bytes) -> None:
    for name, token in (("fingerprint", fingerprint), ("owner", owner)):
        if not 1 <= len(token) <= validate.TOKEN_BYTES_MAX:
            raise StoreError(f"{name} must have 1 to {validate.TOKEN_BYTES_MAX} bytes", transient=False)


def _check_keep(hold_ms: int | None, keep: bool, age_ms: int | None, repeat_ms: int | None, sliding: bool) -> None:
    if sliding and not keep:
        raise StoreError("syntax error: SLIDING needs KEEP", transient=False)
    if keep and hold_ms is None:
        raise StoreError("syntax error: KEEP needs HOLD", transient=False)
    if age_ms is not None:
        _check_time("age_ms", age_ms, TIME_MS_MAX, min_ms=0)
        if not keep:
            raise StoreError("syntax error: AGE needs KEEP", transient=False)
    if repeat_ms is not None:
        _check_time("repeat_ms", repeat_ms, TIME_MS_MAX)
        if not keep:
            raise StoreError("syntax error: REPEAT needs KEEP", transient=False)


def _check_time(name: str, ms: int, max_ms: int, min_ms: int = 1) -> None:
    if not (isinstance(ms, int) and min_ms <= ms <= max_ms):
        raise StoreError(f"value is not an integer or out of range: {name} is {min_ms} to {max_ms}", transient=False)
