"""Covers a Django or Django REST framework view.

request ─▶ middleware ─▶ login, CSRF ─▶ BEGIN ─▶ view ─▶ commit ─▶ rendering ─▶ COMPLETE
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, partial, wraps
from typing import Any, TypeVar, cast

from asgiref.sync import async_to_sync, iscoroutinefunction
from django.conf import settings
from django.core.exceptions import BadRequest, ImproperlyConfigured, PermissionDenied, SuspiciousOperation
from django.core.handlers.base import BaseHandler
from django.core.handlers.exception import response_for_exception
from django.db import connections, transaction
from django.http import Http404, HttpRequest, HttpResponse, QueryDict, RawPostDataException

from ._http._blocking import BlockingExchange, Policy, ResponseReader, describe_form, read_head
from ._http._exchange import passes_through
from ._http._keys import OperationKey, Principal, operation_in, storage_key
from ._http._problems import METHODS
from ._http._request import Head
from ._http._response import NO_BODY, Response

__all__ = ["OperationKey", "Policy", "Principal", "idempotent", "operation_key", "storage_key"]

View = TypeVar("View", bound=Callable[..., Any])


def operation_key(request: HttpRequest) -> OperationKey:
    """Returns the request's operation. Raises `LookupError` if the request is not covered."""
    return operation_in(request.META)


def idempotent(policy: Policy) -> Callable[[View], View]:
    """Decorates a view function, below its login decorators, or a view class."""
    if not isinstance(policy, Policy):
        raise TypeError("idempotent needs an idemd.django.Policy")

    def decorate(view: View) -> View:
        if iscoroutinefunction(view) or getattr(view, "view_is_async", False):
            raise TypeError("idempotent cannot cover an async view; define the view with def")
        if isinstance(view, type):
            return cast(View, _cover_class(policy, view))
        return cast(View, _cover_function(policy, view, _exempt_databases(view)))

    return decorate


def _cover_class(policy: Policy, view_class: Any) -> Any:
    """Covers the handlers and not `dispatch`, because mixins and REST framework authorize in `dispatch`."""
    if hasattr(view_class, "_idempotent"):
        raise TypeError(f"{view_class.__name__} is already covered through a base class; remove one idempotent")
    view_class._idempotent = True
    inner, exempt = view_class.dispatch, _exempt_databases(view_class.dispatch)

    @wraps(inner)
    def dispatch(self: Any, request: Any, *args: Any, **kwargs: Any) -> Any:
        name = request.method.lower()
        if request.method in METHODS and hasattr(self, name) and not passes_through(policy, _head(policy, request)):
            setattr(self, name, _cover_function(policy, getattr(self, name), exempt))
            return inner(self, request, *args, **kwargs)
        with _atomic_requests(exempt):
            return inner(self, request, *args, **kwargs)

    view_class.dispatch = _without_atomic_requests(dispatch)
    return view_class


def _cover_function(policy: Policy, view: Callable[..., Any], exempt: Collection[str]) -> Any:
    # `login_required` and `permission_required` set `login_url`. `as_view` sets `view_class` or `cls`.
    if (
        any(hasattr(view, name) for name in ("login_url", "view_class", "cls"))
        or getattr(view, "__name__", "") == "dispatch"
    ):
        raise TypeError(
            "a replay would skip this view's authorization; "
            "put idempotent on the view class, or below login_required, permission_required and api_view"
        )

    @wraps(view)
    def covered(request: Any, *args: Any, **kwargs: Any) -> Any:
        head = _head(policy, request)
        if passes_through(policy, head):
            with _atomic_requests(exempt):
                return view(request, *args, **kwargs)
        _reject_open_transactions()
        exchange = BlockingExchange(policy, head, _read_response)
        if answer := exchange.begin(request, _read_body):
            return _native(answer)
        failed = True
        try:
            try:
                with _atomic_requests(exempt):
                    response = view(request, *args, **kwargs)
                failed = response is None
            except Exception as error:
                response = _handle_exception(request, error)
                failed = response.status_code >= 500
        finally:
            if failed:
                exchange.fail()
        if failed:
            return response
        if getattr(response, "is_rendered", True):
            return _complete(exchange, response)
        # Django renders the response later, after `process_template_response` and content negotiation.
        response.add_post_render_callback(partial(_complete, exchange))
        return response

    return _without_atomic_requests(covered)


