package io.idemd;

import java.time.Duration;
import java.time.Instant;

/**
 * The key and the options of one call. A call is immutable, so each method returns a copy.
 *
 * <p>A wrong argument causes an {@link IdemException} of the kind {@code INVALID}, at the latest before BEGIN.
 *
 * @param <T> the type of the value
 */
public final class Call<T> {
    static final String NO_FINGERPRINT = "-";
    private static final Duration CLOCK_SKEW_MAX = Duration.ofSeconds(60);

    final String key;
    final Codec<T> codec;
    final String fingerprint;
    final Resolver<T> resolver;
    final Duration hold;
    final Duration retention;
    final Duration renewFor;
    final Instant createdAt;
    final Boolean keepUnresolved;

    private Call(
            String key,
            Codec<T> codec,
            String fingerprint,
            Resolver<T> resolver,
            Duration hold,
            Duration retention,
            Duration renewFor,
            Instant createdAt,
            Boolean keepUnresolved) {
        this.key = key;
        this.codec = codec;
        this.fingerprint = fingerprint;
        this.resolver = resolver;
        this.hold = hold;
        this.retention = retention;
        this.renewFor = renewFor;
        this.createdAt = createdAt;
        this.keepUnresolved = keepUnresolved;
    }

    /**
     * {@return a call with the executor's options and without a fingerprint}
     *
     * @param <T> the type of the value
     * @param key the id of the operation, which is not empty and is the same in each retry
     * @param codec the codec of the value
     */
    public static <T> Call<T> of(String key, Codec<T> codec) {
        return new Call<>(
                Check.filled("key", key),
                Check.given("codec", codec),
                NO_FINGERPRINT,
                null,
                null,
                null,
                null,
                null,
                null);
    }

    /**
     * {@return a copy with a fingerprint} Without one, a reused key replays the result of another request.
     *
     * @param fingerprint 1 to 128 bytes of UTF-8 that identify the request's contents; see {@link Fingerprints}
     */
    public Call<T> fingerprint(String fingerprint) {
        return new Call<>(
                key,
                codec,
                Check.fingerprint(fingerprint),
                resolver,
                hold,
                retention,
                renewFor,
                createdAt,
                keepUnresolved);
    }

    /**
     * {@return a copy with the time at which the operation was created} Without it, a retry runs the work again if the
     * server has forgotten the record, as after the retention or a restore. With it, that retry is abandoned instead.
     *
     * <p>The server cannot know whether an operation without a record has run if it is older than nine tenths of the
     * retention, or than the server's horizon. Such an operation is {@linkplain Outcome.Abandoned#forgotten forgotten},
     * and its resolver decides. This option needs {@code keepUnresolved}.
     *
     * @param createdAt from 1970 to 60 s in the future. It is the same in each retry, and not after the first attempt,
     *     so take it from the request's payload and not from the clock.
     */
    public Call<T> createdAt(Instant createdAt) {
        Check.given("createdAt", createdAt);
        if (createdAt.isBefore(Instant.EPOCH) || createdAt.isAfter(Instant.now().plus(CLOCK_SKEW_MAX))) {
            throw IdemException.invalid(
                    "createdAt is " + createdAt + ", expected a time from 1970 to 60 s in the future");
        }
        return new Call<>(key, codec, fingerprint, resolver, hold, retention, renewFor, createdAt, keepUnresolved);
    }

    /**
     * {@return a copy with a resolver}
     *
     * @param resolver decides about an abandoned attempt of this key, but not about its steps
     */
    public Call<T> resolver(Resolver<T> resolver) {
        return new Call<>(
                key,
                codec,
                fingerprint,
                Check.given("resolver", resolver),
                hold,
                retention,
                renewFor,
                createdAt,
                keepUnresolved);
    }

    /**
     * {@return a copy with its own hold}
     *
     * @param hold replaces {@link IdemExecutor.Builder#hold}, and has the same range
     */
    public Call<T> hold(Duration hold) {
        return new Call<>(
                key,
                codec,
                fingerprint,
                resolver,
                Check.given("hold", hold),
                retention,
                renewFor,
                createdAt,
                keepUnresolved);
    }

    /**
     * {@return a copy with its own retention}
     *
     * @param retention replaces {@link IdemExecutor.Builder#retention}, and has the same range
     */
    public Call<T> retention(Duration retention) {
        return new Call<>(
                key,
                codec,
                fingerprint,
                resolver,
                hold,
                Check.given("retention", retention),
                renewFor,
                createdAt,
                keepUnresolved);
    }

    /**
     * {@return a copy with its own time of renewal}
     *
     * @param renewFor replaces {@link IdemExecutor.Builder#renewFor}, and has the same range
     */
    public Call<T> renewFor(Duration renewFor) {
        return new Call<>(
                key,
                codec,
                fingerprint,
                resolver,
                hold,
                retention,
                Check.given("renewFor", renewFor),
                createdAt,
                keepUnresolved);
    }

    /**
     * {@return a copy with its own choice of whether an unresolved record expires}
     *
     * @param keepUnresolved replaces {@link IdemExecutor.Builder#keepUnresolved}
     */
    public Call<T> keepUnresolved(boolean keepUnresolved) {
        return new Call<>(key, codec, fingerprint, resolver, hold, retention, renewFor, createdAt, keepUnresolved);
    }
}
