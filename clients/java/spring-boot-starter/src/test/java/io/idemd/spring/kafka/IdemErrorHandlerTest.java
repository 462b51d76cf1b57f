package io.idemd.spring.kafka;

import static io.idemd.testing.Idemd.await;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatIllegalStateException;

import io.idemd.Call;
import io.idemd.Codec;
import io.idemd.IdemException;
import io.idemd.IdemExecutor;
import io.idemd.NoEffectException;
import io.idemd.spring.Idempotent;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.reflect.Method;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.kafka.annotation.KafkaHandler;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.TopicPartition;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.ContainerProperties.AckMode;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.MessageListener;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.util.backoff.FixedBackOff;

@ExtendWith(OutputCaptureExtension.class)
class IdemErrorHandlerTest extends KafkaFixture {
    // https://github.com/spring-projects/spring-kafka/issues/885: a skip after ten attempts
    // https://github.com/spring-projects/spring-kafka/issues/1027: a commit of the failed message
    // https://github.com/spring-projects/spring-kafka/issues/1273: no commit of the recovered message
    @ParameterizedTest
    @ValueSource(
            classes = {
                Annotated.class,
                Caller.class,
                Executing.class,
                ClassLevel.class,
                Assigned.class,
                Late.class,
                ContainerBean.class
            })
    void aMessageOutlastsAHold(Class<?> listener) {
        consumer.send(0, "a1", "x1", "a1", "b1", "a2");
        start(listener, Service.class);
        context.getBean(listener);
        assertBlockedAt(1);
        repair();
        awaitCommit(0, 5);
        assertThat(done).containsExactly("a1", "x1", "b1");
        assertThat(deadLetters).containsExactly("a2");
    }

