package io.idemd;

/** Observes calls. It gets no key and no value. Its exceptions do not change a call's outcome. */
@FunctionalInterface
public interface Tracer {
    /** The name of a call's span in all idemd libraries. */
    String SPAN_NAME = "idem_execute_once";

    /**
     * Starts the span of a call on the caller's thread.
     *
     * @return the span, which the library ends on the same thread
     */
    Span start();

    /** One running call. */
    @FunctionalInterface
    interface Span {
        /**
         * Ends the span.
         *
         * @param outcome the lowercase name of an {@link Outcome} or an {@link IdemException.Kind}, or {@code work}
         * @param failed whether the call has no {@link Outcome}
         */
        void end(String outcome, boolean failed);
    }
}
