package io.idemd;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.idemd.IdemException.Kind;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/**
 * Runs work once per key, and replays its value to later calls. An application shares one executor among its threads.
 *
 * <pre>{@code
 * var call = Call.of(order.id(), Codec.utf8())
 *         .fingerprint(Fingerprints.digest(List.of(order.cardToken(), order.cents())))
 *         .createdAt(order.createdAt())
 *         .resolver(abandoned -> askBank(order));
 * String receipt = executor.run(call, () -> chargeOrReturnDecline(order));
 * }</pre>
 *
 * <p>The work runs on the caller's thread. When its hold is lost, the executor interrupts the work, but never a nested
 * call. The executor clears that interrupt when the work ends. Work that returns anyway still stores its value.
 *
 * <p>The caller's own interrupt stays set. Before the work, it fails the call with {@code STORE} and frees the key.
 * After the work, it does not stop COMPLETE. A thread has only one interrupt status, so an interrupt between the
 * executor's own and the end of the work is cleared too.
 */
public final class IdemExecutor implements AutoCloseable {
    final Claims claims;
    final Runner runner;
    final AtomicInteger calls = new AtomicInteger();

    private final AtomicBoolean isClosed = new AtomicBoolean();

    private IdemExecutor(Builder options) {
        claims = new Claims(options);
        runner = new Runner(options);
    }

    /**
     * {@return a builder with the default options}
     *
     * @param store the store, which the executor does not close
     * @param prefix the start of each key, such as {@code "payments:charge:"}; each kind of operation needs its own
     */
    public static Builder builder(Store store, String prefix) {
        return new Builder(Check.given("store", store), prefix);
    }

    /**
     * Runs the work, or replays its value. A consumer may acknowledge its message if this method returns.
     *
     * <p>If the work has run and another attempt has meanwhile taken its record, only this caller knows of the possible
     * second effect. The call then fails with {@code SUPERSEDED}.
     *
     * @param <T> the type of the value
     * @param <E> the work's checked exception
     * @param call the key and its options
     * @param work the effect
     * @return the value of work that ran now or before
     * @throws E if the work fails
     * @throws IdemException for every other failure or outcome
     */
    public <T, E extends Throwable> T run(Call<T> call, Work<T, E> work) throws E {
        Check.given("work", work);
        return this.<T, E>enter(
                call, () -> outcome(call, false, true, operation -> work.run()).orElseThrow());
    }

    /**
     * Acts like {@link #run}, but returns the outcome. The work may not be done when this method returns.
     *
     * @param <T> the type of the value
     * @param <E> the work's checked exception
     * @param call the key and its options
     * @param work the effect
     * @return the outcome, which the caller must examine
     * @throws E if the work fails
     * @throws IdemException for every other failure
     */
    public <T, E extends Throwable> Outcome<T> execute(Call<T> call, Work<T, E> work) throws E {
        Check.given("work", work);
        return this.<Outcome<T>, E>enter(call, () -> outcome(call, false, false, operation -> work.run()));
    }

    /**
     * Acts like {@link #run}, for work that needs a fencing token, derived keys or a check of its hold.
     *
     * @param <T> the type of the value
     * @param <E> the work's checked exception
     * @param call the key and its options
     * @param work the effect
     * @return the value of work that ran now or before
     * @throws E if the work fails
     * @throws IdemException for every other failure or outcome
     */
    public <T, E extends Throwable> T runOperation(Call<T> call, OperationWork<T, E> work) throws E {
        Check.given("work", work);
        return this.<T, E>enter(call, () -> outcome(call, true, true, work).orElseThrow());
    }

    /**
     * Acts like {@link #runOperation}, but returns the outcome. The work may not be done when this method returns.
     *
     * @param <T> the type of the value
     * @param <E> the work's checked exception
     * @param call the key and its options
     * @param work the effect
     * @return the outcome, which the caller must examine
     * @throws E if the work fails
     * @throws IdemException for every other failure
     */
    public <T, E extends Throwable> Outcome<T> executeOperation(Call<T> call, OperationWork<T, E> work) throws E {
        Check.given("work", work);
        return this.<Outcome<T>, E>enter(call, () -> outcome(call, true, false, work));
    }

