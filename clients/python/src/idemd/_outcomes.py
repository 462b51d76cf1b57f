"""The replies to BEGIN and INSPECT, the outcomes of a call, and the decisions about an abandoned operation."""

from dataclasses import dataclass, field
from datetime import datetime

from ._owner import is_forgotten


@dataclass(frozen=True)
class Executed[T]:
    """The work ran now. `stored` is false if the record had expired, or was removed or resolved before COMPLETE."""

    value: T
    stored: bool


@dataclass(frozen=True)
class Replayed[T]:
    """The operation was already completed, by an earlier attempt or a resolver."""

    value: T


@dataclass(frozen=True)
class Pending:
    """Another call is running the work, or a run failed and its hold has not ended."""

    retry_after: float | None = field(default=None, compare=False)
    """See `PendingError`. A store's reply has `None`."""


@dataclass(frozen=True)
class Abandoned:
    """The hold of `owner` ended at `since` without a result. The work may have taken effect."""

    owner: bytes
    since: datetime

    @property
    def forgotten(self) -> bool:
        """The server has no record of a worker, but may have forgotten one. The work may also never have begun."""
        return is_forgotten(self.owner)


@dataclass(frozen=True)
class Conflict:
    """The key was used with another fingerprint."""


@dataclass(frozen=True)
class Acquired:
    """The sender of BEGIN owns the record and may run the work. `fence` is the fencing token, if requested."""

    fence: int | None = None


@dataclass(frozen=True)
class Completed[T]:
    """The work took effect and gave `value`."""

    value: T


@dataclass(frozen=True)
class RunAgain:
    """The abandoned work took no effect, and its worker can no longer act. ABORT does not stop that worker."""


@dataclass(frozen=True)
class Record:
    """The reply to INSPECT. Only a pending record that began with KEEP has `created_at`."""

    is_pending: bool
    owner: bytes
    created_at: datetime | None
    name: str = ""
    """Only a pending record has a name, a note and a trace id."""
    note: str = ""
    trace_id: str = ""


type Begin = Acquired | Completed[bytes] | Pending | Abandoned | Conflict
type Outcome[T] = Executed[T] | Replayed[T] | Pending | Abandoned | Conflict
type Resolution[T] = Completed[T] | RunAgain | None
"""The result of a `resolve_abandoned` callback. `None` means unknown."""
