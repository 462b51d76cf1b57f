"""The wrapper for the application of one route."""

from starlette.applications import Starlette
from starlette.middleware.exceptions import ExceptionMiddleware
from starlette.types import ASGIApp, Receive, Scope, Send

from .._http._exchange import passes_through
from ._call import Call
from ._policy import Policy


class IdempotencyMiddleware:
    """Runs the handler once per Idempotency-Key, and replays its response.

    Pass it in the `middleware` of a Starlette `Route` or `Mount`. It covers every HTTP request that reaches it.
    """

    def __init__(self, app: ASGIApp, policy: Policy) -> None:
        if not isinstance(policy, Policy):
            raise TypeError("IdempotencyMiddleware needs an idemd.asgi.Policy")
        _reject_application(app)
        self.app = app
        self._policy = policy

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        call = Call(self._policy, scope, receive, send) if scope["type"] == "http" else None
        if call is None or passes_through(self._policy, call.head):
            return await self.app(scope, receive, send)

        async def route(scope: Scope, receive: Receive, send: Send) -> None:
            await (await call.enter() or self.app)(scope, receive, send)

        await call.serve(route)


def _reject_application(app: object) -> None:
    while app is not None:
        # `add_middleware` passes a chain that ends in the application's ExceptionMiddleware.
        if isinstance(app, Starlette | ExceptionMiddleware) or type(app).__module__.startswith("fastapi."):
            raise TypeError(
                "IdempotencyMiddleware cannot wrap a whole application, because a replay would skip its authorization; "
                "use Route(..., middleware=[...]) or idemd.fastapi.idempotent_route"
            )
        app = getattr(app, "app", None)
