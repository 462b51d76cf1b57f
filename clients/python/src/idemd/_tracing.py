"""OpenTelemetry spans, if that package is installed. A span has only an outcome: keys and errors can be personal."""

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


def record_span(name: str, started_ns: int, outcome: str) -> None:
    """Adds a span that ends now. It is never the current one, because a framework ends a request in another hook."""
    if _tracer:
        _tracer.start_span(name, attributes={"outcome": outcome}, start_time=started_ns).end(time_ns())


class Span:
    """The work's exception must not pass through a `@contextmanager`, which fails for a frozen dataclass."""

    def __init__(self, name: str) -> None:
        self._name = name
        self.outcome = "invalid"
        """The outcome so far. It stays after an exception that is not an `IdemError`."""

    def __enter__(self) -> Self:
        self._open = ExitStack()
        self._span = self._open.enter_context(_tracer.start_as_current_span(self._name)) if _tracer else None
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if self._span is not None:
            self._span.set_attribute("outcome", error.kind if isinstance(error, IdemError) else self.outcome)
            if error is not None:
                self._span.set_status(trace.StatusCode.ERROR)
        self._open.close()
