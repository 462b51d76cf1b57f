"""Covers a Flask view.

request ─▶ before_request ─▶ decorators ─▶ BEGIN ─▶ view ─▶ decorators ─▶ after_request ─▶ COMPLETE

A decorator can authorize or serialize, so BEGIN is inside all decorators, and COMPLETE is outside them.
"""

import inspect
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from functools import partial, wraps
from io import BytesIO
from types import FrameType
from typing import Any
from weakref import finalize

from flask import Flask, Request, current_app, request, request_started
from flask.views import MethodView
from werkzeug import Response as FlaskResponse
from werkzeug.exceptions import HTTPException

from ._decorators import calling_frames, is_being_defined, layers, module_of, reject_decorators, serializer_raised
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
from ._http._response import FILTERED, Response

__all__ = ["OperationKey", "Policy", "Principal", "idempotent", "operation_key", "storage_key"]

_CALL = "idemd.call"
_PROCESS = "idemd.process"
# The `_identity` of each callable that `idempotent` was applied to. The value is true if it was applied with `@`.
_bare_views: dict[tuple[int, int], bool] = {}


@dataclass
class _Call:
    """What the covered view did in this request: it acquired the record, it got an answer, or it was not called."""

    acquired: BlockingExchange | None = None
    answer: Response | None = None
    callers: list[FrameType] = field(default_factory=list)
    cleanup: ExitStack = field(default_factory=ExitStack)


def operation_key(request: Request) -> OperationKey:
    """Returns the request's operation. Raises `LookupError` if the request is not covered."""
    return operation_in(request.environ)


