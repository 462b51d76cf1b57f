"""Lets the object permissions and output filters of Django REST framework see a replay."""

import inspect
import json
from contextlib import AbstractContextManager
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.http import Http404


def check_object_permissions(view: Any, request: Any, transactions: AbstractContextManager[None]) -> None:
    """Runs before BEGIN, because a replay skips the `get_object` in the handler."""
    if not any(_checks_objects(each) for each in view.get_permissions()):
        return
    if request.method == "POST" and not view.kwargs:
        return  # The request creates its object.
    try:
        inspect.signature(view.get_object).bind()
    except (AttributeError, TypeError):
        raise ImproperlyConfigured(
            f"a replay would skip the object permissions of {type(view).__name__}; "
            "define get_object(self), which calls check_object_permissions"
        ) from None
    lookup = getattr(view, "lookup_url_kwarg", None) or getattr(view, "lookup_field", None)
    if request.method != "POST" or lookup is None or lookup in view.kwargs:
        check, found = view.check_object_permissions, False

        def note_and_check(*args: Any, **kwargs: Any) -> Any:
            nonlocal found
            found = True
            return check(*args, **kwargs)

        view.check_object_permissions = note_and_check
        try:
            with transactions:
                view.get_object()
        except Http404:
            # The first request may have deleted the object. If the object exists, a permission is hiding it.
            if found:
                raise


def with_data(view: Any, replay: Any) -> Any:
    """Returns a rendered `Response`. A middleware that filters `response.data` would pass a plain one unfiltered."""
    from rest_framework.response import Response

    if not replay.get("Content-Type", "").partition(";")[0].endswith(("/json", "+json")):
        return replay
    try:
        response: Any = Response(json.loads(replay.content), replay.status_code)
    except ValueError:
        return replay
    response.content, response.headers = replay.content, replay.headers
    # The renderer may produce a body of another length.
    del response["Content-Length"]
    response.accepted_renderer = view.request.accepted_renderer
    response.accepted_media_type = view.request.accepted_media_type
    response.renderer_context = view.get_renderer_context()
    return response


def _checks_objects(permission: Any) -> bool:
    if operands := [getattr(permission, name) for name in ("op1", "op2") if hasattr(permission, name)]:
        return any(map(_checks_objects, operands))
    check = getattr(permission, "has_object_permission", None)
    return check is not None and check.__qualname__ != "BasePermission.has_object_permission"
