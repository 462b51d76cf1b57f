package io.idemd.spring;

import io.idemd.AbandonedAttempt;
import java.security.Principal;
import java.time.Instant;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Optional;

/** The argument of a {@link IdempotentResolver}: a call that left no result, or that the server may have forgotten. */
public final class AbandonedCall {
    private final AbandonedAttempt attempt;
    private final String key;
    private final Principal principal;
    private final List<Object> arguments;

    AbandonedCall(AbandonedAttempt attempt, String key, Principal principal, Object[] arguments) {
        this.attempt = attempt;
        this.key = key;
        this.principal = principal;
        this.arguments = Collections.unmodifiableList(Arrays.asList(arguments));
    }

    /**
     * {@return the value of {@link Idempotent#key}} A controller's key has no quotes. Two users can send the same one,
     * so search by {@link #derive} or together with the {@link #principal}.
     */
    public String key() {
        return key;
    }

    /**
     * {@return the id that {@link Idempotency#derive} gave the abandoned attempt}
     *
     * @param name the name of the effect
     */
    public String derive(String name) {
        return attempt.derive(name);
    }

    /** {@return the name in the attempt's record} A controller's name includes its HTTP method and its pattern. */
    public String name() {
        return attempt.name();
    }

    /** {@return the value of the attempt's {@link Idempotent#note}, or the empty string} */
    public String note() {
        return attempt.note();
    }

    /** {@return the id of the attempt's trace, or the empty string} */
    public String traceId() {
        return attempt.traceId();
    }

    /** {@return the authenticated user of a controller's request, or null for any other method} */
    public Principal principal() {
        return principal;
    }

    /** {@return the arguments of the current call, which has the same key and fingerprint} A sweep has none. */
    public List<Object> arguments() {
        return arguments;
    }

    /**
     * {@return the operation's creation time, at which a search by the arguments must start} It is empty if the
     * attempt began without {@link Idempotent#keepUnresolved}.
     *
     * @see AbandonedAttempt#createdAt
     */
    public Optional<Instant> createdAt() {
        return attempt.createdAt();
    }

    /** {@return whether the server had no record, but may have lost one} The method may never have begun. */
    public boolean forgotten() {
        return attempt.forgotten();
    }
}
