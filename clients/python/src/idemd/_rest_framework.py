"""The parts of the Django adapter that only Django REST framework needs. That package is optional."""

import json
from typing import Any

from django.http import Http404

from ._http._response import Response


def view_of(request: Any) -> Any:
    """Returns `None` outside REST framework."""
    return getattr(request, "parser_context", {}).get("view")


def check_object_permissions(request: Any) -> None:
    """Runs before BEGIN. A generic view checks these permissions in its handler, which a replay skips."""
    if (view := view_of(request)) is None or not _needs_object(view, request.method):
        return
    check, found = view.check_object_permissions, False

    def note_and_check(*args: Any, **kwargs: Any) -> Any:
        nonlocal found
        found = True
        return check(*args, **kwargs)

    view.check_object_permissions = note_and_check
    try:
        view.get_object()
    except Http404:
        # The first request may have deleted the object. If the object exists, a permission is hiding it.
        if found:
            raise


def _needs_object(view: Any, method: str) -> bool:
    from rest_framework.generics import GenericAPIView
    from rest_framework.permissions import BasePermission

    default = BasePermission.has_object_permission
    checks = (getattr(type(each), "has_object_permission", default) for each in view.get_permissions())
    if not isinstance(view, GenericAPIView) or all(each is default for each in checks):
        return False
    # A view set knows whether its route has an object. Elsewhere, POST creates the object.
    if (detail := getattr(view, "detail", None)) is not None:
        return bool(detail)
    has_own_lookup = type(view).get_object is not GenericAPIView.get_object
    return method != "POST" and (has_own_lookup or (view.lookup_url_kwarg or view.lookup_field) in view.kwargs)


def response_with_data(answer: Response) -> Any:
    """Returns a response with `data`, which middleware and tests read. Returns `None` if the body is not JSON."""
    from rest_framework.response import Response as RestResponse

    content_type = dict(answer.headers).get(b"content-type", b"").partition(b";")[0]
    try:
        return RestResponse(json.loads(answer.body)) if content_type.endswith((b"/json", b"+json")) else None
    except ValueError:
        return None
