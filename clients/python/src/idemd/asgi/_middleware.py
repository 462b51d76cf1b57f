"""The wrapper for the application of one route."""

from functools import cache, wraps
from importlib.util import find_spec
from typing import Any

from starlette.routing import Match, Route, Router
from starlette.types import ASGIApp, Receive, Scope, Send

from .._http._exchange import passes_through
from ._call import Call
from ._policy import Policy
from ._setup import CALLS_APPLICATION, check_application


class IdempotencyMiddleware:
    """Runs the handler once per Idempotency-Key, and replays its response.

    Pass it in the `middleware` of a Starlette `Route` or `Mount`. It covers every HTTP request that reaches it.
    """

    def __init__(self, app: ASGIApp, policy: Policy) -> None:
        if not isinstance(policy, Policy):
            raise TypeError("IdempotencyMiddleware needs an idemd.asgi.Policy")
        check_application(app)
        _guard_include_router()
        self.app = app
        self._policy = policy
        self._checked = False

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        call = Call(self._policy, scope, receive, send) if scope["type"] == "http" else None
        if call is None or passes_through(self._policy, call.head):
            return await self.app(scope, receive, send)
        if not self._checked:
            # Only a request tells the endpoint.
            check_application(self.app, scope.get("endpoint"), isinstance(scope.get("route"), Route))
            self._checked = True
        if not _reaches_a_route(self.app, scope):
            # No handler runs. A stored redirect to the path with a slash would block the request that follows it.
            return await self.app(scope, receive, send)

        async def route(scope: Scope, receive: Receive, send: Send) -> None:
            application = scope.get("app")
            await (await call.enter() or self.app)(scope, receive, send)
            # `check_application` cannot see an application that the handler imports or builds.
            if call.acquired and scope.get("app") is not application:
                raise TypeError(CALLS_APPLICATION)

        await call.serve(route)


def _reaches_a_route(app: object, scope: Scope) -> bool:
    while not isinstance(app, Router):
        if (app := getattr(app, "app", None)) is None:
            return True
    for route in app.routes:
        match, child_scope = route.matches(scope)
        if match is Match.FULL:
            return _reaches_a_route(route, {**scope, **child_scope})
    return app.default != app.not_found


@cache
def _guard_include_router() -> None:
    """FastAPI builds a plain route of an included router again, without its middleware. It has no hook for that."""
    if not find_spec("fastapi"):
        return
    from fastapi import APIRouter

    include = APIRouter.include_router

    @wraps(include)
    def include_router(self: Any, router: Any, *args: Any, **kwargs: Any) -> None:
        for route in router.routes:
            app = route if isinstance(route, Route) else None
            while app is not None and not isinstance(app, IdempotencyMiddleware):
                app = getattr(app, "app", None)
            if app is not None and app is not route.endpoint:
                raise TypeError(
                    f"include_router would drop the IdempotencyMiddleware of {route.path!r}; "
                    "use idemd.fastapi.idempotent_route, or mount the router"
                )
        include(self, router, *args, **kwargs)

    APIRouter.include_router = include_router  # type: ignore[method-assign]
