package io.idemd.spring.rabbit;

import org.springframework.amqp.rabbit.listener.RabbitListenerEndpointRegistry;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.context.annotation.Bean;

/** Makes each RabbitMQ listener wait for a hold or for the server, and reject a message with a permanent error. */
@AutoConfiguration
@ConditionalOnClass(RabbitListenerEndpointRegistry.class)
public final class IdemdRabbitAutoConfiguration {
    IdemdRabbitAutoConfiguration() {}

    @Bean
    static ContainerPostProcessor idemdRabbitContainerPostProcessor() {
        return new ContainerPostProcessor();
    }
}
