package io.idemd;

import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Objects;

/** Checks the options {@code repeatable} and {@code repeatFor} of an executor, a call or a step. */
final class Repeats {
    /** Providers such as Stripe forget an idempotency key after 24 hours. */
    private static final Duration DEFAULT = Duration.ofHours(23);
    /** The server's limit, which stands for any longer time. */
    private static final Duration LONGEST = Duration.ofMillis((1L << 48) - 1);

    private Repeats() {}

    /** Returns the argument of REPEAT, or 0 for work that is not repeatable. A null selects the default time. */
    static long limitMs(boolean isRepeatable, Duration repeatFor) {
        if (!isRepeatable) {
            Check.that(repeatFor == null, "repeatFor needs repeatable");
            return 0;
        }
        Duration limit = Objects.requireNonNullElse(repeatFor, DEFAULT);
        Check.that(limit.compareTo(Duration.ofMillis(1)) >= 0, "repeatFor is " + limit + ", expected at least 1 ms");
        return Collections.min(List.of(limit, LONGEST)).toMillis();
    }
}
