package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.idemd.Acquirer.Reply;
import io.idemd.Acquirer.State;
import io.idemd.IdemException.Kind;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.function.Function;
import java.util.stream.BaseStream;
import org.reactivestreams.Publisher;

/** Takes one record from BEGIN to COMPLETE, on the caller's thread. */
final class Runner {
    /** After "run again", the server can report a forgotten attempt too. More rounds need a loss during the call. */
    private static final int RESOLUTIONS_MAX = 2;

    final Store store;
    final Encryption encryption;
    final Confirmer confirmer;
    final Retries retries;
    final Spans spans;
    final long confirmForMs;

    private final Scheduler scheduler = new Scheduler();
    private final Acquirer acquirer;
    private final Guard guard;
    private final boolean abortOnError;
    private final Set<Hold> holds = ConcurrentHashMap.newKeySet();

    Runner(IdemExecutor.Builder options) {
        store = options.store;
        encryption = new Encryption(options.keyRing, options.allowPlaintext);
        guard = options.guard;
        abortOnError = options.abortOnError;
        confirmForMs = Check.millis("confirmFor", options.confirmFor, 1, Check.LONGEST_MS);
        confirmer = new Confirmer(store, scheduler);
        spans = new Spans(options.tracer, confirmer);
        retries = new Retries(store, scheduler, Check.millis("retryFor", options.retryFor, 0, Check.LONGEST_MS));
        acquirer =
                new Acquirer(store, retries, confirmer, Check.millis("waitFor", options.waitFor, 0, Check.LONGEST_MS));
    }

    /** Throws WorkFailure or IdemException. A caller that gets only the value cannot see that it was not stored. */
    <T> Outcome<T> execute(
            Claim claim, Call<T> call, OperationWork<T, ?> work, boolean getsOnlyValue, Spans.Open span) {
        Reply reply = begin(claim, call, () -> spans.count(call.options.name, Spans.RUN_AGAIN));
        if (reply.state() != State.ACQUIRED) {
            span.isResolved = reply.state() == State.RESOLVED;
            return withoutRun(reply, call.codec);
        }
        Attempt attempt = reply.attempt();
        Function<Hold, T> body =
                hold -> hold.run(call, () -> guard.around(() -> work.run(new Operation(call.key, hold))));
        T value = run(attempt, abortOnError, body);
        long confirmEndMs = Time.nowMs() + confirmForMs;
        Outcome.Executed<T> executed = complete(attempt, call.codec, value);
        if (getsOnlyValue && !executed.stored() && isSuperseded(attempt, confirmEndMs)) {
            throw new IdemException(Kind.SUPERSEDED, null, null, value);
        }
        return executed;
    }

    /** Without proof of another owner, the call must succeed, because a retry could find the key free and run again. */
    private boolean isSuperseded(Attempt attempt, long endMs) {
        for (int failures = 0; ; failures++) {
            try {
                return Inspection.of(store, attempt.claim.key()).hasOtherOwnerThan(attempt.owner);
            } catch (StoreFailure e) {
                long leftMs = endMs - Time.nowMs();
                if (e.isFinal() || leftMs <= 0 || scheduler.isClosed()) {
                    confirmer.warn("INSPECT failed after a dropped result, so the call returns its value,"
                            + " although another attempt may have run the work too: " + e.getMessage());
                    return false;
                }
                Time.sleepUninterruptibly(Math.min(Time.pauseMs(failures), leftMs));
            }
        }
    }

    /** Returns the key's state after any repeat and any decision of the resolver. */
    <T> Reply begin(Claim claim, Call<T> call, Runnable onRunAgain) {
        guard.beforeBegin();
        Reply reply = acquirer.beginOrTakeOver(claim);
        // During the migration to a key ring, the record can have the plain fingerprint.
        String plain = call.options.fingerprint;
        if (reply.state() == State.CONFLICT && encryption.allowPlaintext && !plain.equals(claim.fingerprint())) {
            reply = acquirer.beginOrTakeOver(claim.withFingerprint(plain));
        }
        if (reply.state() == State.ABANDONED && call.options.resolver != null) {
            reply = resolve(reply, call, onRunAgain);
        }
        return reply;
    }

