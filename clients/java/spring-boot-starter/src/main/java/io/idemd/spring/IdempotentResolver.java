package io.idemd.spring;

import io.idemd.Resolution;

/**
 * A {@link CallResolver} that needs only the key and the arguments.
 *
 * @param <T> the return type of the covered method, or {@link Void}
 */
@FunctionalInterface
public interface IdempotentResolver<T> extends CallResolver<T> {
    /**
     * Acts like {@link CallResolver#resolve}.
     *
     * @param key the value of {@link AbandonedCall#key}
     * @param arguments the arguments of the current call
     * @return the decision
     * @throws Exception if the lookup fails
     */
    Resolution<T> resolve(String key, Object[] arguments) throws Exception;

    @Override
    default Resolution<T> resolve(AbandonedCall call) throws Exception {
        return resolve(call.key(), call.arguments().toArray());
    }
}
