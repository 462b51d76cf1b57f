package io.idemd;

import io.opentelemetry.api.OpenTelemetry;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.context.Scope;

/** Reports each call as an OpenTelemetry span. Only this class needs {@code opentelemetry-api}. */
public final class OpenTelemetryTracer implements Tracer {
    private final io.opentelemetry.api.trace.Tracer tracer;

    /**
     * Creates a tracer with the instrumentation scope {@code idemd}.
     *
     * @param openTelemetry the application's instance
     */
    public OpenTelemetryTracer(OpenTelemetry openTelemetry) {
        tracer = Check.given("openTelemetry", openTelemetry).getTracer("idemd");
    }

    @Override
    public Span start() {
        return start("");
    }

    @Override
    public Span start(String name) {
        var span = tracer.spanBuilder(SPAN_NAME).setAttribute("name", name).startSpan();
        return new Current(span, span.makeCurrent());
    }

    @Override
    public String traceId() {
        var context = io.opentelemetry.api.trace.Span.current().getSpanContext();
        return context.isValid() ? context.getTraceId() : "";
    }

    private record Current(io.opentelemetry.api.trace.Span span, Scope scope) implements Span {
        @Override
        public void end(String outcome, boolean failed) {
            scope.close();
            if (failed) {
                span.setStatus(StatusCode.ERROR);
            }
            span.setAttribute("outcome", outcome).end();
        }
    }
}
