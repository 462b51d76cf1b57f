package io.idemd.spring.kafka;

import java.time.Duration;
import java.util.Objects;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.context.ApplicationListener;
import org.springframework.core.PriorityOrdered;
import org.springframework.kafka.config.KafkaListenerEndpoint;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.event.ConsumerStartingEvent;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.ConsumerRecordRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;

/**
 * Checks each listener container before it starts, and installs {@link IdemErrorHandler}.
 *
 * <p>Only the registry sees every endpoint together with its container. A {@code
 * ContainerCustomizer} would miss the application's own factories.
 */
final class ListenerPostProcessor
        implements BeanPostProcessor, PriorityOrdered, ApplicationListener<ConsumerStartingEvent> {
    private final ListenerCheck rules;
    private final IdemErrorHandler redelivery;

    ListenerPostProcessor(ConfigurableListableBeanFactory beans, Duration pause) {
        rules = new ListenerCheck(beans);
        redelivery = new IdemErrorHandler(beans.getBeanProvider(ConsumerRecordRecoverer.class)::getIfAvailable, pause);
    }

    /** Precedes the ordinary post-processors, which may depend on the registry. */
    @Override
    public int getOrder() {
        return LOWEST_PRECEDENCE;
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (bean instanceof KafkaListenerEndpointRegistry) {
            var proxy = new ProxyFactory(bean);
            proxy.setProxyTargetClass(true);
            proxy.addAdvice((MethodInterceptor) this::register);
            return proxy.getProxy();
        }
        if (bean instanceof AbstractMessageListenerContainer<?, ?> container) {
            install(container, rules.checkBean(name, container));
        }
        return bean;
    }

    /**
     * Covers a container that is no bean, or that got another handler later. The consumer has already
     * copied its handler, but Spring has no earlier hook in a container's start.
     */
    @Override
    public void onApplicationEvent(ConsumerStartingEvent event) {
        if (event.getSource() instanceof KafkaMessageListenerContainer<?, ?> container
                && !ListenerCheck.isTransactional(container)) {
            var fields = new DirectFieldAccessor(container);
            String path = "listenerConsumer.commonErrorHandler";
            var handler = (CommonErrorHandler) fields.getPropertyValue(path);
            if (!(handler instanceof IdemErrorHandler.Installed)) {
                fields.setPropertyValue(path, redelivery.before(handler, false));
            }
        }
    }

    /** The consumer's first poll must wait for the handler. */
    @Override
    public boolean supportsAsyncExecution() {
        return false;
    }

    /** Wraps the factory, because a late registration starts its container before it returns. */
    private Object register(MethodInvocation call) throws Throwable {
        Object[] arguments = call.getArguments();
        if (call.getMethod().getName().equals("registerListenerContainer")) {
            var factory = new ProxyFactory(arguments[1]);
            factory.addAdvice((MethodInterceptor) this::create);
            arguments[1] = factory.getProxy();
        }
        return call.proceed();
    }

    private Object create(MethodInvocation call) throws Throwable {
        Object container = call.proceed();
        if (call.getMethod().getName().equals("createListenerContainer")) {
            install(container, rules.checkEndpoint((KafkaListenerEndpoint) call.getArguments()[0], container));
        }
        return container;
    }

    private void install(Object candidate, boolean annotated) {
        // Any listener can call an idempotent method. But a handler would prevent a container's rollback.
        if (candidate instanceof AbstractMessageListenerContainer<?, ?> container
                && !ListenerCheck.isTransactional(container)) {
            var original = Objects.requireNonNullElseGet(container.getCommonErrorHandler(), DefaultErrorHandler::new);
            container.setCommonErrorHandler(redelivery.before(original, annotated));
        }
    }
}
