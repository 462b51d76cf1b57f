package io.idemd;

import java.time.Duration;

/**
 * The name and the options of one step. A step is immutable, so each method returns a copy.
 *
 * <p>{@link Operation#step(Step, Work)} checks the name and the ranges, and fails the attempt with {@code INVALID}.
 *
 * @param <T> the type of the value
 */
public final class Step<T> {
    final String name;
    final Codec<T> codec;
    final String fingerprint;
    final Resolver<T> resolver;
    private final boolean isRepeatable;
    private final Duration repeatFor;

    private Step(
            String name,
            Codec<T> codec,
            String fingerprint,
            Resolver<T> resolver,
            boolean isRepeatable,
            Duration repeatFor) {
        this.name = name;
        this.codec = codec;
        this.fingerprint = fingerprint;
        this.resolver = resolver;
        this.isRepeatable = isRepeatable;
        this.repeatFor = repeatFor;
    }

    /**
     * {@return a step without options}
     *
     * @param <T> the type of the value
     * @param name 1 to 64 characters of {@code A-Za-z0-9_.:-}. A loop uses the item's id and never a counter, because
     *     a later attempt can see the items in another order.
     * @param codec the codec of the value
     */
    public static <T> Step<T> of(String name, Codec<T> codec) {
        return new Step<>(name, codec, null, null, false, null);
    }

    /**
     * {@return a copy with a fingerprint} A later attempt with another fingerprint fails with {@code CONFLICT}.
     *
     * @param fingerprint 1 to 128 bytes of UTF-8 that identify the step's input; see {@link Fingerprints}
     */
    public Step<T> fingerprint(String fingerprint) {
        return new Step<>(name, codec, Check.given("fingerprint", fingerprint), resolver, isRepeatable, repeatFor);
    }

    /**
     * {@return a copy with a resolver} It takes precedence over {@link Operation#resolveSteps}.
     *
     * @param resolver decides about an abandoned attempt of this step, unless the step may still be repeated
     */
    public Step<T> resolver(Resolver<T> resolver) {
        return new Step<>(name, codec, fingerprint, Check.given("resolver", resolver), isRepeatable, repeatFor);
    }

    /**
     * {@return a copy that runs again if it is abandoned} The provider must deduplicate the effect, or the effect must
     * be harmless twice, even at the same time. {@link #repeatFor} limits the repeats.
     */
    public Step<T> repeatable() {
        return new Step<>(name, codec, fingerprint, resolver, true, repeatFor);
    }

    /**
     * {@return a copy that is repeated only while its operation is younger than a limit} Providers forget their keys
     * too, so a resolver decides about an older step. This option needs {@link #repeatable}.
     *
     * @param repeatFor at least 1 ms; 23 hours by default; {@code ChronoUnit.FOREVER.getDuration()} for a harmless effect
     */
    public Step<T> repeatFor(Duration repeatFor) {
        return new Step<>(name, codec, fingerprint, resolver, isRepeatable, Check.given("repeatFor", repeatFor));
    }

    void checkOptions() {
        Check.given("codec", codec);
        if (fingerprint != null) {
            Check.fingerprint(fingerprint);
        }
    }

    /** Returns 0 if the step is not repeatable. */
    long repeatForMs() {
        return Repeats.limitMs(isRepeatable, repeatFor);
    }
}
