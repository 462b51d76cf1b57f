"""Runs an operation once, with the idemd server. README.md is the manual.

    Executor, AsyncExecutor ─┬─▶ Runner ─┐              ┌─▶ Store: one command, never resent
    Operation: steps ────────┘           ├─▶ Attempts ──┤      ▲
    _http.Exchange ──────────────────────┘              └─▶ Settler: repeats COMPLETE and ABORT in a thread

`asgi`, `fastapi`, `django` and `flask` adapt `_http` to a framework.
The rules are coroutines and exist once. `_runtime` runs them with or without an event loop.
"""

from ._codec import Codec, digest
from ._errors import (
    AbandonedError,
    AbortedError,
    ConflictError,
    HoldExpiredError,
    IdemError,
    InvalidStepError,
    KeyDestroyedError,
    KeyUnavailableError,
    NoEffect,
    NotCompleted,
    NotStoredError,
    PendingError,
    StepInterruptedError,
    StoreError,
    UndecodableError,
    UnsettledError,
)
from ._executor import AsyncExecutor, Executor
from ._key_ring import FileKeyRing, KeyRing
from ._memory import MemoryStore
from ._operation import AsyncOperation, Operation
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
    "AbortedError",
    "Acquired",
    "AsyncExecutor",
    "AsyncOperation",
    "Codec",
    "Completed",
    "Conflict",
    "ConflictError",
    "Executed",
    "Executor",
    "FileKeyRing",
    "HoldExpiredError",
    "IdemError",
    "InvalidStepError",
    "KeyDestroyedError",
    "KeyRing",
    "KeyUnavailableError",
    "MemoryStore",
    "NoEffect",
    "NotCompleted",
    "NotStoredError",
    "Operation",
    "Outcome",
    "Pending",
    "PendingError",
    "Replayed",
    "Resolution",
    "RunAgain",
    "StepInterruptedError",
    "Store",
    "StoreError",
    "UndecodableError",
    "UnsettledError",
    "digest",
]
