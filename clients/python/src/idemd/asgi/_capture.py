"""Buffers the response of an ASGI application."""

import asyncio
from collections.abc import Awaitable
from typing import Any

from starlette.types import Message

from .._http._problems import Problem, ProblemError
from .._http._response import NO_BODY, Response

# The event loop keeps only weak references to tasks.
_tasks: set[asyncio.Future[None]] = set()


def detach(call: Awaitable[None]) -> asyncio.Future[None]:
    task = asyncio.ensure_future(call)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


class Capture:
    """`limit` is the largest body. The application has `seconds` from the start of its response until it returns."""

    def __init__(self, limit: int, seconds: float) -> None:
        self._limit, self._seconds = limit, seconds
        self._response: Response | None = None
        self._body = bytearray()
        self._complete = asyncio.Event()
        self._problem: asyncio.Future[Problem] = asyncio.get_running_loop().create_future()
        self._timer: asyncio.TimerHandle | None = None

    @property
    def has_started(self) -> bool:
        return self._response is not None

    async def wait(self, task: asyncio.Future[None]) -> None:
        """Waits until the application has returned, because it may commit a transaction after its response.

        Raises the application's exception, or cancels the application and raises `ProblemError`.
        """
        endings: list[asyncio.Future[Any]] = [task, self._problem]
        await asyncio.wait(endings, return_when=asyncio.FIRST_COMPLETED)
        if self._timer:
            self._timer.cancel()
        if self._problem.done():
            task.cancel()
            raise ProblemError(self._problem.result())
        task.result()

    def response(self) -> Response:
        if self._response is None or not self._complete.is_set():
            raise ProblemError(Problem.RESPONSE_BROKEN)
        return self._response

    async def receive(self) -> Message:
        # The real disconnect stays hidden, because Starlette would cancel a streamed response.
        await self._complete.wait()
        return {"type": "http.disconnect"}

    async def send(self, message: Message) -> None:
        try:
            self._add(message)
        except ProblemError as error:
            self._fail(error.problem)
        if message.get("more_body"):
            # An endless stream that never suspends could not be cancelled.
            await asyncio.sleep(0)

    def _add(self, message: Message) -> None:
        if message["type"] == "http.response.start" and self._response is None:
            if message.get("trailers"):
                raise ProblemError(Problem.TRAILERS)
            headers = [(name.lower(), value) for name, value in message.get("headers", ())]
            self._response = Response(message["status"], headers)
            self._timer = asyncio.get_running_loop().call_later(self._seconds, self._fail, Problem.HOLD_ENDED)
            return self._response.check()
        if message["type"] != "http.response.body" or self._response is None or self._complete.is_set():
            raise ProblemError(Problem.RESPONSE_BROKEN)
        chunk = b"" if self._response.status in NO_BODY else message.get("body", b"")
        if len(self._body) + len(chunk) > self._limit:
            # A success is useless without its body. Any other status still decides about the record.
            if self._response.status < 300:
                raise ProblemError(Problem.RESPONSE_TOO_LARGE)
            self._response.is_too_large = True
        if not self._response.is_too_large:
            self._body += chunk
        if not message.get("more_body"):
            self._response.body = bytes(self._body)
            self._complete.set()

    def _fail(self, problem: Problem) -> None:
        if not self._problem.done():
            self._problem.set_result(problem)
