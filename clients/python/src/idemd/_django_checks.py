"""Finds Django views that the adapter cannot cover."""

import ast
import inspect
import textwrap
from functools import cache
from typing import Any

from ._http._keys import OPERATION

_DISPATCH_ADVICE = "give that work its own covered view; to reject a request, raise PermissionDenied"


@cache
def _detour(view_class: Any) -> str | None:
    """Finds `return self.other(…)` in a `dispatch` of the application, if `other` is not covered."""
    bases = [
        vars(each) for each in view_class.__mro__ if not each.__module__.startswith(("django.", "rest_framework."))
    ]
    others = {name for base in bases for name, value in base.items() if not hasattr(value, "_idempotent")}
    others -= {"dispatch", "handle_no_permission", "handle_exception", "finalize_response", "http_method_not_allowed"}
    for dispatch in (base["dispatch"] for base in bases if "dispatch" in base):
        try:
            tree = ast.parse(textwrap.dedent(inspect.getsource(dispatch)))
        except (OSError, SyntaxError, TypeError):
            continue  # `_passed_adapter` still reports the detour.
        values = [node.value for node in ast.walk(tree) if isinstance(node, ast.Return)]
        while values:
            match values.pop():
                case ast.IfExp(_, first, second):
                    values += first, second
                case ast.Call(ast.Attribute(ast.Name("self"), name)):
                    if name in others and name not in view_class.http_method_names:
                        return name
    return None


def _passed_adapter(request: Any, response: Any) -> Any:
    if 200 <= getattr(response, "status_code", 0) < 300 and OPERATION not in request.META:
        raise TypeError(f"dispatch answered {request.method} unprotected, without its handler; {_DISPATCH_ADVICE}")
    return response
