"""Tells a middleware that may filter a response from one that only logs. A framework does not know the difference."""

import dis
import inspect
import re
from types import CodeType, FrameType, FunctionType

from .._decorators import module_of

# No middleware of these packages filters a body.
TRUSTED = re.compile(r"(asyncio|corsheaders|ddtrace|django|fastapi|idemd|opentelemetry|sentry_sdk|starlette)(\..*)?")
# These attributes hold the body of a response. An ASGI message has it under the key "body".
_BODY = ("body_iterator", "content", "context_data", "data", "streaming_content")
# A middleware needs one of these names to answer in place of the response.
_ANSWER = re.compile(r"\w*(Response|Denied|Forbidden)\w*|HTTPException|Http404|redirect|render")
_NO_NEXT_STEP = re.compile(r"RETURN_(VALUE|CONST)|RAISE_VARARGS|RERAISE|JUMP_(FORWARD|BACKWARD).*")


def may_filter(frame: FrameType) -> bool:
    """Returns whether the running function uses a body, or can still answer. It follows the functions that it names."""
    own, scope = list(dis.get_instructions(frame.f_code)), {**frame.f_globals, **frame.f_locals}
    if any(map(_uses_body, own)):
        return True
    pending, seen = [_still_to_run(own, frame.f_lasti)], set[CodeType]()
    for steps in pending:
        named = [each for each in steps if isinstance(each.argval, str) and each.opname != "LOAD_CONST"]
        if any(map(_uses_body, steps)) or any(_ANSWER.fullmatch(each.argval) for each in named):
            return True
        used = [scope.get(each.argval) for each in named if not _is_attribute(each)]
        used += [inspect.getattr_static(owner, each.argval, None) for owner in used for each in named]
        functions = (each for each in used if type(each) is FunctionType and not TRUSTED.fullmatch(module_of(each)))
        codes = {each.__code__ for each in functions} | {each.argval for each in steps if inspect.iscode(each.argval)}
        pending += (list(dis.get_instructions(each)) for each in codes - seen)
        seen |= codes
    return False


def _is_attribute(step: dis.Instruction) -> bool:
    return step.opname.endswith(("_ATTR", "_METHOD"))


def _uses_body(step: dis.Instruction) -> bool:
    return step.argval in _BODY if _is_attribute(step) else (step.opname, step.argval) == ("LOAD_CONST", "body")


def _still_to_run(steps: list[dis.Instruction], offset: int) -> list[dis.Instruction]:
    """Omits earlier rejections and `except` blocks, which do not depend on the value that is being read."""
    places = {step.offset: index for index, step in enumerate(steps)}
    found = [places[max(each for each in places if each <= offset)]]
    for index in found:
        following = set() if _NO_NEXT_STEP.fullmatch(steps[index].opname) else {index + 1}
        if steps[index].opcode in dis.hasjrel:
            following.add(places[steps[index].argval])
        found += following.difference(found)
    return [steps[index] for index in found]
