"""Covers FastAPI routes.

    request ─▶ middleware ─▶ router ─▶ dependencies ─▶ BEGIN ─▶ endpoint ─▶ exit code of dependencies ─▶ COMPLETE

BEGIN follows the dependencies, so no replay can skip authentication or authorization.
"""

import inspect
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from functools import wraps
from typing import Any

from fastapi import Request, Response
from fastapi.routing import APIRoute
from starlette.concurrency import run_in_threadpool
from starlette.types import Receive, Scope, Send

from ._http._exchange import passes_through
from ._http._problems import METHODS, ProblemError
from .asgi import OperationKey, Policy, Principal, operation_key, storage_key
from .asgi._call import Call, native

__all__ = ["OperationKey", "Policy", "Principal", "idempotent_route", "operation_key", "storage_key"]

_call: ContextVar[Call | None] = ContextVar("idemd.call")


def idempotent_route(policy: Policy) -> type[APIRoute]:
    """Returns a `route_class` for an `APIRouter`. It covers each route that has POST, PUT, PATCH or DELETE."""
    if not isinstance(policy, Policy):
        raise TypeError("idempotent_route needs an idemd.fastapi.Policy")

    class IdempotentRoute(APIRoute):
        def __init__(self, path: str, endpoint: Callable[..., Any], **options: Any) -> None:
            self._covered = any(method.upper() in METHODS for method in options.get("methods") or ())
            super().__init__(path, _guard(endpoint) if self._covered else endpoint, **options)

        async def handle(self, scope: Scope, receive: Receive, send: Send) -> None:
            call = Call(policy, scope, receive, send)
            covered = (
                self._covered and scope["method"] in (self.methods or ()) and not passes_through(policy, call.head)
            )
            token = _call.set(call if covered else None)
            try:
                if not covered:
                    return await super().handle(scope, receive, send)
                try:
                    # FastAPI reads the body before the dependencies, and without this limit.
                    await call.body()
                except ProblemError as error:
                    return await native(call.exchange.problem(error.problem, "refused"))(scope, receive, send)
                await call.serve(super().handle)
            finally:
                _call.reset(token)

        def get_route_handler(self) -> Callable[[Request], Coroutine[Any, Any, Response]]:
            handler = super().get_route_handler()

            async def postpone_background(request: Request) -> Response:
                # FastAPI runs the tasks before the dependencies commit, so they would delay COMPLETE and the response.
                response = await handler(request)
                if (call := _call.get()) and call.acquired:
                    call.background, response.background = response.background, None
                return response

            return postpone_background

    return IdempotentRoute


def _guard(endpoint: Callable[..., Any]) -> Callable[..., Any]:
    functions = (endpoint, inspect.unwrap(endpoint))
    if any(inspect.isgeneratorfunction(each) or inspect.isasyncgenfunction(each) for each in functions):
        raise TypeError("a covered endpoint cannot be a generator; return a StreamingResponse")

    @wraps(endpoint)
    async def guarded(**arguments: Any) -> Any:
        # Some versions of `include_router` build the route again, and so guard its endpoint twice.
        if (call := _call.get()) and not call.acquired and (answer := await call.enter()):
            return answer
        if inspect.iscoroutinefunction(endpoint):
            return await endpoint(**arguments)
        value = await run_in_threadpool(endpoint, **arguments)
        return await value if inspect.isawaitable(value) else value

    return guarded
