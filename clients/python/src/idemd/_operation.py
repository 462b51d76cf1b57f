"""The operation that work receives."""

from ._derive import derive
from ._hold import Hold


class Operation:
    """What the work of `run_operation` receives. Threads and tasks can share it until the work ends."""

    def __init__(self, key: str, storage_key: bytes, fence: int, hold: Hold) -> None:
        self._key, self._storage_key, self._fence, self._hold = key, storage_key, fence, hold

    @property
    def key(self) -> str:
        """The key of the call, without the prefix."""
        return self._key

    @property
    def fence(self) -> int:
        """The fencing token, below 2**63. An attempt that replaces an abandoned one has a higher token."""
        return self._fence

    @property
    def hold_lost(self) -> bool:
        """True once the hold is lost. It never becomes false again."""
        return self._hold.lost

    def check(self) -> None:
        """Raises `HoldLostError` once the hold is lost. Blocking work calls it before each effect."""
        if self._hold.lost:
            raise self._hold.error()

    def derive(self, name: str) -> str:
        """Returns an idempotency key for a provider: a UUID that is the same in every attempt and language.

        `name` has 1 to 64 characters of `A-Za-z0-9_.:-`.
        """
        return derive(name, self._storage_key)
