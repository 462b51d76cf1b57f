package io.idemd.spring;

import io.idemd.Tracer;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationRegistry;
import java.util.Objects;
import org.slf4j.MDC;

/** Reports each call to Micrometer, with the name and the outcome as its only tags. */
record ObservationTracer(ObservationRegistry registry) implements Tracer {
    @Override
    public Span start() {
        return start("");
    }

    @Override
    public Span start(String name) {
        var observation = Observation.createNotStarted(SPAN_NAME, registry)
                .lowCardinalityKeyValue("name", name)
                .start();
        return new Running(observation, observation.openScope());
    }

    /** An observation has no id. Micrometer Tracing publishes that of the current span in the logger's context. */
    @Override
    public String traceId() {
        return Objects.requireNonNullElse(MDC.get("traceId"), "");
    }

    private record Running(Observation observation, Observation.Scope scope) implements Span {
        @Override
        public void end(String outcome, boolean failed) {
            scope.close();
            if (failed) {
                // The work's own exception could quote a key or a result.
                observation.error(new RuntimeException(outcome));
            }
            observation.lowCardinalityKeyValue("outcome", outcome).stop();
        }
    }
}
