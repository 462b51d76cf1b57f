package io.idemd.spring;

/** The effect of a controller's response on its record. */
enum Fate {
    COMPLETE,
    PENDING,
    ABORT;

    /** Which attempt has made the response. */
    enum Run {
        ORDINARY,
        REPEATABLE,
        /** A first attempt that has outlasted its hold. The interrupt may have stopped it after its effect. */
        LATE,
        /** A repeat of an abandoned attempt, which may have taken effect. */
        TAKEOVER
    }

    /** {@code isReleased} says that {@link Idempotent#releaseStatus} lists the status. */
    static Fate of(int status, boolean isThrown, boolean isReleased, Run run) {
        if (isReleased) {
            return run == Run.TAKEOVER || run == Run.LATE ? PENDING : ABORT;
        }
        boolean isClientError = status / 100 == 4;
        if (isThrown && !isClientError) {
            return PENDING;
        }
        // These statuses can be a provider's, and do not show that the operation is over.
        boolean isTransient = status == 408 || status == 429 || status / 100 == 5;
        if (isTransient && (isThrown || run != Run.ORDINARY)) {
            return PENDING;
        }
        // An application that renders every error as 400 would turn the interrupt into a refusal.
        if (run == Run.LATE && isThrown && status != 402) {
            return PENDING;
        }
        // A stored "sold out" or a redirect to a login would hide the charge of the earlier attempt.
        return run == Run.TAKEOVER && status >= 300 && status != 402 ? PENDING : COMPLETE;
    }

    /** Returns whether a client concludes that nothing has happened. A 401, 408 or 429 only says how to retry. */
    static boolean isRefusal(int status) {
        return status / 100 == 4 && status != 401 && status != 408 && status != 429;
    }
}
