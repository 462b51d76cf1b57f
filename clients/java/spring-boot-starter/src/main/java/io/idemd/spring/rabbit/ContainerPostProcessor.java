package io.idemd.spring.rabbit;

import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.amqp.rabbit.listener.AbstractMessageListenerContainer;
import org.springframework.amqp.rabbit.listener.RabbitListenerEndpointRegistry;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.PriorityOrdered;

/**
 * Adds the {@link ListenerAdvice} to every container, because any listener may call a protected service.
 *
 * <p>The containers of annotated listeners are not beans. Only the registry sees them after the application's customizer
 * and before their initialization, so this class advises that bean.
 */
final class ContainerPostProcessor implements BeanPostProcessor, PriorityOrdered {
    /** Precedes the ordinary post-processors, which may depend on the registry. */
    @Override
    public int getOrder() {
        return LOWEST_PRECEDENCE;
    }

    @Override
    public Object postProcessBeforeInitialization(Object bean, String name) {
        return advise(bean);
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (!(bean instanceof RabbitListenerEndpointRegistry)) {
            return bean;
        }
        var registry = new ProxyFactory(bean);
        registry.setProxyTargetClass(true);
        registry.addAdvice((MethodInterceptor) ContainerPostProcessor::register);
        return registry.getProxy();
    }

    private static Object register(MethodInvocation call) throws Throwable {
        Object[] arguments = call.getArguments();
        if (call.getMethod().getName().equals("registerListenerContainer")) {
            var factory = new ProxyFactory(arguments[1]);
            factory.addAdvice((MethodInterceptor) creation -> advise(creation.proceed()));
            arguments[1] = factory.getProxy();
        }
        return call.proceed();
    }

    private static Object advise(Object candidate) {
        if (candidate instanceof AbstractMessageListenerContainer container) {
            ListenerAdvice.install(container);
        }
        return candidate;
    }
}
