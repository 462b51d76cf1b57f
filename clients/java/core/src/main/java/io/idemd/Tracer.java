package io.idemd;

/** Observes calls and steps. It gets no key and no value. Its exceptions do not change a call's outcome. */
@FunctionalInterface
public interface Tracer {
    /**
     * Starts a span on the caller's thread.
     *
     * @param name {@code idem_execute_once} or {@code idem_step}
     * @param parent for a step, the span of its operation, which may run on another thread; otherwise null
     * @return the span, which the library ends on the same thread
     */
    Span start(String name, Span parent);

    /** One running call or step. */
    @FunctionalInterface
    interface Span {
        /**
         * Ends the span.
         *
         * @param outcome the lowercase name of an {@link Outcome} or an {@link IdemException.Kind}, or {@code work}
         * @param failed whether the call or step has no {@link Outcome}
         */
        void end(String outcome, boolean failed);
    }
}
