"""Finds Django views that the adapter cannot cover."""

import ast
import dis
import inspect
import textwrap
from functools import cache
from itertools import pairwise
from types import CodeType
from typing import Any

from ._decorators import references
from ._http._keys import OPERATION

_DISPATCH_ADVICE = "give that work its own covered view; to reject a request, raise PermissionDenied"


@cache
def check_dispatch(view_class: Any, handler: str, has_handler: bool) -> None:
    """Raises `TypeError` if a `dispatch` of the application cannot reach a handler, or returns `self.other(…)`."""
    bases = [vars(each) for each in view_class.__mro__ if _is_own(each)]
    others = {name for base in bases for name, value in base.items() if not hasattr(value, "_idempotent")}
    others -= {"dispatch", "handle_no_permission", "handle_exception", "finalize_response", "http_method_not_allowed"}
    for dispatch in filter(_is_own, (inspect.unwrap(base["dispatch"]) for base in bases if "dispatch" in base)):
        if not _may_delegate(dispatch, has_handler):
            raise TypeError(
                f"idempotent cannot cover {dispatch.__qualname__} of {view_class.__name__}; "
                f"move the work into {handler}, and call super().dispatch"
            )
        try:
            tree = ast.parse(textwrap.dedent(inspect.getsource(dispatch)))
        except (OSError, SyntaxError, TypeError):
            continue  # `passed_adapter` still reports the detour.
        values = [node.value for node in ast.walk(tree) if isinstance(node, ast.Return)]
        while values:
            match values.pop():
                case ast.IfExp(_, first, second):
                    values += first, second
                case ast.Call(ast.Attribute(ast.Name("self"), name)):
                    if name in others and name not in view_class.http_method_names:
                        raise TypeError(
                            f"{view_class.__name__}.dispatch would run {name} unprotected; {_DISPATCH_ADVICE}"
                        )


def _may_delegate(dispatch: Any, has_handler: bool) -> bool:
    codes = [dispatch.__code__, *filter(inspect.iscode, dispatch.__code__.co_consts)]
    names = {name for code in codes for name in code.co_names}
    # A copy of the framework's `dispatch` uses `getattr`, and a decorator without `wraps` holds the real function.
    is_indirect = "getattr" in names or any(map(inspect.isfunction, references(dispatch)))
    return "dispatch" in names or (has_handler and is_indirect)


def _is_own(definition: object) -> bool:
    return not definition.__module__.startswith(("django.", "rest_framework."))


@cache
def returns_literal(code: CodeType) -> bool:
    """Finds `return {…}` and `return […]`. Any other return value is known only after the work."""
    steps = pairwise(each.opname for each in dis.get_instructions(code))
    return any(a in ("BUILD_MAP", "BUILD_CONST_KEY_MAP", "BUILD_LIST") and b == "RETURN_VALUE" for a, b in steps)


def passed_adapter(request: Any, response: Any) -> Any:
    if 200 <= getattr(response, "status_code", 0) < 300 and OPERATION not in request.META:
        raise TypeError(f"dispatch answered {request.method} unprotected, without its handler; {_DISPATCH_ADVICE}")
    return response
