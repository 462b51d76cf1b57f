package io.idemd;

import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;

/**
 * One attempt of an operation with steps. Several threads may run its steps at once.
 *
 * <p>A name has 1 to 64 characters of {@code A-Za-z0-9_.:-}. An attempt can use the name of a step only once.
 *
 * <p><b>A failed step ends the attempt,</b> because a later attempt could otherwise take another branch. No further
 * step begins, and the operation stays pending. The call throws the exception of the first failed step, even if the
 * work catches it, and even if it is a checked exception that the work does not declare. A fallback must therefore
 * follow a step that <i>returns</i> its failure.
 */
public final class Operation {
    private static final String ENDED = "the operation's work has ended; wait for each step in that work";

    final Hold hold;

    private final Runner runner;
    private final String key;
    private final Tracer.Span span;
    /** The first failure of a step: an IdemException or a StepFailure. */
    private final AtomicReference<RuntimeException> failure = new AtomicReference<>();

    private final Set<String> names = ConcurrentHashMap.newKeySet();
    private final ReentrantLock lock = new ReentrantLock();
    private final Condition stepEnded = lock.newCondition();
    /** The number of running steps by name. A step with a duplicate name counts until it has failed. */
    private final Map<String, Integer> running = new LinkedHashMap<>();

    private volatile boolean hasEnded;
    private volatile StepResolver stepResolver = (step, abandoned) -> Resolution.unknown();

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
        return hold.attempt.claim.derive(name);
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
     * Sets the resolver for the abandoned steps that have none of their own. Call it before the first step.
     *
     * <p>After a restore, or after {@code resumeFor}, the server cannot know whether a step without a record has run. It
     * then reports even a step that never began as abandoned, so one resolver typically serves all steps.
     *
     * @param resolver decides about a step by its name
     */
    public void resolveSteps(StepResolver resolver) {
        stepResolver = Check.given("resolver", resolver);
    }

    /**
     * Runs a step without options, as {@link #step(Step, Work)} does.
     *
     * @param <T> the type of the value
     * @param <E> the work's checked exception
     * @param name the name of the step
     * @param codec the codec of the value
     * @param work the effect
     * @return the stored value, from this attempt, an earlier one or a resolver
     * @throws E if the work fails; the step stays pending
     */
    public <T, E extends Throwable> T step(String name, Codec<T> codec, Work<T, E> work) throws E {
        return step(Step.of(name, codec), work);
    }

    /**
     * Runs a step once. Steps need the option {@code resumable}.
     *
     * <p>An abandoned step runs again if it is {@linkplain Step#repeatable repeatable}. Otherwise its own resolver
     * decides, or else that of {@link #resolveSteps}. Without a decision, the step fails with {@code ABANDONED}.
     *
     * @param <T> the type of the value
     * @param <E> the work's checked exception
     * @param step the name and the options
     * @param work the effect
     * @return the stored value, from this attempt, an earlier one or a resolver
     * @throws E if the work fails; the step stays pending
     */
    public <T, E extends Throwable> T step(Step<T> step, Work<T, E> work) throws E {
        String label = String.valueOf(Check.given("step", step).name);
        locked(() -> {
            Check.that(!hasEnded, ENDED);
            running.merge(label, 1, Integer::sum);
        });
        try {
            return Signal.deferred(() -> runner.traced("idem_step", span, own -> execute(step, work)))
                    .orElseThrow();
        } catch (WorkFailure e) {
            failure.compareAndSet(null, new StepFailure(e.getCause()));
            throw e.<E>unwrap();
        } catch (StepFailure earlier) {
            throw earlier.<E>unwrap();
        } catch (IdemException e) {
            IdemException named = e.inStep(label);
            failure.compareAndSet(null, named);
            throw named;
        } catch (RuntimeException | Error e) {
            // A guard has refused the step.
            failure.compareAndSet(null, new StepFailure(e));
            throw e;
        } finally {
            locked(() -> {
                running.compute(label, (name, count) -> count == 1 ? null : count - 1);
                stepEnded.signal();
            });
        }
    }

    private <T> Outcome<T> execute(Step<T> step, Work<T, ?> work) {
        checkAttempt();
        // A resolver for the whole operation could otherwise complete it without its remaining steps.
        Check.that(hold.attempt.claim.isResumable(), "steps need the option resumable, which is off");
        Check.name(step.name);
        Check.that(names.add(step.name), "this attempt has already used the name; give each effect its own name");
        step.checkOptions();
        Check.given("work", work);
        StoredFingerprint input = step.fingerprint == null ? null : runner.encryption.fingerprint(step.fingerprint);
        Claim claim = hold.attempt.claim.step(step.name, input, hold.attempt.operationAge, step.repeatForMs());
        var policy = new Runner.Policy<>(key, step.codec, abandoned -> resolve(step, abandoned), false, this);
        Outcome<T> outcome = runner.execute(claim, policy, own -> own.run(() -> runner.guard.around(work)));
        if (outcome instanceof Outcome.Executed<T> executed && !executed.stored()) {
            hold.lose("the record of a step was deleted or resolved");
            throw hold.lossError(null);
        }
        return outcome;
    }

    /** One StepResolver serves steps of all types, so only the step's codec can reject a wrong value. */
    @SuppressWarnings("unchecked")
    private <T> Resolution<T> resolve(Step<T> step, AbandonedAttempt abandoned) throws Exception {
        return step.resolver != null
                ? step.resolver.resolve(abandoned)
                : (Resolution<T>) stepResolver.resolve(step.name, abandoned);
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
            RuntimeException first = failure.get();
            if (first == null) {
                throw e;
            }
            boolean isRethrown = first instanceof StepFailure && first.getCause() == e.getCause();
            throw isRethrown ? first : e.replaceWith(first);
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
                failure.compareAndSet(
                        null,
                        IdemException.invalid(ENDED)
                                .inStep(running.keySet().iterator().next()));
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
}
