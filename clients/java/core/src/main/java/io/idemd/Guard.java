package io.idemd;

/** Applies a framework's rules to each call, on the caller's thread. */
public interface Guard {
    /** Runs before the first BEGIN. An exception propagates unchanged, and the key stays free. */
    default void beforeBegin() {}

    /**
     * Runs the work exactly once.
     *
     * @param <T> the type of the value
     * @param work the work of a call
     * @return the work's value
     * @throws Throwable the work's exception, or an unchecked one, which counts as the work's own
     */
    default <T> T around(Work<T, ?> work) throws Throwable {
        return work.run();
    }
}
