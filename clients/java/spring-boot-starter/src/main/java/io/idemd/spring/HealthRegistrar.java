package io.idemd.spring;

import io.idemd.IdemException;
import io.idemd.Store;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.util.List;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.context.annotation.ImportBeanDefinitionRegistrar;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotationMetadata;
import org.springframework.util.ClassUtils;

/** Registers the health indicator by reflection, because Boot 3 and 4 have different packages. */
final class HealthRegistrar implements ImportBeanDefinitionRegistrar {
    private static final String BEAN = "idemdHealthIndicator";
    private static final List<String> PACKAGES =
            List.of("org.springframework.boot.health.contributor.", "org.springframework.boot.actuate.health.");

    private final Environment environment;
    private final BeanFactory beans;
    private final ClassLoader loader;

    HealthRegistrar(Environment environment, BeanFactory beans, ClassLoader loader) {
        this.environment = environment;
        this.beans = beans;
        this.loader = loader;
    }

    @Override
    public void registerBeanDefinitions(AnnotationMetadata metadata, BeanDefinitionRegistry registry) {
        boolean byDefault = environment.getProperty("management.health.defaults.enabled", Boolean.class, true);
        boolean isEnabled = environment.getProperty("management.health.idemd.enabled", Boolean.class, byDefault);
        for (String prefix : PACKAGES) {
            if (isEnabled
                    && !registry.containsBeanDefinition(BEAN)
                    && ClassUtils.isPresent(prefix + "HealthIndicator", loader)) {
                registry.registerBeanDefinition(
                        BEAN, define(ClassUtils.resolveClassName(prefix + "HealthIndicator", loader)));
            }
        }
    }

    private <T> BeanDefinition define(Class<T> indicator) {
        InvocationHandler handler = (proxy, method, arguments) -> switch (method.getName()) {
            case "equals" -> proxy == arguments[0];
            case "hashCode" -> System.identityHashCode(proxy);
            case "toString" -> BEAN;
            default ->
                method.isDefault()
                        ? InvocationHandler.invokeDefault(proxy, method, arguments)
                        : health(method.getReturnType());
        };
        return new RootBeanDefinition(
                indicator, () -> indicator.cast(Proxy.newProxyInstance(loader, new Class<?>[] {indicator}, handler)));
    }

    private Object health(Class<?> health) throws ReflectiveOperationException {
        Object builder = health.getMethod("up").invoke(null);
        try {
            beans.getBean(Store.class).ping();
        } catch (IdemException e) {
            builder.getClass().getMethod("down", Throwable.class).invoke(builder, e);
        }
        return builder.getClass().getMethod("build").invoke(builder);
    }
}
