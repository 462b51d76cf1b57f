package io.idemd;

/**
 * The outcome of one abandoned operation in {@link IdemExecutor#sweep}. Only {@link Completed} has changed its record.
 *
 * @param <T> the type of the value
 */
public sealed interface SweepReport<T> {
    /** {@return the operation's key, without the prefix} */
    String key();

    /** {@return the text of the abandoned attempt's {@link Call#note}, or the empty string} */
    String note();

    /**
     * The resolver has found the result, which is now stored.
     *
     * @param <T> the type of the value
     * @param key the operation's key
     * @param note the attempt's note
     * @param value the resolver's value
     */
    record Completed<T>(String key, String note, T value) implements SweepReport<T> {
        @Override
        public String toString() {
            return "Completed[key=" + key + ", note=" + note + "]";
        }
    }

    /**
     * The operation needs another call, so enqueue its job. The record is still abandoned, and that call decides by its
     * own resolver or repeats the work.
     *
     * @param <T> the type of the value
     * @param key the operation's key
     * @param note the attempt's note
     */
    record RunAgain<T>(String key, String note) implements SweepReport<T> {}

    /**
     * The resolver could not decide.
     *
     * @param <T> the type of the value
     * @param key the operation's key
     * @param note the attempt's note
     */
    record Unknown<T>(String key, String note) implements SweepReport<T> {}

    /**
     * The resolver has failed, or this executor cannot store the result. The library has logged the error.
     *
     * @param <T> the type of the value
     * @param key the operation's key
     * @param note the attempt's note
     * @param error the reason; for the kind {@code ABANDONED}, its cause is the resolver's exception
     */
    record Failed<T>(String key, String note, IdemException error) implements SweepReport<T> {}
}
