"""Covers a view of Django, Django REST framework or Django Ninja.

request ─▶ middleware ─▶ login, CSRF ─▶ BEGIN ─▶ view ─▶ commit ─▶ rendering ─▶ COMPLETE
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, partial, wraps
from types import FrameType, SimpleNamespace
from typing import Any, TypeVar, cast

from asgiref.sync import async_to_sync, iscoroutinefunction
from django.conf import settings
from django.core.exceptions import BadRequest, ImproperlyConfigured, PermissionDenied, SuspiciousOperation
from django.core.handlers.base import BaseHandler
from django.core.handlers.exception import response_for_exception
from django.db import connections, transaction
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseBase, QueryDict, RawPostDataException

from ._decorators import calling_frames, layers, module_of, reject_decorators, serializer_raised
from ._django_checks import check_dispatch, passed_adapter, returns_literal
from ._django_unstored import guard_replay, values
from ._http._blocking import (
    BlockingExchange,
    Policy,
    ResponseReader,
    describe_form,
    merge_answer,
    plain_bytes,
    read_head,
)
from ._http._exchange import passes_through
from ._http._keys import OperationKey, Principal, operation_in, storage_key
from ._http._problems import METHODS
from ._http._request import Head
from ._http._response import NO_BODY, Response
from ._http._unstored import UNSTORED, Snapshot, describe_changes
from ._rest_framework import check_object_permissions, with_data

__all__ = ["OperationKey", "Policy", "Principal", "idempotent", "operation_key", "storage_key"]

View = TypeVar("View", bound=Callable[..., Any])

_NINJA_CALL = "idemd.ninja"
_ADVICE = "put idempotent directly above def; on a method, use method_decorator(idempotent(policy))"
_RESPONSE_ADVICE = "expected an HttpResponse; serialize in the view, or in a decorated function that the view calls"
# The generic views of Django and REST framework delegate to these methods.
_ACTIONS = ("create", "update", "partial_update", "destroy", "form_valid", "form_invalid")


def operation_key(request: HttpRequest) -> OperationKey:
    """Returns the request's operation. Raises `LookupError` if the request is not covered."""
    return operation_in(request.META)


def idempotent(policy: Policy) -> Callable[[View], View]:
    """Decorates a view function, directly above its `def`, or a view class."""
    if not isinstance(policy, Policy):
        raise TypeError("idempotent needs an idemd.django.Policy")

    def decorate(view: View) -> View:
        if iscoroutinefunction(view) or getattr(view, "view_is_async", False):
            raise TypeError("idempotent cannot cover an async view; define the view with def")
        if isinstance(view, type):
            return cast(View, _cover_class(policy, view))
        if hasattr(view, "_ninja_operation") or any(module_of(each).startswith("ninja.") for each in layers(view)):
            raise TypeError("idempotent cannot cover a finished Ninja operation; put it directly above def")
        return cast(View, _cover_function(policy, view, _exempt_databases(view)))

    return decorate


def _cover_class(policy: Policy, view_class: Any) -> Any:
    """Covers the handlers and not `dispatch`, because mixins and REST framework authorize in `dispatch`."""
    if not hasattr(view_class, "dispatch"):
        raise TypeError(f"{view_class.__name__} is not a Django view class; decorate a view function or a View")
    if hasattr(view_class, "_idempotent"):
        raise TypeError(f"{view_class.__name__} is already covered through a base class; remove one idempotent")
    view_class._idempotent = True
    own = vars(view_class).get("__init_subclass__")

    def cover_subclass(cls: Any, /, **options: Any) -> None:
        (own.__get__(None, cls) if own else super(view_class, cls).__init_subclass__)(**options)
        _cover_dispatch(policy, cls)

    # The `dispatch` of a subclass may never call that of its base.
    view_class.__init_subclass__ = classmethod(cover_subclass)
    _cover_dispatch(policy, view_class)
    return view_class


