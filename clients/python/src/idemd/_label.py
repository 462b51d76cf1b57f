"""The name and the note of an unfinished operation. clients/testdata/vectors.json pins their bytes.

A note is `trace=` and a trace id, a space, and the application's text. Either part may be absent.
"""

import hashlib
import re
from typing import NamedTuple

from . import _validate as validate
from ._errors import InvalidError

LABEL_BYTES_MAX = 256
DERIVED_NAME_BYTES_MAX = 128
HASH_DIGITS = 16

_TRACE = re.compile(r"trace=([0-9a-f]{32})(?: |\Z)")


class Label(NamedTuple):
    """The arguments of NAME and NOTE."""

    name: bytes = b""
    note: bytes = b""


class LabelText(NamedTuple):
    """A stored label, as the application sees it."""

    name: str
    note: str
    trace_id: str


def new_label(name: str | None, text: str | None, trace_id: str = "") -> Label:
    """Raises `InvalidError` for a text that does not fit, because a cut text could name another order."""
    name_bytes, note = encode("name", name), encode("note", text)
    room = LABEL_BYTES_MAX - len(name_bytes)
    if len(note) > room:
        size = len(name_bytes) + len(note)
        raise InvalidError(f"name and note have {size} bytes together, expected at most {LABEL_BYTES_MAX}")
    if trace_id:
        traced = b"trace=" + trace_id.encode() + (b" " + note if note else b"")
        if len(traced) <= room:
            return Label(name_bytes, traced)
    return Label(name_bytes, note)


def read_label(label: Label) -> LabelText:
    """Any client can write a label, so its bytes need not be UTF-8."""
    name, note = label.name.decode(errors="replace"), label.note.decode(errors="replace")
    if trace := _TRACE.match(note):
        return LabelText(name, note[trace.end() :], trace[1])
    return LabelText(name, note, "")


def derived_name(full: str) -> str:
    """Shortens a name that the application has not chosen, so that a long template or route leaves room for a note."""
    encoded = encode("name", full)
    if len(encoded) <= DERIVED_NAME_BYTES_MAX:
        return full
    end = "~" + hashlib.sha256(encoded).hexdigest()[:HASH_DIGITS]
    return encoded[: DERIVED_NAME_BYTES_MAX - len(end)].decode(errors="ignore") + end


def encode(option: str, value: str | None) -> bytes:
    return b"" if value is None or value == "" else validate.text(option, value)
