"""Runs an ASGI application in its own task and buffers its response."""

import asyncio

from starlette.types import ASGIApp, Message, Scope

from .._http._problems import Problem, ProblemError
from .._http._response import NO_BODY, Response

# The event loop keeps only weak references to tasks.
_tasks: set[asyncio.Future[None]] = set()


class Capture:
    """One call of an application. The call can outlast its response, because it also runs the background tasks."""

    def __init__(self, scope: Scope, request_body: bytes, limit: int) -> None:
        self._scope = scope
        self._unread: bytes | None = request_body
        self._limit = limit
        self._task: asyncio.Future[None] | None = None
        self._response: Response | None = None
        self._body = bytearray()
        self._result: Response | Problem | None = None
        self._ended = asyncio.Event()

    async def run(self, app: ASGIApp, timeout: float, too_slow: Problem = Problem.TIMEOUT) -> Response:
        """Returns as soon as the response is complete. Raises `ProblemError` if it cannot be stored."""
        self._task = task = asyncio.ensure_future(app(self._scope, self.receive, self._send))
        _tasks.add(task)
        task.add_done_callback(_tasks.discard)
        task.add_done_callback(lambda _: self._end(Problem.RESPONSE_BROKEN if self._response else Problem.RAISED))
        timer = asyncio.get_running_loop().call_later(timeout, self._end, too_slow)
        await self._ended.wait()
        timer.cancel()
        if isinstance(self._result, Problem):
            task.cancel()
            raise ProblemError(self._result)
        assert self._result is not None
        # A mounted Starlette application sends its own 500 for an exception, and then raises it.
        if self._result.status == 500 and task.done() and (task.cancelled() or task.exception()):
            raise ProblemError(Problem.RAISED)
        return self._result

    async def join(self) -> None:
        """Waits for the background tasks, and raises the application's exception so that the server logs it."""
        if self._task:
            await asyncio.wait([self._task])
            if not self._task.cancelled():
                self._task.result()

    async def receive(self) -> Message:
        if self._unread is not None:
            body, self._unread = self._unread, None
            return {"type": "http.request", "body": body, "more_body": False}
        # The real disconnect stays hidden, because Starlette would cancel a streamed response.
        await self._ended.wait()
        return {"type": "http.disconnect"}

    async def _send(self, message: Message) -> None:
        if message["type"] == "http.response.start" and self._response is None:
            headers = [(name.lower(), value) for name, value in message.get("headers", ())]
            self._response = Response(message["status"], headers)
            if problem := Problem.TRAILERS if message.get("trailers") else _unstorable(self._response):
                self._end(problem)
        elif message["type"] != "http.response.body" or self._response is None:
            self._end(Problem.RESPONSE_BROKEN)
        elif self._result is None:
            self._append(self._response, message)
        if message.get("more_body"):
            # An endless stream that never suspends could not be cancelled.
            await asyncio.sleep(0)

    def _append(self, response: Response, message: Message) -> None:
        chunk = b"" if response.status in NO_BODY else message.get("body", b"")
        if len(self._body) + len(chunk) > self._limit:
            self._end(Problem.RESPONSE_TOO_LARGE)
            return
        self._body += chunk
        if not message.get("more_body"):
            response.body = bytes(self._body)
            self._end(response)

    def _end(self, result: Response | Problem) -> None:
        if self._result is None:
            self._result = result
            self._ended.set()


def _unstorable(response: Response) -> Problem | None:
    if response.status < 200:
        return Problem.INFORMATIONAL
    for name, value in response.headers:
        token = value.partition(b";")[0].strip().lower()
        if name == b"content-type" and token == b"text/event-stream":
            return Problem.EVENT_STREAM
        if name == b"content-range" or (name == b"content-encoding" and token != b"identity"):
            return Problem.ENCODED
    return None
