package io.idemd;

import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;

/**
 * Interrupts one piece of work at most once, and clears that interrupt when the work ends.
 *
 * <p>The interrupt waits while the thread is in a nested call, whose work has its own signal.
 */
final class Signal {
    private static final ThreadLocal<Signal> INNERMOST = new ThreadLocal<>();

    private final ReentrantLock lock = new ReentrantLock();
    private final Thread thread = Thread.currentThread();
    private boolean isInWork = true;
    private boolean isRaised;
    private boolean isDelivered;
    private boolean foundCallersInterrupt;

    private Signal() {}

    /** Starts work on this thread, which must be inside {@link #deferred}. */
    static Signal open() {
        Signal signal = new Signal();
        INNERMOST.set(signal);
        return signal;
    }

    /** Runs a call, and defers the signal of the work around it. */
    static <T> T deferred(Supplier<T> nested) {
        Signal outer = INNERMOST.get();
        if (outer == null) {
            return nested.get();
        }
        outer.update(() -> outer.isInWork = false);
        INNERMOST.set(null);
        try {
            return nested.get();
        } finally {
            INNERMOST.set(outer);
            outer.update(() -> outer.isInWork = true);
        }
    }

    static boolean isInsideWork() {
        return INNERMOST.get() != null;
    }

    void raise() {
        update(() -> isRaised = true);
    }

    /** Ends the work. No interrupt follows, because the delivery holds the same lock. */
    void close() {
        update(() -> isInWork = false);
        INNERMOST.set(null);
        if (foundCallersInterrupt) {
            thread.interrupt();
        } else if (isDelivered) {
            Thread.interrupted();
        }
    }

    /** Valid after {@link #close}. */
    boolean wasDelivered() {
        return isDelivered;
    }

    private void update(Runnable change) {
        lock.lock();
        try {
            change.run();
            if (isRaised && isInWork && !isDelivered) {
                isDelivered = true;
                foundCallersInterrupt = thread.isInterrupted();
                thread.interrupt();
            }
        } finally {
            lock.unlock();
        }
    }
}
