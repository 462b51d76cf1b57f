"""Covers a view of Django, Django REST framework or Django Ninja.

    request ─▶ middleware ─▶ login, CSRF ─▶ BEGIN ─▶ view ─▶ commit, rendering, error handlers ─▶ COMPLETE

The decorator sends BEGIN. Django commits and renders outside every decorator, so a middleware sends COMPLETE.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from contextvars import copy_context
from dataclasses import dataclass
from functools import partial, wraps
from typing import Any, cast

from asgiref.sync import async_to_sync, iscoroutinefunction, markcoroutinefunction, sync_to_async
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import got_request_exception
from django.db import connections, transaction
from django.http import HttpRequest, HttpResponse, QueryDict, RawPostDataException

from ._errors import InvalidError
from ._guards import has_guard
from ._http._blocking import (
    SECOND_CALL,
    BlockingCall,
    Policy,
    ResponseReader,
    describe_form,
    plain_bytes,
    read_head,
    replace_headers,
)
from ._http._exchange import pass_through
from ._http._keys import AbandonedRequest, OperationKey, Principal, operation_in, storage_key
from ._http._problems import METHODS, Problem, ProblemError
from ._http._request import Head
from ._http._response import Response
from ._rest_framework import parsed_data, response_with_data, view_of

__all__ = [
    "AbandonedRequest",
    "IdempotencyMiddleware",
    "OperationKey",
    "Policy",
    "Principal",
    "idempotent",
    "operation_key",
    "storage_key",
]


def operation_key(request: HttpRequest) -> OperationKey:
    """Returns the request's operation. Raises `LookupError` if the request is not covered."""
    return operation_in(request.META)


def idempotent[View: Callable[..., Any]](policy: Policy) -> Callable[[View], View]:
    """Decorates a view function, below authorization, or a view class. It needs `IdempotencyMiddleware`."""
    if not isinstance(policy, Policy):
        raise InvalidError("idempotent needs an idemd.django.Policy")

    def decorate(view: View) -> View:
        if iscoroutinefunction(view) or getattr(view, "view_is_async", False):
            raise InvalidError("idempotent cannot protect an async view; define the view with def")
        # REST framework's `as_view` and `api_view` set `cls`.
        if hasattr(getattr(view, "cls", None), "permission_classes"):
            raise InvalidError(
                "a replay would skip this view's permission classes; put idempotent on the class, or below api_view"
            )
        if has_guard(view, "django.contrib.auth.decorators"):
            raise InvalidError(
                "a replay would skip this view's check of the user; "
                "put idempotent below login_required, permission_required and user_passes_test"
            )
        return cast(View, _cover_class(policy, view) if isinstance(view, type) else _cover_function(policy, view))

    return decorate


@dataclass
class _Link:
    """Connects the middleware with the covered view of one request."""

    request: HttpRequest
    open_transaction: str | None = None
    """The database on which an outer middleware has opened a transaction."""
    call: _Call | None = None
    is_cancelled: bool = False


def _link_of(request: object) -> _Link | None:
    """The request of REST framework forwards this lookup to Django's request."""
    return getattr(request, "idemd_link", None)


class IdempotencyMiddleware:
    """Stores the responses of covered views, and does not change other requests. List it last in `MIDDLEWARE`."""

    sync_capable = async_capable = True

    def __init__(self, get_response: Callable[[HttpRequest], Any]) -> None:
        self._get_response = get_response
        self._is_async = iscoroutinefunction(get_response)
        if self._is_async:
            markcoroutinefunction(self)

    def __call__(self, request: Any) -> Any:
        link = request.idemd_link = _Link(request)
        if self._is_async:
            return self._outlast_disconnect(link) if request.method in METHODS else self._respond(link)
        link.open_transaction = _open_transaction()
        try:
            response = self._get_response(request)
            return link.call.finish(response) if link.call else response
        finally:
            if link.call:
                link.call.close()

    def process_exception(self, request: HttpRequest, exception: Exception) -> None:
        if (link := _link_of(request)) and link.call:
            link.call.note_error()

    async def _outlast_disconnect(self, link: _Link) -> Any:
        """Django cancels a request when its client disconnects. A covered view must still reach COMPLETE."""
        context = copy_context()
        task = asyncio.create_task(self._respond(link), context=context)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            link.is_cancelled = True
            if not link.call:
                task.cancel()
            await asyncio.wait([task])
            raise
        finally:
            # Outer middleware reads what the view has set, such as the active language.
            for variable, value in context.items():
                variable.set(value)

    async def _respond(self, link: _Link) -> Any:
        if link.request.method in METHODS:
            link.open_transaction = await sync_to_async(_open_transaction)()
        try:
            response = await self._get_response(link.request)
            return await sync_to_async(link.call.finish)(response) if link.call else response
        finally:
            if link.call:
                await sync_to_async(link.call.close)()


def _on_unhandled_error(request: object = None, **_: object) -> None:
    if (link := _link_of(request)) and link.call:
        link.call.note_crash()


got_request_exception.connect(_on_unhandled_error)


def _transactions() -> dict[str, bool]:
    """Returns the databases that are in an atomic block, and for each, whether Django will roll that block back."""
    found = {}
    for connection in connections.all(initialized_only=True):
        with suppress(transaction.TransactionManagementError):
            found[connection.alias] = transaction.get_rollback(connection.alias)
    return found


def _open_transaction() -> str | None:
    for alias in _transactions():
        try:
            # A durable block accepts only the transaction of a TestCase around it.
            with transaction.atomic(alias, savepoint=False, durable=True):
                pass
        except RuntimeError:
            return alias
    return None


