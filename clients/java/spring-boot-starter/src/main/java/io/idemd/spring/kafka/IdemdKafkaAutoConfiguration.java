package io.idemd.spring.kafka;

import java.time.Duration;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.SearchStrategy;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;

/**
 * Keeps Kafka listeners from skipping a message whose idempotent method has no result yet.
 *
 * <p>A retryable error pauses the partition for 1 to 10 seconds, and the container then redelivers the
 * message. A permanent error goes to the application's {@code ConsumerRecordRecoverer} bean. A
 * listener that cannot follow these rules fails the start with an {@link IllegalStateException}.
 */
@AutoConfiguration
@ConditionalOnClass(KafkaListenerEndpointRegistry.class)
public final class IdemdKafkaAutoConfiguration {
    IdemdKafkaAutoConfiguration() {}

    @Bean
    @ConditionalOnMissingBean(search = SearchStrategy.CURRENT)
    static ListenerPostProcessor idemdKafkaListenerPostProcessor(ConfigurableListableBeanFactory beans) {
        return new ListenerPostProcessor(beans, Duration.ofSeconds(1));
    }
}
