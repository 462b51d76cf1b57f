package io.idemd.spring.kafka;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatIllegalStateException;

import io.idemd.IdemException;
import io.idemd.NoEffectException;
import io.idemd.Resolution;
import io.idemd.spring.Idempotent;
import io.idemd.spring.IdempotentResolver;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.RetryListener;
import org.springframework.util.backoff.FixedBackOff;

/** The application's handler allows four attempts, and each test checks which errors it counts. */
class AttemptsTest extends KafkaFixture {
    private final DefaultErrorHandler handler = new DefaultErrorHandler(recoverer, new FixedBackOff(0, 3));
    private final AtomicInteger attempts = new AtomicInteger();

    @BeforeEach
    void countAttempts() {
        delegate = handler;
        RetryListener counter =
                (ConsumerRecord<?, ?> record, Exception error, int attempt) -> attempts.incrementAndGet();
        handler.setRetryListeners(counter);
    }

    @ParameterizedTest
    @CsvSource({"true, true, 4", "true, false, 4", "false, true, 1", "false, false, 1"})
    void workThatAlwaysThrowsBecomesADeadLetter(boolean runsAgain, boolean seeks, int runs) {
        resolution = runsAgain ? Resolution.runAgain() : Resolution.unknown();
        handler.setSeekAfterError(seeks);
        assertDeadLetterAfter(4, Annotated.class);
        assertThat(failedRuns).hasValue(runs);
        assertThat(deadLetterErrors.getFirst()).cause().isSameAs(failure);
        assertThat(deadLetterErrors.getFirst().getSuppressed())
                .filteredOn(IdemException.class::isInstance)
                .hasSize(runsAgain ? 0 : 1);
    }

    @Test
    void theCountSurvivesAResolverThatAnswersEveryOtherTime() {
        var questions = new AtomicInteger();
        IdempotentResolver<Void> moody =
                call -> questions.incrementAndGet() % 2 == 0 ? Resolution.runAgain() : Resolution.unknown();
        context.registerBean("moody", IdempotentResolver.class, () -> moody);
        assertDeadLetterAfter(4, Moody.class);
        assertThat(failedRuns).hasValue(2);
    }

    @Test
    void anOperationThatACrashHasAbandonedGetsAllAttempts() {
        start(Caller.class, Service.class);
        assertThatIllegalStateException()
                .isThrownBy(() -> context.getBean(Service.class).charge("x1"));
        consumer.send(0, "x1");
        endHoldsUntilCommit(1);
        assertThat(attempts).hasValue(4);
        assertThat(deadLetterErrors.getFirst())
                .rootCause()
                .hasFieldOrPropertyWithValue("kind", IdemException.Kind.ABANDONED);
    }

    @Test
    void aFailureWithoutAnEffectCounts() {
        failure = new NoEffectException("The provider refused the connection.");
        assertDeadLetterAfter(4, Annotated.class);
        assertThat(failedRuns).hasValue(4);
    }

    @Test
    void anExceptionThatTheApplicationDoesNotRetryIsADeadLetterAtOnce() {
        handler.addNotRetryableExceptions(IllegalStateException.class);
        assertDeadLetterAfter(1, Annotated.class);
    }

    @Test
    void thePendingOfAnInnerCallCounts() {
        resolution = Resolution.runAgain();
        assertDeadLetterAfter(4, Impatient.class);
        assertThat(failedRuns).hasValue(4);
    }

    @Test
    void theCountOfABatchSurvivesItsHolds() {
        resolution = Resolution.runAgain();
        consumer.send(0, "x1");
        start(IdemErrorHandlerTest.BatchCaller.class, Service.class);
        endHoldsUntilCommit(1);
        assertThat(deadLetters).containsExactly("x1");
        assertThat(failedRuns).hasValue(4);
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void anEarlierAttemptDoesNotHideASecondRun(boolean resetsCount) {
        handler.setResetStateOnExceptionChange(resetsCount);
        consumer.send(0, "a1");
        start(SupersededLater.class, IdemErrorHandlerTest.Overtaken.class);
        awaitCommit(0, 1);
        assertThat(deliveries).hasValue(2);
        assertThat(deadLetterErrors.getFirst())
                .rootCause()
                .hasFieldOrPropertyWithValue("kind", IdemException.Kind.SUPERSEDED);
    }

    @Test
    void aRerunOfABatchDoesNotHideASecondRun() {
        factory.setBatchListener(true);
        consumer.send(0, "a1");
        start(SupersededLater.class, IdemErrorHandlerTest.Overtaken.class);
        awaitCommit(0, 1);
        assertThat(deadLetterErrors.getFirst())
                .rootCause()
                .hasFieldOrPropertyWithValue("kind", IdemException.Kind.SUPERSEDED);
    }

    private void assertDeadLetterAfter(int count, Class<?> listener) {
        consumer.send(0, "a1", "x1", "b1");
        start(listener, Service.class);
        endHoldsUntilCommit(3);
        assertThat(attempts).hasValue(count);
        assertThat(deadLetters).containsExactly("x1");
        assertThat(done).containsExactly("a1", "b1");
    }

    static class Moody extends Base {
        @KafkaListener(topics = "t")
        @Idempotent(name = "moody", key = "#p0", resolver = "moody")
        public void listen(String message) {
            test.work(message);
        }
    }

    /** Repeats its inner call at once, so every run of the outer work ends with PENDING. */
    static class Impatient extends Base {
        @KafkaListener(topics = "t")
        @Idempotent(name = "outer", key = "#p0", resolver = "resolver")
        public void listen(String message) {
            var service = test.context.getBean(Service.class);
            try {
                service.charge(message);
            } catch (IllegalStateException e) {
                service.charge(message);
            }
        }
    }

    /** Both failures have the same class, so Spring's handler cannot tell them apart. */
    static class SupersededLater extends Base {
        private boolean hasFailed;

        @KafkaListener(topics = "t")
        public void listen(String message) {
            if (!hasFailed) {
                hasFailed = true;
                throw new IllegalStateException("The listener failed before its call.");
            }
            try {
                test.context.getBean(IdemErrorHandlerTest.Overtaken.class).charge(message);
            } catch (IdemException e) {
                throw new IllegalStateException("The call failed.", e);
            }
        }
    }
}