def _cover_class(policy: Policy, view_class: Any) -> Any:
    """Covers the handlers and not `dispatch`, because mixins and REST framework authorize in `dispatch`."""
    if not hasattr(view_class, "dispatch"):
        raise InvalidError(f"{view_class.__name__} is not a Django view class; decorate a view function or a View")
    own = vars(view_class).get("dispatch")

    @wraps(view_class.dispatch)
    def dispatch(self: Any, request: Any, *args: Any, **kwargs: Any) -> Any:
        # A view set has its handlers only on the instance.
        for name in (each.lower() for each in METHODS if hasattr(self, each.lower())):
            setattr(self, name, _cover_handler(policy, getattr(self, name)))
        # A subclass may have a mixin after this class, so only the instance tells the next `dispatch`.
        inner = own.__get__(self) if own else super(view_class, self).dispatch
        return inner(request, *args, **kwargs)

    view_class.dispatch = dispatch
    return view_class


def _cover_handler(policy: Policy, handler: Callable[..., Any]) -> Callable[..., Any]:
    covered = _cover_function(policy, handler)

    @wraps(handler)
    def choose(request: Any, *args: Any, **kwargs: Any) -> Any:
        # A handler may call another one, as the `put` of Django's form views does.
        is_inside = (link := _link_of(request)) and link.call and link.call.is_in_view
        return (handler if is_inside or request.method not in METHODS else covered)(request, *args, **kwargs)

    return choose


def _cover_function(policy: Policy, view: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(view)
    def covered(request: Any, *args: Any, **kwargs: Any) -> Any:
        if not hasattr(request, "META"):
            raise InvalidError("idempotent is on a method; decorate the class, or use method_decorator")
        route = "/" + request.resolver_match.route.removeprefix("^") if request.resolver_match else ""
        head = read_head(policy, request.META, route, request.path, getattr(request, "scope", {}).get("raw_path"))
        if pass_through(policy, head):
            return view(request, *args, **kwargs)
        link = _checked_link(request)
        call = link.call = _Call(policy, head)
        call.rest_view = view_of(request)
        # The middleware sets this flag before it reads `link.call`, so either it waits or the view does not run.
        if link.is_cancelled:
            return HttpResponse(status=503)

        def run() -> Any:
            call.is_in_view = True
            try:
                with plain_bytes(request.META, partial(delattr, link.request, "headers")):
                    return view(request, *args, **kwargs)
            finally:
                call.is_in_view = False
                # After a database error that the view has caught, Django rolls back without an exception.
                call.is_rolled_back = any(_transactions().values())

        return call.run(request, run)

    return covered


def _checked_link(request: object) -> _Link:
    if (link := _link_of(request)) is None:
        raise ImproperlyConfigured('a covered view needs "idemd.django.IdempotencyMiddleware" last in MIDDLEWARE')
    if link.open_transaction:
        raise ImproperlyConfigured(
            f"a transaction on the database {link.open_transaction!r} would commit after the response is stored; "
            "use ATOMIC_REQUESTS, or list the middleware that opens it after IdempotencyMiddleware"
        )
    if link.call and not link.call.release_for_retry():
        raise ImproperlyConfigured(SECOND_CALL)
    return link


class _Call(BlockingCall):
    rest_view: Any = None
    is_in_view = False

    def read_body(self, request: Any, head: Head, limit: int) -> bytes:
        with suppress(RawPostDataException):
            return head.check_body(request.body, limit)
        fields = None
        with suppress(RawPostDataException):
            if self.rest_view:
                fields = parsed_data(request)
            elif request.POST or request.FILES:
                fields = request.POST
        if fields is None:
            raise ProblemError(Problem.BODY_READ)
        if isinstance(fields, QueryDict):
            fields = list(fields.lists())
        return describe_form(fields, request.FILES.lists(), limit)

    def read_response(self, policy: Policy, response: Any) -> Response:
        # Only the response of a resolver can still need rendering.
        if not getattr(response, "is_rendered", True):
            if self.rest_view:
                response = self.rest_view.finalize_response(self.rest_view.request, response)
            response = response.render()
        reader = ResponseReader(policy, response.status_code, response.items())
        if not response.streaming:
            reader.add(response.content)
            return reader.result()

        async def read_async() -> None:
            async for chunk in response:
                reader.add_streamed(chunk)

        if response.is_async:
            async_to_sync(read_async)()
        else:
            for chunk in response:
                reader.add_streamed(chunk)
        result = reader.result()
        _set_body(response, result.body)
        return result

    def status_of(self, value: Any) -> int | None:
        # Ninja accepts a pair of a status and data.
        status = value[0] if isinstance(value, tuple) and value else getattr(value, "status_code", None)
        return status if isinstance(status, int) else None

    def native(self, answer: Response) -> Any:
        response = response_with_data(answer) if self.rest_view else None
        return self.overwrite(HttpResponse() if response is None else response, answer)

    def overwrite(self, response: Any, answer: Response) -> Any:
        response.status_code = answer.status
        _set_body(response, answer.body)
        replace_headers(response.headers, answer)
        # A middleware may render the data again, with another length.
        if hasattr(response, "data"):
            del response["Content-Length"]
        return response

    def discard(self, response: Any, problem: Response) -> Any:
        # Only a stream has resources, which Django frees after it has sent that same object.
        if not response.streaming:
            return self.overwrite(HttpResponse(), problem)
        response.cookies.clear()
        return super().discard(response, problem)


def _set_body(response: Any, body: bytes) -> None:
    async def chunks() -> AsyncIterator[bytes]:
        yield body

    if response.streaming:
        response.streaming_content = chunks() if response.is_async else [body]
    else:
        response.content = body