def _cover_dispatch(policy: Policy, view_class: Any) -> None:
    own = vars(view_class).get("dispatch")
    exempt = getattr(view_class.dispatch, "_idempotent_exempt", _exempt_databases(view_class.dispatch))

    @wraps(view_class.dispatch)
    def dispatch(self: Any, request: Any, *args: Any, **kwargs: Any) -> Any:
        # A subclass may have a mixin after this class, so only the instance tells the next `dispatch`.
        inner = partial(own.__get__(self) if own else super(view_class, self).dispatch, request, *args, **kwargs)
        if vars(self).setdefault("_idempotent_dispatch", dispatch) is not dispatch:
            return inner()
        # A mixin may still change the method or add the key, so each handler decides when it is called.
        for name in (each.lower() for each in METHODS if hasattr(self, each.lower())):
            setattr(self, name, _cover_handler(policy, self, getattr(self, name), exempt))
        if _is_exempt(policy, request):
            with _atomic_requests(exempt):
                return inner()
        check_dispatch(self.__class__, request.method.lower(), any(hasattr(self, each.lower()) for each in METHODS))
        return passed_adapter(request, inner())

    vars(dispatch)["_idempotent_exempt"] = exempt
    view_class.dispatch = _without_atomic_requests(dispatch)


def _is_exempt(policy: Policy, request: Any) -> bool:
    return request.method not in METHODS or passes_through(policy, _head(policy, request))


def _cover_handler(policy: Policy, view: Any, handler: Callable[..., Any], exempt: Collection[str]) -> Any:
    @wraps(handler)
    def covered(request: Any, *args: Any, **kwargs: Any) -> Any:
        # A handler may call another one, as the `put` of Django's form views does.
        if _is_exempt(policy, request) or "_idempotent_handler" in vars(view):
            return handler(request, *args, **kwargs)
        for action in _ACTIONS:
            reject_decorators(getattr(view, action, None), _ADVICE)
        view._idempotent_handler = handler
        try:
            return _cover_function(policy, handler, exempt)(request, *args, **kwargs)
        finally:
            del view._idempotent_handler

    return covered


def _cover_function(policy: Policy, view: Callable[..., Any], exempt: Collection[str]) -> Any:
    # `as_view` sets `view_class` or `cls`.
    if hasattr(view, "view_class") or hasattr(view, "cls") or getattr(view, "__name__", "") == "dispatch":
        raise TypeError(
            "a replay would skip this view's authorization; put idempotent on the view class, or below api_view"
        )
    reject_decorators(view, _ADVICE)

    @wraps(view)
    def covered(request: Any, *args: Any, **kwargs: Any) -> Any:
        def run() -> Any:
            with _atomic_requests(exempt):
                return view(request, *args, **kwargs)

        if not hasattr(request, "META"):
            raise TypeError(
                "idempotent is on a method; decorate the class, or use method_decorator(idempotent(policy))"
            )
        head = _head(policy, request)
        if passes_through(policy, head):
            return run()
        _reject_open_transactions()
        outer = _framework_call(request, exempt)
        call, exchange = outer or _Call(), BlockingExchange(policy, head, _read_response)
        if call.acquired or call.answer:
            raise RuntimeError("a request can call only one covered view; remove one idempotent")
        if not outer and hasattr(view, "__code__") and returns_literal(view.__code__):
            raise TypeError(f"the covered view returns a dict or a list, {_RESPONSE_ADVICE}")
        call.policy, call.request = policy, getattr(request, "_request", request)
        call.answer = exchange.begin(request, _read_body)
        if call.answer:
            call.callers = calling_frames() if outer else []
            return call.native(call.answer) if outer else call.finish(call.native, call.answer)
        call.acquired, call.before = exchange, values(call.request)

        def respond() -> Any:
            try:
                with plain_bytes(request.META, call.request):
                    return run()
            except Exception as error:
                call.raised = True
                if outer:
                    raise
                return _handle_exception(request, error)

        return respond() if outer else call.finish(respond)

    vars(covered)["_idempotent"] = True
    # Ninja calls these functions when it creates the operation.
    vars(covered)["_ninja_contribute_to_operation"] = [
        _join_ninja,
        *getattr(view, "_ninja_contribute_to_operation", ()),
    ]
    return _without_atomic_requests(covered)


