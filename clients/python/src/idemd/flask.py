"""Covers a Flask view.

request ─▶ before_request ─▶ decorators ─▶ BEGIN ─▶ view ─▶ decorators, error handler ─▶ COMPLETE ─▶ after_request
"""

from collections.abc import Callable
from functools import partial, wraps
from io import BytesIO
from typing import Any

from flask import Flask, Request, after_this_request, current_app, got_request_exception, request, request_tearing_down

from ._errors import InvalidError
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
from ._http._request import Head
from ._http._response import Response

__all__ = ["AbandonedRequest", "OperationKey", "Policy", "Principal", "idempotent", "operation_key", "storage_key"]

_CALL = "idemd.call"


def operation_key(request: Request) -> OperationKey:
    """Returns the request's operation. Raises `LookupError` if the request is not covered."""
    return operation_in(request.environ)


def idempotent(policy: Policy) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Decorates a view function or a method of a `MethodView`, below the route and below authorization."""
    if not isinstance(policy, Policy):
        raise InvalidError("idempotent needs an idemd.flask.Policy")

    def decorate(view: Callable[..., Any]) -> Callable[..., Any]:
        if isinstance(view, type):
            raise InvalidError("idempotent cannot protect a whole class; decorate its methods, such as post")

        @wraps(view)
        def covered(*args: Any, **kwargs: Any) -> Any:
            run = partial(current_app.ensure_sync(view), *args, **kwargs)
            route = request.url_rule.rule if request.url_rule else ""
            head = read_head(policy, request.environ, route, request.root_path + request.path)
            if pass_through(policy, head):
                return run()
            if (earlier := request.environ.get(_CALL)) and not earlier.release_for_retry():
                raise InvalidError(SECOND_CALL)
            call = request.environ[_CALL] = _Call(policy, head)

            def run_plain() -> Any:
                with plain_bytes(request.environ, lambda: delattr(request, "accept_encodings")):
                    return run()

            try:
                return call.run(request, run_plain)
            finally:
                # The view's own `after_this_request` functions are inside, so they must run first.
                after_this_request(call.finish)

        return covered

    return decorate


@got_request_exception.connect
def _on_unhandled_error(_: Flask, **__: object) -> None:
    if call := request.environ.get(_CALL):
        call.note_crash()


@request_tearing_down.connect
def _on_teardown(_: Flask, **__: object) -> None:
    # A copy of the request's context can end in another thread, while the view still runs.
    if (call := request.environ.get(_CALL)) and call.has_crashed:
        call.close()


class _Call(BlockingCall):
    def read_body(self, request: Request, head: Head, limit: int) -> bytes:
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

    def read_response(self, policy: Policy, response: Any) -> Response:
        response = current_app.make_response(response)
        reader = ResponseReader(policy, response.status_code, response.headers)
        for chunk in response.iter_encoded():
            reader.add_streamed(chunk) if response.is_streamed else reader.add(chunk)
        result = reader.result()
        if not response.is_sequence:
            _set_body(response, result.body)
        return result

    def status_of(self, value: Any) -> int | None:
        body, status, *_ = (*value, None, None) if isinstance(value, tuple) else (value, None)
        if isinstance(status, int | str):
            body = current_app.response_class(status=status)
        return getattr(body, "status_code", None)

    def native(self, answer: Response) -> Any:
        return self.overwrite(current_app.response_class(), answer)

    def overwrite(self, response: Any, answer: Response) -> Any:
        response.status_code = answer.status
        _set_body(response, answer.body)
        replace_headers(response.headers, answer)
        return response


def _set_body(response: Any, body: bytes) -> None:
    if close := getattr(response.response, "close", None):
        response.call_on_close(close)
    response.direct_passthrough = False
    response.set_data(body)