    @Test
    void aDelegateThatDoesNotSeek() {
        ((DefaultErrorHandler) delegate).setSeekAfterError(false);
        aMessageOutlastsAHold(Annotated.class);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void aDroppedConflictIsLogged(boolean seeks, CapturedOutput output) {
        var dropping = new DefaultErrorHandler((record, error) -> {}, new FixedBackOff(0, 0));
        dropping.setSeekAfterError(seeks);
        delegate = dropping;
        consumer.send(0, "a1", "a2");
        start(Annotated.class);
        awaitCommit(0, 2);
        assertThat(output).contains("t-0@1 failed with CONFLICT");
    }

    @Test
    void aPermanentErrorOfAnInnerCallIsNotRetried() {
        delegate = new DefaultErrorHandler(recoverer);
        failure = IdemException.invalid("An inner call has no key.");
        consumer.send(0, "x1");
        start(Annotated.class);
        awaitCommit(0, 1);
        assertThat(deliveries).hasValue(1);
        assertThat(deadLetters).containsExactly("x1");
    }

    @Test
    void aRetryingDelegateGetsAnUnstorableResult(CapturedOutput output) {
        delegate = new DefaultErrorHandler(recoverer);
        consumer.send(0, "a1");
        start(Unstorable.class);
        awaitCommit(0, 1);
        assertThat(deadLetters).containsExactly("a1");
        assertThat(output).contains("t-0@0 failed with UNSTORABLE");
    }

    @ParameterizedTest
    @ValueSource(classes = {Superseded.class, SupersededInside.class})
    void aSecondRunReachesTheDeadLettersWithoutARetry(Class<?> listener, CapturedOutput output) {
        delegate = new DefaultErrorHandler(recoverer);
        consumer.send(0, "secret");
        start(listener, Overtaken.class);
        awaitCommit(0, 1);
        assertThat(deliveries).hasValue(1);
        assertThat(deadLetters).containsExactly("secret");
        assertThat(output).contains("t-0@0 failed with SUPERSEDED").doesNotContain("secret");
    }

    @Test
    void aSecondRunWithoutADelegateStopsItsPartition(CapturedOutput output) {
        delegate = null;
        consumer.send(0, "a1");
        start(Superseded.class, Overtaken.class);
        await("the error is logged", () -> output.toString().contains("t-0@0 failed with SUPERSEDED"));
        awaitPolls();
        assertThat(deliveries).hasValue(1);
        assertThat(consumer.commits.get(0)).isZero();
    }

    @Test
    void theLogHasTheCauseOfAnErrorButNotItsKey(CapturedOutput output) {
        failure = new NoEffectException("refused", new IllegalStateException("The provider is busy."));
        consumer.send(0, "x1");
        start(Annotated.class);
        awaitCommit(0, 1);
        assertThat(output).contains("The provider is busy.").doesNotContain("charge:x");
    }

    /** A method that a later version of Spring adds would otherwise bypass the delegate. */
    @Test
    void theHandlerOverridesEachCallback() throws Exception {
        for (Method method : CommonErrorHandler.class.getMethods()) {
            if (!method.getName().equals("logger")) {
                IdemErrorHandler.class.getDeclaredMethod(method.getName(), method.getParameterTypes());
            }
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"MANUAL", "MANUAL_IMMEDIATE"})
    void aCallerCanAcknowledgeByHand(AckMode mode) {
        factory.getContainerProperties().setAckMode(mode);
        ((DefaultErrorHandler) delegate).setCommitRecovered(true);
        aMessageOutlastsAHold(Acknowledging.class);
    }

    @ParameterizedTest
    @CsvSource({"true, x1", "false, x1", "true, x-rerun"})
    void aBatchOutlastsAHold(boolean seeks, String message) {
        var handler = new DefaultErrorHandler();
        handler.setSeekAfterError(seeks);
        delegate = handler;
        consumer.send(0, "a1", message, "b1");
        consumer.send(1, "c1");
        start(BatchCaller.class, Service.class);
        assertBlockedAt(0);
        repair();
        awaitCommit(0, 3);
        awaitCommit(1, 1);
        assertThat(done).containsExactlyInAnyOrder("a1", message, "b1", "c1");
    }

    @Test
    void aBatchThatBeginsToWaitIsRedelivered(CapturedOutput output) {
        start(BatchCaller.class, Service.class);
        assertThatIllegalStateException()
                .isThrownBy(() -> context.getBean(Service.class).charge("x1"));
        consumer.send(0, "x1");
        assertBlockedAt(0);
        repair();
        awaitCommit(0, 1);
        assertThat(done).containsExactly("x1");
        assertThat(output).contains("failed with PENDING", "redeliver the whole batch");
    }

    @Test
    void aStopEndsTheWaitOfABatchWithoutACommit() {
        consumer.send(0, "x1");
        start(BatchCaller.class, Service.class);
        assertBlockedAt(0);
        container().stop();
        await("the consumer is closed", consumer::closed);
        assertThat(consumer.commits.get(0)).isZero();
        assertThat(deadLetters).isEmpty();
    }

    @Test
    void theDelegateGetsAnotherErrorOfABatch() {
        consumer.send(0, "a1");
        // Without the service, each delivery fails outside an idempotent call.
        start(BatchCaller.class);
        awaitCommit(0, 1);
        assertThat(deadLetters).containsExactly("a1");
    }

    @Test
    void aClosedExecutorKeepsTheMessage(CapturedOutput output) {
        start(Annotated.class);
        context.getBean(IdemExecutor.class).close();
        consumer.send(0, "a1");
        assertBlockedAt(0);
        assertThat(output).contains("t-0@0 failed with STORE");
    }

    @Test
    void aConflictWithoutADelegateBlocksItsPartition(CapturedOutput output) {
        delegate = null;
        consumer.send(0, "a1", "a2", "b1");
        start(Annotated.class);
        assertBlockedAt(1);
        assertThat(output).contains("t-0@1 failed with CONFLICT", "has no delegate");
    }

    // https://github.com/spring-projects/spring-kafka/issues/2542: a long back-off ends the group membership
    // https://github.com/spring-projects/spring-kafka/issues/2596: the consumer pauses after a handled error
    @Test
    void thePausedConsumerPollsAndServesItsOtherPartition() {
        startPaused("a1", "x1");
        consumer.send(1, "b1");
        awaitCommit(1, 1);
    }

    @Test
    void thePauseGrowsWithThePausedPartitions() {
        pause = Duration.ofMillis(200);
        start(Annotated.class);
        awaitPolls();
        container().pausePartition(FakeConsumer.PARTITIONS.get(1));
        awaitPolls();
        long start = System.nanoTime();
        consumer.send(0, "x1");
        await("the message is redelivered", () -> deliveries.get() > 2);
        assertThat(Duration.ofNanos(System.nanoTime() - start)).isGreaterThan(pause.multipliedBy(2));
    }

    // https://github.com/spring-projects/spring-kafka/issues/2222: a rebalance resumes a paused partition
    @Test
    void thePauseSurvivesARebalance() {
        startPaused("a1", "x1");
        consumer.rejoin();
        awaitPolls();
        assertThat(deliveries).hasValue(3);
    }

    // https://github.com/spring-projects/spring-kafka/issues/813: no pause works after a rebalance
    @Test
    void redeliveryContinuesAfterARebalance() {
        consumer.send(0, "x1");
        start(Annotated.class);
        assertBlockedAt(0);
        consumer.rejoin();
        assertBlockedAt(0);
    }

    // https://github.com/spring-projects/spring-kafka/issues/2179: retries continue after a stop
    @Test
    void aStopDoesNotWaitForThePause() {
        startPaused("a1", "x1");
        container().stop();
        await("the consumer is closed", consumer::closed);
        assertThat(consumer.commits.get(0)).isEqualTo(1);
    }

    // https://github.com/spring-projects/spring-kafka/issues/3019: no seek after a failed commit
    @Test
    void aFailedOffsetCommitSkipsNothing() {
        factory.getContainerProperties().setAckMode(AckMode.RECORD);
        consumer.commitsToFail.set(2);
        aMessageOutlastsAHold(Annotated.class);
    }

    // https://github.com/spring-projects/spring-kafka/issues/1846: an interrupt causes a busy loop
    @Test
    void theInterruptOfALostHoldDoesNotReachTheConsumer(CapturedOutput output) {
        consumer.send(0, "a1");
        start(Slow.class);
        await("the hold is lost", () -> output.toString().contains("failed with HOLD_LOST"));
        endHoldsUntilCommit(1);
        assertThat(deadLetters).containsExactly("a1");
    }

    // https://github.com/spring-projects/spring-kafka/issues/1659: the log contains the payload
    @Test
    void anUnreadableMessageWithoutADelegateIsKeptAndNotLogged(CapturedOutput output) {
        delegate = null;
        consumer.send(0, "card-secret");
        start(Numbers.class);
        assertBlockedAt(0);
        assertThat(output).contains("t-0@0").doesNotContain("card-secret");
    }

    @Test
    void theDelegateRetriesAndRecoversAnotherError() {
        consumer.send(0, "x1");
        start(Unrelated.class);
        awaitCommit(0, 1);
        assertThat(deliveries).hasValue(3);
        assertThat(deadLetters).containsExactly("x1");
    }

    private void startPaused(String good, String bad) {
        pause = Duration.ofHours(1);
        consumer.send(0, good, bad);
        start(Annotated.class);
        awaitCommit(0, 1);
        awaitPolls();
        // The second delivery of the bad message finds its own hold.
        assertThat(deliveries).hasValue(3);
        assertThat(consumer.commits.get(0)).isEqualTo(1);
    }

    // https://github.com/spring-projects/spring-kafka/issues/1487: a meta-annotation on a class is ignored
    @Retention(RetentionPolicy.RUNTIME)
    @KafkaListener(topics = "t")
    @interface Orders {}

    @Orders
    static class ClassLevel extends Base {
        @KafkaHandler
        @Idempotent(name = "charge", key = "#p0.substring(0, 1)", fingerprint = "#p0", resolver = "resolver")
        public void listen(String message) {
            test.work(message);
        }

        @KafkaHandler
        public void other(Integer message) {}
    }

    // https://github.com/spring-projects/spring-kafka/issues/2332: no pause with assigned partitions
    static class Assigned extends Annotated {
        @Override
        @KafkaListener(topicPartitions = @TopicPartition(topic = "t", partitions = "0"))
        public void listen(String message) {
            test.work(message);
        }
    }

    @Lazy
    static class Late extends Annotated {}

    static class ContainerBean extends Base {
        @Bean
        MessageListenerContainer container(Service service) {
            var container = test.factory.createContainer("t");
            container.setupMessageListener((MessageListener<Object, String>) record -> service.charge(record.value()));
            return container;
        }
    }

    record Acknowledging(Service service) {
        @KafkaListener(topics = "t")
        public void listen(String message, Acknowledgment acknowledgment) {
            service.charge(message);
            acknowledgment.acknowledge();
        }
    }

    static class BatchCaller extends Base {
        @KafkaListener(topics = "t", batch = "true")
        public void listen(List<String> messages) {
            if (test.deliveries.incrementAndGet() == 1 && messages.contains("x-rerun")) {
                throw new IllegalStateException("The listener failed before its call.");
            }
            messages.forEach(test.context.getBean(Service.class)::charge);
        }
    }

    record Unstorable(IdemExecutor executor) {
        @KafkaListener(topics = "t")
        public void listen(String message) {
            // The codec cannot encode null.
            executor.run(Call.of(message, Codec.utf8()), () -> null);
        }
    }

    /** While the method runs, its record is deleted, and another attempt runs the method too. */
    static class Overtaken extends Base {
        @Idempotent(name = "overtaken", key = "#p0")
        public void charge(String message) {
            test.store.clear();
            test.context.getBean(IdemExecutor.class).run(Call.of("overtaken:" + message, Codec.utf8()), () -> "null");
        }
    }

    record Superseded(Overtaken service) {
        @KafkaListener(topics = "t")
        public void listen(String message) {
            service.charge(message);
        }
    }

    static class SupersededInside extends Base {
        @KafkaListener(topics = "t")
        @Idempotent(name = "outer", key = "#p0")
        public void listen(String message) {
            test.context.getBean(Overtaken.class).charge(message);
        }
    }

    static class Slow {
        @KafkaListener(topics = "t")
        @Idempotent(name = "slow", key = "#p0", hold = "100ms", renewFor = "0")
        public void listen(String message) {
            await("the thread is interrupted", Thread.currentThread()::isInterrupted);
            throw new IllegalStateException("The work was interrupted.");
        }
    }

    static class Numbers {
        @KafkaListener(topics = "t")
        @Idempotent(name = "number", key = "#p0")
        public void listen(Integer message) {}
    }
}
