package io.idemd.example;

import io.idemd.spring.IdempotentResolver;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;

/** Charges and refunds each order once, however often Kafka delivers it. */
@SpringBootApplication
public class PaymentsApplication {
    public static void main(String[] arguments) {
        SpringApplication.run(PaymentsApplication.class, arguments);
    }

    @Bean
    IdempotentResolver<Void> chargeResolver(Ledger ledger) {
        return (orderId, arguments) -> ledger.resolve("charge", orderId);
    }

    @Bean
    IdempotentResolver<Void> refundResolver(Ledger ledger) {
        return (orderId, arguments) -> ledger.resolve("refund", orderId);
    }

    /** Sends conflicts and unreadable messages to charges-dlt and refunds-dlt. */
    @Bean
    DeadLetterPublishingRecoverer deadLetters(KafkaTemplate<?, ?> kafka) {
        return new DeadLetterPublishingRecoverer(kafka);
    }
}
