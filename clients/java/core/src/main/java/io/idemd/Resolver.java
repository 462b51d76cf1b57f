package io.idemd;

/**
 * Finds out whether an abandoned attempt took effect. It runs on the caller's thread.
 *
 * @param <T> the type of the value
 */
@FunctionalInterface
public interface Resolver<T> {
    /**
     * Decides about an attempt, typically by asking the provider.
     *
     * @param abandoned the attempt
     * @return the decision, never null
     * @throws Exception to fail the call with {@code ABANDONED} and leave the record unchanged
     */
    Resolution<T> resolve(AbandonedAttempt abandoned) throws Exception;
}
