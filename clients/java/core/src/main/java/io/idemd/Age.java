package io.idemd;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.time.Instant;
import java.time.temporal.ChronoUnit;

/** The age of an operation. BEGIN sends it, so that the server can tell a late retry from a new operation. */
@FunctionalInterface
interface Age {
    /** Reads the clock, and rounds down. A higher age would put a new server's first operations before its horizon. */
    long currentMs();

    /** Follows the system clock. The clock of the operation's creator can be ahead, which gives the age 0. */
    static Age since(Instant createdAt) {
        return () -> Math.max(0, ChronoUnit.MILLIS.between(createdAt, Instant.now()));
    }

    /** Continues the age in a reply that has just arrived, on the monotonic clock. */
    static Age startingAt(long reportedMs) {
        long arrivalNanos = System.nanoTime();
        return () -> reportedMs + NANOSECONDS.toMillis(System.nanoTime() - arrivalNanos);
    }
}
