package io.idemd.spring;

import io.idemd.Work;
import java.util.function.UnaryOperator;
import org.springframework.util.Assert;

/** Gives the code inside an {@link Idempotent} method access to its call. */
public final class Idempotency {
    private static final ThreadLocal<UnaryOperator<String>> DERIVE = new ThreadLocal<>();

    private Idempotency() {}

    /**
     * {@return an idempotency key for a provider} It is a UUID that is the same in every attempt of the innermost
     * annotated call on this thread. The resolver gets it from {@link AbandonedCall#derive}. A request without an
     * optional key gets ids that are random for that request.
     *
     * @param name the name of the effect: 1 to 64 characters of {@code A-Za-z0-9_.:-}
     * @throws IllegalStateException outside an annotated method
     */
    public static String derive(String name) {
        UnaryOperator<String> derive = DERIVE.get();
        Assert.state(derive != null, "This thread runs no @Idempotent method. Call derive inside that method.");
        return derive.apply(name);
    }

    static Object run(UnaryOperator<String> derive, Work<Object, ?> work) throws Throwable {
        UnaryOperator<String> outer = DERIVE.get();
        DERIVE.set(derive);
        try {
            return work.run();
        } finally {
            DERIVE.set(outer);
        }
    }
}
