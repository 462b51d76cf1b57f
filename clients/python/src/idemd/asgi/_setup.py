"""Rejects set-ups in which a replay would skip authorization between the middleware and an endpoint."""

import inspect

from starlette.applications import Starlette
from starlette.middleware.exceptions import ExceptionMiddleware
from starlette.middleware.gzip import GZipMiddleware
from starlette.routing import Router, WebSocketRoute

from .._decorators import references, reject_decorators
from .._http._problems import METHODS

_ADVICE = "authorize in a middleware before IdempotencyMiddleware, or in principal"


def check_application(app: object, endpoint: object = None) -> None:
    """`endpoint` is the endpoint of the route that has `app`, if the route is known."""
    middleware = None
    while not isinstance(app, Router) and not _is_whole(app) and hasattr(app, "app"):
        if not isinstance(app, GZipMiddleware) and type(app).__name__ != "RequestBodyLimitMiddleware":
            middleware = middleware or app
        app = app.app
    if _is_whole(app):
        raise TypeError(
            "IdempotencyMiddleware cannot wrap a whole application, because a replay would skip its authorization; "
            "use Route(..., middleware=[...]) or idemd.fastapi.idempotent_route"
        )
    if isinstance(app, Router):
        if app.middleware_stack != app.app:
            middleware = app.middleware_stack
    elif (inspect.isroutine(endpoint) and app is not endpoint and app.__module__ != "starlette.routing") or any(
        isinstance(each, Router) or _is_whole(each) for each in references(app)
    ):
        middleware = app
    if middleware:
        name = getattr(middleware, "__qualname__", type(middleware).__name__)
        raise TypeError(
            f"a replay would skip the middleware {name}, and any authorization in it; "
            "give each route one IdempotencyMiddleware, as its last middleware"
        )
    if isinstance(app, Router):
        for route in app.routes:
            if type(route).__module__.startswith("fastapi.") or hasattr(route, "dependant"):
                raise TypeError("a replay would skip the dependencies of a route; use idemd.fastapi.idempotent_route")
            if not isinstance(route, WebSocketRoute):
                check_application(getattr(route, "app", None), getattr(route, "endpoint", None))
    elif isinstance(endpoint, type):
        for name in ("dispatch", *METHODS):
            reject_decorators(getattr(endpoint, name.lower(), None), _ADVICE)
    else:
        reject_decorators(endpoint, _ADVICE)


def _is_whole(app: object) -> bool:
    # `add_middleware` passes a chain that ends in the application's ExceptionMiddleware.
    return isinstance(app, Starlette | ExceptionMiddleware) or type(app).__module__.startswith("fastapi.")
