"""A store for the tests of an application. It follows the server's rules for BEGIN, COMPLETE, ABORT and EXTEND."""

import threading
from dataclasses import dataclass
from datetime import UTC, datetime
from time import time_ns

from . import _validate as validate
from ._errors import StoreError
from ._outcomes import Abandoned, Acquired, Begin, Completed, Conflict, Pending
from ._store import SERVER_TIMEOUT


@dataclass
class _Record:
    fingerprint: bytes
    owner: bytes
    deadline_ms: int
    hold_until_ms: int | None
    result: bytes | None = None


class MemoryStore:
    """Keeps records in this process, and has the methods of `Store`. Executors, policies and threads can share it.

    Its clock stands still, so only `advance` ends holds and retentions. The timers of an executor use real time.
    `max_retention` stands for the server's `idem-max-ttl-ms`.
    """

    timeout = SERVER_TIMEOUT
    is_cluster = False

    def __init__(self, *, max_retention: validate.Duration = validate.WEEK) -> None:
        self._max_ttl_ms = validate.max_retention_ms(max_retention)
        self._now_ms = time_ns() // 1_000_000
        self._records: dict[bytes, _Record] = {}
        self._lock = threading.Lock()

    def advance(self, duration: validate.Duration) -> None:
        """Moves the clock forward by seconds or a `timedelta`, rounded to milliseconds."""
        ms = round(1000 * validate.seconds_or_zero("duration", duration))
        with self._lock:
            self._now_ms += ms
            self._records = {key: each for key, each in self._records.items() if each.deadline_ms > self._now_ms}

    def begin(
        self,
        key: bytes,
        fingerprint: bytes,
        owner: bytes,
        ttl_ms: int,
        hold_ms: int | None = None,
        retryable: bool = False,
        fence: bool = False,
    ) -> Begin:
        _check_tokens(fingerprint, owner)
        _check_time("ttl_ms", ttl_ms, self._max_ttl_ms)
        if hold_ms is not None:
            _check_time("hold_ms", hold_ms, ttl_ms)
        with self._lock:
            now_ms, record = self._now_ms, self._records.get(key)
            acquired = Acquired(now_ms if fence else None)
            if record is None:
                self._records[key] = _Record(fingerprint, owner, now_ms + ttl_ms, hold_ms and now_ms + hold_ms)
                return acquired
            if record.fingerprint != fingerprint:
                return Conflict()
            if record.result is not None:
                return Completed(record.result)
            if record.hold_until_ms is not None and record.hold_until_ms <= now_ms:
                since = datetime.fromtimestamp(record.hold_until_ms / 1000, UTC)
                return Pending() if hold_ms is None else Abandoned(record.owner, since)
            return acquired if retryable and record.owner == owner else Pending()

    def complete(self, key: bytes, fingerprint: bytes, owner: bytes, result: bytes) -> bool:
        if len(result) > validate.RESULT_BYTES_MAX:
            raise StoreError(f"result must have at most {validate.RESULT_BYTES_MAX} bytes", transient=False)
        with self._lock:
            record = self._owned(key, fingerprint, owner)
            if record and record.result is None:
                record.result = result
            return record is not None and record.result == result

    def abort(self, key: bytes, fingerprint: bytes, owner: bytes) -> bool:
        with self._lock:
            record = self._owned(key, fingerprint, owner)
            if record is None or record.result is not None:
                return False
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

    def close(self) -> None:
        """Does nothing. The records stay, as they do on a server."""

    def _owned(self, key: bytes, fingerprint: bytes, owner: bytes) -> _Record | None:
        _check_tokens(fingerprint, owner)
        record = self._records.get(key)
        return record if record and (record.fingerprint, record.owner) == (fingerprint, owner) else None


def _check_tokens(fingerprint: bytes, owner: bytes) -> None:
    for name, token in (("fingerprint", fingerprint), ("owner", owner)):
        if not 1 <= len(token) <= validate.TOKEN_BYTES_MAX:
            raise StoreError(f"{name} must have 1 to {validate.TOKEN_BYTES_MAX} bytes", transient=False)


def _check_time(name: str, ms: int, max_ms: int) -> None:
    if not (isinstance(ms, int) and 1 <= ms <= max_ms):
        raise StoreError(f"value is not an integer or out of range: {name} is 1 to {max_ms}", transient=False)
