package io.idemd;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.idemd.IdemException.Kind;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.sdk.OpenTelemetrySdk;
import io.opentelemetry.sdk.testing.exporter.InMemorySpanExporter;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import java.io.IOException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;

class OperationTest extends Fixture {
    /** Starts a step on another thread, and waits until its work runs. */
    private Future<String> start(Operation op, String name, Work<String, Exception> work) throws InterruptedException {
        var began = new CountDownLatch(1);
        Future<String> step = threads.submit(() -> op.step(name, TEXT, () -> {
            began.countDown();
            return work.run();
        }));
        began.await();
        return step;
    }

    // https://github.com/lukas-krecan/ShedLock/issues/451
    @Test
    void stepsRunAtOnceOnOtherThreadsAndALaterAttemptReplaysThem() {
        IdemExecutor resumable = open(options().resumable(true));
        var gate = new CompletableFuture<String>();
        Thread caller = Thread.currentThread();
        assertThrows(
                IOException.class,
                () -> resumable.runOperation(call("k"), op -> {
                    start(op, "a", () -> gate.get() + "a");
                    start(op, "b", () -> gate.get() + "b");
                    gate.completeAsync(
                            () -> {
                                awaitParked(caller);
                                return "+";
                            },
                            threads);
                    throw new IOException();
                }));
        assertThat(List.of(state("k#a"), state("k#b"))).containsOnly("completed");
        memory.advance(LONG);
        String value = resumable.runOperation(
                call("k"), op -> op.step("a", TEXT, Fixture::mustNotRun) + op.step("b", TEXT, Fixture::mustNotRun));
        assertThat(value).isEqualTo("+a+b");
    }

    @Test
    void noOperationCompletesBeforeItsSteps() {
        IdemException error = fails(
                Kind.INVALID,
                () -> once.runOperation(call("k").resumable(), op -> {
                    start(op, "slow", () -> {
                        while (true) {
                            op.checkAttempt();
                            Thread.sleep(1);
                        }
                    });
                    return "early";
                }));
        assertThat(error.step()).contains("slow");
        assertThat(state("k")).isEqualTo("pending");
    }

    @Test
    void aStepThatFailsOnAnotherThreadEndsTheAttemptWithItsOwnException() {
        for (Exception error : List.of(new IOException(), new IllegalStateException(), new InterruptedException())) {
            String key = error.getClass().getSimpleName();
            OperationWork<String, Exception> work = op ->
                    threads.submit(() -> op.step("a", TEXT, () -> raise(error))).get();
            assertThatThrownBy(() -> once.runOperation(call(key).resumable(), work))
                    .isSameAs(error);
            assertThat(state(key)).isEqualTo("pending");
        }
    }

    @Test
    void aStepResolversValueOfAnotherTypeChangesNothing() {
        var expiring = open(options().retention(LONG).resumeFor(LONG).resumable(true));
        var late = call("k").createdAt(Instant.now().minus(LONG));
        fails(
                Kind.UNSTORABLE,
                () -> expiring.runOperation(late, op -> {
                    op.resolveSteps((step, abandoned) -> Resolution.completed(7));
                    return op.step("a", TEXT, Fixture::mustNotRun);
                }));
        assertThat(state("k#a")).isEqualTo("pending");
    }

    @Test
    void aLostHoldInterruptsEachRunningStep() {
        List<Future<String>> steps = new ArrayList<>();
        fails(
                Kind.HOLD_LOST,
                () -> once.runOperation(call("k").resumable(), op -> {
                    steps.add(start(op, "a", Fixture::block));
                    steps.add(start(op, "b", Fixture::block));
                    op.hold.lose("test");
                    return block();
                }));
        steps.forEach(step -> assertThatThrownBy(step::get).hasRootCauseInstanceOf(InterruptedException.class));
    }

    // https://github.com/lukas-krecan/ShedLock/issues/344
    @Test
    void anOperationIsInvalidAfterItsCall() {
        var kept = new AtomicReference<Operation>();
        once.runOperation(call("k").resumable(), op -> "" + kept.getAndSet(op));
        fails(Kind.INVALID, () -> kept.get().step("late", TEXT, Fixture::mustNotRun));
        fails(Kind.INVALID, kept.get()::checkHold);
    }

    @Test
    void spansHaveOnlyTheOutcomeAndFollowAStepToItsThread() {
        var exporter = InMemorySpanExporter.create();
        var provider = SdkTracerProvider.builder().addSpanProcessor(SimpleSpanProcessor.create(exporter));
        var sdk = OpenTelemetrySdk.builder().setTracerProvider(provider.build()).build();
        IdemExecutor traced = open(options().tracer(new OpenTelemetryTracer(sdk)));
        assertThrows(
                IOException.class,
                () -> traced.runOperation(call("secret").resumable(), op -> {
                    throw new IOException(start(op, "secret", () -> "secret").get());
                }));
        var spans = exporter.getFinishedSpanItems();
        assertThat(spans)
                .map(span -> span.getName()
                        + span.getAttributes().asMap().values().stream().toList())
                .containsExactly("idem_step[executed]", "idem_execute_once[work]");
        assertThat(spans.get(0).getParentSpanId()).isEqualTo(spans.get(1).getSpanId());
        assertThat(spans.get(1).getStatus().getStatusCode()).isEqualTo(StatusCode.ERROR);
        assertThat(spans.toString()).doesNotContain("secret");
    }

    @Test
    void aFailingTracerChangesNoOutcome() {
        Tracer failsAtStart = (name, parent) -> raise(new NoEffectException("start"));
        Tracer failsAtEnd = (name, parent) -> (outcome, failed) -> raise(new NoEffectException("end"));
        for (Tracer tracer : List.of(failsAtEnd, failsAtStart)) {
            assertThat(open(options().tracer(tracer)).run(call("k"), () -> "done"))
                    .isEqualTo("done");
        }
    }
}
