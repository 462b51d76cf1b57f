"""Covers FastAPI routes.

    request ─▶ middleware ─▶ router ─▶ dependencies ─▶ BEGIN ─▶ endpoint ─▶ exit code of dependencies ─▶ COMPLETE

BEGIN follows the dependencies, so no replay can skip authentication or authorization.
"""

import inspect
from collections.abc import Callable, Coroutine, Iterator
from contextlib import suppress
from contextvars import ContextVar
from functools import wraps
from typing import Any

from fastapi import Depends, Request, Response
from fastapi.routing import APIRoute
from starlette.types import Receive, Scope, Send

from ._errors import InvalidError
from ._http._exchange import pass_through
from ._http._problems import ProblemError
from ._included_routers import ProtectedRoute, is_writing, watch_inclusions
from .asgi import AbandonedRequest, OperationKey, Policy, Principal, operation_key, storage_key
from .asgi._call import Call, call_handler, native
from .asgi._requires import refuse_requires

__all__ = [
    "AbandonedRequest",
    "OperationKey",
    "Policy",
    "Principal",
    "idempotent_route",
    "operation_key",
    "storage_key",
]

_call: ContextVar[Call | None] = ContextVar("idemd.call", default=None)


def idempotent_route(policy: Policy) -> type[APIRoute]:
    """Returns a `route_class` for an `APIRouter`. It covers each route that has POST, PUT, PATCH or DELETE.

    A router that is included in that router needs such a class too, or `include_router` refuses those routes.
    """
    if not isinstance(policy, Policy):
        raise InvalidError("idempotent_route needs an idemd.fastapi.Policy")
    watch_inclusions()

    class IdempotentRoute(ProtectedRoute):
        def __init__(self, path: str, endpoint: Callable[..., Any], **options: Any) -> None:
            self._covered = is_writing(options.get("methods"))
            if self._covered:
                endpoint = _cover(endpoint)
                options["dependencies"] = [*(options.get("dependencies") or ()), Depends(_share_headers)]
            super().__init__(path, endpoint, **options)
            if self._covered:
                _document_key(self, policy)

        async def handle(self, scope: Scope, receive: Receive, send: Send) -> None:
            call = Call(policy, scope, receive, send)
            covered = self._covered and scope["method"] in (self.methods or ()) and not pass_through(policy, call.head)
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

            async def observe(request: Request) -> Response:
                call = _call.get()
                try:
                    response = await handler(request)
                except Exception:
                    if call:
                        call.exchange.failed = True
                    raise
                if call and call.acquired:
                    call.expected_status = response.status_code
                    # FastAPI runs the tasks before the dependencies commit, so they would delay COMPLETE.
                    call.background, response.background = response.background, None
                return response

            return observe

    return IdempotentRoute


def _document_key(route: APIRoute, policy: Policy) -> None:
    """Adds the header to OpenAPI. As a parameter of the route, a missing key would get FastAPI's 422 instead of 400."""
    extra = route.openapi_extra or {}
    parameters = extra.get("parameters", [])
    # OpenAPI forbids a second entry. The application may have its own, or `include_router` builds the route again.
    names = [*_header_names(route.dependant), *(each["name"] for each in parameters if each.get("in") == "header")]
    if policy.key_header.lower() not in map(str.lower, names):
        header = {
            "name": policy.key_header,
            "in": "header",
            "required": policy.key_required,
            "description": "A unique key for this operation, such as a UUID. Send the same key with each retry.",
            "schema": {"type": "string", "minLength": 1, "maxLength": 255},
        }
        route.openapi_extra = {**extra, "parameters": [*parameters, header]}


def _header_names(dependant: Any) -> Iterator[str]:
    yield from (each.alias for each in dependant.header_params)
    for each in dependant.dependencies:
        yield from _header_names(each)


async def _share_headers(response: Response) -> None:
    """All dependencies get this one response. FastAPI drops its headers if the endpoint returns another response."""
    if call := _call.get():
        call.outside_headers = response.raw_headers


def _cover(endpoint: Callable[..., Any]) -> Callable[..., Any]:
    """Some versions of `include_router` build the route again. The inner wrapper then finds the record acquired."""
    functions = (endpoint, inspect.unwrap(endpoint))
    if any(inspect.isgeneratorfunction(each) or inspect.isasyncgenfunction(each) for each in functions):
        raise InvalidError("a protected endpoint cannot be a generator; return a StreamingResponse")
    refuse_requires(endpoint, "a dependency")

    # A `def` wrapper would hold a thread of the pool during BEGIN. Callbacks that need that pool would then deadlock.
    @wraps(endpoint)
    async def covered_endpoint(**arguments: Any) -> Any:
        call = _call.get()
        if call is None:
            return await call_handler(endpoint, **arguments)
        if call.acquired:
            return await call.run_endpoint(endpoint, arguments)
        if answer := await call.enter():
            return answer
        try:
            return await call.run_endpoint(endpoint, arguments)
        except Exception as error:
            if (cause := call.handler_raised(error)) is error:
                raise
            raise cause from cause.__cause__

    # Older versions of FastAPI would evaluate the endpoint's quoted annotations in this module.
    with suppress(NameError):
        vars(covered_endpoint)["__signature__"] = inspect.signature(endpoint, eval_str=True)
    return covered_endpoint
