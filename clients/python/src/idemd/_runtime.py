"""Everything that differs between blocking code and asyncio."""

import asyncio
import inspect
import os
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine
from concurrent import futures
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Protocol, cast

from ._errors import InvalidError
from ._hold import Hold
from ._timer import shared_timer

type Sleep = Callable[[float], Awaitable[None]]
type Job = Callable[[Sleep], Coroutine[Any, Any, None]]

THREADS_MAX = 64


class NotAwaitedError(InvalidError):
    """Tells this error of `Blocking.call` from those that the called function raises."""


class Runtime(Protocol):
    def start[T](self, command: Callable[[], T]) -> Future[T]:
        """Starts a blocking command."""

    async def wait(self, future: Future[Any], timeout: float | None = None) -> None:
        """Waits until the future is done or the timeout ends. Never cancels the future."""

    async def sleep(self, seconds: float) -> None: ...

    async def call(self, function: Callable[[], Any], hold: Hold | None = None) -> Any:
        """Calls a function of the application. Only asyncio can cancel it when `hold` is lost."""

    def spawn(self, job: Job, due: float) -> Callable[[], object]:
        """Starts a job in the background at the monotonic time `due`. Until then, the job has no thread or task.

        The returned function cancels the job, at the latest in its next sleep.
        """


class Blocking:
    """Does everything in the calling thread. Its coroutines never suspend, so `run` needs no event loop."""

    @staticmethod
    def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
        try:
            coroutine.send(None)
        except StopIteration as stop:
            return cast(T, stop.value)
        raise AssertionError("a blocking coroutine was suspended")

    def start[T](self, command: Callable[[], T]) -> Future[T]:
        future: Future[T] = Future()
        try:
            future.set_result(command())
        except BaseException as error:
            future.set_exception(error)
        return future

    async def wait(self, future: Future[Any], timeout: float | None = None) -> None:
        if not future.done():
            futures.wait([future], timeout)

    async def sleep(self, seconds: float) -> None:
        # gevent can replace this function after our import. The original would stop all greenlets.
        time.sleep(seconds)

    async def call(self, function: Callable[[], Any], hold: Hold | None = None) -> Any:
        value = function()
        if inspect.isawaitable(value):
            if inspect.iscoroutine(value):
                value.close()
            raise NotAwaitedError(
                "a function returned an awaitable to blocking code; return a value, or use AsyncExecutor"
            )
        return value

    def spawn(self, job: Job, due: float) -> Callable[[], object]:
        return _ThreadJob(job, due).cancel


class Asyncio:
    """Sends commands from a thread pool.

    Cancellation therefore never loses a reply, and no connection belongs to one event loop. The loop's default pool
    is not used, because a frozen server would block the application's other jobs in it.
    """

    def __init__(self) -> None:
        self._pools: dict[int, ThreadPoolExecutor] = {}

    def start[T](self, command: Callable[[], T]) -> Future[T]:
        # A forked child inherits the pool without its threads.
        pid = os.getpid()
        if pid not in self._pools:
            self._pools = {pid: ThreadPoolExecutor(THREADS_MAX, "idemd")}
        try:
            return self._pools[pid].submit(command)
        except RuntimeError as error:
            # All pools close when the main thread returns. After any other error, the command may be queued.
            if "shutdown" not in str(error):
                raise
        return Blocking().start(command)

    async def wait(self, future: Future[Any], timeout: float | None = None) -> None:
        if future.done():
            return
        loop = asyncio.get_running_loop()
        waiter = loop.create_future()

        def wake() -> None:
            if not waiter.done():
                waiter.set_result(None)

        def wake_from_thread(_: object) -> None:
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(wake)

        future.add_done_callback(wake_from_thread)
        timer = None if timeout is None else loop.call_later(timeout, wake)
        try:
            await waiter
        finally:
            if timer:
                timer.cancel()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def call(self, function: Callable[[], Any], hold: Hold | None = None) -> Any:
        if hold is None:
            return await _awaited(function())
        timeout = asyncio.timeout(None)
        try:
            async with timeout:
                hold.watch(timeout)
                return await _awaited(function())
        except TimeoutError as error:
            if timeout.expired():
                raise hold.error() from error
            raise
        finally:
            hold.watch(None)

    def spawn(self, job: Job, due: float) -> Callable[[], object]:
        loop = asyncio.get_running_loop()
        cancellable: asyncio.TimerHandle | asyncio.Task[None]

        def start() -> None:
            nonlocal cancellable
            cancellable = loop.create_task(job(asyncio.sleep))

        cancellable = loop.call_later(due - time.monotonic(), start)
        return lambda: cancellable.cancel()


class _ThreadJob:
    """A job of `Blocking.spawn`. Most jobs are cancelled before they are due, so only `_run` pays for an event."""

    def __init__(self, job: Job, due: float) -> None:
        self._job = job
        self._is_cancelled = False
        self._wake: threading.Event | None = None
        self._timer = shared_timer()
        self._timer.add(self._run, due)

    def cancel(self) -> None:
        self._timer.remove(self._run)
        self._is_cancelled = True
        if self._wake:
            self._wake.set()

    def _run(self) -> None:
        wake = self._wake = threading.Event()

        async def sleep(seconds: float) -> None:
            if self._is_cancelled or wake.wait(seconds):
                raise asyncio.CancelledError

        with suppress(asyncio.CancelledError):
            Blocking.run(self._job(sleep))


async def _awaited(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value
