package io.idemd;

/**
 * The decision of a {@link Resolver}.
 *
 * @param <T> the type of the value
 */
public final class Resolution<T> {
    enum Action {
        COMPLETED,
        RUN_AGAIN,
        UNKNOWN
    }

    final Action action;
    final T value;

    private Resolution(Action action, T value) {
        this.action = action;
        this.value = value;
    }

    /**
     * {@return the decision that the work took effect}
     *
     * @param <T> the type of the value
     * @param value the value to store and replay
     */
    public static <T> Resolution<T> completed(T value) {
        return new Resolution<>(Action.COMPLETED, value);
    }

    /**
     * {@return the decision to run the work again} It is safe only if the old worker can no longer act, or if the
     * provider deduplicates.
     *
     * @param <T> the type of the value
     */
    public static <T> Resolution<T> runAgain() {
        return new Resolution<>(Action.RUN_AGAIN, null);
    }

    /**
     * {@return the decision to leave the record abandoned}
     *
     * @param <T> the type of the value
     */
    public static <T> Resolution<T> unknown() {
        return new Resolution<>(Action.UNKNOWN, null);
    }
}
