package io.idemd;

import java.util.Locale;
import java.util.function.Function;
import java.util.function.Supplier;

/** Reports to the executor's tracer, if it has one. A failure of the tracer changes no outcome. */
final class Spans {
    static final String RESOLVED = "resolved";
    static final String RUN_AGAIN = "run_again";

    /** The span of a running call. */
    static final class Open {
        /** Whether the value that the call replays is that of its own resolver. */
        boolean isResolved;
    }

    private final Tracer tracer;
    private final Confirmer confirmer;

    Spans(Tracer tracer, Confirmer confirmer) {
        this.tracer = tracer;
        this.confirmer = confirmer;
    }

    /** Runs a call in a span. */
    <T> Outcome<T> around(String name, Function<Open, Outcome<T>> call) {
        var open = new Open();
        Tracer.Span span = start(name);
        if (span == null) {
            return call.apply(open);
        }
        try {
            Outcome<T> outcome = call.apply(open);
            end(span, open.isResolved ? RESOLVED : outcome.getClass().getSimpleName(), false);
            return outcome;
        } catch (RuntimeException | Error e) {
            end(span, e instanceof IdemException own ? own.kind().name() : "work", true);
            throw e;
        }
    }

    /** Reports an outcome that has no call of its own, as an empty span. */
    void count(String name, String outcome) {
        Tracer.Span span = start(name);
        if (span != null) {
            end(span, outcome, false);
        }
    }

    /** Returns the id of the thread's current trace, or the empty string. */
    String traceId() {
        String id = tracer == null ? null : quietly(tracer::traceId);
        return id == null ? "" : id;
    }

    private Tracer.Span start(String name) {
        return tracer == null ? null : quietly(() -> tracer.start(name));
    }

    private void end(Tracer.Span span, String outcome, boolean failed) {
        quietly(() -> {
            span.end(outcome.toLowerCase(Locale.ROOT), failed);
            return null;
        });
    }

    private <T> T quietly(Supplier<T> hook) {
        try {
            return hook.get();
        } catch (RuntimeException | LinkageError e) {
            confirmer.warnOnce("The tracer failed: " + e);
            return null;
        }
    }
}
