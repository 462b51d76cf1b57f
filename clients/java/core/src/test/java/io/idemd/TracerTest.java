package io.idemd;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.sdk.OpenTelemetrySdk;
import io.opentelemetry.sdk.testing.exporter.InMemorySpanExporter;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;

class TracerTest extends Fixture {
    private final InMemorySpanExporter exporter = InMemorySpanExporter.create();
    private final IdemExecutor traced = open(options()
            .tracer(new OpenTelemetryTracer(OpenTelemetrySdk.builder()
                    .setTracerProvider(SdkTracerProvider.builder()
                            .addSpanProcessor(SimpleSpanProcessor.create(exporter))
                            .build())
                    .build())));

    @Test
    void spansHaveOnlyTheNameAndTheOutcomeAndFollowNestedCalls() {
        assertThrows(
                IOException.class,
                () -> traced.run(call("secret").name("charge").note("secret"), () -> {
                    throw new IOException(traced.run(call("inner-secret"), () -> "secret"));
                }));
        var spans = exporter.getFinishedSpanItems();
        assertThat(spans)
                .map(span -> span.getName() + span.getAttributes().toBuilder().build())
                .containsExactly(
                        "idem_execute_once{name=\"\", outcome=\"executed\"}",
                        "idem_execute_once{name=\"charge\", outcome=\"work\"}");
        assertThat(spans.get(0).getParentSpanId()).isEqualTo(spans.get(1).getSpanId());
        assertThat(spans.get(1).getStatus().getStatusCode()).isEqualTo(StatusCode.ERROR);
        assertThat(spans.toString()).doesNotContain("secret");
    }

    @Test
    void theResolverGetsTheTraceOfTheAbandonedAttempt() {
        abandon(traced, call("k").note("order 17"));
        String traceId = exporter.getFinishedSpanItems().getFirst().getTraceId();
        var resolving = call("k").resolver(old -> Resolution.completed(old.traceId() + "/" + old.note()));
        assertThat(traced.run(resolving, Fixture::mustNotRun)).isEqualTo(traceId + "/order 17");
    }

    @Test
    void onlyAnAnswerThatTheServerAcceptsIsCounted() {
        List<String> outcomes = new ArrayList<>();
        IdemExecutor counted = open(options().tracer(() -> (outcome, failed) -> outcomes.add(outcome)));
        for (Resolution<String> answer : List.of(Resolution.completed("found"), Resolution.<String>runAgain())) {
            memory.clear();
            abandon(once, call("accepted"));
            counted.run(call("accepted").resolver(old -> answer), () -> "ran");
            abandon(once, call("late"));
            Resolver<String> overtaken = old -> {
                supersede("late");
                return answer;
            };
            counted.execute(call("late").resolver(overtaken), Fixture::mustNotRun);
        }
        assertThat(outcomes).containsExactly("resolved", "pending", "run_again", "executed", "pending");
    }

    @Test
    void aSupersededCallHasItsOwnOutcome() {
        List<String> outcomes = new ArrayList<>();
        IdemExecutor counted = open(options().tracer(() -> (outcome, failed) -> outcomes.add(outcome)));
        fails(IdemException.Kind.SUPERSEDED, () -> counted.run(call("a"), () -> supersede("a")));
        counted.execute(call("b"), () -> supersede("b"));
        assertThat(outcomes).containsExactly("superseded", "executed");
    }

    @Test
    void aFailingTracerChangesNoOutcome() {
        Tracer failsAtStart = () -> raise(new NoEffectException("start"));
        Tracer failsAtEnd = () -> (outcome, failed) -> raise(new NoEffectException("end"));
        for (Tracer tracer : List.of(failsAtEnd, failsAtStart)) {
            assertThat(open(options().tracer(tracer)).run(call("k"), () -> "done"))
                    .isEqualTo("done");
        }
    }
}