    /**
     * {@return the id that {@link Operation#derive} gives for this call} Work without an operation can use it too.
     *
     * @param call the call
     * @param name the name of the effect
     * @throws IdemException of the kind {@code INVALID} for a malformed name
     */
    public String derive(Call<?> call, String name) {
        return DerivedIds.ofOperation(name, claims.fullKey(Check.given("call", call)));
    }

    /**
     * Resolves the abandoned operations of one name under this executor's prefix, which no caller may ever retry. It
     * is safe beside running workers and other sweeps.
     *
     * <p>A sweep only stores the results that its resolver finds. For "run again", it changes nothing and reports the
     * key, so that the application can enqueue that job. Forgotten operations, and repeatable ones that are younger
     * than {@code repeatFor}, get that report without a question. After a restart or a failover of the server, an
     * operation that is still abandoned can be reported twice.
     *
     * <p>The stream is lazy, and the resolver runs on the thread that consumes it. The stream throws an {@link
     * IdemException} of the kind {@code STORE} if the server fails for longer than {@code retryFor}, and {@code
     * UNCONFIRMED} if a result is not confirmed within {@code confirmFor}. Any other failure is one operation's report.
     *
     * @param <T> the type of the value
     * @param name the {@link Call#name} of the operations; the empty string selects those without a name
     * @param codec the codec of their calls
     * @param resolver decides about each operation by its key, its note or a derived id
     * @return a report for each operation, except those that were resolved in the meantime
     */
    public <T> Stream<SweepReport<T>> sweep(String name, Codec<T> codec, Resolver<T> resolver) {
        return StreamSupport.stream(new Sweep<>(this, name, codec, null, resolver), false);
    }

    /**
     * Acts like {@link #sweep(String, Codec, Resolver)}, for calls that have their own {@link Call#repeatFor}.
     *
     * @param <T> the type of the value
     * @param name the {@link Call#name} of the operations
     * @param codec the codec of their calls
     * @param repeatFor replaces {@link Builder#repeatFor}, and has the same range
     * @param resolver decides about each operation
     * @return the reports
     */
    public <T> Stream<SweepReport<T>> sweep(String name, Codec<T> codec, Duration repeatFor, Resolver<T> resolver) {
        Check.given("repeatFor", repeatFor);
        return StreamSupport.stream(new Sweep<>(this, name, codec, repeatFor, resolver), false);
    }

    private <T> Outcome<T> outcome(Call<T> call, boolean wantsFence, boolean getsOnlyValue, OperationWork<T, ?> work) {
        return runner.spans.around(call.options.name, span -> {
            Claim claim = claims.of(call, wantsFence, runner.spans.traceId(), runner.encryption);
            return runner.execute(claim, call, work, getsOnlyValue, span);
        });
    }

    /** Names the call's key in the library's own errors. */
    private <R, E extends Throwable> R enter(Call<?> call, Supplier<R> body) throws E {
        Check.given("call", call);
        return this.<R, E>enter(body, error -> error.withKey(call.key, claims.fullKey(call)));
    }

    /** Counts one call, and unwraps the exception of its work. {@code describe} gets the library's own errors. */
    <R, E extends Throwable> R enter(Supplier<R> body, UnaryOperator<IdemException> describe) throws E {
        calls.incrementAndGet();
        try {
            // Running work needs its nested calls to finish.
            if (isClosed.get() && !Signal.isInsideWork()) {
                throw new IdemException(Kind.STORE, "the executor is closed");
            }
            return Signal.deferred(body);
        } catch (WorkFailure e) {
            EscapedErrors.note(e.getCause());
            throw e.<E>unwrap();
        } catch (RuntimeException e) {
            EscapedErrors.note(e);
            throw e instanceof IdemException own ? describe.apply(own) : e;
        } finally {
            calls.decrementAndGet();
        }
    }

