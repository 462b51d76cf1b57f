"""The wrapper for the application of one route."""

from collections.abc import Callable
from typing import Any

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware.exceptions import ExceptionMiddleware
from starlette.requests import Request
from starlette.types import ASGIApp, Receive, Scope, Send

from .._errors import InvalidError
from .._http._exchange import pass_through
from ._call import Call, call_handler
from ._policy import Policy
from ._requires import refuse_requires


class IdempotencyMiddleware:
    """Runs the handler once per Idempotency-Key, and replays its response.

    Pass it in the `middleware` of a Starlette `Route`. It covers every HTTP request that reaches it.
    """

    def __init__(self, app: ASGIApp, policy: Policy) -> None:
        if not isinstance(policy, Policy):
            raise InvalidError("IdempotencyMiddleware needs an idemd.asgi.Policy")
        # `add_middleware` passes the application's ExceptionMiddleware.
        if isinstance(app, Starlette | ExceptionMiddleware):
            raise InvalidError(
                "IdempotencyMiddleware cannot wrap a whole application, because it would store every rendered error; "
                "use Route(..., middleware=[...]) or idemd.fastapi.idempotent_route"
            )
        refuse_requires(app, "an earlier middleware")
        self.app = app
        self._policy = policy

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        call = Call(self._policy, scope, receive, send) if scope["type"] == "http" else None
        if call is None or pass_through(self._policy, call.head):
            return await self.app(scope, receive, send)

        async def handler(scope: Scope, receive: Receive, send: Send) -> None:
            try:
                await self.app(scope, receive, send)
            except Exception as error:
                if (cause := call.handler_raised(error)) is error:
                    raise
                raise cause from cause.__cause__

        async def route(scope: Scope, receive: Receive, send: Send) -> None:
            app = await call.enter() or _with_error_handlers(handler, scope.get("app"), call)
            await app(scope, receive, send)

        await call.serve(route)


def _with_error_handlers(handler: ASGIApp, application: object, call: Call) -> ASGIApp:
    """Starlette renders an error inside the route, so only an error handler can tell it from a returned response."""
    if not isinstance(application, Starlette):
        return handler

    def observed(render: Callable[..., Any]) -> Callable[..., Any]:
        async def observe(request: Request, error: Exception) -> Any:
            call.handler_raised(error)
            return await call_handler(render, request, error)

        return observe

    middleware = ExceptionMiddleware(handler)
    for kind, render in {HTTPException: middleware.http_exception, **application.exception_handlers}.items():
        # Starlette calls these two handlers outside all middleware.
        if kind not in (500, Exception):
            middleware.add_exception_handler(kind, observed(render))
    return middleware
