package io.idemd.spring;

import io.idemd.Resolution;

/**
 * Decides about an attempt whose hold has ended without a result, or that the server may have
 * forgotten. {@link Idempotent#resolver} names the bean, and {@link IdempotentSweeper} takes one as an argument.
 *
 * @param <T> the return type of the covered method, or {@link Void}
 */
@FunctionalInterface
public interface IdempotentResolver<T> {
    /**
     * Finds out whether the abandoned attempt took effect. The resolver runs on the caller's thread.
     *
     * @param call the abandoned call
     * @return the decision. For a controller, Spring renders a completed value as if the method had returned it.
     * @throws Exception if the lookup fails. The call then fails, and the record stays abandoned.
     */
    Resolution<T> resolve(AbandonedCall call) throws Exception;
}
