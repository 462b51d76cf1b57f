package io.idemd;

import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.IdemException.Kind;
import io.idemd.testing.Idemd;
import java.lang.management.ManagementFactory;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicReference;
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
    private Hold halfOver() {
        faults.put("EXTEND", original -> {
            var reply = new CompletableFuture<List<Object>>();
            renewals.add(reply);
            return reply;
        });
        long ms = LONG.toMillis();
        var times = new Claim.Times(2 * ms, ms, ms, 0);
        var claim = new Claim("k", "-", times, Claim.Keep.ALWAYS, null, null, null, Label.NONE, false, false);
        var attempt = new Attempt(claim, new byte[1]);
        attempt.holdStartMs = Time.nowMs() - ms / 2;
        return new Hold(store, scheduler, new Confirmer(store, scheduler), attempt);
    }

    // https://github.com/lukas-krecan/ShedLock/issues/1587
    @Test
    void anUnansweredRenewalDelaysNoOtherRenewal() {
        IntStream.range(0, 100).forEach(job -> halfOver());
        Idemd.await("each job has sent EXTEND", () -> renewals.size() == 100);
    }

    @Test
    void shortCallsSendNoRenewalAndStartNoThread() {
        // The first call starts the executor's timer.
        once.run(call("first"), () -> "done");
        sent.clear();
        long startedBefore = ManagementFactory.getThreadMXBean().getTotalStartedThreadCount();
        IntStream.range(0, 1000).forEach(n -> once.run(call("k" + n), () -> "done"));
        long started = ManagementFactory.getThreadMXBean().getTotalStartedThreadCount() - startedBefore;
        assertThat(sent).hasSize(2000).containsOnly("BEGIN", "COMPLETE");
        // The JVM and the test runner start threads at any time.
        assertThat(started).isLessThan(10);
    }

    @Test
    void onlyAnExecutorsCallRenewsByDefault() {
        Encryption plain = once.runner.encryption;
        assertThat(once.claims.of(call("k"), false, "", plain).times().renewForMs())
                .isEqualTo(900_000);
        Call<String> brief = call("k").retention(LONG.plusSeconds(5));
        assertThat(once.claims.of(brief, false, "", plain).times().renewForMs()).isEqualTo(5000);
        Claims renewing = open(options().renewFor(Duration.ofHours(1))).claims;
        assertThat(renewing.ofRequest(call("k"), "", plain).times().renewForMs())
                .isZero();
    }

    @Test
    void aLateRefusalDoesNotLoseTheHoldOfFinishedWork() throws Exception {
        Hold hold = halfOver();
        var reply = renewals.take();
        hold.end();
        scheduler.at(Time.nowMs(), () -> reply.complete(List.of(0L))).get();
        assertThat(hold.isLost()).isFalse();
    }

    // https://github.com/lukas-krecan/ShedLock/issues/344
    @Test
    void anOperationIsInvalidAfterItsCall() {
        var kept = new AtomicReference<Operation>();
        once.runOperation(call("k"), op -> "" + kept.getAndSet(op));
        fails(Kind.INVALID, kept.get()::checkHold);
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
        String ageMs = once.runOperation(call("k").createdAt(Instant.now()), op -> {
            // The store's clock gives the fencing token, and the last field is created_ms.
            List<Object> fields = inspect("k");
            return "" + (op.fence() - (Long) fields.get(fields.size() - 1));
        });
        assertThat(Long.parseLong(ageMs)).isGreaterThanOrEqualTo(100);
    }
}