def _exempt_databases(view: object) -> Collection[str]:
    return frozenset(getattr(view, "_non_atomic_requests", ()))


def _without_atomic_requests(view: Any) -> Any:
    # `non_atomic_requests` would change the inner view's set, which `wraps` shares.
    view._non_atomic_requests = set(connections)
    return view


@contextmanager
def _atomic_requests(exempt: Collection[str]) -> Iterator[None]:
    """Opens the transactions that Django would have opened around the view."""
    with ExitStack() as stack:
        for alias in reversed(list(connections)):
            if connections.settings[alias]["ATOMIC_REQUESTS"] and alias not in exempt:
                stack.enter_context(transaction.atomic(alias))
        yield


def _reject_open_transactions() -> None:
    for connection in connections.all(initialized_only=True):
        if connection.in_atomic_block:
            try:
                # A durable block accepts only the transaction of a TestCase around it.
                with transaction.atomic(connection.alias, durable=True):
                    pass
            except RuntimeError:
                raise ImproperlyConfigured(
                    f"a transaction on the database {connection.alias!r} would commit after the response is stored; "
                    "put idempotent on the view class, or non_atomic_requests on the outermost view"
                ) from None


def _handle_exception(request: Any, error: Exception) -> Any:
    """Returns the response that the framework would send for an expected exception. Raises any other exception."""
    if context := getattr(request, "parser_context", None):
        return context["view"].handle_exception(error)
    if not isinstance(error, Http404 | PermissionDenied | BadRequest | SuspiciousOperation):
        raise error
    handler = _handler(tuple(settings.MIDDLEWARE))
    return handler.process_exception_by_middleware(error, request) or response_for_exception(request, error)


@cache
def _handler(middleware: tuple[str, ...]) -> BaseHandler:
    """A view cannot reach Django's own handler, which has the `process_exception` hooks."""
    handler = BaseHandler()
    handler.load_middleware()
    return handler


def _head(policy: Policy, request: Any) -> Head:
    return read_head(policy, request.META, request.path, getattr(request, "scope", {}).get("raw_path"))


def _read_body(request: Any, head: Head, limit: int) -> bytes:
    try:
        return head.check_body(request.body, limit)
    except RawPostDataException:
        if not hasattr(request, "parser_context") and not request.POST and not request.FILES:
            raise
        fields = getattr(request, "data", request.POST)
        if isinstance(fields, QueryDict):
            fields = list(fields.lists())
        return describe_form(fields, request.FILES.lists(), limit)


def _read_response(policy: Policy, response: Any) -> Response:
    reader = ResponseReader(policy, response.status_code, response.items())

    async def read_async() -> None:
        async for chunk in response:
            reader.add_streamed(chunk)

    if not response.streaming:
        reader.add(response.content)
    elif response.is_async:
        async_to_sync(read_async)()
    else:
        for chunk in response:
            reader.add_streamed(chunk)
    return reader.result()


def _complete(exchange: BlockingExchange, response: Any) -> Any:
    result = exchange.complete(response)
    if isinstance(result, Response):
        replacement = _native(result)
    elif response.streaming:
        replacement = HttpResponse(result, status=response.status_code, headers=response.headers)
        replacement.cookies = response.cookies
    else:
        return response
    # `response.close()` would also send `request_finished`, which closes the database connections too early.
    cast(Any, replacement)._resource_closers += response._resource_closers
    return replacement


def _native(response: Response) -> HttpResponse:
    result = HttpResponse(response.body)
    result.status_code = response.status
    del result["Content-Type"]
    for name, value in ((name.decode(), value.decode("latin-1")) for name, value in response.headers):
        result[name] = f"{result[name]}, {value}" if name in result else value
    if response.status not in NO_BODY:
        result["Content-Length"] = len(response.body)
    return result
