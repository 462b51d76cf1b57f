"""OpenTelemetry spans, if that package is installed. A span has no key or error, which can be personal."""

from contextlib import ExitStack
from time import time_ns
from typing import Self

from ._errors import IdemError

try:
    from opentelemetry import trace
except ImportError:
    _tracer = None
else:
    # This tracer follows a provider that the application sets later.
    _tracer = trace.get_tracer("idemd")


def current_trace_id() -> str:
    """Returns 32 hexadecimal digits, or an empty string outside a valid span."""
    if _tracer and (context := trace.get_current_span().get_span_context()).is_valid:
        return f"{context.trace_id:032x}"
    return ""


def _attributes(outcome: str, operation_name: str) -> dict[str, str]:
    return {"outcome": outcome, "name": operation_name} if operation_name else {"outcome": outcome}


def record_span(name: str, started_ns: int, outcome: str, operation_name: str) -> None:
    """Adds a span that ends now. It is never the current one, because a framework ends a request in another hook."""
    if _tracer:
        _tracer.start_span(name, attributes=_attributes(outcome, operation_name), start_time=started_ns).end(time_ns())


class Span:
    """The work's exception must not pass through a `@contextmanager`, which fails for a frozen dataclass."""

    def __init__(self, name: str) -> None:
        self._name = name
        self.outcome = "invalid"
        """The outcome so far. It stays after an exception that is not an `IdemError`."""
        self.operation_name = ""

    def __enter__(self) -> Self:
        self._open = ExitStack()
        self._span = self._open.enter_context(_tracer.start_as_current_span(self._name)) if _tracer else None
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if self._span is not None:
            outcome = error.kind if isinstance(error, IdemError) else self.outcome
            self._span.set_attributes(_attributes(outcome, self.operation_name))
            if error is not None:
                self._span.set_status(trace.StatusCode.ERROR)
        self._open.close()
