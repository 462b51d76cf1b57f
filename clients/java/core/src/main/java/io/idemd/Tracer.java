package io.idemd;

/**
 * Observes calls. It gets no key, note or value. Its exceptions do not change a call's outcome.
 *
 * <p>A call that has stored its resolver's result ends as {@code resolved}. Each result of a sweep adds an empty span
 * with that outcome, and each key that a call's resolver has freed adds one with {@code run_again}.
 */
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

    /**
     * Acts like {@link #start()}, for a tracer that records the operation's name. The library calls only this method.
     *
     * @param name the {@link Call#name}, or the empty string
     * @return the span
     */
    default Span start(String name) {
        return start();
    }

    /**
     * {@return the id of the thread's current trace as 32 lowercase hexadecimal digits, or the empty string} An
     * unfinished operation keeps it in its record.
     */
    default String traceId() {
        return "";
    }

    /** One running call. */
    @FunctionalInterface
    interface Span {
        /**
         * Ends the span.
         *
         * @param outcome the lowercase name of an {@link Outcome} or an {@link IdemException.Kind}, or {@code work},
         *     {@code resolved} or {@code run_again}
         * @param failed whether the call has no {@link Outcome}
         */
        void end(String outcome, boolean failed);
    }
}
