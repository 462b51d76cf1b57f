"""Runs one attempt per request: BEGIN, the handler, COMPLETE. A response is stored before it is sent."""

import asyncio
import logging
import re
from collections.abc import Iterable
from functools import partial
from time import monotonic
from uuid import UUID

from starlette.requests import Request
from starlette.routing import Match, compile_path
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from .._errors import NotCompleted, StoreError
from .._http._keys import OPERATION
from .._http._policy import Policy
from .._http._problems import METHODS, Problem, ProblemError
from .._http._response import Response
from .._operations import Attempt
from .._outcomes import Abandoned, Acquired, Completed, Conflict, Pending, Resolution
from ._capture import Capture
from ._request import accept

log = logging.getLogger("idemd")


class IdempotencyMiddleware:
    """Requires an Idempotency-Key, runs the handler once, and replays its response.

    `routes` lists the covered routes, such as `"POST /orders/{id}/cancel"`. Without it, the middleware covers every
    HTTP request that reaches it, which suits the `middleware` argument of a Starlette `Route`.
    """

    def __init__(self, app: ASGIApp, policy: Policy, routes: Iterable[str] | None = None) -> None:
        self.app = app
        self._policy = policy
        self._operations = policy._operations
        self._routes = None if routes is None else {route: _compile(route) for route in routes}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "http" and self._covers(scope):
            await self._serve(scope, receive, send)
        elif scope["type"] == "lifespan":
            self._report_unknown_routes(scope)
            await self.app(scope, partial(self._receive_lifespan, receive), send)
        else:
            await self.app(scope, receive, send)

    def _covers(self, scope: Scope) -> bool:
        if self._routes is None:
            return True
        # Servers and mounts differ in whether `path` includes `root_path`.
        full, relative = scope["path"], scope["path"].removeprefix(scope.get("root_path", ""))
        return any(
            method == scope["method"] and (path.match(relative) or path.match(full))
            for method, path in self._routes.values()
        )

    def _report_unknown_routes(self, scope: Scope) -> None:
        """A misspelled route leaves the real one unprotected. This only logs, as custom converters mislead it."""
        known = getattr(scope.get("app", self.app), "routes", None)
        for route in self._routes or ():
            method, _, pattern = route.partition(" ")
            paths = [re.sub(r"{[^}]*}", sample, pattern) for sample in ("1", str(UUID(int=1)))]
            probes = [{"type": "http", "method": method, "path": path, "headers": []} for path in paths]
            if known and not any(each.matches(probe)[0] == Match.FULL for each in known for probe in probes):
                log.error("The application has no route %r. A misspelled route is not idempotent.", route)

    async def _receive_lifespan(self, receive: Receive) -> Message:
        message = await receive()
        # uvicorn ends by raising its signal again, which skips atexit.
        if message["type"] == "lifespan.shutdown" and not await self._policy.idle(self._policy._timeout):
            log.warning("Shutting down with unsettled operations, which may become abandoned.")
        return message

    async def _serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        policy = self._policy
        try:
            scope, body = await accept(policy, scope, receive)
        except ProblemError as error:
            return await self._problem(error.problem, "refused").send(send, None)
        if len(policy._in_flight) >= policy.max_detached:
            return await self._problem(Problem.TOO_MANY_IN_FLIGHT).send(send, None)
        handler = Capture(scope, body, policy.max_response_bytes)
        attempt = asyncio.create_task(self._attempt(scope, body, handler))
        policy._in_flight.add(attempt)
        attempt.add_done_callback(policy._in_flight.discard)
        # Some servers cancel a request when its client disconnects. The attempt must still reach COMPLETE.
        response = await asyncio.shield(attempt)
        await response.send(send, policy.replay_header)
        await handler.join()

    async def _attempt(self, scope: Scope, body: bytes, handler: Capture) -> Response:
        policy, operation = self._policy, scope[OPERATION]
        key, fingerprint = operation.storage_key.encode(), operation.fingerprint.encode()
        attempt = Attempt(key, fingerprint, policy._retention_ms, policy._hold_ms)
        try:
            match await self._operations.begin(attempt, partial(self._resolve, scope, body)):
                case Acquired():
                    return await self._store(attempt, await handler.run(self.app, *self._time_limit(attempt)))
                case Completed(envelope):
                    response = Response.decode(envelope)
                    self._operations.count("replayed")
                    return response
                case Pending():
                    return self._problem(Problem.PENDING)
                case Abandoned():
                    return self._problem(Problem.ABANDONED)
                case Conflict():
                    return self._problem(Problem.REUSED)
        except ProblemError as error:
            return self._problem(error.problem)
        except NotCompleted as error:
            log.warning("Replying 503: %s", error)
            return self._problem(Problem.STORE_UNAVAILABLE)

    def _time_limit(self, attempt: Attempt) -> tuple[float, Problem]:
        left = attempt.hold_until - monotonic()
        # A record that is held for its whole retention expires without being abandoned.
        if attempt.hold_ms < attempt.retention_ms and left < self._policy._timeout:
            return left, Problem.HOLD_ENDED
        return self._policy._timeout, Problem.TIMEOUT

    async def _store(self, attempt: Attempt, response: Response) -> Response:
        if self._policy.store_status and not self._policy.store_status(response.status):
            await self._operations.abort(attempt)
            self._operations.count("not_stored")
            return response
        try:
            stored = await self._operations.complete(attempt, response.encode())
        except StoreError as error:
            log.warning("Replying 503: the handler ran, but %s", error)
            return self._problem(Problem.COMPLETION_UNKNOWN)
        if not stored:
            return self._problem(Problem.COMPLETION_REFUSED)
        self._operations.count("executed")
        return response

    async def _resolve(self, scope: Scope, body: bytes, abandoned: Abandoned) -> Resolution[bytes]:
        policy = self._policy
        if policy.resolve_abandoned is None:
            return None
        capture = Capture(scope, body, policy.max_response_bytes)
        resolve = partial(policy.resolve_abandoned, Request(scope, capture.receive), abandoned)
        try:
            resolution: Resolution[ASGIApp] = await asyncio.wait_for(
                self._operations.runtime.call(resolve), policy._timeout
            )
        except Exception:
            log.exception("The resolve_abandoned callback failed, so the operation stays abandoned.")
            return None
        if isinstance(resolution, Completed):
            return Completed((await capture.run(resolution.value, policy._timeout)).encode())
        return resolution

    def _problem(self, problem: Problem, outcome: str | None = None) -> Response:
        self._operations.count(outcome or problem.outcome)
        return self._policy._problem_response(problem)


def _compile(route: str) -> tuple[str, re.Pattern[str]]:
    method, _, path = route.partition(" ")
    if method not in METHODS or not path.startswith("/"):
        raise ValueError(f"the route {route!r} is invalid; expected {'|'.join(METHODS)} and a path: 'POST /payments'")
    return method, compile_path(path)[0]
