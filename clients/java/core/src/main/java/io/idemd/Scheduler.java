package io.idemd;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.atomic.AtomicBoolean;

/** The only thread of an executor, which starts with the first task. No task may block. */
final class Scheduler {
    private final Threads threads = new Threads(task -> new Thread(null, task, "idemd-timer", 0, false));
    private final ScheduledThreadPoolExecutor pool =
            new ScheduledThreadPoolExecutor(1, threads, new ThreadPoolExecutor.DiscardPolicy());
    private final AtomicBoolean hasStarted = new AtomicBoolean();

    Scheduler() {
        pool.setRemoveOnCancelPolicy(true);
    }

    /** After {@code close}, the task never runs. */
    Future<?> at(long timeMs, Runnable task) {
        if (!hasStarted.get() && hasStarted.compareAndSet(false, true)) {
            // A new head of the queue wakes the thread. This task stays the head, which saves each call a wake-up.
            pool.scheduleWithFixedDelay(() -> {}, 5, 5, SECONDS);
        }
        return pool.schedule(task, timeMs - Time.nowMs(), MILLISECONDS);
    }

    boolean isClosed() {
        return pool.isShutdown();
    }

    void close() {
        pool.shutdownNow();
        threads.join();
    }
}
