package io.idemd.example;

import io.idemd.spring.IdempotentResolver;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.util.backoff.FixedBackOff;

/** Charges and refunds each order once, however often Kafka delivers it. */
@SpringBootApplication
public class PaymentsApplication {
    public static void main(String[] arguments) {
        SpringApplication.run(PaymentsApplication.class, arguments);
    }

    @Bean
    IdempotentResolver<Void> chargeResolver(Ledger ledger) {
        return call -> ledger.resolve("charge", call.key());
    }

    @Bean
    IdempotentResolver<Void> refundResolver(Ledger ledger) {
        return call -> ledger.resolve("refund", call.key());
    }

    /** Moves a message to charges-dlt or refunds-dlt after its last retry, or at once if no retry can help. */
    @Bean
    DefaultErrorHandler errorHandler(KafkaTemplate<?, ?> kafka, @Value("${payments.retries}") long retries) {
        return new DefaultErrorHandler(new DeadLetterPublishingRecoverer(kafka), new FixedBackOff(1000, retries));
    }
}
