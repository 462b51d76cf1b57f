package io.idemd;

import io.idemd.Acquirer.Reply;
import io.idemd.Acquirer.State;

/**
 * One attempt of an HTTP request. This class serves the Spring Boot starter, and can change in any release.
 *
 * <p>A framework renders the response after the handler has ended. The attempt therefore stays open after the work,
 * until the adapter completes it with that response, aborts it, or closes it and so leaves the record pending.
 *
 * @hidden
 */
public final class HttpAttempt implements AutoCloseable {
    private final IdemExecutor executor;
    private final Runner runner;
    private final Call<Object> call;
    private final Runnable onRunAgain;

    /** Null unless the attempt is open. */
    private Attempt attempt;

    private Resolution<Object> completion;
    private WorkFailure failure;
    private boolean isTakeover;
    private boolean isLate;

    /**
     * Creates an attempt that has not begun.
     *
     * @param executor the executor
     * @param call the call; its codec gets responses, but no value of the work or the resolver
     * @param onRunAgain runs when the server has accepted the resolver's decision to run the work again
     */
    public HttpAttempt(IdemExecutor executor, Call<Object> call, Runnable onRunAgain) {
        this.executor = executor;
        this.runner = executor.runner;
        this.call = call;
        this.onRunAgain = onRunAgain;
    }

    /**
     * {@return a route's name for {@link Call#name}, in at most 128 bytes}
     *
     * @param route the namespace, the method and the pattern, with spaces between them
     */
    public static String nameOf(String route) {
        return Label.derivedName(route);
    }

    /**
     * Acts like {@link IdemExecutor#execute}, but stores nothing, and does not call {@link Guard#around}.
     *
     * @param work the handler
     * @return the outcome; {@code Executed} has the value of the work or the resolver, which the adapter must render
     * @throws Throwable the work's exception, after which the attempt is still open unless it {@link #hadNoEffect}, or
     *     an {@link IdemException}
     */
    public Outcome<Object> begin(Work<Object, ?> work) throws Throwable {
        Call<Object> resolving = call.options.resolver == null ? call : call.resolver(this::ask);
        // The errors of a request reach the log, so they must not name its key.
        return executor.enter(() -> beginAndRun(resolving, work), error -> error);
    }

    private Outcome<Object> beginAndRun(Call<Object> resolving, Work<Object, ?> work) {
        Claim claim = executor.claims.ofRequest(call, runner.spans.traceId(), runner.encryption);
        Reply reply = runner.begin(claim, resolving, onRunAgain);
        if (completion != null) {
            open(new Attempt(reply.attempt().claim, reply.data()));
            return new Outcome.Executed<>(completion.value, false);
        }
        if (reply.state() != State.ACQUIRED) {
            return runner.withoutRun(reply, call.codec);
        }
        open(reply.attempt());
        isTakeover = attempt.claim.isTakeover();
        try {
            return new Outcome.Executed<>(runner.run(attempt, false, hold -> run(hold, work)), false);
        } catch (IdemException | WorkFailure e) {
            if (failure != null && !failure.hadNoEffect) {
                // Even after a lost hold, the application may render this exception as a result, such as a decline.
                throw failure;
            }
            close();
            throw e;
        }
    }

    private Object run(Hold hold, Work<Object, ?> work) {
        try {
            return hold.run(call, work);
        } catch (WorkFailure e) {
            failure = e;
            throw e;
        } finally {
            hold.end();
            isLate = hold.isLost();
        }
    }

    /** Holds back the decision "completed", because its value is not rendered yet. */
    private Resolution<Object> ask(AbandonedAttempt abandoned) throws Exception {
        Resolution<Object> resolution = call.options.resolver.resolve(abandoned);
        if (resolution == null || resolution.action != Resolution.Action.COMPLETED) {
            return resolution;
        }
        completion = resolution;
        return Resolution.unknown();
    }

    /** An open attempt counts as a call, so that a shutdown waits for its COMPLETE. */
    private void open(Attempt opened) {
        attempt = opened;
        executor.calls.incrementAndGet();
    }

    /** {@return whether the record waits for {@link #complete} or {@link #abort}} */
    public boolean isOpen() {
        return attempt != null;
    }

    /** {@return the key of the record, with the prefix} */
    public String storedKey() {
        return executor.claims.fullKey(call);
    }

    /** {@return whether the work ran after an earlier attempt, which may have taken effect} */
    public boolean isTakeover() {
        return isTakeover;
    }

    /** {@return whether the work ended after its hold} Its outcome may only report the executor's interrupt. */
    public boolean isLate() {
        return isLate;
    }

    /** {@return whether the work's exception proved that it had no effect} Only a takeover or a late one keeps its key. */
    public boolean hadNoEffect() {
        return failure != null && failure.hadNoEffect;
    }

    /** {@return whether the value came from the resolver, and the work did not run} */
    public boolean isResolved() {
        return completion != null;
    }

    /**
     * {@return the open attempt's idempotency key for a provider}
     *
     * @param name the name of the effect
     */
    public String derive(String name) {
        return attempt.claim.derive(name);
    }

    /**
     * Stores the response of the open attempt.
     *
     * @param response the value for the call's codec
     * @return false if the record had expired, or was deleted or resolved
     * @throws IdemException of the kind {@code UNSTORABLE} or {@code UNCONFIRMED}
     */
    public boolean complete(Object response) {
        try {
            return runner.complete(attempt, call.codec, response).stored();
        } finally {
            close();
        }
    }

    /** Frees the key of the open attempt. */
    public void abort() {
        try {
            runner.confirmer.abort(attempt).join();
        } finally {
            close();
        }
    }

    /** Leaves the record as it is. */
    @Override
    public void close() {
        if (attempt != null) {
            attempt = null;
            executor.calls.decrementAndGet();
        }
    }
}
