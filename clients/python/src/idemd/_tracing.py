"""OpenTelemetry spans, if that package is installed. A span has only an outcome: keys and errors can be personal."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from ._errors import IdemError

try:
    from opentelemetry import trace
except ImportError:
    _tracer = None
else:
    # This tracer follows a provider that the application sets later.
    _tracer = trace.get_tracer("idemd")


@dataclass
class Span:
    outcome: str = "invalid"
    """The outcome so far. It stays after an exception that is not an `IdemError`."""


@contextmanager
def span(name: str) -> Iterator[Span]:
    own = Span()
    if _tracer is None:
        yield own
        return
    with _tracer.start_as_current_span(name, record_exception=False, set_status_on_exception=False) as current:
        try:
            yield own
        except IdemError as error:
            own.outcome = error.kind
            raise
        finally:
            current.set_attribute("outcome", own.outcome)
