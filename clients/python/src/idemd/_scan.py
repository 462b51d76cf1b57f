"""The replies to INSPECT and IDEMSCAN, which describe a record with the same fields."""

import re
from datetime import UTC, datetime
from typing import Any, NamedTuple

from ._errors import StoreError
from ._label import Label, read_label
from ._outcomes import Record

FIRST_CURSOR = b"0"
PAGE_RECORDS = 1000


class Scanned(NamedTuple):
    """An abandoned operation that a scan has found."""

    key: bytes
    fingerprint: bytes
    record: Record
    since: datetime
    """The end of its hold."""
    age_ms: int | None
    """The operation's age by the server's clock. Only a record that began with KEEP has one."""


class Page(NamedTuple):
    """One step of a scan. The last page has `FIRST_CURSOR`."""

    cursor: bytes
    found: list[Scanned]


def pattern_for(prefix: bytes) -> bytes:
    return re.sub(rb"[\\*?\[\]]", rb"\\\g<0>", prefix) + b"*"


def read_record(reply: Any) -> Record:
    match fields := _as_map(reply):
        case {b"state": bytes(state), b"owner": bytes(owner)}:
            created_ms = fields.get(b"created_ms")
            created_at = None if created_ms is None else time_of(int(created_ms))
            label = read_label(Label(fields.get(b"name", b""), fields.get(b"note", b"")))
            return Record(state == b"pending", owner, created_at, *label)
    raise _unknown_reply("INSPECT")


def read_page(reply: Any) -> Page:
    match reply:
        case [bytes(cursor), list(records), *_]:
            return Page(cursor, [_read_scanned(_as_map(each)) for each in records])
    raise _unknown_reply("IDEMSCAN")


def time_of(unix_ms: int) -> datetime:
    return datetime.fromtimestamp(unix_ms / 1000, UTC)


def _read_scanned(fields: Any) -> Scanned:
    match fields:
        case {
            b"key": bytes(key),
            b"fingerprint": bytes(fingerprint),
            b"hold_until_ms": int(since_ms),
            b"deadline_ms": int(deadline_ms),
            b"ttl_ms": int(ttl_ms),
        }:
            now_ms, created_ms = deadline_ms - ttl_ms, fields.get(b"created_ms")
            age_ms = None if created_ms is None else now_ms - created_ms
            return Scanned(key, fingerprint, read_record(fields), time_of(since_ms), age_ms)
    raise _unknown_reply("IDEMSCAN")


def _as_map(reply: Any) -> Any:
    """RESP2 has no maps."""
    return dict(zip(reply[::2], reply[1::2], strict=False)) if isinstance(reply, list) else reply


def _unknown_reply(action: str) -> StoreError:
    return StoreError(f"{action} got an unknown reply; upgrade the idemd package", transient=False)
