"""Runs an operation once, with the idemd server. README.md is the manual.

    Executor, AsyncExecutor ─┐                ┌─▶ Store: one command, never resent
                             ├─▶ Attempts ────┤      ▲
    _http.Exchange ──────────┘                └─▶ Settler: repeats COMPLETE and ABORT in a thread

`asgi`, `fastapi`, `django` and `flask` adapt `_http` to a framework.
The rules are coroutines and exist once. `_runtime` runs them with or without an event loop.
"""

from ._codec import Codec, digest
from ._errors import (
    AbandonedError,
    ConflictError,
    HoldExpiredError,
    IdemError,
    NotCompleted,
    NotStoredError,
    PendingError,
    StoreError,
    UndecodableError,
    UnsettledError,
)
from ._executor import AsyncExecutor, Executor
from ._outcomes import (
    Abandoned,
    Acquired,
    Completed,
    Conflict,
    Executed,
    Outcome,
    Pending,
    Replayed,
    Resolution,
    RunAgain,
)
from ._store import Store

__all__ = [
    "Abandoned",
    "AbandonedError",
    "Acquired",
    "AsyncExecutor",
    "Codec",
    "Completed",
    "Conflict",
    "ConflictError",
    "Executed",
    "Executor",
    "HoldExpiredError",
    "IdemError",
    "NotCompleted",
    "NotStoredError",
    "Outcome",
    "Pending",
    "PendingError",
    "Replayed",
    "Resolution",
    "RunAgain",
    "Store",
    "StoreError",
    "UndecodableError",
    "UnsettledError",
    "digest",
]
