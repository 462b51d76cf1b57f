package io.idemd.spring;

import io.idemd.Work;

/** The opt-out of the check for rollbacks, for work that has no {@link Idempotent} annotation. */
public final class Rollbacks {
    private Rollbacks() {}

    /**
     * Runs work that handles its own rollbacks, such as a retry after a deadlock. The call around it then stores
     * its result, as with {@link Idempotent#checkRollbacks()} set to false.
     *
     * @param <T> the work's value
     * @param <E> the work's checked exception
     * @param work a part of the work of a call
     * @return the work's value
     * @throws E if the work throws it
     */
    public static <T, E extends Throwable> T ignoreIn(Work<T, E> work) throws E {
        return Transactions.ignoreRollbacks(work);
    }
}
