package io.idemd.spring;

import io.idemd.Tracer;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationRegistry;

/** Reports each call to Micrometer, with the outcome as its only tag. */
record ObservationTracer(ObservationRegistry registry) implements Tracer {
    @Override
    public Span start() {
        var observation = Observation.start(SPAN_NAME, registry);
        return new Running(observation, observation.openScope());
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
