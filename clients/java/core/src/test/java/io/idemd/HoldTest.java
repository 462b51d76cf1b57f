package io.idemd;

import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.testing.Idemd;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

class HoldTest extends Fixture {
    private final Scheduler scheduler = new Scheduler();
    private final BlockingQueue<CompletableFuture<List<Object>>> renewals = new LinkedBlockingQueue<>();

    @AfterEach
    void closeScheduler() {
        scheduler.close();
    }

    /** Returns a hold whose first EXTEND is due. The test replies to each EXTEND. */
    private Hold halfOver(Hold parent) {
        faults.put("EXTEND", original -> {
            var reply = new CompletableFuture<List<Object>>();
            renewals.add(reply);
            return reply;
        });
        long ms = LONG.toMillis();
        var times = new Claim.Times(2 * ms, ms, ms, 0, 2 * ms, 0);
        var claim = new Claim("k", StoredFingerprint.of("-"), times, true, null, null, null, false, false);
        var attempt = new Attempt(claim, new byte[1]);
        attempt.holdStartMs = Time.nowMs() - ms / 2;
        return new Hold(store, scheduler, new Settler(store, scheduler), attempt, parent);
    }

    // https://github.com/lukas-krecan/ShedLock/issues/1587
    @Test
    void anUnansweredRenewalDelaysNoOtherRenewal() {
        IntStream.range(0, 100).forEach(job -> halfOver(null));
        Idemd.await("each job has sent EXTEND", () -> renewals.size() == 100);
    }

    @Test
    void aLateRefusalForAFinishedStepDoesNotEndItsOperation() throws Exception {
        Hold operation = halfOver(null);
        renewals.take();
        Hold step = halfOver(operation);
        var reply = renewals.take();
        step.end();
        scheduler.at(Time.nowMs(), () -> reply.complete(List.of(0L))).get();
        assertThat(operation.isLost()).isFalse();
    }

    @Test
    void connectingDoesNotShortenTheHold() {
        long startMs = Time.nowMs();
        faults.put("BEGIN", original -> {
            Time.sleep(100);
            return original.get();
        });
        String holdStart = once.runOperation(call("k"), op -> "" + op.hold.attempt.holdStartMs);
        assertThat(Long.parseLong(holdStart)).isGreaterThanOrEqualTo(startMs + 100);
    }

    /** A lower age would place the operation after a horizon that it precedes. */
    @Test
    void connectingDoesNotLowerTheAge() {
        faults.put("BEGIN", original -> {
            Time.sleep(100);
            return original.get();
        });
        String ageMs = once.runOperation(
                call("k").createdAt(Instant.now()), op -> "" + op.hold.attempt.operationAge.currentMs());
        assertThat(Long.parseLong(ageMs)).isGreaterThanOrEqualTo(100);
    }
}