    <T> Outcome<T> withoutRun(Reply reply, Codec<T> codec) {
        return switch (reply.state()) {
            case ACQUIRED -> throw new IllegalArgumentException("an acquired key needs its work");
            case COMPLETED, RESOLVED -> new Outcome.Replayed<>(decode(reply.attempt().claim, codec, reply.data()));
            case PENDING ->
                new Outcome.Pending<>(
                        Duration.ofMillis(reply.attempt().claim.times().holdMs()));
            case ABANDONED -> abandoned(reply);
            case CONFLICT -> new Outcome.Conflict<>();
        };
    }

    private static <T> Outcome.Abandoned<T> abandoned(Reply reply) {
        return new Outcome.Abandoned<>(Store.text(reply.data()), reply.since());
    }

    private <T> Reply resolve(Reply first, Call<T> call, Runnable onRunAgain) {
        Reply reply = first;
        for (int round = 0; round < RESOLUTIONS_MAX && reply.state() == State.ABANDONED; round++) {
            Claim claim = reply.attempt().claim;
            Inspection record = inspect(claim.key());
            if (!record.isPendingUnder(reply.data())) {
                // Another caller has resolved the attempt first.
                reply = acquirer.begin(claim);
                continue;
            }
            Resolution<T> resolution =
                    ask(call.options.resolver, new AbandonedAttempt(call.key, claim, abandoned(reply), record));
            if (resolution.action == Resolution.Action.UNKNOWN) {
                break;
            }
            Attempt old = new Attempt(claim, reply.data());
            reply = resolution.action == Resolution.Action.RUN_AGAIN
                    ? releaseAndBegin(old, onRunAgain)
                    : completeOrBegin(old, call.codec, resolution.value);
            if (reply.state() == State.ABANDONED && !abandoned(reply).forgotten()) {
                break;
            }
        }
        return reply;
    }

    /** Reads a record for a resolver. */
    Inspection inspect(String fullKey) {
        return retries.send("INSPECT", store.slotOf(fullKey.getBytes(UTF_8)), () -> Inspection.of(store, fullKey));
    }

    static <T> Resolution<T> ask(Resolver<T> resolver, AbandonedAttempt abandoned) {
        Resolution<T> resolution;
        try {
            resolution = resolver.resolve(abandoned);
        } catch (Throwable e) {
            throw IdemException.abandoned(abandoned.forgotten(), e);
        }
        return Check.given("the resolver's decision", resolution);
    }

    private Reply releaseAndBegin(Attempt old, Runnable onRunAgain) {
        Confirmer.Job abort = confirmer.release(old);
        try {
            return acquirer.begin(old.claim);
        } finally {
            // If the first ABORT has failed, the acquirer has repeated it by now.
            if (abort.isAccepted()) {
                onRunAgain.run();
            }
        }
    }

    private <T> Reply completeOrBegin(Attempt old, Codec<T> codec, T value) {
        byte[] result;
        try {
            result = completeResolved(old, codec, value);
        } catch (StoreFailure e) {
            throw new IdemException(Kind.STORE, e.getMessage());
        }
        return result == null ? acquirer.begin(old.claim) : new Reply(State.RESOLVED, old, result, null);
    }

    /**
     * Stores a resolver's value for the abandoned attempt. Returns the result, or null if the record is no longer that
     * attempt's. It throws StoreFailure if COMPLETE is unconfirmed.
     */
    <T> byte[] completeResolved(Attempt old, Codec<T> codec, T value) {
        byte[] result = encode(old.claim, codec, value);
        try {
            return confirmer.complete(old, result, confirmForMs) ? result : null;
        } catch (StoreFailure e) {
            throw e.isFinal() ? new IdemException(Kind.UNSTORABLE, e.getMessage(), null, value) : e;
        }
    }

