"""The places in which an ASGI handler can leave a flag for a middleware."""

from collections.abc import Collection
from typing import Any, cast

from starlette import responses
from starlette.types import Message, Receive, Scope, Send

from .._http._response import Response
from .._http._unstored import Guard, Places, Snapshot, snapshot

# The frameworks set these values, and loggers read them.
_IGNORED = (
    "app_root_path auth endpoint path_params root_path route router session starlette.exception_handlers state user"
)


def values(scope: Scope) -> Snapshot:
    return snapshot(_places(scope), {"request.scope.": _IGNORED.split()})


def _places(scope: Scope) -> Places:
    return {"request.state.": scope.setdefault("state", {}), "request.scope.": cast(dict[str, Any], scope)}


class GuardedReplay(responses.Response):
    def __init__(self, plain: responses.Response, stored: Response, logged_only: Collection[str]) -> None:
        super().__init__(plain.body, plain.status_code)
        self.raw_headers, self._stored, self._logged_only = plain.raw_headers, stored, logged_only

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        start: Message = {"type": "http.response.start", "status": self.status_code, "headers": self.raw_headers}
        body: Message = {"type": "http.response.body", "body": self.body}

        def withdraw() -> None:
            start["status"], start["headers"], body["body"] = 500, [], b""

        Guard(self._stored, self._logged_only, withdraw).watch(_places(scope))
        await send(start)
        await send(body)
        if self.background:
            await self.background()
