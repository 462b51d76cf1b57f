package io.idemd.spring.kafka;

import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;

/**
 * Installs an {@link IdemErrorHandler} in each Kafka container, and fails the start if the container of an idempotent
 * listener could bypass it.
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
