"""The source of encryption keys, and the ring of a key file. No error quotes a secret or the file's contents."""

import json
import os
import re
from collections.abc import Awaitable
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol

from ._errors import InvalidError, KeyDestroyedError


class KeyRing(Protocol):
    """The keys that encrypt results. Each secret has 32 bytes.

    A method raises `KeyDestroyedError` for a key that no longer exists. Any other exception means unavailable.
    With asyncio, the methods may be async, and must not block.
    """

    @property
    def fingerprint_secret(self) -> bytes:
        """The secret of the fingerprints. It must never change."""

    def current(self, key: str, /) -> tuple[str, bytes] | Awaitable[tuple[str, bytes]]:
        """Returns the key id and the secret for a new result. `key` includes the prefix.

        A key id has 1 to 128 printable ASCII characters without spaces.
        """

    def lookup(self, key_id: str, /) -> bytes | Awaitable[bytes]:
        """Returns the secret of a stored result."""


class FileKeyRing:
    """Reads a key file once; docs/reference/libraries.md has its format. Raises `InvalidError`."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        try:
            fields = _parse(Path(path).read_bytes())
            self.fingerprint_secret = _secret("fingerprint_secret", fields.get("fingerprint_secret"))
            keys = fields.get("keys")
            self._current: str = fields.get("current", "")
            if not isinstance(keys, dict) or not all(map(is_key_id, keys)):
                raise InvalidError("keys must map ids of 1 to 128 printable ASCII characters without spaces to secrets")
            self._secrets = {name: None if text is None else _secret("each key", text) for name, text in keys.items()}
            if not (is_key_id(self._current) and self._secrets.get(self._current)):
                raise InvalidError("current must name a key with a secret")
        except (OSError, ValueError) as error:
            reason = error.strerror if isinstance(error, OSError) else error
            raise InvalidError(f"cannot use the key_file {os.fspath(path)}: {reason}") from None

    def current(self, key: str, /) -> tuple[str, bytes]:
        return self._current, self.lookup(self._current)

    def lookup(self, key_id: str, /) -> bytes:
        if (secret := self._secrets[key_id]) is None:
            raise KeyDestroyedError(f"the encryption key {key_id!r} was destroyed, so its results are erased")
        return secret


def is_key_id(value: object) -> bool:
    return isinstance(value, str) and re.fullmatch("[!-~]{1,128}", value) is not None


def _parse(text: bytes) -> dict[str, Any]:
    # `json.loads` follows a byte order mark. Its error holds the text.
    with suppress(ValueError, RecursionError):
        if isinstance(fields := json.loads(text), dict):
            return fields
    raise InvalidError("expected a JSON object in UTF-8")


def _secret(name: str, text: object) -> bytes:
    if not (isinstance(text, str) and re.fullmatch("[0-9a-fA-F]{64}", text)):
        raise InvalidError(f"{name} must have 64 hexadecimal digits")
    return bytes.fromhex(text)
