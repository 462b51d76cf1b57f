package io.idemd;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;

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
    /** Unix seconds that are read as milliseconds give a time in 1970. */
    private static final Instant CREATED_AT_MIN = Instant.parse("2001-01-01T00:00:00Z");

    final String key;
    final Codec<T> codec;
    final Options<T> options;

    /** A null selects the executor's option. Only {@link #with} changes an instance, before a call gets it. */
    static final class Options<T> {
        String fingerprint = NO_FINGERPRINT;
        String name = "";
        String note = "";
        Resolver<T> resolver;
        List<Class<? extends Throwable>> noEffectFor = List.of();
        Duration hold;
        Duration retention;
        Duration renewFor;
        Duration repeatFor;
        Instant createdAt;
        Boolean keepUnresolved;
        boolean repeatable;
    }

    private Call(String key, Codec<T> codec, Options<T> options) {
        this.key = key;
        this.codec = codec;
        this.options = options;
    }

    private Call<T> with(Consumer<Options<T>> change) {
        var copy = new Options<T>();
        copy.fingerprint = options.fingerprint;
        copy.name = options.name;
        copy.note = options.note;
        copy.resolver = options.resolver;
        copy.noEffectFor = options.noEffectFor;
        copy.hold = options.hold;
        copy.retention = options.retention;
        copy.renewFor = options.renewFor;
        copy.repeatFor = options.repeatFor;
        copy.createdAt = options.createdAt;
        copy.keepUnresolved = options.keepUnresolved;
        copy.repeatable = options.repeatable;
        change.accept(copy);
        return new Call<>(key, codec, copy);
    }

    /**
     * {@return a call with the executor's options and without a fingerprint}
     *
     * @param <T> the type of the value
     * @param key the id of the operation, which is the same in each retry. It is not empty, and has at most 4096
     *     bytes of UTF-8 together with the prefix.
     * @param codec the codec of the value
     */
    public static <T> Call<T> of(String key, Codec<T> codec) {
        return new Call<>(Check.filled("key", key), Check.given("codec", codec), new Options<>());
    }

    /**
     * {@return a copy with a fingerprint} Without one, a reused key replays the result of another request.
     *
     * @param fingerprint 1 to 128 bytes of UTF-8 that identify the request's contents; see {@link Fingerprints}
     */
    public Call<T> fingerprint(String fingerprint) {
        return with(copy -> copy.fingerprint = Check.fingerprint(fingerprint));
    }

    /**
     * {@return a copy with a name} The record keeps it until it is completed, and {@link IdemExecutor#sweep} selects
     * by it. Spans and timers get it too, so it must not contain an id.
     *
     * @param name the kind of operation, such as {@code "charge"}; at most 256 bytes of UTF-8 together with the note
     */
    public Call<T> name(String name) {
        return with(copy -> copy.name = Check.text("name", name));
    }

    /**
     * {@return a copy with a note} The record keeps it until it is completed, so that resolvers and operators can tell
     * what an abandoned operation was. A note is never encrypted.
     *
     * @param note a text such as an order's number; at most 256 bytes of UTF-8 together with the name
     */
    public Call<T> note(String note) {
        return with(copy -> copy.note = Check.text("note", note));
    }

    /**
     * {@return a copy with the time at which the operation was created} Without it, a retry runs the work again if the
     * server has forgotten the record, as after the retention or a restore. With it, that retry is abandoned instead.
     *
     * <p>The server cannot know whether an operation without a record has run if it is older than nine tenths of the
     * retention, or than the server's horizon. Such an operation is {@linkplain Outcome.Abandoned#forgotten forgotten},
     * and its resolver decides. This option needs {@code keepUnresolved}.
     *
     * @param createdAt from 2001 to 60 s in the future. It is the same in each retry, and not after the first attempt,
     *     so take it from the request's payload and not from the clock.
     */
    public Call<T> createdAt(Instant createdAt) {
        Check.given("createdAt", createdAt);
        if (createdAt.isBefore(CREATED_AT_MIN)
                || createdAt.isAfter(Instant.now().plus(CLOCK_SKEW_MAX))) {
            throw IdemException.invalid(
                    "createdAt is " + createdAt + ", expected a time from 2001 to 60 s in the future;"
                            + " check its unit, such as seconds instead of milliseconds");
        }
        return with(copy -> copy.createdAt = createdAt);
    }

    /**
     * {@return a copy with a resolver}
     *
     * @param resolver decides about an abandoned attempt of this key; as a lambda, it can read the request itself
     */
    public Call<T> resolver(Resolver<T> resolver) {
        return with(copy -> copy.resolver = Check.given("resolver", resolver));
    }

    /**
     * {@return a copy that frees its key if the work throws one of these exceptions} The caller then gets that exception
     * unchanged, and a retry runs the work at once. Subclasses match too.
     *
     * <p>In a repeat, the key stays pending and the call fails with {@code NO_EFFECT}, because an earlier attempt may
     * have had an effect. After a lost hold, the key stays pending and the call fails with {@code HOLD_LOST}. An
     * exception that has left a nested call frees nothing, and neither does one that has it as a cause.
     *
     * <p>Causes do not match, because a database that refuses a connection after the charge has the same cause as a bank
     * that refuses one. Only two wrappers, which merely carry an IOException, match by their cause: {@code
     * UncheckedIOException}, and the {@code ResourceAccessException} of Spring's HTTP clients.
     *
     * @param types classes that the work cannot throw after its first effect. {@code Throwable}, {@code Exception},
     *     {@code RuntimeException} and {@code Error} are invalid.
     */
    @SafeVarargs
    public final Call<T> noEffectFor(Class<? extends Throwable>... types) {
        Check.that(types != null, "noEffectFor must not be null");
        List<Class<? extends Throwable>> listed = new ArrayList<>();
        for (Class<? extends Throwable> type : types) {
            listed.add(NoEffects.checkListed(type));
        }
        return with(copy -> copy.noEffectFor = listed);
    }

    /**
     * {@return a copy with its own hold}
     *
     * @param hold replaces {@link IdemExecutor.Builder#hold}, and has the same range
     */
    public Call<T> hold(Duration hold) {
        return with(copy -> copy.hold = Check.given("hold", hold));
    }

    /**
     * {@return a copy with its own retention}
     *
     * @param retention replaces {@link IdemExecutor.Builder#retention}, and has the same range
     */
    public Call<T> retention(Duration retention) {
        return with(copy -> copy.retention = Check.given("retention", retention));
    }

    /**
     * {@return a copy with its own time of renewal}
     *
     * @param renewFor replaces {@link IdemExecutor.Builder#renewFor}, and has the same range
     */
    public Call<T> renewFor(Duration renewFor) {
        return with(copy -> copy.renewFor = Check.given("renewFor", renewFor));
    }

    /**
     * {@return a copy with its own choice of whether an unresolved record expires}
     *
     * @param keepUnresolved replaces {@link IdemExecutor.Builder#keepUnresolved}
     */
    public Call<T> keepUnresolved(boolean keepUnresolved) {
        return with(copy -> copy.keepUnresolved = keepUnresolved);
    }

    /** {@return a copy that is {@linkplain IdemExecutor.Builder#repeatable repeatable}, whatever the executor says} */
    public Call<T> repeatable() {
        return with(copy -> copy.repeatable = true);
    }

    /**
     * {@return a copy with its own limit of repeats}
     *
     * @param repeatFor replaces {@link IdemExecutor.Builder#repeatFor}, and has the same range
     */
    public Call<T> repeatFor(Duration repeatFor) {
        return with(copy -> copy.repeatFor = Check.given("repeatFor", repeatFor));
    }
}
