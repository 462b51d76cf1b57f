"""Covers a Flask view."""

from collections.abc import Callable
from functools import wraps
from io import BytesIO
from typing import Any

from flask import Request, current_app, request
from werkzeug import Response as FlaskResponse

from ._http._blocking import BlockingExchange, Policy, ResponseReader, describe_form, read_head
from ._http._exchange import passes_through
from ._http._keys import OperationKey, Principal, operation_in, storage_key
from ._http._request import Head
from ._http._response import Response

__all__ = ["OperationKey", "Policy", "Principal", "idempotent", "operation_key", "storage_key"]


def operation_key(request: Request) -> OperationKey:
    """Returns the request's operation. Raises `LookupError` if the request is not covered."""
    return operation_in(request.environ)


def idempotent(policy: Policy) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Decorates a view function, or a method of a `MethodView`. Put it below `route` and the login decorators."""
    if not isinstance(policy, Policy):
        raise TypeError("idempotent needs an idemd.flask.Policy")

    def decorate(view: Callable[..., Any]) -> Callable[..., Any]:
        if isinstance(view, type):
            raise TypeError("idempotent cannot decorate a class; decorate its methods, such as post")

        @wraps(view)
        def covered(*args: Any, **kwargs: Any) -> Any:
            run = current_app.ensure_sync(view)
            head = read_head(policy, request.environ, request.root_path + request.path)
            if passes_through(policy, head):
                return run(*args, **kwargs)
            exchange = BlockingExchange(policy, head, _read_response)
            if answer := exchange.begin(request, _read_body):
                return _native(answer)
            failed = True
            try:
                try:
                    response, failed = current_app.make_response(run(*args, **kwargs)), False
                except Exception as error:
                    # This call raises the error again if the application has no handler for it.
                    response = current_app.make_response(current_app.handle_user_exception(error))
                    failed = response.status_code >= 500
            finally:
                if failed:
                    exchange.fail()
            return response if failed else _complete(exchange, response)

        return covered

    return decorate


def _complete(exchange: BlockingExchange, response: FlaskResponse) -> FlaskResponse:
    result = exchange.complete(response)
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
