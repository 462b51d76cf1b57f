package io.idemd.example;

import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.TopicPartition;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.ConsumerFactory;

/** Two listeners that call a covered method. Only the first has the application's IdemErrorHandler. */
final class Callers {
    private final Payments payments;

    Callers(Payments payments) {
        this.payments = payments;
    }

    @KafkaListener(id = "kept", topicPartitions = @TopicPartition(topic = "kept", partitions = "0"))
    void withTheHandler(Order order) {
        payments.charge(order);
    }

    @KafkaListener(
            id = "skipped",
            topicPartitions = @TopicPartition(topic = "skipped", partitions = "0"),
            containerFactory = "factoryWithoutTheHandler")
    void withoutTheHandler(Order order) {
        payments.charge(order);
    }

    @Bean
    static ConcurrentKafkaListenerContainerFactory<Object, Object> factoryWithoutTheHandler(
            ConsumerFactory<Object, Object> consumers, Deadline deadline) {
        var factory = new ConcurrentKafkaListenerContainerFactory<Object, Object>();
        factory.setConsumerFactory(consumers);
        factory.setRecordInterceptor(deadline);
        return factory;
    }
}
