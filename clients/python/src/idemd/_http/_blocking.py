"""What the Django and Flask decorators share."""

from collections.abc import Callable, Iterable, Iterator, MutableMapping
from contextlib import contextmanager
from dataclasses import replace
from time import monotonic
from typing import Any

from .._runtime import Blocking
from ._exchange import Exchange
from ._policy import BasePolicy
from ._problems import Problem, ProblemError
from ._request import Head, encode_path
from ._response import FILTERED, NO_BODY, Response


class Policy(BasePolicy):
    """The options of Django and Flask views; README.md describes each. Construction opens no connection."""

    _runtime_class = Blocking

    def idle(self, timeout: float | None = None) -> bool:
        """Waits until all lost replies are settled. Returns false after `timeout` seconds."""
        return self._attempts.settler.idle(timeout)


def read_head(policy: Policy, environ: MutableMapping[str, Any], path: str, raw_path: bytes | None = None) -> Head:
    def values(name: str) -> list[bytes]:
        variable = name.upper().replace("-", "_")
        if variable in ("CONTENT_TYPE", "CONTENT_LENGTH"):
            text = environ.get(variable) or None
        else:
            text = environ.get(f"HTTP_{variable}")
        if text is None:
            return []
        value = str(text).encode("latin-1")
        # The server joins repeated headers with commas. The joined text must not count as a new key.
        return value.split(b",") if name == policy.key_header.lower() and not value.startswith(b'"') else [value]

    target = raw_path or (environ.get("RAW_URI") or environ.get("REQUEST_URI") or "").encode("latin-1")
    query = environ.get("QUERY_STRING", "").encode("latin-1", "backslashreplace")
    return Head(environ["REQUEST_METHOD"], target or encode_path(path), query, values, environ)


@contextmanager
def plain_bytes(environ: MutableMapping[str, Any], request: object, encoding: str = "identity") -> Iterator[None]:
    """Asks for an uncompressed response, because a retry may accept other encodings."""

    def accept(value: str | None) -> None:
        environ["HTTP_ACCEPT_ENCODING"] = value
        if value is None:
            del environ["HTTP_ACCEPT_ENCODING"]
        vars(request).pop("accept_encodings", None)
        # Django caches a copy of the headers. Flask has a view of the environment.
        if not hasattr(vars(request).get("headers"), "environ"):
            vars(request).pop("headers", None)

    original = environ.get("HTTP_ACCEPT_ENCODING")
    accept(encoding)
    try:
        yield
    finally:
        accept(original)


def merge_answer(answer: Any, filtered: Any) -> Any:
    """`filtered` is the output of the outer decorators for a replay or a problem document.

    A stored body has passed these decorators already. Only their failure counts, and their headers, as for CORS.
    """
    if filtered.status_code >= 400 and filtered.status_code != answer.status_code:
        return filtered
    own = {"content-type", "content-length", "content-encoding", *(name.lower() for name, _ in answer.headers.items())}
    # Only Flask repeats a header, such as Set-Cookie.
    add = getattr(answer.headers, "add", answer.headers.__setitem__)
    for name, value in filtered.headers.items():
        if name.lower() not in own:
            add(name, value)
    return answer


def describe_form(fields: object, files: Iterable[tuple[str, list[Any]]], limit: int) -> bytes:
    """Replaces a body in the fingerprint if the framework has already parsed and dropped it, as for a CSRF check."""
    uploads = []
    for name, same_name in files:
        for file in same_name:
            position = file.tell()
            file.seek(0)
            # A chunked body has no Content-Length, so nothing has applied the limit yet.
            content = file.read(limit + 1)
            file.seek(position)
            limit -= len(content)
            if limit < 0:
                raise ProblemError(Problem.REQUEST_TOO_LARGE)
            uploads.append((name, getattr(file, "filename", file.name), file.content_type, content))
    return repr((fields, uploads)).encode()


class ResponseReader:
    """Collects the chunks of a response. Raises `ProblemError` if the response cannot be stored."""

    def __init__(self, policy: Policy, status: int, headers: Iterable[tuple[str, str]]) -> None:
        self._response = Response(status, [(name.lower().encode(), value.encode("latin-1")) for name, value in headers])
        self._response.check()
        self._limit, self._until = policy.max_response_bytes, monotonic() + policy._timeout
        self._body = bytearray()

    def add(self, chunk: bytes) -> None:
        if self._response.status not in NO_BODY:
            if len(self._body) + len(chunk) > self._limit:
                raise ProblemError(Problem.RESPONSE_TOO_LARGE)
            self._body += chunk

    def add_streamed(self, chunk: bytes) -> None:
        self.add(chunk)
        if monotonic() > self._until:
            raise ProblemError(Problem.TIMEOUT)

    def result(self) -> Response:
        self._response.body = bytes(self._body)
        return self._response


class BlockingExchange:
    """`Exchange` for a view that runs in the calling thread. `read` converts a response of the framework."""

    def __init__(self, policy: Policy, head: Head, read: Callable[[Policy, Any], Response]) -> None:
        self._policy, self._head, self._read = policy, head, read
        self._exchange = Exchange(policy, head)
        self.fail = self._exchange.fail

    def begin(self, request: Any, read_body: Callable[[Any, Head, int], bytes]) -> Response | None:
        """Returns `None` if the view may run."""

        async def body() -> bytes:
            if (self._head.content_length() or 0) > self._policy.max_request_bytes:
                raise ProblemError(Problem.REQUEST_TOO_LARGE)
            return read_body(request, self._head, self._policy.max_request_bytes)

        async def buffer(response: Any) -> Response:
            return self._read(self._policy, response)

        exchange = self._exchange
        return Blocking.run(exchange.accept(request, body)) or Blocking.run(exchange.begin(request, buffer))

    def complete(self, response: Any, notes: dict[bytes, bytes]) -> Response | bytes:
        """Returns the body if the view's response may be sent, and otherwise the response to send instead."""
        store = self._exchange.complete
        return self._buffered(response, lambda each: Blocking.run(store(replace(each, notes=notes))) or each.body)

    def buffer(self, response: Any) -> Response | bytes:
        """Like `complete`, but stores nothing."""
        return self._buffered(response, lambda each: each.body)

    def complete_filtered(self, original: Response, response: Any) -> Response | bytes:
        """Like `complete`. The filters of the application have turned `original` into `response`."""

        def store(final: Response) -> Response | bytes:
            limit, stored = self._policy.max_response_bytes, original
            changed = final.decompressed(limit).body != original.decompressed(limit).body
            if changed and original.status not in self._policy._released:
                stored = replace(final, notes={FILTERED: b"true"})
            return Blocking.run(self._exchange.complete(stored)) or final.body

        return self._buffered(response, store)

    def snapshot(self, response: Any) -> Response:
        """Copies a response that `buffer` has accepted."""
        return self._read(self._policy, response)

    def _buffered(self, response: Any, then: Callable[[Response], Response | bytes]) -> Response | bytes:
        # A view must not be able to mark a first response as a replay.
        if self._policy.replay_header and self._policy.replay_header in response.headers:
            del response.headers[self._policy.replay_header]
        try:
            return then(self._read(self._policy, response))
        except ProblemError as error:
            return self._exchange.problem(error.problem)
        except Exception:
            self.fail()
            raise
