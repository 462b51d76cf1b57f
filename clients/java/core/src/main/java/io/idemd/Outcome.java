package io.idemd;

import io.idemd.IdemException.Kind;
import java.time.Duration;
import java.time.Instant;

/**
 * The result of {@link IdemExecutor#execute}. Only {@link Executed} and {@link Replayed} mean that the work is done.
 *
 * @param <T> the type of the value
 */
public sealed interface Outcome<T> {
    /**
     * {@return the value of work that ran now or before}
     *
     * @throws IdemException of the kind {@code PENDING}, {@code ABANDONED} or {@code CONFLICT} for those outcomes. An
     *     outcome does not know its key, so only {@link IdemExecutor#run} can name it in these errors.
     */
    default T orElseThrow() {
        return switch (this) {
            case Executed<T> executed -> executed.value();
            case Replayed<T> replayed -> replayed.value();
            case Pending<T> pending -> throw IdemException.pending(pending.retryAfter());
            case Abandoned<T> abandoned -> throw IdemException.abandoned(abandoned.forgotten(), null);
            case Conflict<T> _ -> throw new IdemException(Kind.CONFLICT, null);
        };
    }

    /**
     * The work ran in this call.
     *
     * @param <T> the type of the value
     * @param value the work's value
     * @param stored false if the record had expired, or was deleted or resolved, before COMPLETE. Another attempt
     *     may then have run the work too.
     */
    record Executed<T>(T value, boolean stored) implements Outcome<T> {
        @Override
        public String toString() {
            return "Executed[stored=" + stored + "]";
        }
    }

    /**
     * The operation already had a result, or its resolver has given one.
     *
     * @param <T> the type of the value
     * @param value the stored value
     */
    record Replayed<T>(T value) implements Outcome<T> {
        @Override
        public String toString() {
            return "Replayed[]";
        }
    }

    /**
     * Another attempt is running, or has failed and still has its hold.
     *
     * @param <T> the type of the value
     * @param retryAfter the hold of this call, after which an attempt with the same options has ended
     */
    record Pending<T>(Duration retryAfter) implements Outcome<T> {}

    /**
     * An attempt's hold has ended without a result, or the server may have forgotten an attempt. The work may have taken
     * effect.
     *
     * @param <T> the type of the value
     * @param owner the owner token of that attempt
     * @param since the end of its hold, on the server's clock
     */
    record Abandoned<T>(String owner, Instant since) implements Outcome<T> {
        /**
         * {@return whether the server had no record, but may have lost one} The operation is older than nine tenths of
         * its retention, or than the server's horizon. Its work may have finished, failed, or never begun.
         */
        public boolean forgotten() {
            return Marks.saysForgotten(owner);
        }
    }

    /**
     * The key was used with another fingerprint.
     *
     * @param <T> the type of the value
     */
    record Conflict<T>() implements Outcome<T> {}
}
