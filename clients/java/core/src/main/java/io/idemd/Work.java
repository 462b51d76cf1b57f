package io.idemd;

/**
 * The code that runs once per key, on the caller's thread. The library interrupts that thread when the hold is lost.
 *
 * @param <T> the type of the value
 * @param <E> the type of the checked exception
 */
@FunctionalInterface
public interface Work<T, E extends Throwable> {
    /**
     * Does the work to its end.
     *
     * @return the value to store; a future, a publisher or a stream fails the call with {@code UNSTORABLE}
     * @throws E if the work fails; its record then stays pending by default
     */
    T run() throws E;
}
