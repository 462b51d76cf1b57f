package io.idemd;

import io.idemd.IdemException.Kind;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.regex.Pattern;

/**
 * One attempt of an operation with steps. Several threads may run its steps at once.
 *
 * <p>A name has 1 to 64 characters of {@code A-Za-z0-9_.:-}. An attempt can use the name of a step only once.
 *
 * <p>The operation's work may handle the exception of a step's work, and the kind {@code NO_EFFECT}. Any other {@link
 * IdemException} of a step ends the attempt. The call then fails with it, even if the work catches it.
 */
public final class Operation {
    private static final Pattern NAME = Pattern.compile("[\\w.:-]{1,64}");
    private static final String ENDED = "the operation's work has ended; wait for each step in that work";

    final Hold hold;

    private final Runner runner;
    private final String key;
    private final Tracer.Span span;
    private final AtomicReference<IdemException> failure = new AtomicReference<>();
    private final Set<String> names = ConcurrentHashMap.newKeySet();
    private final ReentrantLock lock = new ReentrantLock();
    private final Condition stepEnded = lock.newCondition();
    private final List<String> running = new ArrayList<>();
    private volatile boolean hasEnded;

    Operation(Runner runner, String key, Hold hold, Tracer.Span span) {
        this.runner = runner;
        this.key = key;
        this.hold = hold;
        this.span = span;
    }

    /** {@return the key of the call, without the prefix} */
    public String key() {
        return key;
    }

    /** {@return the fencing token} An attempt that follows an ended hold has a higher one. */
    public long fence() {
        return hold.attempt.fence;
    }

    /**
     * {@return a UUID that is the same in every attempt and language, as a provider's idempotency key}
     *
     * @param name the name of the effect
     * @throws IdemException of the kind {@code INVALID} for a malformed name
     */
    public String derive(String name) {
        checkName(name);
        byte[] hash = Fingerprints.sha256("derive\0" + name + "\0" + hold.attempt.claim.key());
        hash[6] = (byte) (hash[6] & 0x0f | 0x80);
        hash[8] = (byte) (hash[8] & 0x3f | 0x80);
        ByteBuffer bytes = ByteBuffer.wrap(hash);
        return new UUID(bytes.getLong(), bytes.getLong()).toString();
    }

    /**
     * Checks the hold against the clock. Call it before an effect, because most socket I/O ignores interrupts.
     *
     * @throws IdemException of the kind {@code HOLD_LOST} if the hold is lost, or {@code INVALID} after the call
     */
    public void checkHold() {
        if (hold.isLost()) {
            throw hold.lossError(null);
        }
        Check.that(!hold.hasEnded(), ENDED);
    }

    /**
     * Runs a step once. If the step is abandoned, the attempt fails until an operator resolves the step.
     *
     * @param <T> the type of the value
     * @param <E> the work's checked exception
     * @param name the name of the step
     * @param codec the codec of the value
     * @param work the effect
     * @return the stored value, from this attempt or an earlier one
     * @throws E if the work fails; the step stays pending
     */
    public <T, E extends Throwable> T step(String name, Codec<T> codec, Work<T, E> work) throws E {
        return runStep(name, new Runner.Policy<>(codec, null, false, false, this), work);
    }

    /**
     * Runs a step once, and asks a resolver if the step is abandoned.
     *
     * @param <T> the type of the value
     * @param <E> the work's checked exception
     * @param name the name of the step
     * @param codec the codec of the value
     * @param resolver decides about an abandoned attempt of this step
     * @param work the effect
     * @return the stored value, from this attempt, an earlier one or the resolver
     * @throws E if the work fails; the step stays pending
     */
    public <T, E extends Throwable> T step(String name, Codec<T> codec, Resolver<T> resolver, Work<T, E> work)
            throws E {
        return runStep(name, new Runner.Policy<>(codec, resolver, false, false, this), work);
    }

    /**
     * Runs a step that a later attempt repeats if it has failed or is abandoned.
     *
     * @param <T> the type of the value
     * @param <E> the work's checked exception
     * @param name the name of the step
     * @param codec the codec of the value
     * @param work an effect that the provider deduplicates, or that is harmless twice, even at the same time
     * @return the stored value, from this attempt or an earlier one
     * @throws E if the work fails; the step is aborted
     */
    public <T, E extends Throwable> T repeatableStep(String name, Codec<T> codec, Work<T, E> work) throws E {
        return runStep(name, new Runner.Policy<>(codec, abandoned -> Resolution.runAgain(), true, false, this), work);
    }

    private <T, E extends Throwable> T runStep(String name, Runner.Policy<T> policy, Work<T, E> work) throws E {
        String label = String.valueOf(name);
        locked(() -> {
            Check.that(!hasEnded, ENDED);
            running.add(label);
        });
        try {
            return Signal.deferred(() -> runner.traced("idem_step", span, own -> execute(name, policy, work)))
                    .orElseThrow();
        } catch (WorkFailure e) {
            throw e.<E>unwrap();
        } catch (IdemException e) {
            IdemException named = e.inStep(label);
            if (e.kind() != Kind.NO_EFFECT) {
                failure.compareAndSet(null, named);
            }
            throw named;
        } finally {
            locked(() -> {
                running.remove(label);
                stepEnded.signal();
            });
        }
    }

    private <T> Outcome<T> execute(String name, Runner.Policy<T> policy, Work<T, ?> work) {
        checkAttempt();
        checkName(name);
        Check.that(names.add(name), "this attempt has already used the name; give each effect its own name");
        Check.given("codec", policy.codec());
        Check.given("work", work);
        Claim claim = hold.attempt.claim.step(name, runner.encryption.ownerMark);
        Outcome<T> outcome = runner.execute(claim, policy, own -> own.run(() -> runner.guard.around(work)));
        if (outcome instanceof Outcome.Executed<T> executed && !executed.stored()) {
            hold.lose("the record of a step has expired, or was deleted or resolved");
            throw hold.lossError(null);
        }
        return outcome;
    }

    /** Throws if no step may begin. */
    void checkAttempt() {
        if (failure.get() != null) {
            throw failure.get();
        }
        checkHold();
    }

    <T> T run(OperationWork<T, ?> work) {
        T value;
        try {
            value = hold.run(() -> runner.guard.around(() -> work.run(this)));
        } catch (WorkFailure e) {
            awaitSteps(false);
            throw failure.get() == null ? e : e.replaceWith(failure.get());
        }
        awaitSteps(true);
        if (failure.get() != null) {
            throw failure.get();
        }
        return value;
    }

    /** The attempt lasts until its running steps have ended, so that they are still renewed. */
    private void awaitSteps(boolean hasValue) {
        locked(() -> {
            hasEnded = true;
            if (hasValue && !running.isEmpty()) {
                failure.compareAndSet(null, IdemException.invalid(ENDED).inStep(running.get(0)));
            }
            while (!running.isEmpty()) {
                stepEnded.awaitUninterruptibly();
            }
        });
    }

    private void locked(Runnable action) {
        lock.lock();
        try {
            action.run();
        } finally {
            lock.unlock();
        }
    }

    private static void checkName(String name) {
        Check.that(
                name != null && NAME.matcher(name).matches(), "a name must have 1 to 64 characters of A-Za-z0-9_.:-");
    }
}
