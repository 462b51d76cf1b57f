package io.idemd.spring.kafka;

import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;

/**
 * Fails the start if the container of an {@code @Idempotent} Kafka listener could skip a message without a result.
 *
 * <p>The application declares the {@link IdemErrorHandler} itself, because Boot also gives that bean to the
 * containers of all other listeners.
 */
@AutoConfiguration
@ConditionalOnClass(KafkaListenerEndpointRegistry.class)
public final class IdemdKafkaAutoConfiguration {
    IdemdKafkaAutoConfiguration() {}

    @Bean
    static ListenerCheck idemdKafkaListenerCheck() {
        return new ListenerCheck();
    }
}
