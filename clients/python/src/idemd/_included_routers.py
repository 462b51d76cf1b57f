"""Refuses an unprotected route in a FastAPI router that a protected router includes.

Such a route looks protected, but keeps the route class of its own router, and would run for every retry. FastAPI tells
a route class nothing about an inclusion, so this module wraps `APIRouter.include_router`. The wrapper does nothing
unless the including router is protected, or is itself included in a protected one.
"""

from collections.abc import Callable, Iterable
from functools import cache, wraps
from typing import Any

from fastapi import APIRouter
from fastapi.routing import APIRoute

from ._errors import InvalidError
from ._http._problems import METHODS


class ProtectedRoute(APIRoute):
    """The base of each class that `idempotent_route` returns."""


class _ReadingRoute(APIRoute):
    """The route class of an included router. Newer versions of FastAPI also serve the routes that it gets later."""

    def __init__(self, path: str, endpoint: Callable[..., Any], **options: Any) -> None:
        _refuse_if_writing(path, options.get("methods"))
        super().__init__(path, endpoint, **options)


def is_writing(methods: Iterable[str] | None) -> bool:
    return any(method.upper() in METHODS for method in methods or ())


@cache
def watch_inclusions() -> None:
    """Wraps the method once, when the application creates its first protected route class."""
    include_router = APIRouter.include_router

    @wraps(include_router)
    def checked(self: APIRouter, router: APIRouter, **options: Any) -> None:
        if issubclass(self.route_class, ProtectedRoute | _ReadingRoute):
            _check(router)
        include_router(self, router, **options)

    APIRouter.include_router = checked  # type: ignore[method-assign]


def _check(router: APIRouter) -> None:
    for route in router.routes:
        # Older versions of FastAPI copy the routes of an included router, and newer ones refer to that router.
        if inner := getattr(route, "original_router", None):
            _check(inner)
        elif isinstance(route, APIRoute) and not isinstance(route, ProtectedRoute):
            _refuse_if_writing(route.path, route.methods)
    if not issubclass(router.route_class, ProtectedRoute | _ReadingRoute):
        router.route_class = type(router.route_class.__name__, (_ReadingRoute, router.route_class), {})


def _refuse_if_writing(path: str, methods: Iterable[str] | None) -> None:
    if is_writing(methods):
        raise InvalidError(
            f"the route {path!r} would run for every retry, although a protected router includes its router; "
            "give its own router route_class=idempotent_route(policy), or include that router in an unprotected one"
        )