    /**
     * Waits until no call runs and no COMPLETE or ABORT is unconfirmed. An interrupt ends the wait, and stays set.
     *
     * @param limit the longest wait
     * @return whether the executor is idle
     */
    public boolean awaitIdle(Duration limit) {
        long limitMs = MILLISECONDS.convert(Check.given("limit", limit));
        long startMs = Time.nowMs();
        // Polling keeps a shared lock out of the calls.
        while (calls.get() > 0 || !runner.confirmer.isIdle()) {
            if (Time.nowMs() - startMs >= limitMs || Thread.currentThread().isInterrupted()) {
                return false;
            }
            Time.sleep(10);
        }
        return true;
    }

    /** Calls {@link #close(Duration)} with the option {@code confirmFor}. */
    @Override
    public void close() {
        close(Duration.ofMillis(runner.confirmForMs));
    }

    /**
     * Fails new calls with {@code STORE}, waits until the executor is idle, and ends its thread. Work that still runs
     * then loses its hold. Unconfirmed operations become abandoned, and the executor logs each dropped result.
     *
     * @param limit the longest wait; only an interrupt during the wait shortens it
     */
    public void close(Duration limit) {
        Check.given("limit", limit);
        if (isClosed.getAndSet(true)) {
            return;
        }
        // A shutdown often begins with an interrupt, which must not drop results.
        boolean wasInterrupted = Thread.interrupted();
        awaitIdle(limit);
        runner.close();
        if (wasInterrupted) {
            Thread.currentThread().interrupt();
        }
    }

    /** The options of an executor. All times are whole milliseconds. */
    public static final class Builder {
        final Store store;
        final String prefix;
        Duration hold;
        Duration retention = Duration.ofDays(1);
        Duration maxRetention = Duration.ofDays(7);
        Duration renewFor;
        Duration retryFor = Duration.ofSeconds(15);
        Duration waitFor = Duration.ZERO;
        Duration confirmFor = Duration.ofSeconds(30);
        boolean abortOnError;
        boolean repeatable;
        Duration repeatFor;
        KeyRing keyRing;
        boolean allowPlaintext;
        Tracer tracer;
        Guard guard = new Guard() {};
        /** Null keeps the records of calls, and lets those of HTTP requests expire after their last retry. */
        Boolean keepUnresolved;

        private Builder(Store store, String prefix) {
            this.store = store;
            this.prefix = prefix;
        }

        /**
         * Sets how long the server turns duplicates away after the last sign of life from the worker. Choose at least
         * twice the time for which the provider can still act on a request, also after a timeout or a crash.
         *
         * @param hold 1 ms to the retention; 60 s by default
         * @return this builder
         */
        public Builder hold(Duration hold) {
            this.hold = Check.given("hold", hold);
            return this;
        }

        /**
         * Sets how long the store keeps a result. A later retry runs the work again, unless its call has {@link
         * Call#createdAt}. With that option, the retention should exceed the longest backlog by a ninth.
         *
         * @param retention 1 ms to {@code maxRetention}; one day by default
         * @return this builder
         */
        public Builder retention(Duration retention) {
            this.retention = Check.given("retention", retention);
            return this;
        }

        /**
         * Sets the longest retention, which the server's {@code idem-max-ttl-ms} must allow too.
         *
         * @param maxRetention 1 ms to 90 days; 7 days by default
         * @return this builder
         */
        public Builder maxRetention(Duration maxRetention) {
            this.maxRetention = Check.given("maxRetention", maxRetention);
            return this;
        }

        /**
         * Sets how long the executor renews the hold of running work. The first renewal follows a third of the hold.
         *
         * @param renewFor 0, which gives a fixed hold, to the retention less the hold; by default 15 minutes, or that
         *     limit if it is lower
         * @return this builder
         */
        public Builder renewFor(Duration renewFor) {
            this.renewFor = Check.given("renewFor", renewFor);
            return this;
        }

