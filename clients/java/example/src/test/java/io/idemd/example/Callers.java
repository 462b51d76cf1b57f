package io.idemd.example;

import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.TopicPartition;

/** A listener that only calls a covered method. */
final class Callers {
    private final Payments payments;

    Callers(Payments payments) {
        this.payments = payments;
    }

    @KafkaListener(id = "kept", topicPartitions = @TopicPartition(topic = "kept", partitions = "0"))
    void listen(Order order) {
        payments.charge(order);
    }
}