    <T> T run(Attempt attempt, boolean abortsOnError, Function<Hold, T> body) {
        Hold hold = new Hold(store, scheduler, confirmer, attempt);
        holds.add(hold);
        boolean aborts = true;
        try {
            boolean isLate = !attempt.mayStart();
            retries.checkWanted();
            if (isLate) {
                throw new IdemException(Kind.STORE, Acquirer.LATE_GRANT);
            }
            aborts = false;
            return body.apply(hold);
        } catch (WorkFailure failure) {
            Throwable cause = failure.getCause();
            // After a lost hold, a resolver may already be deciding about the record.
            if (hold.isLost()) {
                // A controller has its own log line.
                if (!attempt.claim.marks().isHttp()) {
                    confirmer.warnDropped(attempt.claim, "the work lost its hold");
                }
                throw failure.replaceWith(hold.lossError(cause));
            }
            if (failure.hadNoEffect && attempt.claim.isTakeover()) {
                throw failure.replaceWith(IdemException.noEffectInRepeat(cause));
            }
            aborts = abortsOnError || failure.hadNoEffect;
            if (failure.hadNoEffect && cause instanceof NoEffectException) {
                throw failure.replaceWith(new IdemException(Kind.NO_EFFECT, cause.getMessage(), cause, null));
            }
            throw failure;
        } finally {
            hold.end();
            holds.remove(hold);
            if (aborts) {
                confirmer.abort(attempt).join();
            }
        }
    }

    <T> Outcome.Executed<T> complete(Attempt attempt, Codec<T> codec, T value) {
        byte[] result = encode(attempt.claim, codec, value);
        try {
            return new Outcome.Executed<>(value, confirmer.complete(attempt, result, confirmForMs));
        } catch (StoreFailure e) {
            throw new IdemException(e.isFinal() ? Kind.UNSTORABLE : Kind.UNCONFIRMED, e.getMessage(), null, value);
        }
    }

    private <T> byte[] encode(Claim claim, Codec<T> codec, T value) {
        if (value instanceof Future
                || value instanceof CompletionStage
                || value instanceof Flow.Publisher
                || value instanceof Publisher
                || value instanceof BaseStream) {
            throw new IdemException(
                    Kind.UNSTORABLE, "the value is a future or a stream; wait for it in the work", null, value);
        }
        // The caller's interrupt must not fail a codec that blocks.
        boolean wasInterrupted = Thread.interrupted();
        byte[] result;
        try {
            result = encryption.encrypt(claim, codec.encode(value));
        } catch (Throwable e) {
            throw codecError(Kind.UNSTORABLE, e, value);
        } finally {
            if (wasInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
        if (result.length > Store.RESULT_BYTES_MAX) {
            throw new IdemException(
                    Kind.UNSTORABLE, "the result has " + result.length + " bytes, over 4 MiB", null, value);
        }
        return result;
    }

    private <T> T decode(Claim claim, Codec<T> codec, byte[] result) {
        byte[] plain = encryption.decrypt(claim, result);
        try {
            return codec.decode(plain);
        } catch (Throwable e) {
            throw codecError(Kind.UNDECODABLE, e, null);
        }
    }

    /** Keeps the class and the stack of the exception. A foreign message or cause can quote the result. */
    private static IdemException codecError(Kind kind, Throwable error, Object value) {
        if (error instanceof InterruptedException) {
            Thread.currentThread().interrupt();
        }
        String detail = error instanceof IdemException own && own.kind() == Kind.INVALID
                ? own.getMessage()
                : "the codec threw " + error.getClass().getName();
        var redacted = new IdemException(kind, detail, null, value);
        redacted.setStackTrace(error.getStackTrace());
        return redacted;
    }

    /** Running work gets its signal now, because no timer will renew or end its hold. */
    void close() {
        scheduler.close();
        holds.forEach(hold -> hold.lose("the executor is closed"));
        confirmer.close();
    }
}