class _Call:
    """What the covered view did in this request: it acquired the record, it got an answer, or it was not called."""

    policy: Policy
    request: HttpRequest
    callers: list[FrameType]
    before: Snapshot
    acquired: BlockingExchange | None = None
    answer: Response | None = None
    raised: bool = False

    def __init__(self, rest_view: Any = None) -> None:
        self._rest_view = rest_view

    def native(self, answer: Response) -> Any:
        return with_data(self._rest_view, _native(answer)) if self._rest_view else _native(answer)

    def attempt(self, step: Callable[..., Any], *args: Any) -> Any:
        try:
            return step(*args)
        except Exception as error:
            # A decorator may authorize after the call. A problem document has nothing to protect.
            if self.answer and (not self.answer.is_replay or serializer_raised(error, self.callers)):
                return self.native(self.answer)
            if self.acquired:
                self.acquired.fail()
            raise

    def finish(self, respond: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """`respond` returns the framework's final response."""
        response = self.attempt(partial(respond, *args, **kwargs))
        if self.answer:
            response = merge_answer(answer := self.native(self.answer), response)
            if response is answer and UNSTORED in self.answer.notes:
                guard_replay(self.request, response, self.answer, self.policy.logged_only)
            return response
        if not self.acquired:
            return response
        if not isinstance(response, HttpResponseBase):
            self.acquired.fail()
            raise TypeError(f"the covered view returned {type(response).__name__}, {_RESPONSE_ADVICE}")
        if self.raised and response.status_code >= 500:
            self.acquired.fail()
            return response
        notes = describe_changes(self.before, values(self.request, response))
        if getattr(response, "is_rendered", True):
            return _complete(self.acquired, response, notes)
        # Django renders the response later, after `process_template_response` and content negotiation.
        cast(Any, response).add_post_render_callback(partial(self._rendered, notes))
        return response

    def _rendered(self, notes: dict[bytes, bytes], response: Any) -> Any:
        # A middleware may render the response again.
        exchange, self.acquired = self.acquired, None
        return _complete(exchange, response, notes) if exchange else None


def _framework_call(request: Any, exempt: Collection[str]) -> _Call | None:
    """REST framework and Ninja build the response after the view and its decorators, so COMPLETE waits for them."""
    if context := getattr(request, "parser_context", None):
        view = context["view"]
        if "_idempotent_call" not in vars(view):
            # `get_object` may use `select_for_update`.
            check_object_permissions(view, request, _atomic_requests(exempt))
            view._idempotent_call = call = _Call(view)
            view.handle_exception = partial(call.attempt, view.handle_exception)
            view.finalize_response = partial(call.finish, view.finalize_response)
        return cast(_Call, view._idempotent_call)
    routed = getattr(request.resolver_match, "func", None)
    if _NINJA_CALL not in request.META and any(module_of(each).startswith("ninja.") for each in layers(routed)):
        raise TypeError("Ninja did not see idempotent; put it directly above def, and use functools.wraps above it")
    return cast(_Call | None, request.META.get(_NINJA_CALL))


def _join_ninja(operation: Any) -> None:
    from ninja.decorators import decorate_view

    def around(run: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(run)
        def finish(request: Any, /, **kwargs: Any) -> Any:
            call = request.META[_NINJA_CALL] = _Call()
            return call.finish(run, request, **kwargs)

        return finish

    decorate_view(around)(cast(Any, SimpleNamespace(_ninja_operation=operation)))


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


def _complete(exchange: BlockingExchange, response: Any, notes: dict[bytes, bytes]) -> Any:
    result = exchange.complete(response, notes)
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
