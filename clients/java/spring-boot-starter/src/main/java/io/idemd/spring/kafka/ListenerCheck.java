package io.idemd.spring.kafka;

import static org.apache.kafka.clients.consumer.ConsumerConfig.ENABLE_AUTO_COMMIT_CONFIG;

import io.idemd.spring.IdempotentMethods;
import java.lang.reflect.Method;
import java.util.List;
import java.util.Properties;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.PriorityOrdered;
import org.springframework.kafka.config.AbstractKafkaListenerContainerFactory;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.config.MethodKafkaListenerEndpoint;
import org.springframework.kafka.config.MultiMethodKafkaListenerEndpoint;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.DelegatingMessageListener;
import org.springframework.kafka.listener.adapter.AsyncRepliesAware;
import org.springframework.kafka.listener.adapter.KafkaBackoffAwareMessageListenerAdapter;

/**
 * Gives each container an {@link IdemErrorHandler}, and rejects an {@code @Idempotent} listener whose container could
 * still skip a message that waits.
 *
 * <p>Only the registry sees every listener's method together with its container, so the check is advice on that bean.
 */
final class ListenerCheck implements BeanPostProcessor, PriorityOrdered {
    /** Precedes the ordinary post-processors, which may depend on the registry. */
    @Override
    public int getOrder() {
        return LOWEST_PRECEDENCE;
    }

    @Override
    public Object postProcessBeforeInitialization(Object bean, String name) {
        installHandler(bean);
        return bean;
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (!(bean instanceof KafkaListenerEndpointRegistry)) {
            return bean;
        }
        var registry = new ProxyFactory(bean);
        registry.setProxyTargetClass(true);
        registry.addAdvice((MethodInterceptor) ListenerCheck::register);
        return registry.getProxy();
    }

    /** Wraps the factory, because a late registration starts its container before it returns. */
    private static Object register(MethodInvocation call) throws Throwable {
        Object[] arguments = call.getArguments();
        if (call.getMethod().getName().equals("registerListenerContainer")) {
            var factory = new ProxyFactory(arguments[1]);
            factory.addAdvice((MethodInterceptor) ListenerCheck::create);
            arguments[1] = factory.getProxy();
        }
        return call.proceed();
    }

    private static Object create(MethodInvocation call) throws Throwable {
        Object container = call.proceed();
        if (call.getMethod().getName().equals("createListenerContainer")) {
            installHandler(container);
            if (call.getArguments()[0] instanceof MethodKafkaListenerEndpoint<?, ?> endpoint) {
                check(endpoint, call.getThis(), container);
            }
        }
        return container;
    }

    /**
     * Any listener may call a protected service, and the wrapper passes all unrelated errors on unchanged. Only a
     * DefaultErrorHandler can be told not to retry SUPERSEDED, so another kind of handler is left to the application.
     */
    private static void installHandler(Object candidate) {
        if (!(candidate instanceof AbstractMessageListenerContainer<?, ?> container)) {
            return;
        }
        ContainerProperties properties = container.getContainerProperties();
        CommonErrorHandler handler = container.getCommonErrorHandler();
        // Spring has no default handler for a transactional container, and retry topics bring their own.
        if (handler == null && !isTransactional(properties)) {
            container.setCommonErrorHandler(new IdemErrorHandler(new DefaultErrorHandler()));
        } else if (handler instanceof DefaultErrorHandler && !hasRetryTopics(properties)) {
            container.setCommonErrorHandler(new IdemErrorHandler(handler));
        }
    }

    private static void check(MethodKafkaListenerEndpoint<?, ?> endpoint, Object factory, Object container) {
        Class<?> type = AopUtils.getTargetClass(endpoint.getBean());
        List<Method> methods = endpoint instanceof MultiMethodKafkaListenerEndpoint<?, ?> multi
                ? multi.getMethods()
                : List.of(endpoint.getMethod());
        for (Method method : methods) {
            String problem = IdempotentMethods.isCovered(method, type) ? problem(factory, container) : null;
            if (problem != null) {
                throw new IllegalStateException("The Kafka listener %s.%s is @Idempotent. %s"
                        .formatted(type.getName(), method.getName(), problem));
            }
        }
    }

    /** Returns the fault and its remedy, or null. */
    private static String problem(Object factory, Object candidate) {
        if (!(candidate instanceof AbstractMessageListenerContainer<?, ?> container)) {
            return "Its container takes no IdemErrorHandler. Use a ConcurrentKafkaListenerContainerFactory.";
        }
        ContainerProperties properties = container.getContainerProperties();
        if (hasRetryTopics(properties)) {
            return "Retry topics give up on a pending operation. Remove @RetryableTopic.";
        }
        Object listener = properties.getMessageListener();
        while (listener instanceof DelegatingMessageListener<?> wrapper) {
            listener = wrapper.getDelegate();
        }
        if (listener instanceof BatchMessageListener) {
            return "A batch can have other messages when it is redelivered. Use a record listener.";
        }
        if (isTransactional(properties)) {
            return "A transactional container can roll back after COMPLETE. Remove its transaction manager.";
        }
        if (properties.isAsyncAcks() || listener instanceof AsyncRepliesAware replies && replies.isAsyncReplies()) {
            return "Asynchronous acknowledgments prevent redelivery. Turn async-acks off, and return no future.";
        }
        if (isAutoCommit(factory, properties)) {
            return "Its consumer can commit unprocessed messages. Set enable.auto.commit to false.";
        }
        if (!(container.getCommonErrorHandler() instanceof IdemErrorHandler)) {
            return "Its container's error handler could skip the message of a pending operation."
                    + " Wrap it in new IdemErrorHandler(yourHandler), or use a DefaultErrorHandler.";
        }
        return null;
    }

    private static boolean hasRetryTopics(ContainerProperties properties) {
        return properties.getMessageListener() instanceof KafkaBackoffAwareMessageListenerAdapter;
    }

    @SuppressWarnings("removal")
    private static boolean isTransactional(ContainerProperties properties) {
        return properties.getKafkaAwareTransactionManager() != null || properties.getTransactionManager() != null;
    }

    private static boolean isAutoCommit(Object factory, ContainerProperties properties) {
        Properties overrides = properties.getKafkaConsumerProperties();
        Object value =
                overrides.getOrDefault(ENABLE_AUTO_COMMIT_CONFIG, overrides.getProperty(ENABLE_AUTO_COMMIT_CONFIG));
        if (value == null && factory instanceof AbstractKafkaListenerContainerFactory<?, ?, ?> known) {
            value = known.getConsumerFactory().getConfigurationProperties().get(ENABLE_AUTO_COMMIT_CONFIG);
        }
        return Boolean.parseBoolean(String.valueOf(value).trim());
    }
}