        /**
         * Sets how long a call repeats BEGIN while the store is unavailable, as during a restart or a failover.
         *
         * @param retryFor 0 to 90 days; 15 s by default
         * @return this builder
         */
        public Builder retryFor(Duration retryFor) {
            this.retryFor = Check.given("retryFor", retryFor);
            return this;
        }

        /**
         * Sets how long a duplicate waits for the result of a running attempt.
         *
         * @param waitFor 0 (the default) to 90 days
         * @return this builder
         */
        public Builder waitFor(Duration waitFor) {
            this.waitFor = Check.given("waitFor", waitFor);
            return this;
        }

        /**
         * Sets how long a call waits for COMPLETE before it fails with {@code UNCONFIRMED}.
         *
         * @param confirmFor 1 ms to 90 days; 30 s by default
         * @return this builder
         */
        public Builder confirmFor(Duration confirmFor) {
            this.confirmFor = Check.given("confirmFor", confirmFor);
            return this;
        }

        /**
         * Frees the key after any exception of the work, unless the hold is lost.
         *
         * @param abortOnError true only if failed work never has an effect; false by default
         * @return this builder
         */
        public Builder abortOnError(boolean abortOnError) {
            this.abortOnError = abortOnError;
            return this;
        }

        /**
         * Lets a retry run the work again after the hold of a failed attempt, if that attempt was repeatable too. Such
         * a repeat never frees the key. This needs {@code keepUnresolved}, and excludes {@code abortOnError}.
         *
         * @param repeatable true only if each effect is safe to repeat, such as a charge whose key comes from {@link
         *     IdemExecutor#derive}; false by default
         * @return this builder
         */
        public Builder repeatable(boolean repeatable) {
            this.repeatable = repeatable;
            return this;
        }

        /**
         * Repeats an operation only while it is younger than a limit. Providers forget their keys too, so a resolver or
         * an operator decides about an older one. Keep the limit at least {@code renewFor} and two holds below the time
         * for which the provider remembers a key. This option needs {@code repeatable}.
         *
         * @param repeatFor at least 1 ms; 23 hours by default; {@code ChronoUnit.FOREVER.getDuration()} for no limit
         * @return this builder
         */
        public Builder repeatFor(Duration repeatFor) {
            this.repeatFor = Check.given("repeatFor", repeatFor);
            return this;
        }

        /**
         * Encrypts results and hides fingerprints. Keys stay readable.
         *
         * @param keyRing the keys; by default, results are plain
         * @return this builder
         */
        public Builder keyRing(KeyRing keyRing) {
            this.keyRing = Check.given("keyRing", keyRing);
            return this;
        }

        /**
         * Accepts records from before the key ring. Use it for one retention.
         *
         * @param allowPlaintext true needs {@code keyRing}; false by default
         * @return this builder
         */
        public Builder allowPlaintext(boolean allowPlaintext) {
            this.allowPlaintext = allowPlaintext;
            return this;
        }

        /**
         * Reports each call.
         *
         * @param tracer such as an {@link OpenTelemetryTracer}; by default, the executor reports nothing
         * @return this builder
         */
        public Builder tracer(Tracer tracer) {
            this.tracer = Check.given("tracer", tracer);
            return this;
        }

        /**
         * Keeps a record without a result until it is resolved. Otherwise the record expires one retention after BEGIN,
         * and the next retry runs the work again. {@link Call#createdAt} needs this option.
         *
         * @param keepUnresolved true by default
         * @return this builder
         */
        public Builder keepUnresolved(boolean keepUnresolved) {
            this.keepUnresolved = keepUnresolved;
            return this;
        }

        /**
         * Applies a framework's rules to each call.
         *
         * @param guard the rules; none by default
         * @return this builder
         */
        public Builder guard(Guard guard) {
            this.guard = Check.given("guard", guard);
            return this;
        }

        /**
         * {@return a new executor} It does not contact the store.
         *
         * @throws IdemException of the kind {@code INVALID}, which names the wrong option
         */
        public IdemExecutor build() {
            return new IdemExecutor(this);
        }
    }
}
