"""The parts of the Django adapter that only Django REST framework needs. That package is optional."""

import json
from typing import Any

from ._http._response import Response


def view_of(request: Any) -> Any:
    """Returns `None` outside REST framework."""
    return getattr(request, "parser_context", {}).get("view")


def parsed_data(request: Any) -> Any:
    """Returns what REST framework has parsed from the body, or `None` if it may have found the stream consumed."""
    # Only the parser for JSON fails on an empty stream. The other parsers return empty data.
    if request.data or request.FILES or ("json" in request.content_type and request.stream is not None):
        return request.data
    return None


def response_with_data(answer: Response) -> Any:
    """Returns a response with `data`, which middleware and tests read. Returns `None` if the body is not JSON."""
    from rest_framework.response import Response as RestResponse

    content_type = dict(answer.headers).get(b"content-type", b"").partition(b";")[0]
    try:
        return RestResponse(json.loads(answer.body)) if content_type.endswith((b"/json", b"+json")) else None
    except ValueError:
        return None
