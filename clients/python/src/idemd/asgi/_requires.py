"""Refuses a protected endpoint that Starlette's `requires` guards."""

import inspect
from collections.abc import Iterable

from starlette.endpoints import HTTPEndpoint
from starlette.routing import Mount, Route, Router

from .._errors import InvalidError
from .._guards import has_guard, is_function_of, own_attribute
from .._http._problems import METHODS


def refuse_requires(target: object, outside: str) -> None:
    """Takes an endpoint or the application of a route. `outside` names the place for authorization."""
    if has_guard(target, "starlette.authentication", _parts):
        raise InvalidError(
            "a replay would skip the endpoint's @requires, and reach a user who has lost the permission; "
            f"check the scopes in {outside} instead"
        )


def _parts(value: object) -> Iterable[object]:
    if isinstance(value, type) and issubclass(value, HTTPEndpoint):
        return [getattr(value, method.lower(), None) for method in METHODS]
    if isinstance(value, Router):
        return [each for each in value.routes if isinstance(each, Mount) or _may_be_covered(each)]
    # A route's application has its endpoint only in a closure.
    if inspect.isfunction(value) and is_function_of(value, "starlette.routing"):
        return filter(callable, inspect.getclosurevars(value).nonlocals.values())
    # A route or an inner middleware.
    return [own_attribute(value, "app")]


def _may_be_covered(route: object) -> bool:
    return isinstance(route, Route) and (route.methods is None or not route.methods.isdisjoint(METHODS))
