package io.idemd;

/**
 * A {@link Work} that gets an {@link Operation}.
 *
 * @param <T> the type of the value
 * @param <E> the type of the checked exception
 */
@FunctionalInterface
public interface OperationWork<T, E extends Throwable> {
    /**
     * Does the work.
     *
     * @param operation this attempt, which is valid until the method returns
     * @return the value to store
     * @throws E if the work fails
     */
    T run(Operation operation) throws E;
}
