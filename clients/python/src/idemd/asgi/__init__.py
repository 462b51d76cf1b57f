"""`Idempotency-Key` middleware for FastAPI and Starlette.

Storage keys, fingerprints, envelopes and problem documents have the same bytes as those of the Rust layer.
"""

from ._keys import OperationKey, Principal, operation_key, storage_key
from ._middleware import IdempotencyMiddleware
from ._policy import Policy

__all__ = ["IdempotencyMiddleware", "OperationKey", "Policy", "Principal", "operation_key", "storage_key"]
