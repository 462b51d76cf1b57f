"""Covers FastAPI routes.

    request ─▶ middleware ─▶ router ─▶ dependencies ─▶ BEGIN ─▶ endpoint ─▶ exit code of dependencies ─▶ COMPLETE

BEGIN follows the dependencies, so no replay can skip authentication or authorization.
"""

import inspect
from collections.abc import Callable, Coroutine, Iterable
from contextvars import ContextVar
from functools import wraps
from typing import Any, SupportsIndex

from fastapi import APIRouter, FastAPI, Request, Response
from fastapi.routing import APIRoute
from starlette.concurrency import run_in_threadpool
from starlette.routing import WebSocketRoute
from starlette.staticfiles import StaticFiles
from starlette.types import Receive, Scope, Send

from ._decorators import module_of, reject_decorators
from ._http._exchange import passes_through
from ._http._problems import METHODS, ProblemError
from .asgi import OperationKey, Policy, Principal, operation_key, storage_key
from .asgi._call import Call, native

__all__ = ["OperationKey", "Policy", "Principal", "idempotent_route", "operation_key", "storage_key"]

_call: ContextVar[Call | None] = ContextVar("idemd.call")


class _CoveredRoute(APIRoute):
    """The base of each class from `idempotent_route`."""


def idempotent_route(policy: Policy) -> type[APIRoute]:
    """Returns a `route_class` for an `APIRouter`. It covers each route that has POST, PUT, PATCH or DELETE."""
    if not isinstance(policy, Policy):
        raise TypeError("idempotent_route needs an idemd.fastapi.Policy")

    class IdempotentRoute(_CoveredRoute):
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
    # Some versions of `include_router` build the route again.
    if module_of(endpoint) == __name__:
        return endpoint
    reject_decorators(endpoint, "authorize in a dependency; the endpoint may call a function with other decorators")
    functions = (endpoint, inspect.unwrap(endpoint))
    if any(inspect.isgeneratorfunction(each) or inspect.isasyncgenfunction(each) for each in functions):
        raise TypeError("a covered endpoint cannot be a generator; return a StreamingResponse")

    @wraps(endpoint)
    async def guarded(**arguments: Any) -> Any:
        if (call := _call.get()) and not call.acquired and (answer := await call.enter()):
            return answer
        if inspect.iscoroutinefunction(endpoint):
            return await endpoint(**arguments)
        value = await run_in_threadpool(endpoint, **arguments)
        return await value if inspect.isawaitable(value) else value

    return guarded


class _CoveredRoutes(list[Any]):
    """The routes of a covered router. FastAPI adds included routers, mounts and plain routes without the class."""

    def append(self, route: Any) -> None:
        super().append(_checked(route))

    def insert(self, index: SupportsIndex, route: Any) -> None:
        super().insert(index, _checked(route))

    def extend(self, routes: Iterable[Any]) -> None:
        super().extend(map(_checked, routes))


def _checked(route: Any) -> Any:
    inner = getattr(route, "original_router", None) or getattr(route, "app", None)
    inner = getattr(inner, "router", inner)
    if (
        isinstance(route, _CoveredRoute | WebSocketRoute)
        or isinstance(inner, StaticFiles)
        or isinstance(getattr(inner, "routes", None), _CoveredRoutes)
        or set(getattr(route, "methods", None) or METHODS).isdisjoint(METHODS)
    ):
        return route
    name = f"the route {route.path!r}" if hasattr(route, "path") else "an included router"
    raise TypeError(
        f"{name} is inside a covered router, but would run unprotected; declare it on an "
        "APIRouter(route_class=idempotent_route(policy)), or move it to a router that is not covered"
    )


class _RouteClassSetter:
    """FastAPI tells a route class nothing about its routers, so this descriptor watches `APIRouter.route_class`."""

    def __set__(self, router: APIRouter, route_class: Any) -> None:
        if isinstance(route_class, type) and issubclass(route_class, _CoveredRoute):
            router.routes = _CoveredRoutes(map(_checked, router.routes))
        elif isinstance(vars(router).get("routes"), _CoveredRoutes):
            router.routes = list(router.routes)
        vars(router)["route_class"] = route_class


class _ApplicationSetter:
    """FastAPI ignores `app.route_class`, and keeps an unknown option in `app.extra` without using it."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, app: FastAPI | None, owner: type) -> Any:
        if app is None or self._name not in vars(app):
            raise AttributeError(self._name)
        return vars(app)[self._name]

    def __set__(self, app: FastAPI, value: Any) -> None:
        route_class = value.get("route_class") if isinstance(value, dict) else value
        if isinstance(route_class, type) and issubclass(route_class, _CoveredRoute):
            raise TypeError("FastAPI ignores the route_class of an application; set app.router.route_class")
        vars(app)[self._name] = value


APIRouter.route_class = _RouteClassSetter()  # type: ignore[assignment]
for _name in ("route_class", "extra"):
    setattr(FastAPI, _name, _ApplicationSetter(_name))
