"""The places in which a Django view can leave a flag for a middleware."""

from collections.abc import Collection
from typing import Any

from django.http import HttpResponse
from django.http.response import ResponseHeaders

from ._http._response import Response
from ._http._unstored import Guard, Snapshot, snapshot

# The frameworks set these values, and loggers read them.
_RENDERING = ("accepted_media_type", "accepted_renderer", "renderer_context")
_CONTENT = ("content-encoding", "content-length", "content-type")
_IGNORED = {
    "request.": ("META", "environ", "user", "auth", "_cached_user", "_files", "_post"),
    "META.": ("CSRF_COOKIE", "CSRF_COOKIE_NEEDS_UPDATE"),
    "response.": (*_RENDERING, "exception", "_is_rendered", "_post_render_callbacks"),
    "header.": (*_CONTENT, "allow", "cache-control", "location", "set-cookie", "vary"),
}


def values(request: Any, response: Any = None) -> Snapshot:
    # An attribute of the class is a cached property, which a replay computes again.
    places = {
        "request.": {k: v for k, v in vars(request).items() if not hasattr(type(request), k)},
        "META.": request.META,
    }
    if response is not None:
        plain = HttpResponse()
        places["response."] = {k: v for k, v in vars(response).items() if v is not None and not hasattr(plain, k)}
        places["header."] = {name.lower(): value for name, value in response.items()}
    return snapshot(places, _IGNORED)


def guard_replay(request: Any, response: Any, stored: Response, logged_only: Collection[str]) -> None:
    has_data = hasattr(response, "data")

    def withdraw() -> None:
        response.status_code, response.content = 500, b""
        if has_data:
            response.data = None
        response["Content-Length"] = 0

    guard = Guard(stored, logged_only, withdraw)
    guard.names -= {f"response.{name}" for name in vars(response)}
    response.headers = _WatchedHeaders(response.headers)
    response.headers.guard = guard
    guard.watch({"request.": vars(request), "META.": request.META, "response.": vars(response)})


class _WatchedHeaders(ResponseHeaders):
    guard: Guard

    def __getitem__(self, key: str) -> str:
        try:
            return super().__getitem__(key)
        except KeyError:
            self.guard.on_read(f"header.{key.lower()}")
            raise

    def pop(self, key: str, default: Any = None) -> Any:
        return super().pop(key, default) if key in self else default
