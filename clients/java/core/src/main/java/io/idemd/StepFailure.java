package io.idemd;

/**
 * Carries the exception of a step's work to the later steps and to the operation's caller. It is not a WorkFailure,
 * because a failed step never frees its operation.
 */
final class StepFailure extends RuntimeException {
    private static final long serialVersionUID = 1;

    StepFailure(Throwable cause) {
        super(null, cause, false, false);
    }

    /** The erased cast also passes a checked exception that the operation's work has caught. */
    @SuppressWarnings("unchecked")
    <E extends Throwable> E unwrap() {
        return (E) getCause();
    }
}