def idempotent(policy: Policy) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Decorates a view function, or a method of a `MethodView`. Put it directly above `def`."""
    if not isinstance(policy, Policy):
        raise TypeError("idempotent needs an idemd.flask.Policy")

    def decorate(view: Callable[..., Any]) -> Callable[..., Any]:
        if isinstance(view, type) or any(module_of(each) == "flask.views" for each in layers(view)):
            raise TypeError("idempotent cannot cover a whole class; decorate its methods, such as post")
        reject_decorators(view, "put idempotent directly above def")
        _remember(view)
        dispatches = getattr(view, "__name__", "") == "dispatch_request"

        @wraps(view)
        def covered(*args: Any, **kwargs: Any) -> Any:
            if dispatches and args and isinstance(args[0], MethodView):
                raise TypeError("idempotent cannot cover dispatch_request; decorate the methods, such as post")
            run = current_app.ensure_sync(view)
            head = read_head(policy, request.environ, request.root_path + request.path)
            if passes_through(policy, head):
                return run(*args, **kwargs)
            call = request.environ.get(_CALL)
            if call is None or call.acquired or call.answer:
                raise RuntimeError("only Flask's router can call a covered view, and only once; use app.test_client()")
            exchange = BlockingExchange(policy, head, _read_response)
            call.answer = exchange.begin(request, _read_body)
            if call.answer:
                call.callers = calling_frames()
                return _native(call.answer)
            call.acquired = exchange
            call.cleanup.enter_context(plain_bytes(request.environ, request))
            return run(*args, **kwargs)

        return covered

    return decorate


@request_started.connect
def _wrap_dispatch(app: Flask, **_: object) -> None:
    """A decorator cannot see its application, and Flask has no hook around all decorators of a view."""
    if "idemd" not in app.extensions:
        vars(app)["dispatch_request"] = partial(_dispatch, app.dispatch_request)
        vars(app)["process_response"] = partial(_process_response, app.process_response)
        app.extensions["idemd"] = True


def _dispatch(inner: Callable[..., Any], *args: Any) -> Any:
    # Two threads may have wrapped the application at once.
    if _CALL in request.environ:
        return inner(*args)
    if request.method in METHODS:
        _reject_bare_view()
    call = request.environ[_CALL] = _Call()
    failed = True
    try:
        with call.cleanup:
            value = inner(*args)
        if not call.acquired and not call.answer:
            return value
        response, failed = current_app.make_response(value), False
    except Exception as error:
        if call.answer and not isinstance(error, HTTPException) and serializer_raised(error, call.callers):
            return _replay(call.answer, _native(call.answer))
        if not call.acquired:
            raise
        # This call raises the error again if the application has no handler for it.
        response = current_app.make_response(current_app.handle_user_exception(error))
        failed = response.status_code >= 500
    finally:
        del request.environ[_CALL]
        call.callers.clear()
        if failed and call.acquired:
            call.acquired.fail()
    if call.answer:
        answer = _native(call.answer)
        return _replay(call.answer, answer) if merge_answer(answer, response) is answer else response
    if not call.acquired or failed:
        return response
    result = call.acquired.buffer(response)
    if isinstance(result, bytes):
        request.environ[_PROCESS] = partial(_filter_and_complete, call.acquired)
    return _with_result(result, response)


def _process_response(inner: Callable[..., Any], response: FlaskResponse) -> Any:
    process = request.environ.pop(_PROCESS, None)
    return process(inner, response) if process else inner(response)


def _filter_and_complete(exchange: BlockingExchange, process: Callable[..., Any], response: FlaskResponse) -> Any:
    """An `after_request` function may redact by a flag that the view has set. A replay lacks that flag."""
    try:
        original = exchange.snapshot(response)
        # The adapter can always undo gzip. Brotli needs a library.
        with plain_bytes(request.environ, request, "gzip" if request.accept_encodings["gzip"] else "identity"):
            response = process(response)
    except Exception:
        exchange.fail()
        raise
    result = exchange.complete_filtered(original, response)
    response = _with_result(result, response)
    return process(response) if isinstance(result, Response) else response


def _replay(stored: Response, response: FlaskResponse) -> FlaskResponse:
    if FILTERED in stored.notes:
        request.environ[_PROCESS] = _keep_body
    return response


def _keep_body(process: Callable[..., Any], response: FlaskResponse) -> Any:
    """The stored body has passed `after_request`, so these functions get a copy. They may reject it or add headers."""
    copy = current_app.response_class(response.get_data(), response.status, list(response.headers))
    try:
        return merge_answer(response, process(copy))
    except KeyError as error:
        # A filter may miss the field that it removed from the first response.
        if isinstance(error, HTTPException):
            raise
        return response


def _identity(view: object) -> tuple[int, int]:
    """A callable object may be unhashable, and each access to a method creates a new object."""
    return (id(view.__self__), id(view.__func__)) if inspect.ismethod(view) else (id(view), id(type(view)))


def _remember(view: Any) -> None:
    by_syntax = is_being_defined(inspect.unwrap(view))
    for layer in layers(view, bindings=True):
        if _identity(layer) not in _bare_views:
            _bare_views[_identity(layer)] = by_syntax
            with suppress(TypeError):  # An object with `__slots__` has no weak references.
                finalize(layer.__self__ if inspect.ismethod(layer) else layer, _bare_views.pop, _identity(layer), None)


def _reject_bare_view() -> None:
    """A route decorator registers the callable below it, so an `idempotent` above it is never called."""
    views = current_app.view_functions
    for layer in layers(views.get(request.endpoint or ""), bindings=True):
        if module_of(layer) == __name__:
            return
        if (bare := _identity(layer)) in _bare_views:
            # An application may register a function both with and without `idempotent(policy)(function)`.
            covered = (each for view in views.values() for each in layers(view) if module_of(each) == __name__)
            if _bare_views[bare] or not any(bare in map(_identity, layers(each, bindings=True)) for each in covered):
                raise TypeError(
                    f"idempotent is above the route of {request.endpoint} and covers nothing; put it directly above def"
                )


def _with_result(result: Response | bytes, response: FlaskResponse) -> FlaskResponse:
    if isinstance(result, Response):
        response.close()
        return _native(result)
    if close := getattr(response.response, "close", None):
        response.call_on_close(close)
    response.direct_passthrough = False
    response.set_data(result)
    return response


def _read_body(request: Request, head: Head, limit: int) -> bytes:
    # `get_data` alone would read a chunked body without a limit.
    unread = bytearray()
    while len(unread) <= limit and (chunk := request.stream.read(limit + 1 - len(unread))):
        unread += chunk
    request.stream = BytesIO(unread)
    body = request.get_data()
    request.stream = BytesIO(body)
    if not body and (request.form or request.files):
        return describe_form(list(request.form.lists()), request.files.lists(), limit)
    return head.check_body(body, limit)


def _read_response(policy: Policy, value: Any) -> Response:
    response = current_app.make_response(value)
    reader = ResponseReader(policy, response.status_code, response.headers)
    for chunk in response.iter_encoded():
        reader.add_streamed(chunk) if response.is_streamed else reader.add(chunk)
    return reader.result()


def _native(response: Response) -> FlaskResponse:
    result = current_app.response_class(response.body, response.status)
    del result.headers["Content-Type"]
    result.headers.extend((name.decode(), value.decode("latin-1")) for name, value in response.headers)
    return result
