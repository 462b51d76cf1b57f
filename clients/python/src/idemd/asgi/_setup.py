"""Rejects set-ups in which a replay would skip authorization between the middleware and an endpoint."""

import dis
import inspect
from collections.abc import Iterator
from functools import partial
from typing import Any

from starlette.applications import Starlette
from starlette.endpoints import HTTPEndpoint
from starlette.middleware.exceptions import ExceptionMiddleware
from starlette.middleware.gzip import GZipMiddleware
from starlette.responses import Response
from starlette.routing import Route, Router, WebSocketRoute
from starlette.staticfiles import StaticFiles

from .._decorators import layers, module_of, references, reject_decorators
from .._http._problems import METHODS

_ADVICE = "authorize in a middleware before IdempotencyMiddleware, or in principal"
CALLS_APPLICATION = (
    "a replay would skip the covered handler, which calls another application, and any authorization in it; "
    "cover the routes of that application instead"
)
_FRAMEWORKS = ("a2wsgi.", "asgiref.wsgi.", "channels.", "django.core.handlers.", "falcon.", "litestar.", "quart.")
_ROUTING = ("add_route", "router", "routes", "url_map", "wsgi_app", "wsgi_application")


def check_application(app: object, endpoint: object = None, in_route: bool = True) -> None:
    """`endpoint` belongs to the route that has `app`, if the route is known. `in_route` is false outside a `Route`."""
    middleware = None
    while not isinstance(app, Router) and not _is_whole(app) and hasattr(app, "app"):
        if not isinstance(app, GZipMiddleware) and type(app).__name__ != "RequestBodyLimitMiddleware":
            middleware = middleware or app
        app = app.app
    # Outside a route, an object of an unknown class can only be an application.
    known = inspect.isfunction(next(layers(app), None)) and not inspect.ismethod(app)
    known = known or app is endpoint or isinstance(app, Router | Response | StaticFiles)
    if _is_whole(app) or not (in_route or known):
        raise TypeError(
            "IdempotencyMiddleware cannot wrap a whole application, because a replay would skip its authorization; "
            "use Route(..., middleware=[...]), idemd.fastapi.idempotent_route, idemd.django or idemd.flask"
        )
    if isinstance(app, Router):
        if app.middleware_stack != app.app:
            middleware = app.middleware_stack
    elif inspect.isroutine(endpoint) and app is not endpoint and app.__module__ != "starlette.routing":
        middleware = app
    elif module_of(app) != "starlette.routing" and _reaches_application(app):
        raise TypeError(CALLS_APPLICATION)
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
                inner = getattr(route, "app", None)
                check_application(inner, getattr(route, "endpoint", None), isinstance(route, Route))
    elif isinstance(endpoint, type):
        if issubclass(endpoint, HTTPEndpoint) and endpoint.dispatch is not HTTPEndpoint.dispatch:
            raise TypeError(f"a replay would skip {endpoint.__name__}.dispatch, and any authorization in it; {_ADVICE}")
        for name in ("dispatch", *METHODS):
            reject_decorators(getattr(endpoint, name.lower(), None), _ADVICE)
    else:
        reject_decorators(endpoint, _ADVICE)


def _reaches_application(app: object) -> bool:
    found, seen = [app], set()
    for each in found:
        if id(each) not in seen:
            seen.add(id(each))
            if isinstance(each, Router) or (callable(each) and _is_whole(each)):
                return True
            found += _uses(each)
    return False


def _uses(value: Any) -> Iterator[object]:
    """Yields what a call of `value` may call. A function that reads `app.state.pool` does not use `app`."""
    if isinstance(value, dict | list | tuple):
        yield from list(value.values() if isinstance(value, dict) else value)
    elif isinstance(value, partial):
        yield value.func, value.args, value.keywords
    elif inspect.isfunction(value):
        yield value.__defaults__, value.__kwdefaults__
        names = value.__globals__ | dict(zip(value.__code__.co_freevars, references(value), strict=True))
        codes, loaded = [value.__code__], None
        for step in (step for code in codes for step in dis.get_instructions(code)):
            if step.opname in ("LOAD_ATTR", "LOAD_METHOD"):
                loaded = inspect.getattr_static(loaded, step.argval, None)
                continue
            yield loaded
            loaded = names.get(step.argval) if step.opname in ("LOAD_GLOBAL", "LOAD_DEREF") else None
            if inspect.iscode(step.argval):
                codes.append(step.argval)
    elif inspect.ismethod(value):
        yield value.__func__, *references(value.__self__)
    elif callable(value) and not isinstance(value, type):
        yield type(value).__call__, *references(value)


def _is_whole(app: object) -> bool:
    # `add_middleware` passes a chain that ends in the application's ExceptionMiddleware.
    if isinstance(app, Starlette | ExceptionMiddleware) or type(app).__module__.startswith("fastapi."):
        return True
    if inspect.ismethod(app):
        app = app.__self__
    if not callable(app) or isinstance(app, type | Router):
        return False
    return any(f"{each.__module__}.".startswith(_FRAMEWORKS) for each in type(app).__mro__) or any(
        inspect.getattr_static(app, name, None) is not None for name in _ROUTING
    )
