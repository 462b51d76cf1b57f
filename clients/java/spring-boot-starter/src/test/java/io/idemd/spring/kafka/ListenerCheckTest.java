package io.idemd.spring.kafka;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.idemd.spring.Idempotent;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.ConsumerRecordRecoverer;
import org.springframework.kafka.listener.ContainerProperties.AckMode;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.KafkaListenerErrorHandler;
import org.springframework.kafka.transaction.KafkaTransactionManager;
import org.springframework.retry.annotation.EnableRetry;
import org.springframework.retry.annotation.Recover;
import org.springframework.retry.annotation.Retryable;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

class ListenerCheckTest extends KafkaFixture {
    // https://github.com/spring-projects/spring-kafka/issues/4070: a batch for a record method loses messages
    @ParameterizedTest
    @ValueSource(classes = {Annotated.class, Caller.class, Executing.class, IdemErrorHandlerTest.ClassLevel.class})
    void aBatchFactory(Class<?> listener) {
        factory.setBatchListener(true);
        assertRejected("Use a record listener", listener, Service.class);
    }

    @Test
    void aBatchListenerWithAnIndirectDependency() {
        assertRejected(
                "depends on the idempotent bean 'kafkaFixture.Service'", Batch.class, Facade.class, Service.class);
    }

    @ParameterizedTest
    @ValueSource(classes = {Annotated.class, Caller.class, IdemErrorHandlerTest.ContainerBean.class})
    void aTransactionalContainer(Class<?> listener) {
        useTransactions();
        assertRejected("transactional container", listener, Service.class);
    }

    // https://github.com/spring-projects/spring-kafka/issues/4377: a filter hides the listener's adapter
    @Test
    void anErrorHandlerAttributeBehindAFilter() {
        factory.setRecordFilterStrategy(record -> false);
        context.registerBean("swallow", KafkaListenerErrorHandler.class, () -> (message, error) -> null);
        assertRejected("Its errorHandler", Swallowing.class);
    }

    @Test
    void retryTopics() {
        context.registerBean(
                "kafkaTemplate",
                KafkaTemplate.class,
                () -> new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(Map.of())));
        assertRejected("Remove @RetryableTopic", Retrying.class, ThreadPoolTaskScheduler.class);
    }

    @ParameterizedTest
    @ValueSource(strings = {"MANUAL", "MANUAL_IMMEDIATE"})
    void manualAcknowledgmentsFromACustomizer(AckMode mode) {
        factory.setContainerCustomizer(
                container -> container.getContainerProperties().setAckMode(mode));
        assertRejected("would never acknowledge", Annotated.class);
    }

    // https://github.com/spring-projects/spring-kafka/issues/4032: async acks stop the automatic commits
    @Test
    void asyncAcksWithAnAutomaticAckMode() {
        factory.getContainerProperties().setAsyncAcks(true);
        assertRejected("async-acks", Annotated.class);
    }

    @Test
    void aCallerThatReturnsAFuture() {
        assertRejected("return no future", Asynchronous.class, Service.class);
    }

    @ParameterizedTest
    @ValueSource(classes = {AsyncMethod.class, AsyncClass.class})
    void anAsyncCaller(Class<?> listener) {
        assertRejected("Remove @Async", listener, Service.class, Advice.class);
    }

    @Test
    void aRecoverMethodOfTheListener() {
        assertRejected("Remove its @Recover", RecoveringListener.class, Advice.class);
    }

    @Test
    void aRecoverMethodOfTheService() {
        assertRejected("Remove its @Recover", Caller.class, RecoveringService.class, Advice.class);
    }

    @Test
    void autoCommitInTheConsumerFactory() {
        factory.getConsumerFactory().updateConfigs(Map.of("enable.auto.commit", true));
        assertRejected("enable.auto.commit", Annotated.class);
    }

    @Test
    void autoCommitInTheAnnotation() {
        assertRejected("enable.auto.commit", AutoCommitting.class);
    }

    @Test
    void aHandlerWithoutARecovererBean() {
        recoverer = null;
        factory.setCommonErrorHandler(new DefaultErrorHandler());
        assertRejected("Define a ConsumerRecordRecoverer", Annotated.class);
    }

    @Test
    void twoRecoverers() {
        context.registerBean("second", ConsumerRecordRecoverer.class, () -> (record, error) -> {});
        assertRejected("@Primary", Annotated.class);
    }

    @Test
    void anUnrelatedListenerMayUseBatchesAndTransactions() {
        factory.setBatchListener(true);
        useTransactions();
        start(Unrelated.class, Service.class);
        assertThat(container()).hasFieldOrPropertyWithValue("commonErrorHandler", null);
    }

    @Test
    void aPostProcessorCannotCreateTheRegistryTooEarly() {
        assertRejected("enable.auto.commit", AutoCommitting.class, Eager.class);
    }

    private void useTransactions() {
        var producers = new DefaultKafkaProducerFactory<>(Map.of("transactional.id", "t"));
        factory.getContainerProperties().setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers));
    }

    private void assertRejected(String reason, Class<?>... beans) {
        assertThatThrownBy(() -> start(beans)).hasMessageContainingAll("The Kafka listener", reason);
        assertThat(consumer.polls).hasValue(0);
    }

    record Eager(KafkaListenerEndpointRegistry registry) implements BeanPostProcessor {}

    record Facade(Service service) {}

    record Batch(Facade facade) {
        @KafkaListener(topics = "t", batch = "true")
        public void listen(List<String> messages) {}
    }

    record Asynchronous(Service service) {
        @KafkaListener(topics = "t")
        public CompletableFuture<Void> listen(String message) {
            return CompletableFuture.runAsync(() -> service.charge(message));
        }
    }

    @EnableAsync
    @EnableRetry
    static class Advice {}

    static class AsyncMethod extends Caller {
        @Async
        @Override
        public void listen(String message) {}
    }

    @Async
    static class AsyncClass extends Caller {}

    static class RecoveringListener extends Annotated {
        @Retryable
        @Override
        public void listen(String message) {}

        @Recover
        public void swallow(Exception error) {}
    }

    @Retryable
    static class RecoveringService extends Service {
        @Recover
        public void swallow(Exception error) {}
    }

    static class Swallowing {
        @KafkaListener(topics = "t", errorHandler = "swallow")
        @Idempotent(name = "charge", key = "#p0")
        public void listen(String message) {}
    }

    static class Retrying {
        @RetryableTopic(autoCreateTopics = "false")
        @KafkaListener(topics = "t")
        @Idempotent(name = "charge", key = "#p0")
        public void listen(String message) {}
    }

    static class AutoCommitting {
        @KafkaListener(topics = "t", properties = "enable.auto.commit=true")
        @Idempotent(name = "charge", key = "#p0")
        public void listen(String message) {}
    }
}
