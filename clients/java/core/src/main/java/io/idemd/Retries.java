package io.idemd;

import io.idemd.IdemException.Kind;
import java.lang.System.Logger.Level;
import java.util.concurrent.CompletionException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;

/** Repeats the commands that precede the work while the server is unavailable, and logs each outage once. */
final class Retries {
    private static final System.Logger LOG = System.getLogger("io.idemd");
    private static final String OLDER_SERVER = "the server is older than this library; upgrade the idemd servers first";
    private static final int NO_OUTAGE = -1;

    final long forMs;

    private final Store store;
    private final Scheduler scheduler;
    /** The slot of the command that has found the current outage. */
    private final AtomicInteger failedSlot = new AtomicInteger(NO_OUTAGE);

    Retries(Store store, Scheduler scheduler, long forMs) {
        this.store = store;
        this.scheduler = scheduler;
        this.forMs = forMs;
    }

    /** Throws if the caller no longer wants a reply. This check runs before each attempt. */
    void checkWanted() {
        if (Thread.currentThread().isInterrupted()) {
            throw new IdemException(Kind.STORE, "the thread was interrupted", new InterruptedException(), null);
        }
        if (scheduler.isClosed()) {
            throw new IdemException(Kind.STORE, "the executor is closed");
        }
    }

    /** Acts like the other method, with the whole of {@code retryFor}. */
    <T> T send(String action, int slot, Supplier<T> command) {
        return send(action, slot, Time.nowMs() + forMs, command);
    }

    /** Runs a command until it is answered. After {@code endMs} or a lasting refusal, this throws {@code STORE}. */
    <T> T send(String action, int slot, long endMs, Supplier<T> command) {
        for (int failures = 0; ; failures++) {
            checkWanted();
            try {
                T reply = command.get();
                noteAnswer(slot);
                return reply;
            } catch (CompletionException | StoreFailure e) {
                StoreFailure failure = StoreFailure.of(e);
                String detail = action + " failed: " + failure.getMessage();
                if (!failure.allowsAnotherBegin()) {
                    throw failure.rejectsSyntax()
                            ? IdemException.plain(Kind.STORE, OLDER_SERVER + " (" + detail + ")")
                            : new IdemException(Kind.STORE, detail);
                }
                noteOutage(slot, detail);
                long leftMs = endMs - Time.nowMs();
                if (leftMs <= 0) {
                    throw new IdemException(Kind.STORE, detail);
                }
                Time.sleep(Math.min(Time.pauseMs(failures), leftMs));
            }
        }
    }

    private void noteOutage(int slot, String detail) {
        if (failedSlot.compareAndSet(NO_OUTAGE, slot)) {
            LOG.log(
                    Level.WARNING,
                    "The idemd server " + store.addressOf(slot) + " is unavailable, and each call waits up to " + forMs
                            + " ms for it. " + detail);
        }
    }

    /** The replies of healthy shards do not end an outage, or each further failure would log it again. */
    private void noteAnswer(int slot) {
        int failed = failedSlot.get();
        if (failed != NO_OUTAGE && store.addressOf(failed).equals(store.addressOf(slot))) {
            failedSlot.compareAndSet(failed, NO_OUTAGE);
        }
    }
}
