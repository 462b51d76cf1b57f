"""`Idempotency-Key` middleware for FastAPI and Starlette.

Storage keys, fingerprints, envelopes and problem documents have the same bytes as those of the Rust layer.
"""

from .._http._keys import OperationKey, Principal, operation_key, storage_key
from .._http._policy import Policy
from ._middleware import IdempotencyMiddleware

__all__ = ["IdempotencyMiddleware", "OperationKey", "Policy", "Principal", "operation_key", "storage_key"]
