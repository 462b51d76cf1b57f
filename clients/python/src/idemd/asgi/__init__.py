"""Covers a Starlette route. `idemd.fastapi` builds on this package."""

from .._http._keys import AbandonedRequest, OperationKey, Principal, storage_key
from ._middleware import IdempotencyMiddleware
from ._policy import Policy
from ._request import operation_key

__all__ = [
    "AbandonedRequest",
    "IdempotencyMiddleware",
    "OperationKey",
    "Policy",
    "Principal",
    "operation_key",
    "storage_key",
]
