package io.idemd.spring;

import io.idemd.Resolution;

/**
 * Decides about an attempt whose hold has ended without a result, or that the server may have
 * forgotten. {@link Idempotent#resolver} names the bean.
 *
 * @param <T> the return type of the covered method, or {@link Void}
 */
@FunctionalInterface
public interface IdempotentResolver<T> {
    /**
     * Finds out whether the abandoned attempt took effect. The resolver runs on the caller's thread.
     *
     * @param key the value of {@link Idempotent#key}. In a controller, two users can send the same
     *     key, so search only the current user's operations.
     * @param arguments the arguments of the current call
     * @return the decision
     * @throws Exception if the lookup fails. The call then fails, and the record stays abandoned.
     */
    Resolution<T> resolve(String key, Object[] arguments) throws Exception;
}
