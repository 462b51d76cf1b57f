package io.idemd.spring.kafka;

import static io.idemd.testing.Idemd.await;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.idemd.IdemExecutor;
import io.idemd.spring.Idempotent;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.kafka.annotation.KafkaHandler;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.CommonLoggingErrorHandler;
import org.springframework.kafka.transaction.KafkaTransactionManager;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

class ListenerCheckTest extends KafkaFixture {
    @ParameterizedTest
    @ValueSource(classes = {Annotated.class, Caller.class, IdemErrorHandlerTest.ContainerBean.class})
    void aContainerWithoutAHandlerGetsOne(Class<?> listener) {
        hasHandler = false;
        start(listener, Service.class);
        context.getBean(IdemExecutor.class).close();
        consumer.send(0, "a1");
        await("the partition is paused", () -> !consumer.paused().isEmpty() || consumer.commits.get(0) > 0);
        assertThat(consumer.commits.get(0)).isZero();
    }

    @Test
    void theDefaultErrorHandlerOfACustomizerIsWrapped() {
        factory.setContainerCustomizer(container -> container.setCommonErrorHandler(delegate));
        consumer.send(0, "a1", "a2");
        start(Annotated.class);
        awaitCommit(0, 2);
        assertThat(container()).extracting("commonErrorHandler").isInstanceOf(IdemErrorHandler.class);
        assertThat(deadLetters).containsExactly("a2");
        assertThat(deliveries).hasValue(2);
    }

    @ParameterizedTest
    @ValueSource(classes = {Annotated.class, IdemErrorHandlerTest.ClassLevel.class})
    void anotherKindOfHandler(Class<?> listener) {
        factory.setContainerCustomizer(container -> container.setCommonErrorHandler(new CommonLoggingErrorHandler()));
        assertRejected("new IdemErrorHandler(yourHandler)", listener);
    }

    @Test
    void aLazyListenerFailsBeforeItsFirstPoll() {
        hasHandler = false;
        factory.setCommonErrorHandler(new CommonLoggingErrorHandler());
        start(IdemErrorHandlerTest.Late.class);
        assertThatThrownBy(() -> context.getBean(IdemErrorHandlerTest.Late.class))
                .hasMessageContaining("new IdemErrorHandler(yourHandler)");
        assertThat(consumer.polls).hasValue(0);
    }

    // https://github.com/spring-projects/spring-kafka/issues/4070: a batch for a record method loses messages
    @Test
    void aBatchFactory() {
        factory.setBatchListener(true);
        assertRejected("Use a record listener", Annotated.class);
    }

    // https://github.com/spring-projects/spring-kafka/issues/4377: a filter hides the listener's adapter
    @Test
    void aFutureOfAnotherHandlerBehindAFilter() {
        factory.setRecordFilterStrategy(record -> false);
        assertRejected("return no future", Asynchronous.class);
    }

    @Test
    void aTransactionalContainer() {
        useTransactions();
        assertRejected("transactional container", Annotated.class);
    }

    @Test
    void retryTopics() {
        context.registerBean(
                "kafkaTemplate",
                KafkaTemplate.class,
                () -> new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(Map.of())));
        assertRejected("Remove @RetryableTopic", Retrying.class, ThreadPoolTaskScheduler.class);
    }

    // https://github.com/spring-projects/spring-kafka/issues/4032: async acks stop the automatic commits
    @Test
    void asyncAcksWithAnAutomaticAckMode() {
        factory.getContainerProperties().setAsyncAcks(true);
        assertRejected("async-acks", Annotated.class);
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
    void aTransactionalListenerWithoutTheAnnotationIsNeitherCheckedNorChanged() {
        hasHandler = false;
        factory.setBatchListener(true);
        useTransactions();
        start(Caller.class, Service.class);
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

    @KafkaListener(topics = "t")
    static class Asynchronous {
        @KafkaHandler
        @Idempotent(name = "charge", key = "#p0")
        public void listen(String message) {}

        @KafkaHandler
        public CompletableFuture<Void> other(Integer message) {
            return CompletableFuture.completedFuture(null);
        }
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
