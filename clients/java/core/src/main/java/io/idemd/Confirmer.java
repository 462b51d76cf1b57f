package io.idemd;

import java.lang.System.Logger.Level;
import java.util.Collections;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;

/** Repeats COMPLETE and ABORT until the server replies or a retention has passed. No caller can cancel the repeats. */
final class Confirmer {
    private static final System.Logger LOG = System.getLogger("io.idemd");
    private static final int BACKLOG_JOBS_MAX = 1024;
    private static final long BACKLOG_BYTES_MAX = 64 << 20;
    private static final int JOB_OVERHEAD_BYTES = 1024;
    private static final int WARNINGS_MAX = 100;
    /** An unanswered BEGIN may still arrive, so ABORT is repeated 1, 3 and 10 s after its first reply. */
    private static final List<Long> LATE_BEGIN_PAUSES_MS = List.of(1000L, 2000L, 7000L);

    private final Store store;
    private final Scheduler scheduler;
    private final Map<String, List<Job>> jobsByKey = new ConcurrentHashMap<>();
    /** The jobs that need a repeat. */
    private final Set<Job> backlog = ConcurrentHashMap.newKeySet();

    private final Set<String> warnings = ConcurrentHashMap.newKeySet();

    Confirmer(Store store, Scheduler scheduler) {
        this.store = store;
        this.scheduler = scheduler;
    }

    /** Returns whether the result is stored. After {@code waitMs} it throws StoreFailure, and the repeats continue. */
    boolean complete(Attempt attempt, byte[] result, long waitMs) {
        Job job = new Job(attempt, result);
        job.start();
        if (!Time.await(job.end, waitMs)) {
            throw StoreFailure.unanswered("COMPLETE did not succeed within " + waitMs + " ms: " + job.lastError);
        }
        try {
            return job.end.join();
        } catch (CompletionException e) {
            throw StoreFailure.of(e);
        }
    }

    /** The future ends with the first try of ABORT, and never fails. */
    CompletableFuture<Void> abort(Attempt attempt) {
        if (attempt.claim.isTakeover()) {
            return CompletableFuture.completedFuture(null);
        }
        return new Job(attempt, null).start().handle((reply, error) -> null);
    }

    /** Aborts an abandoned attempt, and waits for the first try. */
    Job release(Attempt abandoned) {
        Job job = new Job(abandoned, null);
        job.start().handle((reply, error) -> null).join();
        return job;
    }

    List<Job> jobsOf(String key) {
        return jobsByKey.getOrDefault(key, List.of());
    }

    boolean isIdle() {
        return jobsByKey.isEmpty();
    }

    boolean isFull() {
        if (backlog.isEmpty()) {
            return false;
        }
        // An ABORT that only waits for a late BEGIN does not count. Calls would fail for 10 s after an outage.
        return backlog.stream().filter(job -> !job.isAnswered).count() >= BACKLOG_JOBS_MAX
                || backlog.stream().mapToLong(job -> job.bytes).sum() >= BACKLOG_BYTES_MAX;
    }

    /** Ends the repeats. The scheduler must already be closed. */
    void close() {
        backlog.forEach(
                job -> job.finish(false, job.isAnswered ? null : StoreFailure.unsent("the executor is closed")));
    }

    void warn(String message) {
        LOG.log(Level.WARNING, message);
    }

    /** Only this line names the operation to a person who looks for a second effect. */
    void warnDropped(Claim claim, String reason) {
        String named = claim.marks().isHttp() ? "" : " (key " + IdemException.quote(claim.key()) + ")";
        warn("The work ran, but its result was dropped, and another attempt may have run it too" + named + ": "
                + reason);
    }

    /** Logs each distinct message once, because repeats would flood the log. */
    void warnOnce(String message) {
        if (warnings.size() >= WARNINGS_MAX) {
            warnings.clear();
        }
        if (warnings.add(message)) {
            warn(message);
        }
    }

    /** One COMPLETE, or one ABORT if it has no result. */
    final class Job {
        private final CompletableFuture<Boolean> end = new CompletableFuture<>();
        private final AtomicBoolean isFinished = new AtomicBoolean();
        private final Attempt attempt;
        private final boolean isAbort;
        private final List<byte[]> command;
        private final long bytes;
        private final long deadlineMs;
        private final Iterator<Long> pausesAfterReply;
        private volatile CompletableFuture<Boolean> lastTry;
        private volatile String lastError = "no reply";
        private volatile boolean isAnswered;
        private int failures;

