package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;

/**
 * The key and the options of one call. A call is immutable, so each method returns a copy.
 *
 * <p>A wrong argument causes an {@link IdemException} of the kind {@code INVALID}, at the latest before BEGIN.
 *
 * @param <T> the type of the value
 */
public final class Call<T> {
    static final String NO_FINGERPRINT = "-";

    final String key;
    final Codec<T> codec;
    final String fingerprint;
    final Resolver<T> resolver;
    final Duration hold;
    final Duration retention;
    final Duration renewFor;

    private Call(
            String key,
            Codec<T> codec,
            String fingerprint,
            Resolver<T> resolver,
            Duration hold,
            Duration retention,
            Duration renewFor) {
        this.key = key;
        this.codec = codec;
        this.fingerprint = fingerprint;
        this.resolver = resolver;
        this.hold = hold;
        this.retention = retention;
        this.renewFor = renewFor;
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
                Check.filled("key", key), Check.given("codec", codec), NO_FINGERPRINT, null, null, null, null);
    }

    /**
     * {@return a copy with a fingerprint} Without one, a reused key replays the result of another request.
     *
     * @param fingerprint 1 to 128 bytes of UTF-8 that identify the request's contents; see {@link Fingerprints}
     */
    public Call<T> fingerprint(String fingerprint) {
        if (Check.filled("fingerprint", fingerprint).getBytes(UTF_8).length > 128) {
            throw IdemException.invalid("fingerprint must have 1 to 128 bytes; use Fingerprints.digest");
        }
        return new Call<>(key, codec, fingerprint, resolver, hold, retention, renewFor);
    }

    /**
     * {@return a copy with a resolver}
     *
     * @param resolver decides about an abandoned attempt of this key, but not about its steps
     */
    public Call<T> resolver(Resolver<T> resolver) {
        return new Call<>(key, codec, fingerprint, Check.given("resolver", resolver), hold, retention, renewFor);
    }

    /**
     * {@return a copy with its own hold}
     *
     * @param hold replaces {@link IdemExecutor.Builder#hold}, and has the same range
     */
    public Call<T> hold(Duration hold) {
        return new Call<>(key, codec, fingerprint, resolver, Check.given("hold", hold), retention, renewFor);
    }

    /**
     * {@return a copy with its own retention}
     *
     * @param retention replaces {@link IdemExecutor.Builder#retention}, and has the same range
     */
    public Call<T> retention(Duration retention) {
        return new Call<>(key, codec, fingerprint, resolver, hold, Check.given("retention", retention), renewFor);
    }

    /**
     * {@return a copy with its own time of renewal}
     *
     * @param renewFor replaces {@link IdemExecutor.Builder#renewFor}, and has the same range
     */
    public Call<T> renewFor(Duration renewFor) {
        return new Call<>(key, codec, fingerprint, resolver, hold, retention, Check.given("renewFor", renewFor));
    }
}
