"""Runs an operation once, with the idemd server. README.md is the manual.

    Executor, AsyncExecutor ──▶ Runner ─┐              ┌─▶ Store: one command, never resent
                                        ├─▶ Attempts ──┤      ▲
    _http.Exchange ─────────────────────┘              └─▶ Confirmer: repeats COMPLETE and ABORT in a thread

`asgi`, `fastapi`, `django` and `flask` adapt `_http` to a framework.
The rules are coroutines and exist once. `_runtime` runs them with or without an event loop.
"""

from ._codec import Codec, Json, digest
from ._derive import AbandonedOperation
from ._errors import (
    AbandonedError,
    ConflictError,
    HoldLostError,
    IdemError,
    InvalidError,
    KeyDestroyedError,
    KeyUnavailableError,
    NoEffect,
    NoEffectError,
    PendingError,
    StoreError,
    SupersededError,
    UnconfirmedError,
    UndecodableError,
    UnstorableError,
    is_retryable,
)
from ._executor import AsyncExecutor, Executor
from ._key_ring import FileKeyRing, KeyRing
from ._memory import MemoryStore
from ._operation import Operation
from ._outcomes import (
    Abandoned,
    Acquired,
    Completed,
    Conflict,
    Executed,
    Outcome,
    Pending,
    Record,
    Replayed,
    Resolution,
    RunAgain,
)
from ._store import Store
from ._sweep import Swept

__all__ = [
    "Abandoned",
    "AbandonedError",
    "AbandonedOperation",
    "Acquired",
    "AsyncExecutor",
    "Codec",
    "Completed",
    "Conflict",
    "ConflictError",
    "Executed",
    "Executor",
    "FileKeyRing",
    "HoldLostError",
    "IdemError",
    "InvalidError",
    "Json",
    "KeyDestroyedError",
    "KeyRing",
    "KeyUnavailableError",
    "MemoryStore",
    "NoEffect",
    "NoEffectError",
    "Operation",
    "Outcome",
    "Pending",
    "PendingError",
    "Record",
    "Replayed",
    "Resolution",
    "RunAgain",
    "Store",
    "StoreError",
    "SupersededError",
    "Swept",
    "UnconfirmedError",
    "UndecodableError",
    "UnstorableError",
    "digest",
    "is_retryable",
]