        private Job(Attempt attempt, byte[] result) {
            this.attempt = attempt;
            isAbort = result == null;
            command = isAbort ? attempt.command("ABORT") : attempt.command("COMPLETE", result);
            bytes = JOB_OVERHEAD_BYTES + command.get(0).length + (isAbort ? 0 : result.length);
            // A kept record does not expire, so work that has outlasted its retention can still complete it.
            long startMs = attempt.claim.isKept() ? Time.nowMs() : attempt.retentionStartMs;
            deadlineMs = startMs + attempt.claim.times().retentionMs();
            pausesAfterReply = awaitsLateBegin() ? LATE_BEGIN_PAUSES_MS.iterator() : Collections.emptyIterator();
        }

        boolean belongsTo(Attempt other) {
            return attempt == other;
        }

        /** Whether the server has replied 1 by now. */
        boolean isAccepted() {
            return end.state() == Future.State.SUCCESS && end.resultNow();
        }

        private String action() {
            return isAbort ? "ABORT" : "COMPLETE";
        }

        private boolean awaitsLateBegin() {
            return isAbort && attempt.isUnanswered;
        }

        private CompletableFuture<Boolean> start() {
            jobsByKey.merge(
                    attempt.claim.key(),
                    List.of(this),
                    (old, added) -> Stream.concat(old.stream(), added.stream()).toList());
            return run();
        }

        /** Sends the command, or joins a running try. A race only sends it twice, which is harmless. */
        CompletableFuture<Boolean> send() {
            if (isFinished.get()) {
                return end;
            }
            CompletableFuture<Boolean> current = lastTry;
            if (current == null || current.isDone()) {
                current = store.sendForFlag(command, () -> true).thenApply(reply -> {
                    // After several BEGINs, a late one can create the record again.
                    if (!awaitsLateBegin() || (reply && attempt.begins == 1)) {
                        finish(reply, null);
                    }
                    return reply;
                });
                lastTry = current;
            }
            return current;
        }

        private CompletableFuture<Boolean> run() {
            return send().whenComplete((reply, error) -> {
                if (!isFinished.get()) {
                    repeatLater(error == null ? null : StoreFailure.of(error));
                }
            });
        }

        private void repeatLater(StoreFailure failure) {
            isAnswered = failure == null;
            backlog.add(this);
            boolean isLastTry = isAnswered ? !pausesAfterReply.hasNext() : failure.isFinal();
            if (isLastTry || Time.nowMs() >= deadlineMs || scheduler.isClosed() || isFinished.get()) {
                finish(false, failure);
                return;
            }
            if (failure != null) {
                lastError = failure.getMessage();
                warnOnce(action() + " failed, and is repeated in the background: " + lastError);
            }
            long pauseMs = isAnswered ? pausesAfterReply.next() : 2 * Time.pauseMs(failures++);
            scheduler.at(Math.min(Time.nowMs() + pauseMs, deadlineMs), this::run);
        }

        private void finish(boolean reply, StoreFailure failure) {
            boolean wasFinished = isFinished.getAndSet(true);
            backlog.remove(this);
            if (wasFinished) {
                return;
            }
            jobsByKey.compute(
                    attempt.claim.key(),
                    (key, jobs) -> jobs.size() == 1
                            ? null
                            : jobs.stream().filter(job -> job != this).toList());
            // The caller may have stopped waiting, so an exception alone would hide a loss.
            // A resolver has sent no BEGIN with this token, and its result can be found again.
            if (!isAbort && !reply && attempt.begins > 0) {
                String reason =
                        failure == null ? "its record has expired, or was deleted or resolved" : failure.getMessage();
                warnDropped(attempt.claim, reason);
            } else if (failure != null) {
                warnOnce(action() + " failed, so its record stays pending: " + failure.getMessage());
            }
            if (failure == null) {
                end.complete(reply);
            } else {
                end.completeExceptionally(failure);
            }
        }
    }
}
